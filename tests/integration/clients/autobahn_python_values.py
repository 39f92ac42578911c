"""Send common Python values in calls and events, from a session with Autobahn's defaults to a JSON session.

python autobahn_python_values.py PORT-OF-THE-FIRST PORT-OF-THE-SECOND
"""

from __future__ import annotations

import datetime
import json
import math
import re
import sys
import uuid
from typing import Any, Final

from autobahn.twisted.component import Component
from autobahn.wamp.types import PublishOptions
from autobahn_python import Client, failure_of
from twisted.internet import defer, task

VALUES: Final = ({1: "a", None: "b"}, {7}, math.nan, datetime.date(2026, 12, 20), {(1, 2): {3: 4}})


async def conversation(reactor: Any, first_port: str, second_port: str) -> None:
    """Print the values that the second session receives, and check that both sessions continue."""
    joined: defer.Deferred[Any] = defer.Deferred()
    component = Component(transports=f"ws://127.0.0.1:{first_port}/ws", realm="realm1")
    component.on("join", lambda session, details: joined.callback(session))
    component.start(reactor)
    first, second = await joined, await Client(reactor, "websocket", "json", second_port).joined
    prefix, heard = f"test.n{uuid.uuid4().hex}", defer.DeferredQueue[Any]()
    acknowledged = PublishOptions(acknowledge=True)

    await second.subscribe(lambda *args: heard.put(list(args)), f"{prefix}.topic")
    await first.register(lambda: list(VALUES), f"{prefix}.values")
    await first.register(lambda: re.compile("x"), f"{prefix}.expression")
    await first.publish(f"{prefix}.topic", *VALUES, options=acknowledged)
    refused = [
        await failure_of(first.publish(f"{prefix}.topic", {1: "a", "1": "b"}, options=acknowledged)),
        await failure_of(first.call(f"{prefix}.values", {1: "a", "1": "b"})),
        await failure_of(second.call(f"{prefix}.expression")),
    ]
    seen = {
        "serializer": first._transport._serializer.SERIALIZER_ID,
        "event": await heard.get(),
        "refused": [error.error for error in refused],
        "result": await second.call(f"{prefix}.values"),
    }
    print(json.dumps(seen))


if __name__ == "__main__":
    task.react(lambda reactor: defer.ensureDeferred(conversation(reactor, *sys.argv[1:])))
