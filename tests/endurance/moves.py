"""Sessions that keep moving between two nodes."""

from __future__ import annotations

import contextlib
import itertools
import socket
import time
from collections.abc import Callable
from typing import Any, ClassVar, Final

from tests.chaos.nodes import CLIENT_PORT, HostNode
from tests.chaos.probes import LATE_S, Probe
from tests.endurance.traffic import ENDED, PATIENCE_S, socket_to
from tests.support import mqtt
from tests.support.nodes import REALM
from tests.support.wampclient import EVENT, ConnectionEndedError, Session

_numbers: Final = itertools.count()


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

    def _retry[Client](self, connect: Callable[[], Client]) -> Client:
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
            except (AssertionError, *ENDED) as error:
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
        return Session(CLIENT_PORT, "rawsocket", "json", REALM, details=details, after=after, connected=socket_to(node))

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
        with contextlib.suppress(*ENDED):
            self._session.leave()
        self._session.close()
        self._publisher.close()


class KeptMoves(Moves):
    """A kept MQTT session with a subscription of QoS 2."""

    def __init__(self, one: HostNode, two: HostNode) -> None:
        self._id: Final = f"moves{next(_numbers)}"
        self._publisher: Final = mqtt.connect(socket_to(one))
        self._client = self._connect(one)
        self._client.subscribe(self._id, options=2)
        super().__init__("a kept MQTT session", one, two)

    def _connect(self, node: HostNode) -> mqtt.Client:
        return mqtt.connect(socket_to(node), self._id, clean=False, session_expiry=60)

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
