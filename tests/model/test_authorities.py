"""Authenticators and authorizers join, leave, delay and answer at random, while nodes are suspended and die.

Every login must end, every message must be answered once, and no state may remain.
"""

from __future__ import annotations

import random
from collections import deque
from typing import Any, Final

import pytest

from tests.support.core import Cluster, Node, Reconnect
from tests.unit.routing.authenticators import AUTHENTICATOR, Guest
from wampha.errors import RetryLater
from wampha.limits import Limits
from wampha.messages.model import Abort, Error, Invocation, Subscribe, Subscribed, Welcome
from wampha.messages.payload import Payload
from wampha.routing.rules.permissions import Authorizer

SEEDS: Final = 40
AUTHORIZER: Final = "com.example.authorize"
ANSWERS: Final = {AUTHENTICATOR: Payload.of(["user"]), AUTHORIZER: Payload.of([{"allow": True, "cache": True}])}
ERRORS: Final = ("wamp.error.unavailable", "com.example.no")


class Asked:
    """An authenticator or authorizer session that answers at random times."""

    def __init__(self, node: Node, procedure: str, **options: Any) -> None:
        self.node: Final = node
        self.peer: Final = node.join()
        self._answer: Final = ANSWERS[procedure]
        self._open: Final[list[int]] = []
        self.peer.register(procedure, **options)

    def act(self, chance: random.Random) -> bool:
        """Answer one question; False if there is none."""
        self._open.extend(message.request for message in self.peer.take() if isinstance(message, Invocation))
        if not self._open:
            return False
        request = self._open.pop(chance.randrange(len(self._open)))
        if chance.random() < 0.7:
            self.peer.result(request, self._answer)
        else:
            self.peer.error(request, chance.choice(ERRORS))
        return True


class Subscriber:
    """A session with an authorizer. Its connection queues a message that must wait, and all later ones."""

    def __init__(self, node: Node) -> None:
        self.node: Final = node
        self.peer: Final = node.join(role="asked")
        self.sent = 0
        self.answered: Final[list[int]] = []
        self._kept: Final[deque[Subscribe]] = deque()
        self._awaited: Any = None

    def subscribe(self) -> None:
        self.sent += 1
        self._kept.append(Subscribe(self.sent, {}, f"com.example.topic{self.sent % 5}"))

    def go_on(self) -> None:
        while self._kept and self.node.ledger.is_serving:
            if self._awaited is not None and self._awaited not in self.node.outbox.reliefs:
                break
            try:
                self.peer.receive(self._kept[0])
            except RetryLater as later:
                self._awaited = later.awaited
            else:
                self._awaited = None
                self._kept.popleft()
        self.answered.extend(each.request for each in self.peer.take() if isinstance(each, Subscribed | Error))


class Scene:
    """The nodes and their sessions."""

    def __init__(self, seed: int) -> None:
        self.chance = chance = random.Random(seed)
        limits = Limits(logins_waiting_max=chance.choice([3, 1000]))
        names, queue_max = "abcd"[: chance.randint(2, 4)], chance.choice([0, 5])
        roles = {"asked": Authorizer(AUTHORIZER, 2.0)}
        self.cluster: Final = Cluster(*names, limits=limits, call_queue_max=queue_max, roles=roles)
        self.guests: list[tuple[Node, Guest]] = []
        self.asked: list[Asked] = []
        self.subscribers: list[Subscriber] = []

    def rage(self) -> None:
        for _ in range(self.chance.randint(30, 150)):
            node = self.chance.choice(list(self.cluster.nodes.values()))
            if node.ledger.is_serving:
                self._client(node)
            self._fault(node)
            for subscriber in self.subscribers:
                subscriber.go_on()

    def _client(self, node: Node) -> None:
        chance, deed = self.chance, self.chance.random()
        here = [each for each in self.asked if each.node is node]
        if deed < 0.3:
            self.guests.append((node, Guest(node)))
        elif deed < 0.4:
            self.subscribers.append(Subscriber(node))
        elif deed < 0.6 and self.subscribers:
            chance.choice(self.subscribers).subscribe()
        elif deed < 0.7:
            options = {"invoke": "roundrobin", "concurrency": chance.randint(1, 9)} if chance.random() < 0.7 else {}
            self.asked.append(Asked(node, chance.choice(list(ANSWERS)), **options))
        elif deed < 0.75 and here:
            self.asked.remove(here[0])
            here[0].peer.client_leaves()
        elif here:
            chance.choice(here).act(chance)

    def _fault(self, node: Node) -> None:
        deed = self.chance.random()
        if deed < 0.05:
            node.ledger.serve(not node.ledger.is_serving)
        elif deed < 0.06 and len(self.cluster.nodes) > 2:
            self.cluster.die(node.incarnation.name)
            self.guests = [each for each in self.guests if each[0] is not node]
            self.asked = [each for each in self.asked if each.node is not node]
            self.subscribers = [each for each in self.subscribers if each.node is not node]
        elif deed < 0.3:
            self._pass(self.chance.choice([0.05, 0.3, 1.0]))
        elif deed < 0.5:
            self.cluster.settle()

    def _pass(self, seconds: float) -> None:
        for node in self.cluster.nodes.values():
            node.tick(seconds)

    def calm(self, seconds: int) -> None:
        for node in self.cluster.nodes.values():
            if not node.ledger.is_serving:
                node.ledger.serve(True)
        for _ in range(2 * seconds):
            self.cluster.settle()
            for each in self.asked:
                while each.act(self.chance):
                    pass
            for subscriber in self.subscribers:
                subscriber.go_on()
            self._pass(0.5)

    def leave(self) -> None:
        for peer in [each.peer for each in (*self.asked, *self.subscribers)]:
            peer.client_leaves()
        for _, guest in self.guests:
            if not guest.client.finished:
                guest.client_handler.lost()

    def check_rest(self) -> None:
        for node in self.cluster.nodes.values():
            questions = node.router._clients.auth_calls
            assert not questions._logins
            assert not any(sought.waiting for sought in questions._by_procedure.values())
            assert not any(map(questions._internal_sessions.has_pending_calls, questions._internal_sessions._by_realm))
            assert node.counters["calls"] == node.counters["calls_ended"]
            assert not node.router.session_manager.sessions
            assert node.clock.pending() == 0


@pytest.mark.parametrize("seed", range(SEEDS))
def test_every_login_ends_and_every_message_is_answered_once(seed: int) -> None:
    scene = Scene(seed)
    scene.rage()
    scene.calm(30)
    for _, guest in scene.guests:
        ends = [message for message in guest.client.take() if isinstance(message, Welcome | Abort | Reconnect)]
        assert len(ends) == 1, ends
    for subscriber in scene.subscribers:
        assert sorted(subscriber.answered) == list(range(1, subscriber.sent + 1))
    scene.leave()
    scene.calm(20)
    scene.check_rest()
