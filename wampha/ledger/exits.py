"""Let the leader declare a member dead as soon as its process has provably exited (protocol rules 461-464).

The leader usually waits for a member's lease to end, because the member may still serve clients. An exited process
serves none. `links/lifelines.py` proves such an exit.

* Each surviving member must first report that it has handled the last messages of that process. A slow member would
  otherwise drop them (rule 462).
* The grace periods that a death starts are delayed by the time saved. So routing changes early, but clients have as
  long as usual to fail over (rule 463).
* The leader discards the proof if clients that are still failing over would miss events or calls (rule 464).
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final

from wampha.ledger.context import LedgerContext
from wampha.ledger.lease import LeaseBook
from wampha.ledger.silence_limits import SilenceLimits
from wampha.names.workers import node_of
from wampha.routing.ports import LedgerEvents
from wampha.state.commands import Incarnation
from wampha.state.tables import Tables
from wampha.system.logger import Logger

_log: Final = Logger(namespace="wampha.ledger")


def workers_of(member: Incarnation, tables: Tables) -> set[Incarnation]:
    """Return all members that belong to the same node as `member`."""
    return {each for each in tables.up if node_of(each.name) == node_of(member.name)}


class Exits:
    """This node's knowledge of members whose process may have exited."""

    def __init__(self, context: LedgerContext, events: LedgerEvents, on_news: Callable[[], None]) -> None:
        self.unlinked: Final[set[Incarnation]] = set()  # members whose links to this node have closed
        self.proven: Final[set[Incarnation]] = set()  # members whose lifeline has proved their exit
        self._now: Final = context.clock.now
        self._silence_s: Final = context.timing.silence_s
        self._counters: Final = context.counters
        self._events: Final = events
        self._on_news: Final = on_news
        self._grace_from: float | None = None

    # ---- links.lifelines.ExitEvents

    def on_handshake(self, peer: Incarnation) -> None:
        self.proven.discard(peer)
        if peer in self.unlinked:
            self.unlinked.remove(peer)
            self._on_news()

    def on_unlinked(self, peer: Incarnation) -> None:
        self.unlinked.add(peer)
        self._on_news()

    def on_exited(self, peer: Incarnation) -> None:
        self.proven.add(peer)
        self._on_news()

    # ---- the declaration

    def forget_departed(self, tables: Tables) -> None:
        self.unlinked.intersection_update(tables.up)
        self.proven.intersection_update(tables.up)

    def ended(self, tables: Tables) -> list[Incarnation]:
        """Return the members without links whose early death would cost this node no message, session or call."""
        return [peer for peer in tables.up if peer in self.unlinked and not self._still_needs(peer)]

    def _still_needs(self, peer: Incarnation) -> bool:
        return self._events.has_input_from(peer) or self._events.would_fail_calls(peer, self._silence_s)

    def mark_dying(
        self, book: LeaseBook, own: Incarnation, tables: Tables, hung_up: Mapping[str, float], limits: SilenceLimits
    ) -> list[Incarnation]:
        """Return the exited members that this leader can declare dead at once.

        The others are declared dead later, once their leases have ended and they have stayed away (rule 26).
        """
        if book.start is None:
            return []
        exited = [peer for peer in self.ended(tables) if peer in self.proven]
        survivors = tables.up.keys() - {own, *self.proven}
        for peer in exited:
            if peer in book.dying or not book.has_ended_at(survivors, peer):
                continue
            if reason := self._reason_to_wait(peer, tables):
                self.proven.remove(peer)
                _log.info("{name} is declared dead only after the usual wait, {reason}", name=peer.name, reason=reason)
            else:
                self._counters.add("early_deaths")
                book.dying.add(peer)
                silence_s = min(self._silence_s, limits.seconds.get(peer, self._silence_s))
                self.delay_grace(book.due_without_proof(peer, hung_up.get(peer.name), silence_s) - self._now())
        return [peer for peer in exited if peer in book.dying]

    def _reason_to_wait(self, peer: Incarnation, tables: Tables) -> str | None:
        """Return why clients need time to fail over before this peer is declared dead, or None (rule 464).

        The node's other workers count as absent, because they may be about to exit too.
        """
        absent = workers_of(peer, tables) | self.unlinked
        if self._events.would_miss_death(peer, absent):
            return "so that its subscribers can fail over and get its testaments or on_node_down"
        if self._events.would_miss_calls(peer, absent, self._silence_s):
            return "so that its callees can fail over before their calls go to a pattern or fail"
        return None

    # ---- grace periods

    def grace_delay_s(self) -> float:
        if self._grace_from is None:
            return 0.0
        return max(0.0, self._grace_from - self._now())

    def delay_grace(self, seconds: float) -> None:
        self._grace_from = self._now() + max(seconds, self.grace_delay_s())
