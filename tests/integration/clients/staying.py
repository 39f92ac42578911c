"""A long-running Autobahn|Python Component that logs in with a ticket and prints what happens to it.

    python staying.py PORT TRANSPORT

It prints `["joined", SESSION_ID]` and `["left", REASON]` as lines of JSON. The library alone decides whether and when
to reconnect.
"""

from __future__ import annotations

import json
import sys
from typing import Any

from autobahn.twisted.component import Component, run


def tell(*what: Any) -> None:
    print(json.dumps(what), file=sys.__stdout__, flush=True)


def main(port: str, transport: str) -> None:
    url = f"ws://127.0.0.1:{port}/ws" if transport == "websocket" else f"rs://127.0.0.1:{port}"
    component = Component(
        transports=[{"type": transport, "url": url}],
        realm="realm1",
        authentication={"ticket": {"authid": "joe", "ticket": "secret"}},
    )
    component.on_join(lambda session, details: tell("joined", details.session))
    component.on_leave(lambda session, details: tell("left", details.reason))
    run([component], log_level="critical")


if __name__ == "__main__":
    main(*sys.argv[1:])
