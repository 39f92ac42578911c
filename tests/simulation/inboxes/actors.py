"""Clients with MQTT's acknowledgements, and the smallest session that serves them from an inbox."""

from __future__ import annotations

import zlib
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec

from tests.support.core import Node, Peer, RecorderClient, hello
from wampha.auth.fixed import FixedLogin
from wampha.auth.steps import Grant
from wampha.errors import NotAuthorized, RetryLater, WampError
from wampha.messages.model import Error, Published
from wampha.messages.payload import Payload
from wampha.routing.inboxes.owned_inbox import OwnedInbox
from wampha.routing.storage.retention import payload_of
from wampha.state.commands import KeptEvent
from wampha.state.inbox_requests import Filter

if TYPE_CHECKING:
    from tests.simulation.inboxes.world import World

IDS: Final = 6  # so few that they are reused at once; QoS 2 has 1 to IDS, and QoS 1 the next ones
WINDOW: Final = 4
JOBS: Final = Filter("jobs.#", "workers")


class Message(NamedTuple):
    publisher: str
    number: int
    topic: str
    qos: int

    @staticmethod
    def of(event: KeptEvent) -> Message:
        return Message(*payload_of(event).args())


class Session:
    """One connection's session. `wrong` names a mistake that it makes."""

    def __init__(self, world: World, node: Node, client: Client) -> None:
        self.world, self.node, self.client, self.wrong = world, node, client, world.wrong
        self.up: deque[tuple[Any, ...]] = deque()
        self.down: deque[tuple[Any, ...]] = deque()
        self._out: deque[list[Any]] = deque()  # [packet, whether it may be sent]
        self._flight: dict[int, list[Any]] = {}  # packet id -> [serial, QoS, has PUBREC]; QoS 0 for a group's event
        self._answers: dict[int, Callable[[], None]] = {}  # by the id of a PUBLISH
        self._finished: list[int] = []  # the seat's acknowledged serials
        self._dealt: set[int] = set()
        self._receipts: set[int] = set()
        self._last = self._last_id = 0
        self._is_dirty = self.has_ended = False
        self.held: Any = None
        self.will = Message(client.name, world.now, "wills.device", 1) if client.has_will else None
        self._peer = Peer(node, role=None)
        self._peer.client = RecorderClient()
        grant = Grant(client.user, "user", "ticket", "static", verified=client.is_verified)
        self._peer.client_handler = node.router.connected(self._peer.client, FixedLogin("realm1", grant))
        self._peer.receive(hello())
        self._wamp: Any = self._peer.client_handler.session
        self._take_key()

    # ---- opening and ending

    def _take_key(self) -> None:
        router, will = self.node.router, None
        try:
            router.inboxes.check(self._wamp, self.client.key)
        except NotAuthorized:
            self.end()
            return
        if self.will:
            will = router.testaments.build(self._wamp, self.will.topic, Payload.of(self.will), {"_acknowledge": True})
        router.session_keys.take(self._wamp, self.client.key, self._open, testament=will)

    def _open(self, error: WampError | None) -> None:
        if error is not None or self.has_ended:
            self.end()
            return
        client = self.client
        options: Any = {"clean": client.is_clean, "expiry_s": client.expiry_s, "limits": self.world.limits}
        self.node.router.inboxes.open(self._wamp, client.key, on_change=self._fill, done=self._opened, **options)

    def _opened(self, held: OwnedInbox | WampError) -> None:
        if isinstance(held, WampError):
            self.end()
            return
        self.held, self._receipts = held, set(held.receipts)
        epoch, self._last, flight = msgspec.msgpack.decode(held.state) if held.state else (held.epoch, 0, [])
        self.down.append(("connack", held.present))
        if epoch != held.epoch and self.wrong != "free-ids-not-released":  # a power failure may have lost some
            flight += [(0, free, 2, True) for free in range(1, IDS + 1) if all(free != each[1] for each in flight)]
        for serial, packet_id, qos, received in flight:
            event = dict(held.read(serial - 1, 1)).get(serial)
            if event is None and not received and (qos == 1 or self.wrong == "dropped-id-not-released"):
                continue
            self._flight[packet_id] = [serial, qos, received or event is None]
            is_publish = event is not None and not received
            self._send(
                ("publish", packet_id, Message.of(event), qos) if event and is_publish else ("pubrel", packet_id)
            )
        if not held.state:  # as an MQTT session does, so that the epoch is stored before the first filter
            self._save()
        if self.client.wanted == JOBS:
            self._subscribe()
        self._fill()

    def end(self) -> None:
        if not self.has_ended:
            self.has_ended = True
            if self.held:
                self._save()
                self.held.close()
            self._peer.client_leaves()

    def step(self) -> None:
        has_noticed = self.client.session is not self and not self.up and self.world.chance() < 0.1
        if has_noticed or not self._wamp.open:
            self.end()
            return
        for answer in self._peer.take():
            if isinstance(answer, Published):
                self._answers.pop(answer.request)()
            elif isinstance(answer, Error):
                self.end()
        if self.held and self.up and not self.has_ended:
            try:
                self._receive(*self.up[0])
                self.up.popleft()
            except RetryLater:
                pass
        while self._out and self._out[0][1]:
            self.down.append(self._out.popleft()[0])
        if self._is_dirty and self.world.chance() < 0.1:
            self._save()

    # ---- towards the client

    def _fill(self) -> None:
        """Send the events for which the window has room."""
        for serial, event in (
            self.held.read(self._last, WINDOW - len(self._flight)) if len(self._flight) < WINDOW else ()
        ):
            self._last, message = serial, Message.of(event)
            self._publish(serial, message, message.qos)
        for serial, event in self.held.dealt(JOBS):
            if serial not in self._dealt and len(self._flight) < WINDOW:
                self._dealt.add(serial)
                self._publish(serial, Message.of(event), 0)

    def _publish(self, serial: int, message: Message, qos: int) -> None:
        offset = 0 if qos == 2 else IDS
        self._last_id = self._last_id % IDS + 1
        while offset + self._last_id in self._flight:
            self._last_id = self._last_id % IDS + 1
        self._flight[offset + self._last_id] = [serial, qos, False]
        after_save = qos == 2 and self.wrong != "qos2-publish-before-save"
        self._send(("publish", offset + self._last_id, message, qos or 1), after_save=after_save)

    def _send(self, packet: tuple[Any, ...], *, after_save: bool = False) -> None:
        self._out.append(entry := [packet, not after_save])
        if after_save:
            self._save(partial(entry.__setitem__, 1, True))

    def _save(self, then: Callable[[], None] = lambda: None, released: tuple[int, ...] = ()) -> None:
        flight = sorted((serial, key, qos, got) for key, (serial, qos, got) in self._flight.items() if qos)
        cursor = min((serial - 1 for serial, _, _, received in flight if not received), default=self._last)
        finished, self._finished, self._is_dirty = self._finished, [], False
        kept = () if self.wrong == "unacknowledged-freed" else [serial for serial, _, _, got in flight if not got]
        self.held.free(cursor, self._last, kept)
        self.held.save(
            self._last if self.wrong == "cursor-past-unacknowledged" else cursor,
            msgspec.msgpack.encode((self.held.epoch, self._last, flight)),
            released=released,
            finished={JOBS: finished} if finished else {},
            done=lambda: then() if self.held.is_held else self.end(),
        )

    # ---- from the client

    def _subscribe(self) -> None:
        def done() -> None:
            if self.client.wanted in self.held.filters:
                self.down.append(("suback",))

        self.held.listen([self.client.wanted], (), done, seat_size=3)

    def _receive(self, kind: str, packet_id: int = 0, message: Any = None) -> None:
        if kind == "subscribe":
            self._subscribe()
        elif kind == "publish":
            self._forward(packet_id, message)
        elif kind == "pubrec":
            self._flight[packet_id][2] = True
            self._send(("pubrel", packet_id), after_save=self.wrong != "pubrel-before-save")
        elif kind == "pubrel":
            released = tuple(sorted(each for each in self._receipts if each >> 32 == packet_id))
            self._receipts.difference_update(released)
            self._save(self._answer("pubcomp", packet_id), released)
        else:
            serial, qos, _ = self._flight.pop(packet_id)
            self._finished += () if qos else (serial,)
            self._is_dirty = True
            self._fill()

    def _answer(self, kind: str, packet_id: int) -> Callable[[], None]:
        if self.wrong == f"{kind}-before-commit":
            self.down.append((kind, packet_id))
            return lambda: None
        return partial(self.down.append, (kind, packet_id))

    def _forward(self, packet_id: int, message: Message) -> None:
        has_digest = self.world.kind == "power" and self.wrong != "receipt-without-digest"  # as if all were equal
        receipt = packet_id << 32 | (zlib.crc32(repr(message).encode()) if has_digest else 0)
        if message.qos == 1:
            self._answers[self._request(message.topic, message, 0)] = self._answer("puback", packet_id)
        elif receipt in self._receipts:
            self.down.append(("pubrec", packet_id))
        elif self.wrong == "receipt-in-later-entry":
            self._answers[self._request(message.topic, message, 0)] = partial(self._confirm, "none", message, receipt)
        else:
            self._confirm(message.topic, message, receipt)

    def _confirm(self, topic: str, message: Message, receipt: int) -> None:
        self._answers[self._request(topic, message, receipt)] = self._answer("pubrec", receipt >> 32)
        self._receipts.add(receipt)

    def _request(self, topic: str, message: Message, receipt: int) -> int:
        if receipt:
            self.held.expect(self._peer._request + 1, receipt)
        return self._peer.publish(topic, Payload.of(message), acknowledge=True)


class Client(msgspec.Struct, eq=False):
    """It subscribes until its first SUBACK, and again only after a clean start. It acknowledges QoS 1 in any order."""

    name: str
    wanted: Any = None  # its filter
    sends: tuple[str, ...] = ()  # topics
    sleeps: bool = False  # after its SUBACK, until the faults have ended
    returns: bool = True  # when the faults have ended
    has_will: bool = False
    is_fickle: bool = False  # it sometimes starts clean
    expiry_s: int = 1000
    key: str = ""
    user: str = ""
    is_verified: bool = True
    session: Any = None
    is_online: bool = False
    is_subscribed: bool = False
    is_clean: bool = False  # until its next CONNACK
    away_until: int = 0  # a round
    count: int = 0
    got: list[Message] = []
    held: set[int] = set()  # the QoS 2 ids that await PUBREL
    unacknowledged: list[int] = []
    pending: dict[int, tuple[Any, ...]] = {}  # its packets that await an answer, by id

    def __post_init__(self) -> None:
        self.key, self.user = self.key or self.name, self.user or self.name

    @property
    def queue(self) -> str:
        return "jobs" if self.wanted == JOBS else self.name

    def step(self, world: World) -> None:
        session = self.session
        if (self.is_subscribed and self.sleeps and not world.is_healing) or (world.is_healing and not self.returns):
            self.session = None
        elif world.now < self.away_until:
            pass
        elif session is None or session.has_ended or session.node not in world.alive:
            if self.is_fickle and not world.is_healing and world.chance() < 0.3:
                world.forget(self)
            self.is_online, self.unacknowledged = False, []
            self.session = world.connect(self)
        elif session.down:
            self._receive(world, *session.down.popleft())
        elif self.unacknowledged:
            session.up.append(("puback", self.unacknowledged.pop(world.random.randrange(len(self.unacknowledged)))))
        elif self.is_online and self.sends and len(self.pending) < 3 and not world.is_healing:
            self.count += 1
            packet_id = min(set(range(1, IDS)) - set(self.pending))
            self.pending[packet_id] = ("publish", packet_id, world.new_message(self))
            session.up.append(self.pending[packet_id])

    def _receive(self, world: World, kind: str, packet_id: int = 0, message: Any = None, qos: int = 0) -> None:
        up = self.session.up
        if kind == "connack":
            world.on_connack(self, present=bool(packet_id))
            self.is_online, self.is_clean = True, False
            up.extend(self.pending.values())
            up.extend([("subscribe",)] if self.wanted not in (None, JOBS) and not self.is_subscribed else [])
        elif kind == "suback":
            world.on_subscribed(self)
            self.is_subscribed = True
        elif kind == "publish":
            self.got += [] if packet_id in self.held else [message]
            if qos == 1:
                self.unacknowledged.append(packet_id)
            else:
                self.held.add(packet_id)
                up.append(("pubrec", packet_id))
        elif kind == "pubrel":
            self.held.discard(packet_id)
            up.append(("pubcomp", packet_id))
        elif kind == "pubrec":
            self.pending[packet_id] = ("pubrel", packet_id)
            up.append(self.pending[packet_id])
        else:
            world.acknowledged.append(self.pending.pop(packet_id)[-1])
