"""The node's own rows in the replicated tables, kept equal to what it wants (protocol rules 22 and 30-34).

Broker and dealer say what they want under a key; this module proposes commands until the table agrees, and tells when
a row *stands*: nothing is in flight, nothing is in doubt, and every node that may be serving knows the row (rule 22).
There is no stored state such as "adding": `want` is local truth, `have` is the table (rule 31).
"""

from __future__ import annotations

import heapq
from collections import OrderedDict
from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import chain, islice
from typing import Any, Final, NamedTuple, Protocol

import msgspec

from wampha.metrics import Counters
from wampha.routing.ports import NO_NODE, Clock, Ledger, LocalNode
from wampha.state.apply_registrations import SINGLE
from wampha.state.changes import RegistrationAdded, RegistrationRemoved, RouteAdded, RouteRemoved
from wampha.state.commands import AddRegistration, AddRoute, Command, Outcome, Owner, RemoveRegistration, RemoveRoute
from wampha.state.tables import Callee, Registration, Route, Tables

ROUTES: Final = "routes"
REGISTRATIONS: Final = "registrations"
NOTHING: Final = 0  # wanted or standing: no row
SUBSCRIBERS: Final = 1  # the only thing a route can want


@dataclass(frozen=True, slots=True)
class RegistrationTerms:
    """On which terms a session offers a procedure."""

    policy: str = SINGLE
    concurrency: int = 0
    repeatable: bool = False
    force: bool = field(default=False, compare=False)  # how it is taken, once; not how it is held
    takes: Owner | None = field(default=None, compare=False)  # likewise: the session's former home, which has the row


PLAIN: Final = RegistrationTerms()
Want = int | RegistrationTerms  # NOTHING, SUBSCRIBERS, or the terms of a registration


class Standing(msgspec.Struct, frozen=True, gc=False):
    """A row of this node as the table shows it."""

    value: Want
    id: int  # the subscription's or registration's
    added: int  # index of the entry that added it


class RowKey(NamedTuple):
    """Where a row is: `table` is one of the keys of `TABLES`."""

    table: str
    realm: str
    match: str
    uri: str
    session: int = 0  # of a registration: a node may have several callees of one procedure


class _Routes:
    """How rows of routes are read and written."""

    @staticmethod
    def have(tables: Tables, owner: Owner, key: RowKey) -> Standing | None:
        route = tables.route(key.realm, key.match, key.uri)
        added = None if route is None else route.owners.get(owner)
        return None if route is None or added is None else Standing(SUBSCRIBERS, route.id, added)

    @staticmethod
    def add(owner: Owner, row: _Row, created: int) -> Command:
        _, realm, match, topic, _ = row.key
        return AddRoute(owner, row.flight, realm, match, topic, row.session, created)

    @staticmethod
    def remove(owner: Owner, row: _Row) -> Command:
        _, realm, match, topic, _ = row.key
        return RemoveRoute(owner, row.flight, realm, match, topic, row.session)


class _Registrations:
    """How rows of registrations are read and written."""

    @staticmethod
    def have(tables: Tables, owner: Owner, key: RowKey) -> Standing | None:
        registration = tables.registration(key.realm, key.match, key.uri)
        callee = None if registration is None else registration.callee(owner, key.session)
        if registration is None or callee is None:
            return None
        policy, concurrency, repeatable = registration.policy, callee.concurrency, callee.repeatable
        is_plain = policy == SINGLE and not concurrency and not repeatable
        terms = PLAIN if is_plain else RegistrationTerms(policy, concurrency, repeatable)
        return Standing(terms, registration.id, callee.index)

    @staticmethod
    def add(owner: Owner, row: _Row, created: int) -> Command:
        key, want, told = row.key, row.want, row.told
        assert isinstance(want, RegistrationTerms), "a registration has terms"
        return AddRegistration(
            owner,
            row.flight,
            key.realm,
            key.match,
            key.uri,
            want.policy,
            key.session,
            created,
            want.concurrency,
            want.repeatable,
            want.force and not told,
            told,
            None if told else want.takes,
        )

    @staticmethod
    def remove(owner: Owner, row: _Row) -> Command:
        key = row.key
        return RemoveRegistration(owner, row.flight, key.realm, key.match, key.uri, key.session)


TABLES: Final[Mapping[str, type[_Routes] | type[_Registrations]]] = {
    ROUTES: _Routes,
    REGISTRATIONS: _Registrations,
}
_OF_ROUTES: Final = frozenset((RouteAdded, RouteRemoved))
_OF_REGISTRATIONS: Final = frozenset((RegistrationAdded, RegistrationRemoved))
_OF_ROWS: Final = _OF_ROUTES | _OF_REGISTRATIONS
_ADDED: Final = (RouteAdded, RegistrationAdded)


def offer_key(realm: str, row: Registration | RegistrationAdded | RegistrationRemoved, session: int) -> RowKey:
    """The key of a session's row among the registrations."""
    return RowKey(REGISTRATIONS, realm, row.match, row.procedure, session)


# ---- the reconciler

_NEVER: Final = -1  # `_Row.sure` of a row with a proposal whose outcome is not known (rule 32)
_RETRIES_PER_TICK: Final = 500  # rows in doubt that are proposed again at once; bounds the reactor turn
# A proposal counts as lost after a second. With more in flight than are decided in that time, all would be proposed
# again for ever, and none of them acknowledged.
_FLIGHTS_MAX: Final = 2000
_OK: Final = Outcome.OK
_REFUSALS: Final = (Outcome.TAKEN, Outcome.CONFLICT, Outcome.FULL)
_ELSEWISE: Final = "wampha.revoked"  # by an entry that this node has not seen, since a snapshot jumped over it


class Watcher(Protocol):
    """Who wants a row."""

    def waits(self) -> bool:
        """Whether `stands` is of interest; asked when the row agrees with the want."""

    def stands(self, row_id: int) -> None:
        """The row stands: what waits for it may be acknowledged now."""

    def refused(self, outcome: Outcome) -> None:
        """There will be no row, since that of others is in the way; the want has been withdrawn."""

    def revoked(self, reason: str) -> None:
        """The row stood and was taken away; the want has been withdrawn."""


class _Row:
    """What is wanted under one key, and what is known of it."""

    __slots__ = ("flight", "key", "queued", "reason", "session", "sure", "told", "want", "watcher", "when_removed")

    def __init__(
        self, key: RowKey, sure: int, want: Want = NOTHING, watcher: Watcher | None = None, session: int = 0
    ) -> None:
        self.key: Final = key
        self.sure = sure  # in which tables nothing is in doubt about it; see `Rows._tables`
        self.want = want
        self.watcher = watcher
        self.session = session  # of a route: who asked for it, or was the last to have it
        self.told = 0  # of a registration: the id under which its watcher knows that it stands
        self.reason = _ELSEWISE  # why it was taken away
        self.flight = 0  # number of the proposal in flight; 0: none (rule 31)
        self.queued = False  # stands in the queue for the claim
        self.when_removed: tuple[tuple[Want, Callable[[], None]], ...] = ()  # (value that goes, whom to tell)


class Rows:
    """All rows of this incarnation that are wanted, standing, in flight or in doubt."""

    def __init__(self, *, ledger: Ledger, counters: Counters, clock: Clock, node: LocalNode = NO_NODE) -> None:
        self._node: Final = node
        self._ledger: Final = ledger
        self._clock: Final = clock
        self._counters: Final = counters
        self._rows: dict[tuple[str, str, str, str, int], _Row] = {}  # by `RowKey`
        # To be looked at in the next tick, oldest first. In a dict it would take the longer to find the first key, the
        # more have been removed before it.
        self._due: OrderedDict[RowKey, None] = OrderedDict()
        self._doubted: Iterator[RowKey] = iter(())  # to be looked at after those, since a snapshot came
        self._tables = 0  # snapshots that came: each makes every row dirty at once
        self._patient: Final[dict[Owner, dict[RowKey, None]]] = {}  # a node that may be dead -> who waits for that
        self._unclaimed: list[tuple[int, int, _Row]] = []  # heap of (index, tie-break, row) that wait for the claim
        self._number = 0  # of the last proposal of this incarnation (rule 30)
        self._flights = 0  # proposals in flight
        self._tie_break = 0
        # What is wanted no more, and the table may show: keys, and what else `leaves` was told.
        self._leaving: Final[dict[Hashable, None]] = {}
        self._awaiting: list[tuple[set[Hashable], Callable[[], None]]] = []  # (what has to go first, whom to tell)
        self._stopped = False

    # ---- what broker and dealer ask

    def want(self, key: RowKey, value: Want, watcher: Watcher, session: int = 0) -> None:
        """Local truth: `value` under `key`, of a route for `session`.

        `watcher.stands` follows, perhaps before this returns.
        """
        row = self._rows.get(key)
        if row is None:  # then it does not stand: every own row that does is known
            row = self._rows[key] = _Row(key, self._tables, value, watcher, session)
            self._propose(row, NOTHING)
        else:
            row.want, row.session, row.watcher = value, session, watcher
            self._look(row)

    def withdraw(self, key: RowKey, removed: Callable[[], None] | None = None, session: int = 0) -> None:
        """Local truth: nothing under `key`, of a route since `session`, the last one, does without.

        `removed` is called once the removal has been applied, or the row stays since it was wanted anew meanwhile.
        """
        row = self._rows.get(key)
        if row is None:
            self.removal_done(key)
            return
        self.expect_removal(key)
        row.session = session
        if removed is not None:
            row.when_removed += ((row.want, removed),)
        self._let_go(row)
        self._look(row)

    def abandon(self, key: RowKey, removed: Callable[[], None] | None = None) -> None:
        """The row is in nobody's way from here on; `withdraw` follows in a later turn, without `removed`."""
        row = self._rows.get(key)
        if row is not None:
            if removed is not None:
                row.when_removed += ((row.want, removed),)
            self._let_go(row)

    def expect_removal(self, what: Hashable) -> None:
        """Some row will be withdrawn in a later turn: one with this key, or several for which `what` stands."""
        self._leaving[what] = None

    def removal_done(self, what: Hashable) -> None:
        """All that was told of by that has been withdrawn, or is wanted again."""
        self._leaving.pop(what, None)
        for going, _ in self._awaiting:
            going.discard(what)
        while self._awaiting and not self._awaiting[0][0]:
            self._awaiting.pop(0)[1]()

    def after_removals(self, do: Callable[[], None]) -> None:
        """Call `do` once the table shows nothing of what is wanted no more by now, perhaps at once."""
        if not self._leaving:
            do()
            return
        # Of that which stands for several rows, these are known when it has left.
        whole = all(isinstance(what, RowKey) for what in self._leaving)
        self._awaiting.append((set(self._leaving), do if whole else partial(self.after_removals, do)))

    def standing(self, key: RowKey) -> int:
        """The row's id if it stands and this node serves (rules 22 and 23), else 0."""
        row = self._rows.get(key)
        standing = None if row is None else self._agreed(row)
        if standing is None or standing.added > self._ledger.safe or not self._ledger.serving():
            return 0
        return standing.id

    # ---- what the ledger tells (rule 33)

    def applied(self, changes: Sequence[Any]) -> None:
        """Look at own rows that changed; one that nobody wants is removed."""
        owner = self._ledger.owner
        for change in [change for change in changes if type(change) in _OF_ROWS and change.owner == owner]:
            kind = type(change)
            if kind in _OF_ROUTES:
                key = (ROUTES, change.realm, change.match, change.topic, 0)
            else:
                key = (REGISTRATIONS, change.realm, change.match, change.procedure, change.session)
            row = self._rows.get(key)
            if row is None:
                if kind not in _ADDED:
                    continue  # nobody wanted it any more
                row = self._rows[key] = _Row(RowKey(*key), self._tables)
            if kind is RegistrationRemoved and change.reason:
                row.reason = change.reason
            # What is in flight is looked at when it is decided, and so was a row that is there as it should be.
            if not row.flight and (kind not in _ADDED or row.want == NOTHING or row.sure != self._tables):
                self._look(row)

    def installed(self) -> None:
        """The tables were replaced: every own row is in doubt (rule 32), and so is one that nobody wants.

        They are looked at in the next ticks; there may be very many.
        """
        owner, tables = self._ledger.owner, self._ledger.tables
        self._tables += 1
        self._doubted = chain(
            [row.key for row in self._rows.values()],
            self._strays(list(tables.routes_of(owner)), list(tables.registrations_of(owner)), self._tables),
        )

    def _strays(
        self, routes: list[tuple[str, Route]], offers: list[tuple[str, Registration, Callee]], tables: int
    ) -> Iterator[RowKey]:
        """Rows of this incarnation that nobody wants, each made known."""
        standing = chain(
            (RowKey(ROUTES, realm, row.match, row.topic) for realm, row in routes),
            (offer_key(realm, row, callee.session) for realm, row, callee in offers),
        )
        for key in standing:
            if key not in self._rows:
                self._rows[key] = _Row(key, tables - 1)
                yield key

    def ticked(self) -> None:
        """Propose again what is in doubt, a bounded number at a time."""
        for owner in [owner for owner in self._patient if not self._may_be_dead(owner)]:
            self._due.update(self._patient.pop(owner))
        self._look_at_due(min(_RETRIES_PER_TICK, _FLIGHTS_MAX - self._flights))
        self.claim()

    def _look_at_due(self, count: int) -> None:
        if count > len(self._due):
            self._due.update(dict.fromkeys(islice(self._doubted, count - len(self._due))))
        for key in list(islice(self._due, max(0, count))):
            del self._due[key]
            row = self._rows.get(key)
            if row is not None:
                self._look(row)

    def claim(self) -> None:
        """Tell the watchers of rows that stand by now: `safe` rose, or the lease returned."""
        safe = self._ledger.safe
        if not self._unclaimed or self._unclaimed[0][0] > safe or not self._ledger.serving():
            return
        for _ in range(len(self._unclaimed)):  # `_tell` puts one back if the lease has ended meanwhile
            if not self._unclaimed or self._unclaimed[0][0] > safe:
                break
            row = heapq.heappop(self._unclaimed)[2]
            row.queued = False
            standing = self._agreed(row)
            if standing is not None and row.watcher is not None:  # else: looked at when its proposal is decided
                self._tell(row, row.watcher, standing)

    def reset(self) -> None:
        """The incarnation is dead: its rows died with it, and numbers begin anew (rules 4, 28, 30)."""
        for row in self._rows.values():
            row.flight = 0  # its outcome is of no interest any more
        self._rows = {}
        self._due = OrderedDict()
        self._doubted = iter(())
        self._patient.clear()
        self._unclaimed = []
        self._number = 0
        self._flights = 0
        self._leaving.clear()
        self._awaiting = []

    def stop(self) -> None:
        """Propose nothing any more: the incarnation leaves, and its rows go in that entry (rules 5, 28)."""
        self._stopped = True
        self.reset()

    # ---- one row

    def _agreed(self, row: _Row) -> Standing | None:
        """The row as the table shows it, if that is what is wanted and nothing is open about it."""
        if row.flight or row.sure != self._tables:
            return None
        ledger = self._ledger
        standing = TABLES[row.key.table].have(ledger.tables, ledger.owner, row.key)
        return standing if standing is not None and standing.value == row.want else None

    def _look(self, row: _Row) -> None:
        """Compare want and have; propose the difference unless a proposal is in flight (rule 31)."""
        if row.flight:
            return
        ledger = self._ledger
        standing = TABLES[row.key.table].have(ledger.tables, ledger.owner, row.key)
        if row.told and (standing is None or standing.id != row.told) and self._ledger.owner in self._ledger.tables.up:
            self._revoke(row)  # else all rows of this incarnation are gone: it is dead, and will be told
        have = NOTHING if standing is None else standing.value
        dirty = row.sure != self._tables
        if row.when_removed and not dirty:
            self._tell_removed(row, have)
        if dirty or (row.want is not have and row.want != have):
            self._propose(row, have)
        elif standing is None:
            self._rows.pop(row.key, None)
        elif row.watcher is not None and row.watcher.waits():
            self._tell(row, row.watcher, standing)
        if self._leaving and not dirty and (standing is None or row.want != NOTHING):
            self.removal_done(row.key)

    def _revoke(self, row: _Row) -> None:
        """Somebody else's command has taken the row away; it is not for this node to bring it back."""
        watcher, reason = row.watcher, row.reason
        self._let_go(row)
        if watcher is not None:
            watcher.revoked(reason)

    @staticmethod
    def _let_go(row: _Row) -> None:
        row.want = NOTHING
        row.watcher = None
        row.told = 0
        row.reason = _ELSEWISE

    def _tell_removed(self, row: _Row, have: Want) -> None:
        decided = row.want == have  # it is gone, or stays since it is wanted anew on the same terms
        gone = [removed for value, removed in row.when_removed if decided or value != have]
        row.when_removed = () if decided else tuple(each for each in row.when_removed if each[0] == have)
        for removed in gone:
            removed()

    def _propose(self, row: _Row, have: Want) -> None:
        if self._stopped:
            return
        if self._flights >= _FLIGHTS_MAX:
            self._due[row.key] = None
            return
        self._flights += 1
        self._number = number = row.flight = self._number + 1
        owner, table, want = self._ledger.owner, TABLES[row.key.table], row.want
        # A change of terms is remove, then add: `apply` changes no row that stands.
        if want != NOTHING and have in (NOTHING, want):
            command = table.add(owner, row, self._clock.wall_ms())
        else:
            command, want = table.remove(owner, row), NOTHING
        self._counters.values["proposals"] += 1
        self._ledger.propose(command, partial(self._decided, row, number, want))

    def _decided(self, row: _Row, number: int, added: Want, outcome: Outcome) -> None:
        if row.flight != number:
            return  # proposed by an incarnation that is dead
        row.flight = 0
        crowded = self._flights >= _FLIGHTS_MAX
        self._flights -= 1
        if outcome is not _OK and outcome not in _REFUSALS:
            self._counters.add("rows_doubted")
            row.sure = _NEVER
            self._due[row.key] = None
            return
        # It was applied, and with it every earlier proposal for this key has lost its force (rule 30).
        row.sure = self._tables
        if outcome is not _OK and row.want == added:
            if self._held_by_leavers(row.key):
                self._due[row.key] = None
                return
            if not row.told and (dead := self._held_by_the_dead(row.key)):
                self._patient.setdefault(dead, {})[row.key] = None
                return
            self._refused(row, outcome)
        self._look(row)
        if crowded:
            self._look_at_due(1)

    def _held_by_leavers(self, key: RowKey) -> bool:
        """Whether all who are in the way are sessions of this node that are on their way out."""
        registration = self._ledger.tables.registration(key.realm, key.match, key.uri)
        if registration is None:
            return False
        owner = self._ledger.owner
        rows = [self._rows.get(offer_key(key.realm, registration, callee.session)) for callee in registration.callees]
        return all(callee.owner == owner for callee in registration.callees) and all(
            row is not None and row.want == NOTHING for row in rows
        )

    def _held_by_the_dead(self, key: RowKey) -> Owner | None:
        """A node that may be dead, if all who are in the way are sessions of such: its clients come back elsewhere, and
        are not told that they are there already. That is decided soon."""
        registration = self._ledger.tables.registration(key.realm, key.match, key.uri)
        owners = [] if registration is None else [callee.owner for callee in registration.callees]
        return owners[0] if owners and all(map(self._may_be_dead, owners)) else None

    def _may_be_dead(self, owner: Owner) -> bool:
        up = self._ledger.tables.up
        return owner in up and owner != self._ledger.owner and not self._node.is_linked(owner.name)

    def _refused(self, row: _Row, outcome: Outcome) -> None:
        if row.told:
            self._revoke(row)
            return
        watcher = row.watcher
        self._let_go(row)
        if watcher is not None:
            watcher.refused(outcome)

    def _tell(self, row: _Row, watcher: Watcher, standing: Standing) -> None:
        """Tell the watcher that its row stands, now or when the claim has reached it (rule 22)."""
        if standing.added <= self._ledger.safe and self._ledger.serving():
            if row.key.table == REGISTRATIONS:
                row.told = standing.id
            watcher.stands(standing.id)
        elif not row.queued:
            row.queued = True
            self._tie_break += 1
            heapq.heappush(self._unclaimed, (standing.added, self._tie_break, row))
