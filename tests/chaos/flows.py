"""Probes that send numbers from the clients of one node to those of another, and check what arrives."""

from __future__ import annotations

import contextlib
import itertools
import socket
import time
from collections.abc import Callable, Iterator
from typing import Any, ClassVar, Final, TypeVar

from tests.chaos.nodes import CLIENT_PORT, HostNode
from tests.chaos.probes import LATE_S, Probe
from tests.support import mqtt
from tests.support.nodes import POLL_S, REALM
from tests.support.wampclient import (
    CALL,
    EVENT,
    GOODBYE,
    INVOCATION,
    PUBLISH,
    RESULT,
    YIELD,
    ConnectionEndedError,
    Session,
)

PATIENCE_S: Final = 60.0  # longer than any pause that a test causes
_ENDED: Final = (ConnectionEndedError, EOFError, OSError)
_numbers: Final = itertools.count()
_Client = TypeVar("_Client")


def _socket_to(node: HostNode) -> socket.socket:
    with node.host.inside():
        connection = socket.create_connection(("127.0.0.1", CLIENT_PORT), PATIENCE_S)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connection


def _next_message(session: Session) -> list[Any]:
    """Return a session's next message. Raise ConnectionEndedError if the router ends the session."""
    message = session.connection.receive(PATIENCE_S)
    if message[0] == GOODBYE:
        raise ConnectionEndedError(None, str(message))
    return message


class Flow(Probe):
    """Consecutive numbers from a sender to a receiver."""

    PAUSE_S: ClassVar = 0.02

    def __init__(self, name: str, *sockets: socket.socket) -> None:
        self.name: Final = name
        self.sent: Final[list[float]] = []  # the time of each number; MQTT counts it once it is acknowledged
        self.heard: Final[list[int]] = []
        self.times: Final[list[float]] = []  # of `heard`
        self.ended = ""  # why a session of this flow ended early
        self._sockets: Final = sockets
        self._is_over = False
        super().__init__()

    def _send(self, number: int) -> None:
        raise NotImplementedError

    def _receive(self) -> int:
        raise NotImplementedError

    def _work(self) -> list[Any]:
        return [self._send_all, lambda: self._repeat(self._hear)]

    def _repeat(self, step: Callable[[], None]) -> None:
        try:
            while True:
                step()
        except _ENDED as error:
            if not self._is_over:
                self.ended = self.ended or repr(error)

    def _hear(self) -> None:
        self.heard.append(self._receive())
        self.times.append(time.monotonic())

    def _send_all(self) -> None:
        try:
            while not self._stopping.wait(self.PAUSE_S):
                began = time.monotonic()
                self._send(len(self.sent))
                self.sent.append(began)
        except _ENDED as error:
            self.ended = self.ended or repr(error)
        stopped = time.monotonic()
        while self.lost and not self.ended and time.monotonic() < max([stopped, *self.times[-1:]]) + LATE_S:
            time.sleep(POLL_S)
        self._is_over = True
        for each in self._sockets:
            with contextlib.suppress(OSError):
                each.shutdown(socket.SHUT_RDWR)

    def _close(self) -> None:
        for each in self._sockets:
            each.close()

    @property
    def lost(self) -> int:
        """The count of missing numbers. If a session has ended, those after the last received one do not count."""
        expected = max(self.heard, default=-1) + 1 if self.ended else len(self.sent)
        return len(set(range(expected)).difference(self.heard))

    @property
    def wrong(self) -> int:
        """The count of duplicated or reordered numbers."""
        return _count_wrong(self.heard)

    @property
    def delays_s(self) -> list[float]:
        """The time that each number took."""
        return [
            at - self.sent[number] for number, at in zip(self.heard, self.times, strict=True) if number < len(self.sent)
        ]

    @property
    def pause_s(self) -> float:
        """The longest time between two received numbers."""
        return max((after - before for before, after in itertools.pairwise(self.times)), default=float("inf"))


def _count_wrong(numbers: list[int]) -> int:
    return sum(after <= before for before, after in itertools.pairwise(numbers))


class Events(Flow):
    """Plain WAMP events, at most 200 a second."""

    PAUSE_S: ClassVar = 0.005
    PADDING: ClassVar = ""

    def __init__(self, source: HostNode, target: HostNode) -> None:
        self._topic: Final = f"test.flow{next(_numbers)}"
        self._publisher: Final = source.session("rawsocket", "msgpack")
        self._subscriber: Final = target.session("rawsocket", "msgpack")
        self._subscriber.subscribe(self._topic)
        name = f"events from {source.name} to {target.name}"
        super().__init__(name, self._publisher.connection.socket, self._subscriber.connection.socket)

    def _work(self) -> list[Any]:
        return [*super()._work(), lambda: self._repeat(self._watch_publisher)]

    def _watch_publisher(self) -> None:
        """Notice the end of the publisher's session, which a write may not reveal."""
        with contextlib.suppress(TimeoutError):
            _next_message(self._publisher)

    def _send(self, number: int) -> None:
        self._publisher.connection.send([PUBLISH, 1 + number, {}, self._topic, [number, self.PADDING]])

    def _receive(self) -> int:
        return int(_next_message(self._subscriber)[4][0])


class Flood(Events):
    """Events of 100 kB, at most 50 MB a second."""

    PAUSE_S: ClassVar = 0.002
    PADDING: ClassVar = "x" * 100_000


class Messages(Flow):
    """MQTT messages with QoS 1 or 2."""

    def __init__(self, source: HostNode, target: HostNode, qos: int) -> None:
        self._topic: Final = f"test/flow{next(_numbers)}"
        self._qos: Final = qos
        self._publisher: Final = mqtt.connect(_socket_to(source))
        self._subscriber: Final = mqtt.connect(_socket_to(target))
        assert self._subscriber.subscribe(self._topic, options=qos) == (qos,)
        name = f"QoS {qos} from {source.name} to {target.name}"
        super().__init__(name, self._publisher.socket, self._subscriber.socket)

    def _send(self, number: int) -> None:
        with _disconnect_as_end():
            reason = self._publisher.publish(self._topic, str(number), self._qos)
        assert not reason, f"{self.name}: refused with {reason:#x}"

    def _receive(self) -> int:
        with _disconnect_as_end():
            return int(self._subscriber.message().payload)


@contextlib.contextmanager
def _disconnect_as_end() -> Iterator[None]:
    """Raise EOFError if the MQTT client gets DISCONNECT instead of the reply that it expects."""
    try:
        yield
    except AssertionError as error:
        if error.args and getattr(error.args[0], "kind", None) == mqtt.DISCONNECT:
            raise EOFError(error.args[0]) from None
        raise


class Echoes(Flow):
    """Calls that do not wait for each other. A call that gets an ERROR counts as lost."""

    def __init__(self, source: HostNode, target: HostNode) -> None:
        self._procedure: Final = f"test.flow{next(_numbers)}"
        self._invoked: Final[list[int]] = []
        self._caller: Final = source.session()
        self._callee: Final = target.session()
        self._callee.register(self._procedure)
        name = f"calls from {source.name} to {target.name}"
        super().__init__(name, self._caller.connection.socket, self._callee.connection.socket)

    def _work(self) -> list[Any]:
        return [*super()._work(), lambda: self._repeat(self._answer)]

    def _send(self, number: int) -> None:
        self._caller.start(CALL, {}, self._procedure, [number])

    def _answer(self) -> None:
        message = _next_message(self._callee)
        if message[0] == INVOCATION:
            self._invoked.append(message[4][0])
            self._callee.connection.send([YIELD, message[1], {}, message[4]])

    def _receive(self) -> int:
        while (message := _next_message(self._caller))[0] != RESULT:
            pass
        return int(message[3][0])

    @property
    def wrong(self) -> int:
        return super().wrong + _count_wrong(self._invoked)


class Moves(Probe):
    """A session that keeps moving between two nodes. It must get the message that was published while it was away."""

    PAUSE_S: ClassVar = 0.5

    def __init__(self, name: str, one: HostNode, two: HostNode) -> None:
        self.name: Final = name
        self.moves_s: Final[list[float]] = []  # from the disconnect to that message
        self.retries = 0  # reconnects that a node refused for the moment
        self.failure = ""
        self._nodes: Final = (one, two)
        super().__init__()

    def _move(self, number: int, target: HostNode) -> int:
        """Disconnect, let `number` be published, reconnect at `target`, and return the next received number."""
        raise NotImplementedError

    def _retry(self, connect: Callable[[], _Client]) -> _Client:
        """Reconnect like a client library. A node closes the connection while it cannot fetch the session."""
        end = time.monotonic() + PATIENCE_S / 2
        while True:
            try:
                return connect()
            except (ConnectionEndedError, ConnectionError, EOFError) as error:
                assert "no WELCOME" not in str(error), error
                assert time.monotonic() < end, "the node keeps closing the connection"
            self.retries += 1
            time.sleep(self.PAUSE_S)

    def _work(self) -> list[Any]:
        return [self._keep_moving]

    def _keep_moving(self) -> None:
        for number in itertools.count(1):
            if self._stopping.wait(self.PAUSE_S):
                return
            began = time.monotonic()
            try:
                received = self._move(number, self._nodes[number % 2])
                assert received == number, f"it got message {received}"
            except (AssertionError, *_ENDED) as error:
                self.failure = f"move {number} of {self.name} failed: {error!r}"
                return
            self.moves_s.append(time.monotonic() - began)


class ResumedMoves(Moves):
    """A resumable WAMP session."""

    def __init__(self, one: HostNode, two: HostNode) -> None:
        self._topic: Final = f"test.moves{next(_numbers)}"
        self._publisher: Final = one.session()
        self._session = self._join(one, {})
        self._session.subscribe(self._topic)
        super().__init__("a resumable session", one, two)

    @staticmethod
    def _join(node: HostNode, details: dict[str, Any], after: int = 0) -> Session:
        details = {"resumable": True, **details}
        return Session(
            CLIENT_PORT, "rawsocket", "json", REALM, details=details, after=after, connected=_socket_to(node)
        )

    def _move(self, number: int, target: HostNode) -> int:
        former = self._session
        former.connection.socket.shutdown(socket.SHUT_WR)
        former.is_sent_away()  # so the event cannot go to the old connection
        former.close()
        self._publisher.publish(self._topic, [number])
        details = {"resume-session": former.id, "resume-token": former.welcome["resume_token"]}
        self._session = self._retry(lambda: self._join(target, details, former.requests))
        assert self._session.id == former.id, "the session is a new one"
        return int(self._session.next(EVENT, LATE_S)[4][0])

    def _close(self) -> None:
        with contextlib.suppress(*_ENDED):
            self._session.leave()
        self._session.close()
        self._publisher.close()


class KeptMoves(Moves):
    """A kept MQTT session with a subscription of QoS 2."""

    def __init__(self, one: HostNode, two: HostNode) -> None:
        self._id: Final = f"moves{next(_numbers)}"
        self._publisher: Final = mqtt.connect(_socket_to(one))
        self._client = self._connect(one)
        self._client.subscribe(self._id, options=2)
        super().__init__("a kept MQTT session", one, two)

    def _connect(self, node: HostNode) -> mqtt.Client:
        return mqtt.connect(_socket_to(node), self._id, clean=False, session_expiry=60)

    def _move(self, number: int, target: HostNode) -> int:
        self._client.disconnect()
        assert not self._publisher.publish(self._id, str(number), 2)
        self._client = self._retry(lambda: self._connect(target))
        assert self._client.connack.present, "the session is a new one"
        self._client.socket.settimeout(LATE_S)
        return int(self._client.message().payload)

    def _close(self) -> None:
        self._client.close()
        self._publisher.close()
