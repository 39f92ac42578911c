"""A callee's oversized message fails its request. The callee keeps its connection wherever the transport allows it."""

from __future__ import annotations

import random
import zlib
from unittest.mock import patch

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.fuzz.seats import Seat, masked_frame
from tests.support.core import EVERYTHING
from tests.support.mqtt_node import MqttNode, held_bytes
from tests.support.transports import websocket_request
from tests.support.wampclient import ABORT, CALL, ERROR, HELLO, INTERRUPT, PUBLISH, REGISTER, YIELD
from tests.support.wire import ENCODE, FAMILIES
from wampha.errors import RetryLater
from wampha.limits import KIB, MIB, Limits
from wampha.messages.model import Result
from wampha.messages.payload import Family
from wampha.routing.replies import INVOCATION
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
        body = self.body(*messages)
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

    def check_closed(self):
        data = self.backend.transport.taken()
        assert data[data.rindex(b"\x88") + 2 :][:2] == (1009).to_bytes(2)
        assert self.node.core.router.sessions() == 1
        assert self.node.core.counters["messages_too_large"] == 1


@pytest.mark.parametrize("family", FAMILIES)
@pytest.mark.parametrize("fragment_bytes", [MIB, 16 * KIB], ids=["whole", "fragments"])
@pytest.mark.parametrize(
    ("options", "text"),
    [({}, LARGE), ({"batched": True}, LARGE), ({"compressed": True}, LARGE), ({"compressed": True}, NOISE)],
    ids=["plain", "batched", "inflates", "compressed"],
)
def test_a_large_result_fails_only_its_call(family, fragment_bytes, options, text):
    scene = Scene(family, **options)
    scene.send([YIELD, 1, {}, [text]], fragment_bytes=fragment_bytes)
    assert scene.user.one().error == TOO_LARGE
    assert len(scene.node.audited("payload_refused")) == 1
    scene.check_still_serves()


def test_the_error_and_welcome_name_the_limit():
    scene = Scene()
    result = [YIELD, 1, {}, [LARGE]]
    scene.send(result)
    assert f"has {len(scene.body(result))} bytes, and the limit is {LIMIT}" in scene.user.one().payload.args()[0]
    assert b'"x_message_bytes_max":%d' % LIMIT in scene.opening


@pytest.mark.parametrize("excess", [0, 1])
def test_the_limit_is_exact_for_fragments(excess):
    scene = Scene()
    room = LIMIT - len(scene.body([YIELD, 1, {}, [""]]))
    scene.send([YIELD, 1, {}, ["x" * (room + excess)]], fragment_bytes=16 * KIB)
    assert isinstance(scene.user.one(), Result) is not bool(excess)


def test_a_large_error_keeps_its_uri():
    scene = Scene()
    scene.send([ERROR, INVOCATION, 1, {}, "app.error", [LARGE]])
    assert scene.user.one().error == "app.error"
    scene.check_still_serves()


def test_a_large_part_ends_its_stream_on_both_sides():
    scene = Scene()
    scene.send([YIELD, 1, {"progress": True}, [LARGE]])
    scene.send([YIELD, 1, {"progress": True}, ["the next part"]])
    assert scene.user.one().error == TOO_LARGE
    assert scene.backend.hear()[0][:2] == [INTERRUPT, 1]
    scene.check_still_serves()


def test_other_clients_run_between_two_messages_that_inflate_too_far():
    scene = Scene(compressed=True)
    (bomb,) = scene.frames([YIELD, 1, {}, [LARGE]])
    scene.backend.transport.protocol.dataReceived(2 * bomb)
    assert scene.node.core.counters["messages_too_large"] == 1
    scene.node.pass_time(0.2)
    assert scene.node.core.counters["messages_too_large"] == 2


@pytest.mark.parametrize("header", [[YIELD, 1, {}], [PUBLISH, 2, {"acknowledge": True}, "news"]])
def test_a_large_message_after_a_canceled_call_is_skipped_too(header):
    scene = Scene()
    scene.user.cancel(1)
    scene.user.take()
    scene.send([*header, [LARGE]])
    scene.check_still_serves()


@pytest.mark.parametrize("family", FAMILIES)
@pytest.mark.parametrize(
    "message",
    [
        [CALL, 2, {}, "other", [LARGE]],
        [PUBLISH, 2, {"acknowledge": True}, "news", [LARGE]],
        [PUBLISH, 2, {"acknowledge": True, "transaction_hash": LARGE}, "news", [1]],
    ],
)
def test_a_handlers_large_request_fails_alone(family, message):
    scene = Scene(family)
    scene.send(message)
    (error,) = scene.backend.hear()
    assert error[:5] == [ERROR, message[0], 2, {}, TOO_LARGE]
    scene.check_still_serves()


@pytest.mark.parametrize("family", FAMILIES)
@pytest.mark.parametrize(
    "message",
    [
        [PUBLISH, 2, {}, "news", [{"acknowledge": True}, LARGE]],
        [CALL, 2, {"_long": LARGE, "progress": True}, "other", [1]],
        [REGISTER, 2, {}, LARGE],
        [YIELD, LARGE],
        [LARGE],
    ],
)
def test_a_message_that_cannot_fail_alone_closes_the_connection(family, message):
    scene = Scene(family)
    scene.send(message)
    scene.check_closed()


def test_a_large_request_closes_the_connection_of_a_callee_that_serves_only_itself():
    scene = Scene(is_called=False)
    scene.backend.say([CALL, 2, {}, "read"])
    scene.send([CALL, 3, {}, "other", [LARGE]])
    scene.check_closed()


@pytest.mark.parametrize("family", FAMILIES)
@pytest.mark.parametrize(("compressed", "text"), [(False, LARGE), (True, LARGE), (True, NOISE)], ids=range(3))
def test_no_further_message_of_a_batch_vanishes_silently(family, compressed, text):
    scene = Scene(family, batched=True, compressed=compressed)
    scene.send([YIELD, 1, {}, [text]], [PUBLISH, 2, {}, "news"])
    assert scene.user.one().error == TOO_LARGE
    scene.check_closed()


@pytest.mark.parametrize("family", FAMILIES)
def test_a_small_result_is_not_blamed_for_its_batch(family):
    scene = Scene(family, batched=True)
    scene.send([YIELD, 1, {}, ["small"]], [PUBLISH, 2, {}, "news", [LARGE]])
    assert scene.user.one().error == "wamp.error.canceled"
    scene.check_closed()


@pytest.mark.parametrize("family", FAMILIES)
def test_rawsocket_fails_the_call_before_it_closes(family):
    scene = Scene(family, websocket=False)
    body = scene.body([YIELD, 1, {}, [LARGE]])
    scene.feed(len(body).to_bytes(4))
    scene.feed(body)
    assert scene.user.one().error == TOO_LARGE
    assert scene.backend.hear()[0][0] == ABORT


@pytest.mark.limit("SKIPPED_BYTES_MAX")
def test_a_huge_result_fails_its_call_and_closes_the_connection():
    scene = Scene()
    scene.feed(b"\x82\xff", (64 * MIB + 1).to_bytes(8), bytes(4), scene.body([YIELD, 1, {}, [LARGE]]))
    assert scene.user.one().error == TOO_LARGE
    scene.check_closed()


@pytest.mark.limit("SKIPPING_MAX_S")
def test_a_message_that_never_ends_holds_little_memory_and_closes_the_connection():
    scene = Scene()
    start = scene.frames([YIELD, 1, {}, [3 * LARGE]], fragment_bytes=50_000)[:-1]
    assert held_bytes(scene.node, lambda: scene.feed(*start)) < LIMIT
    assert scene.user.one().error == TOO_LARGE
    for _ in range(12):
        assert scene.node.core.router.sessions() == 2
        scene.node.pass_time(5, step_s=1)
        scene.feed(masked_frame(10, b""))
    scene.check_closed()


@pytest.mark.parametrize("compressed", [False, True])
def test_a_paused_callees_refusal_and_next_answer_keep_their_order(compressed):
    scene = Scene(compressed=compressed)
    scene.user.call("read")
    handler = scene.backend.transport.protocol._client_handler
    with patch.object(type(handler), "receive", side_effect=RetryLater("room")):
        scene.feed(*scene.frames([YIELD, 1, {}, [LARGE]]), *scene.frames([YIELD, 2, {}, ["small"]]))
    assert scene.user.take() == []
    service = scene.node.service
    service.backpressure.unblock("room", service.write_batcher.resume_later)
    scene.node.pass_time(1)
    error, result = scene.user.take()
    assert (error.error, result.payload.args()) == (TOO_LARGE, ["small"])


@settings(max_examples=20)
@given(st.sampled_from(FAMILIES), st.booleans(), st.integers(2000, 300_000), st.integers(1000, 70_000))
def test_pings_and_the_next_message_survive_any_split(family, batched, fragment_bytes, read_bytes):
    scene = Scene(family, batched=batched)
    scene.user.call("read")
    fragments = scene.frames([YIELD, 1, {}, [LARGE]], fragment_bytes=fragment_bytes)
    scene.feed(masked_frame(9, b"ping").join(fragments), *scene.frames([YIELD, 2, {}, [5]]), read_bytes=read_bytes)
    error, result = scene.user.take()
    assert (error.error, result.payload.args()) == (TOO_LARGE, [5])
    assert scene.backend.transport.taken().count(b"\x8a\x04ping") == len(fragments) - 1
