"""A cluster of three nodes for the tests of inboxes."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from tests.support.core import Node, Peer
from tests.unit.routing.meta.keyed import Devices, says, session_of
from wampha.auth.fixed import FixedLogin
from wampha.auth.steps import Grant
from wampha.routing.inboxes.owned_inbox import OwnedInbox
from wampha.routing.storage.retention import payload_of
from wampha.state.commands import KeptEvent
from wampha.state.inbox_requests import Filter, InboxLimits
from wampha.state.inbox_table import InboxTable

LIMITS = InboxLimits(100, 1 << 22, 1 << 24)
JOBS = Filter("jobs.#", "workers")


class Holder:
    """A session that has taken a key and opened its inbox. `held` is the error if that failed."""

    def __init__(self, cluster: Fleet, peer: Peer, name: str, **options: Any) -> None:
        self.peer, self.changes = peer, 0
        self.held: Any = None
        options = {"clean": False, "expiry_s": 60, "limits": cluster.limits} | options
        cluster.node_of(peer).router.inboxes.open(
            session_of(peer), name, on_change=self._changed, done=lambda held: setattr(self, "held", held), **options
        )

    def _changed(self) -> None:
        self.changes += 1

    def texts(self, shared: Filter | None = None) -> list[Any]:
        events = self.held.read(0, 10_000) if shared is None else self.held.dealt(shared)
        return [text_of(event) for _, event in events]

    def leave(self, expiry_s: int | None = None) -> None:
        self.held.close(expiry_s)
        self.peer.client_leaves()


class Fleet(Devices):
    def __init__(self, limits: InboxLimits = LIMITS, **options: Any) -> None:
        super().__init__(**options)
        self.limits = limits

    def open(self, node: str | Peer, name: str, *filters: str | Filter, **options: Any) -> Holder:
        peer = self[node].join() if isinstance(node, str) else node
        self.take(peer, name)
        self.run()
        holder = Holder(self, peer, name, **options)
        self.run()
        if filters:
            assert isinstance(holder.held, OwnedInbox)
            added = [Filter(each) if isinstance(each, str) else each for each in filters]
            holder.held.listen(added, (), lambda: None, seat_size=2)
            self.run()
        return holder

    @property
    def table(self) -> InboxTable | None:
        """The realm's table, which must be equal on all nodes."""
        assert len({node.ledger.machine.digest() for node in self.nodes.values()}) == 1
        return next(iter(self.nodes.values())).router.inboxes.table("realm1")

    def queued(self) -> dict[str, list[Any]]:
        table = self.table
        return {
            name: [text_of(table.events[serial].event) for serial in inbox.queue[inbox.head :]]
            for name, inbox in (table.inboxes.items() if table else ())
            if table
        }

    def total(self, counter: str) -> int:
        return sum(node.counters[counter] for node in self.nodes.values())

    def problems(self) -> set[str]:
        return {each.kind for node in self.nodes.values() for each in node.counters.problems.current()}


def leave_inbox(node: Node, peer: Peer, topic: str, run: Callable[[float], object]) -> None:
    """Leave an offline inbox for the topic. `run` lets some seconds pass."""
    session = session_of(peer)
    opened: list[Any] = []
    node.router.session_keys.take(session, "lamp", lambda _: None)
    run(0.2)
    node.router.inboxes.open(
        session, "lamp", clean=False, expiry_s=60, limits=LIMITS, on_change=lambda: None, done=opened.append
    )
    run(0.2)
    (inbox,) = opened
    inbox.listen([Filter(topic)], (), lambda: None, seat_size=2)
    run(0.2)
    inbox.close(None)
    peer.client_leaves()
    run(0.2)


def text_of(event: KeptEvent) -> Any:
    return payload_of(event).args()[0]


def post(peer: Peer, text: Any, topic: str = "dev.cmd", **options: Any) -> None:
    says(peer, text, topic, acknowledge=True, **options)


def user(fleet: Fleet, node: str, authid: str) -> Peer:
    """Return a session with a verified name."""
    return fleet.admitted(node, FixedLogin("realm1", Grant(authid, "user", "ticket", "static", verified=True)))
