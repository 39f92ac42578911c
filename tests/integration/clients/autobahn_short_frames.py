"""An Autobahn|Python session that accepts frames of 65,536 bytes, and sends itself 1 MB; prints what it saw as JSON.

python autobahn_short_frames.py URL plain|compressed
"""

from __future__ import annotations

import json
import random
import sys
from typing import Any, Final

from autobahn.twisted.component import Component
from autobahn.wamp.types import PublishOptions
from autobahn.websocket.compress import PerMessageDeflate, PerMessageDeflateOffer, PerMessageDeflateResponseAccept
from twisted.internet import defer, task

URI: Final = "com.example.long"
TEXT: Final = random.Random(1).randbytes(500_000).hex()
COMPRESSION: Final = {
    "perMessageCompressionOffers": [PerMessageDeflateOffer()],
    "perMessageCompressionAccept": PerMessageDeflateResponseAccept,
}


async def main(reactor: Any, url: str, way: str) -> None:
    """Receive a long event and a long result."""
    inflated: list[int] = []
    end = PerMessageDeflate.end_decompress_message
    PerMessageDeflate.end_decompress_message = lambda self: inflated.append(1) or end(self)
    options = {"maxFramePayloadSize": 65536, **(COMPRESSION if way == "compressed" else {})}
    joined: defer.Deferred[Any] = defer.Deferred()
    heard: list[str] = []
    component = Component(transports=[{"type": "websocket", "url": url, "options": options}], realm="realm1")
    component.on("join", lambda session, details: joined.callback(session))
    outcome: defer.DeferredQueue[Any] = defer.DeferredQueue()
    component.on("disconnect", lambda session, was_clean: outcome.put("disconnected"))
    component.start(reactor)
    session = await joined
    await session.subscribe(heard.append, URI)
    await session.register(lambda: TEXT, URI)
    inflated.clear()
    session.publish(URI, TEXT, options=PublishOptions(exclude_me=False))
    called = session.call(URI).addCallback(heard.append)
    called.addCallback(lambda _: outcome.put({"same": heard.count(TEXT), "compressed": len(inflated)}))
    print(json.dumps(await outcome.get()))


if __name__ == "__main__":
    task.react(lambda reactor: defer.ensureDeferred(main(reactor, *sys.argv[1:])))
