"""A backend that sends oversized messages, and its caller."""

from __future__ import annotations

import random
import zlib

from tests.fuzz.seats import Seat, masked_frame
from tests.support.core import EVERYTHING
from tests.support.mqtt_node import MqttNode
from tests.support.transports import websocket_request
from tests.support.wampclient import HELLO, REGISTER, YIELD
from tests.support.wire import ENCODE
from wampha.limits import KIB, MIB, Limits
from wampha.messages.payload import Family
from wampha.transport.websocket.compressed import CompressedWebSocketConnection
from wampha.transport.websocket.deflate import Compression

LIMIT = 128 * KIB
LARGE = "x" * 200_000
NOISE = random.Random(1).randbytes(200_000).hex()  # it exceeds the limit even if it is compressed
TOO_LARGE = "wamp.error.payload_size_exceeded"
FEATURES = {"features": {"progressive_call_results": True, "call_canceling": True}}
FIN = 0x80
COMPRESSED = 0x40


def frame(first, body):
    return bytes([first]) + masked_frame(2, body)[1:]


class Scene:
    """A backend on a real protocol stack, which serves the first call of a user."""

    def __init__(self, family=Family.JSON, *, websocket=True, batched=False, compressed=False, is_called=True):
        self.node = MqttNode(Limits(message_bytes_max=LIMIT))
        self.is_compressed = compressed
        self.backend = Seat(self._connect(family, websocket, batched), family, websocket=websocket, batched=batched)
        self.backend.say([HELLO, "realm1", {"roles": {"callee": FEATURES, "caller": {}}, "x_former": ""}])
        self.node.pass_time(0.1)
        self.backend.say([REGISTER, 1, {}, "read"])
        self.node.pass_time(0.1)
        self.user = self.node.core.join(features=EVERYTHING)
        if is_called:
            self.user.call("read", receive_progress=True)
        self.node.rest()
        self.opening = self.backend.transport.taken()

    def _connect(self, family, websocket, batched):
        node = self.node
        if self.is_compressed:
            node.service.compression = Compression(CompressedWebSocketConnection, node.reactor)
            node.websocket.protocol = CompressedWebSocketConnection
        if websocket:
            name = f"wamp.2.{family.name.lower()}{'.batched' if batched else ''}"
            handshake = websocket_request(name, "/ws", "Sec-WebSocket-Extensions: permessage-deflate")
        else:
            handshake = bytes((0x7F, 0xF1 + family, 0, 0))
        socket = node.socket(node.websocket if websocket else node.rawsocket)
        socket.protocol.dataReceived(handshake)
        node.rest()
        socket.taken()
        return socket

    def body(self, *messages):
        bodies = [ENCODE[self.backend.family](each) for each in messages]
        if not self.backend.batched:
            return bodies[0]
        if self.backend.family is Family.JSON:
            return b"".join(each + b"\x1e" for each in bodies)
        return b"".join(len(each).to_bytes(4) + each for each in bodies)

    def frames(self, *messages, fragment_bytes=MIB):
        """Return the frames of one WebSocket message."""
        return self.frames_of(self.body(*messages), fragment_bytes)

    def frames_of(self, body, fragment_bytes=MIB):
        first = 2
        if self.is_compressed:
            deflater = zlib.compressobj(1, wbits=-15)
            body = (deflater.compress(body) + deflater.flush(zlib.Z_SYNC_FLUSH))[:-4]
            first |= COMPRESSED
        frames = []
        for at in range(0, len(body), fragment_bytes):
            is_last = at + fragment_bytes >= len(body)
            frames.append(frame(first | FIN if is_last else first, body[at : at + fragment_bytes]))
            first = 0
        return frames

    def feed(self, *parts, read_bytes=60_000):
        data = b"".join(parts)
        for at in range(0, len(data), read_bytes):
            self.backend.transport.protocol.dataReceived(data[at : at + read_bytes])
        self.node.pass_time(0.2)

    def send(self, *messages, **options):
        self.feed(*self.frames(*messages, **options))

    def check_still_serves(self):
        self.user.call("read")
        self.send([YIELD, 2, {}, ["small"]])
        assert self.user.one().payload.args() == ["small"]
        assert self.node.core.counters["messages_too_large"] == 1

    def check_closed(self, code=1009):
        data = self.backend.transport.taken()
        assert data[data.rindex(b"\x88") + 2 :][:2] == code.to_bytes(2)
        assert self.node.core.router.sessions() == 1
        assert self.node.core.counters["messages_too_large"] == (code == 1009)
