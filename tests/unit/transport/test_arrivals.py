"""The budget for messages that are still arriving, over each protocol (protocol rules 608 to 610)."""

from __future__ import annotations

import base64
import math
import random
import zlib
from collections.abc import Callable, Iterable
from functools import cache
from types import SimpleNamespace
from typing import Any, Final

import pytest
from twisted.web.resource import Resource

from tests.support import mqtt_packets
from tests.support.default_rules import limits_with
from tests.support.disruptions import disruption_counts, largest_share
from tests.support.mqtt_node import MqttNode
from tests.support.rawclients import raw_frame
from tests.support.transports import Bench, RecordingTransport
from tests.support.website import Website
from wampha.errors import RetryLater
from wampha.limits import KIB, MIB
from wampha.transport.arrivals import budget_for
from wampha.transport.listener_context import Service

READ: Final = 64 * KIB
SIZE: Final = 400 * KIB
LIMIT: Final = 512 * KIB
BUDGET: Final = 2 * MIB
STEP_S: Final = 0.1
TEXT: Final = 0x01
BINARY: Final = 0x02
FIN: Final = 0x80
COMPRESSED: Final = 0x40
PING: Final = b"\x89\x00"
PINGRESP: Final = b"\xd0\x00"


def frame(first_byte: int, body: bytes) -> bytes:
    """Return a WebSocket frame whose mask changes nothing."""
    if len(body) < 126:
        length = bytes([0x80 + len(body)])
    elif len(body) < 2**16:
        length = b"\xfe" + len(body).to_bytes(2)
    else:
        length = b"\xff" + len(body).to_bytes(8)
    return bytes([first_byte]) + length + bytes(4) + body


def pieces(data: bytes) -> list[bytes]:
    return [data[at : at + 30_000] for at in range(0, len(data), 30_000)]


def fragments(opcode: int, body: bytes) -> bytes:
    first, *middle, last = pieces(body)
    return b"".join([frame(opcode, first), *(frame(0, each) for each in middle), frame(FIN, last)])


@cache
def message(size: int) -> bytes:
    return b'["%s"]' % base64.b64encode(random.Random(1).randbytes(size))[:size]


@cache
def deflated(size: int) -> bytes:
    compressor = zlib.compressobj(1, wbits=-15)
    return (compressor.compress(message(size)) + compressor.flush(zlib.Z_SYNC_FLUSH))[:-4]


class Upload:
    """A client that sends `data` as fast as the node reads it, or `step_bytes` in each step."""

    def __init__(self, transport: RecordingTransport, data: bytes, step_bytes: int = READ) -> None:
        self.transport = transport
        self.data = data
        self.step_bytes = step_bytes
        self.sent = 0
        self.stops_at = len(data)

    @property
    def is_done(self) -> bool:
        return self.sent == len(self.data)

    def step(self) -> None:
        transport = self.transport
        if transport.aborted and transport.producer is not None:
            transport.lose(orderly=False)
        if transport.reading and not transport.aborted and self.sent < self.stops_at:
            part = self.data[self.sent : min(self.sent + self.step_bytes, self.stops_at)]
            self.sent += len(part)
            transport.protocol.dataReceived(part)


class Scene:
    """A listener with a small budget."""

    def __init__(self, service: Service, advance: Callable[[float], None]) -> None:
        self.arrivals = service.arrivals
        self.arrivals.budget_bytes = BUDGET
        self.counters = service.counters
        self.uploads: list[Upload] = []
        self.peak_bytes = 0  # sent of incomplete messages, beyond the two reads that each connection may hold
        self._advance = advance

    def connect(self, size: int) -> tuple[RecordingTransport, bytes]:
        raise NotImplementedError

    def routed(self) -> int:
        raise NotImplementedError

    def start(self, count: int = 1, size: int = SIZE, stops_at: int | None = None) -> list[Upload]:
        uploads = [Upload(*self.connect(size)) for _ in range(count)]
        for upload in uploads:
            upload.stops_at = stops_at or upload.stops_at
        self.uploads += uploads
        return uploads

    def run(self, seconds: float, until_done: Iterable[Upload] = ()) -> None:
        """Let all clients send for this long, or until the given ones have sent everything."""
        awaited = list(until_done)
        for _ in range(round(seconds / STEP_S)):
            for upload in self.uploads:
                upload.step()
            incomplete = [each for each in self.uploads if not (each.is_done or each.transport.aborted)]
            self.peak_bytes = max(self.peak_bytes, sum(max(0, each.sent - 2 * READ) for each in incomplete))
            self._advance(STEP_S + 1e-9)  # a sum of steps must not fall short of a timer
            if awaited and all(each.is_done for each in awaited):
                return
        assert not awaited, f"the uploads did not end in {seconds} s"

    def fill(self) -> list[Upload]:
        """Fill the budget with slow uploads that last for over a minute."""
        uploads = self.start(12)
        self.run(2 * STEP_S)
        for upload in uploads:
            upload.step_bytes = 400
        return uploads


class WampScene(Scene):
    def __init__(self, kind: str = "rawsocket", **limits: Any) -> None:
        self.kind = kind
        self.bench = Bench(compression=kind == "compressed", **{"message_bytes_max": LIMIT, **limits})
        super().__init__(self.bench.service, self.bench.clock.advance)

    def connect(self, size: int) -> tuple[RecordingTransport, bytes]:
        if self.kind == "rawsocket":
            return self.bench.open_rawsocket(), raw_frame(message(size))
        if self.kind == "compressed":
            transport = self.bench.open_websocket("wamp.2.json", "Sec-WebSocket-Extensions: permessage-deflate")
            return transport, frame(FIN | COMPRESSED | TEXT, deflated(size))
        if self.kind == "fragments":
            return self.bench.open_websocket(), fragments(TEXT, message(size))
        return self.bench.open_websocket(), frame(FIN | TEXT, message(size))

    def routed(self) -> int:
        return sum(len(each.received) for each in self.bench.router.conversations)

    def hold_back_routing(self) -> None:
        def refuse(client_handler: Any, _: Any) -> None:
            client_handler.received.pop()
            raise RetryLater("backend")

        self.bench.router.on_message = refuse


class MqttScene(Scene):
    def __init__(self, kind: str = "mqtt", keep_alive_s: int = 0) -> None:
        self.kind = kind
        self.keep_alive_s = keep_alive_s
        self.node = MqttNode(limits_with(message_bytes_max=LIMIT))
        super().__init__(self.node.service, lambda seconds: self.node.pass_time(seconds, seconds))

    def connect(self, size: int) -> tuple[RecordingTransport, bytes]:
        client = self.node.connect(websocket=self.kind != "mqtt", keep_alive=self.keep_alive_s)
        data = mqtt_packets.publish("upload", message(size), qos=1)
        if self.kind == "mqtt-in-one-frame":
            data = frame(FIN | BINARY, data)
        elif self.kind == "mqtt-in-many-frames":
            data = b"".join(frame(FIN | BINARY, each) for each in pieces(data))
        return client.socket.transport, data

    def routed(self) -> int:
        return sum(b"".join(each.transport.writes).replace(PINGRESP, b"") != b"" for each in self.uploads)  # PUBACK


class Sink(Resource):
    isLeaf = True  # noqa: N815 - Twisted's name
    body_bytes_max = LIMIT
    bodies = 0

    def render_POST(self, request: Any) -> bytes:  # noqa: N802 - Twisted's name
        self.bodies += request.content.read().endswith(b'"]')
        return b""


class HttpScene(Scene):
    def __init__(self, kind: str = "http") -> None:
        self.kind = kind
        self.sink = Sink()
        self.website = Website({"path": "/sink", "type": "json", "value": 1})
        self.website.server.routes._by_prefix[(b"sink",)] = self.sink
        super().__init__(self.website.bench.service, self.website.bench.clock.advance)

    def connect(self, size: int) -> tuple[RecordingTransport, bytes]:
        body = message(size)
        length = b"Content-Length: %d" % len(body)
        if self.kind == "http-chunks":
            length = b"Transfer-Encoding: chunked"
            body = b"".join(b"%x\r\n%s\r\n" % (len(each), each) for each in [*pieces(body), b""])
        connection = self.website.connect()
        connection.send(b"POST /sink HTTP/1.1\r\nHost: a\r\n%s\r\n\r\n" % length)
        return connection, body

    def routed(self) -> int:
        return self.sink.bodies


SCENES: Final = {
    **dict.fromkeys(("rawsocket", "websocket", "fragments", "compressed"), WampScene),
    **dict.fromkeys(("mqtt", "mqtt-in-one-frame", "mqtt-in-many-frames"), MqttScene),
    **dict.fromkeys(("http", "http-chunks"), HttpScene),
}


@pytest.fixture(params=SCENES)
def scene(request: pytest.FixtureRequest) -> Scene:
    return SCENES[request.param](request.param)


def test_parallel_uploads_stay_within_the_budget_and_all_arrive(scene: Scene) -> None:
    uploads = scene.start(24)
    scene.run(3 * STEP_S)
    assert scene.arrivals.status()["waiting"] == sum(not each.transport.reading for each in uploads) > 0
    scene.run(20, until_done=uploads)
    scene.run(1)
    assert scene.routed() == 24
    assert scene.peak_bytes <= BUDGET + SIZE
    assert scene.arrivals.status() == {"bytes": 0, "budget_bytes": BUDGET, "waiting": 0}
    assert not scene.arrivals.is_short
    assert all(each.transport.reading for each in uploads)


def test_a_small_message_passes_a_full_budget(scene: Scene) -> None:
    scene.fill()
    (small,) = scene.start(size=60 * KIB)
    small.step_bytes = 8 * KIB
    scene.run(8 * STEP_S, until_done=[small])
    assert scene.arrivals.status()["waiting"]


def test_stalled_senders_lose_their_room_to_a_new_upload(scene: Scene) -> None:
    stalled = scene.start(16, stops_at=280 * KIB)
    scene.run(5)
    assert not any(each.transport.aborted for each in stalled)
    scene.run(12, until_done=scene.start())
    scene.run(1)
    closed = sum(each.transport.aborted for each in stalled)
    assert scene.counters["clients_cut_stalled"] == closed > 0
    assert scene.peak_bytes <= BUDGET + SIZE


@pytest.mark.parametrize("kind", ["mqtt", "http"])
def test_the_status_counts_each_stalled_sender(kind: str) -> None:
    scene = SCENES[kind](kind)
    scene.start(16, stops_at=280 * KIB)
    scene.run(12)
    assert disruption_counts(scene.counters)["uploads_stalled"] == scene.counters["clients_cut_stalled"]


def test_a_shorter_message_passes_the_long_ones_that_wait() -> None:
    scene = WampScene()
    scene.fill()
    scene.run(3 * STEP_S, until_done=scene.start(size=150 * KIB))


def test_an_announced_length_takes_no_room() -> None:
    scene = WampScene()
    scene.start(200, stops_at=100)
    scene.run(7 * STEP_S, until_done=scene.start())
    assert scene.counters["uploads_paused"] == 0


def test_a_new_upload_does_not_wait_for_each_of_many_stalled_senders() -> None:
    scene = WampScene()
    scene.start(200, stops_at=150 * KIB)
    scene.run(1)
    scene.run(12, until_done=scene.start())


def test_a_crowd_of_stalled_senders_is_cleared_quickly_and_later_senders_get_their_full_time() -> None:
    scene = WampScene()
    scene.start(30, stops_at=280 * KIB)
    healthy = scene.start()
    scene.start(30, stops_at=280 * KIB)
    scene.run(30, until_done=healthy)
    scene.run(20)
    assert not scene.arrivals.status()["waiting"]
    for upload in scene.uploads:
        if not upload.transport.aborted:
            upload.transport.lose()
    scene.uploads.clear()
    resting = scene.start(16, stops_at=280 * KIB)
    scene.run(9)
    assert not any(each.transport.aborted for each in resting)


def test_a_stalled_sender_stays_while_no_message_waits() -> None:
    scene = WampScene()
    (upload,) = scene.start(stops_at=300 * KIB)
    scene.run(30)
    upload.stops_at = len(upload.data)
    scene.run(1, until_done=[upload])
    assert scene.routed() == 1


def test_a_trickle_counts_as_a_stall() -> None:
    scene = WampScene()
    for upload in scene.fill():
        upload.step_bytes = 10
    scene.run(11)
    assert scene.counters["clients_cut_stalled"]


@pytest.mark.parametrize(
    "make",
    [
        lambda: WampScene("websocket", ping_interval_s=5, ping_timeout_s=5),
        lambda: MqttScene(keep_alive_s=5),
        HttpScene,
    ],
    ids=["pings", "keep-alive", "http"],
)
def test_neither_a_slow_nor_a_waiting_sender_times_out(make: Callable[[], Scene]) -> None:
    scene = make()
    uploads = scene.fill()
    scene.run(1)
    waiting = [(each, each.sent) for each in uploads if not each.transport.reading]
    scene.run(63)
    assert any(each.sent == sent for each, sent in waiting)
    assert "budget of 2 MiB" in largest_share(scene.counters, "uploads_waiting").cause
    assert not any(each.transport.aborted or each.transport.taken().replace(PINGRESP, b"") for each in uploads)
    for upload in uploads:
        upload.step_bytes = READ
    scene.run(10, until_done=uploads)
    assert scene.routed() == len(uploads)


def test_a_waiting_device_gets_signs_of_life() -> None:
    scene = MqttScene(keep_alive_s=5)
    waiting = next(each for each in scene.fill() if not each.transport.reading)
    scene.run(5)
    assert waiting.transport.taken() == PINGRESP


def test_a_waiting_session_gets_signs_of_life_whatever_its_features() -> None:
    scene = WampScene("websocket")
    waiting = next(each for each in scene.fill() if not each.transport.reading)
    for client_handler in scene.bench.router.conversations:
        client = client_handler.client
        client_handler.session = SimpleNamespace(realm="realm1", authid="ann", client=client, show_life=client.ping)
    scene.run(3)
    assert waiting.transport.taken() == 3 * PING


def test_no_sender_is_stalled_while_the_node_has_no_lease() -> None:
    scene = WampScene()
    uploads = scene.start(12)
    scene.run(3 * STEP_S)
    scene.bench.serving = False
    scene.run(15)
    scene.bench.serving = True
    scene.run(10, until_done=uploads)
    assert scene.routed() == 12


def test_the_end_of_another_pause_does_not_end_the_wait_for_room() -> None:
    scene = WampScene()
    waiting = next(each for each in scene.fill() if not each.transport.reading)
    waiting.transport.protocol.resume()
    assert not waiting.transport.reading


def test_a_drained_response_does_not_end_the_wait_for_room() -> None:
    scene = HttpScene()
    waiting = next(each for each in scene.fill() if not each.transport.reading)
    waiting.transport.full()
    waiting.transport.drained()
    assert not waiting.transport.reading


def test_closed_connections_free_their_room(scene: Scene) -> None:
    for upload in scene.fill():
        upload.transport.lose()
    assert scene.arrivals.status() == {"bytes": 0, "budget_bytes": BUDGET, "waiting": 0}
    assert not scene.arrivals.is_short


def test_messages_that_cannot_be_routed_yet_keep_their_room() -> None:
    scene = WampScene()
    scene.hold_back_routing()
    uploads = scene.start(20)
    scene.run(15)
    assert 0 < sum(each.is_done for each in uploads) * SIZE <= BUDGET
    assert scene.counters["clients_cut_stalled"] == 0
    scene.bench.router.on_message = lambda *_: None
    scene.bench.delivery.unblock("backend")
    scene.run(20, until_done=uploads)
    assert scene.routed() == 20
    assert scene.arrivals.status()["bytes"] == 0


@pytest.mark.parametrize(("owes_answers", "seconds"), [(True, 1), (False, 31)])
def test_unrouted_messages_do_not_block_the_message_that_they_wait_for(owes_answers: bool, seconds: int) -> None:
    scene = WampScene()
    scene.hold_back_routing()
    scene.run(5, until_done=scene.start(2))
    for _ in range(3):
        scene.run(5, until_done=scene.start(size=300 * KIB))
    (answer,) = scene.start(size=500 * KIB)
    answer.transport.protocol.has_invocations = lambda: owes_answers
    scene.run(seconds, until_done=[answer])
    assert scene.counters["uploads_paused"] == (0 if owes_answers else 1)


def test_a_short_message_in_fragments_passes_unrouted_messages() -> None:
    scene = WampScene(message_bytes_max=15 * MIB)
    scene.arrivals.budget_bytes = 8 * MIB
    scene.hold_back_routing()
    for _ in range(5):
        scene.run(5, until_done=scene.start(size=MIB))
    scene.kind = "fragments"
    scene.run(1, until_done=scene.start(size=200 * KIB))


def test_a_message_above_the_budget_arrives() -> None:
    scene = WampScene()
    scene.arrivals.budget_bytes = 100 * KIB
    scene.run(5, until_done=scene.start(3))


@pytest.mark.parametrize(("memory", "budget"), [(256 * MIB, 32 * MIB), (1024 * MIB, 128 * MIB), (math.inf, 512 * MIB)])
def test_the_budget_follows_the_memory(memory: float, budget: int) -> None:
    assert budget_for(memory) == budget
