"""The targets of the links in the client libraries' docstrings.

A docstring only writes `[hooks]`, because a path into the manual leads nowhere in an installed package.
"""

from typing import Final

LINKS: Final = """\
[canceling]: client-packages.md#canceling
[deploy without failed calls]: ../build/backends.md#deploy-without-failed-calls
[runs only while it is sent]: client-packages.md#the-offline-queue
[handle every event]: client-packages.md#handle-every-event
[hooks]: client-packages.md#hooks
[HTTP proxy]: client-packages.md#http-proxies
[job]: client-packages.md#jobs
[metadata]: client-packages.md#metadata
[MQTT 5 device]: client-packages.md#commands-for-devices
[OpenTelemetry]: ../build/tracing.md
[pass a key]: ../build/failover.md#publish-each-event-once
[progressive results]: client-packages.md#progressive-results
[run again]: client-packages.md#asyncio-and-fastapi
[chooses a node]: client-packages.md#the-choice-of-a-node
[session could move]: client-packages.md#planned-stops
[slow links]: client-packages.md#slow-links
[CBOR]: client-packages.md#cbor
[your own types]: client-packages.md#your-own-types
"""
