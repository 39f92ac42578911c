"""An Autobahn|Python session that offers compression, and sends itself events; prints what it saw as JSON.

python autobahn_compressed.py URL SIZE...
"""

from __future__ import annotations

import json
import sys
from typing import Any, Final

from autobahn.twisted.component import Component
from autobahn.wamp.types import PublishOptions
from autobahn.websocket.compress import PerMessageDeflate, PerMessageDeflateOffer, PerMessageDeflateResponseAccept
from twisted.internet import defer, task

TOPIC: Final = "com.example.echo"
COMPRESSION: Final = {
    "perMessageCompressionOffers": [PerMessageDeflateOffer()],
    "perMessageCompressionAccept": PerMessageDeflateResponseAccept,
}


async def main(reactor: Any, url: str, *sizes: str) -> None:
    """Publish an event of each size and receive it."""
    unpacked: list[int] = []
    end = PerMessageDeflate.end_decompress_message
    PerMessageDeflate.end_decompress_message = lambda self: unpacked.append(1) or end(self)
    joined: defer.Deferred[Any] = defer.Deferred()
    heard: defer.DeferredQueue[str] = defer.DeferredQueue()
    component = Component(transports=[{"type": "websocket", "url": url, "options": COMPRESSION}], realm="realm1")
    component.on("join", lambda session, details: joined.callback(session))
    component.start(reactor)
    session = await joined
    await session.subscribe(heard.put, TOPIC)
    same = 0
    for size in map(int, sizes):
        text = "".join(f"{at * at % 97}," for at in range(size))[:size]
        session.publish(TOPIC, text, options=PublishOptions(exclude_me=False))
        same += await heard.get() == text
    print(json.dumps({"same": same, "compressed": len(unpacked)}))


if __name__ == "__main__":
    task.react(lambda reactor: defer.ensureDeferred(main(reactor, *sys.argv[1:])))
