"""Keep this node's rows in the replicated tables equal to what its sessions want (protocol rules 22, 30-37).

A *row* is a *route* (this node has subscribers for a topic) or one callee of a registration. The broker and dealer
declare the wanted value of a row, and this module proposes commands until the table agrees. A row is then *confirmed*
once no proposal is in flight or has an unknown outcome, and all nodes that may be serving have applied it (rule 22).
There is no stored state such as "adding": `want` is the local truth, and `have` is the table (protocol rule 31).
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Container, Hashable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import chain, islice
from typing import Any, Final, Protocol

import attrs
import msgspec

from wampha.routing.ports import Ports
from wampha.routing.proposals.proposal_window import ProposalWindow
from wampha.routing.runtime.life_cycle import Part
from wampha.routing.runtime.watermark import Watermark
from wampha.routing.runtime.work import Steps, Task
from wampha.state.apply_registrations import SINGLE
from wampha.state.changes import RegistrationAdded, RegistrationRemoved, RouteAdded, RouteRemoved
from wampha.state.commands import (
    AddRegistration,
    AddRoute,
    Command,
    Incarnation,
    Outcome,
    RemoveRegistration,
    RemoveRoute,
)
from wampha.state.tables import Registration, Route, Tables

ROUTES: Final = "routes"
REGISTRATIONS: Final = "registrations"
NOTHING: Final = 0  # the value of an absent row
SUBSCRIBERS: Final = 1  # the value of every present route


@dataclass(frozen=True, slots=True)
class RegistrationTerms:
    """The options with which a session registers a procedure, such as invocation policy and concurrency."""

    policy: str = SINGLE
    concurrency: int = 0
    repeatable: bool = False
    force: bool = field(default=False, compare=False)  # affects only the first proposal
    # Only the first proposal: take the row from this node.
    takes: Incarnation | None = field(default=None, compare=False)


PLAIN: Final = RegistrationTerms()
Want = int | RegistrationTerms  # NOTHING, SUBSCRIBERS, or the terms of a registration


class TableRow(msgspec.Struct, frozen=True, gc=False):
    """A subscribed topic (route) or a callee of this node, as the replicated table shows it."""

    value: Want
    id: int  # the subscription or registration id
    added: int  # index of the entry that added it


class RowKey(msgspec.Struct, frozen=True, gc=False, cache_hash=True):
    """Identifies one of this node's subscribed topics (routes) or callees in the replicated tables.

    `table` is `ROUTES` or `REGISTRATIONS`.
    """

    table: str
    realm: str
    match: str
    uri: str
    session: int = 0  # registrations only: a node may have several callees of one procedure


class _Routes:
    """Reads this node's routes from the replicated table, and builds the commands that change them."""

    @staticmethod
    def have(tables: Tables, owner: Incarnation, key: RowKey) -> TableRow | None:
        route = tables.route(key.realm, key.match, key.uri)
        added = None if route is None else route.owners.get(owner)
        return None if route is None or added is None else TableRow(SUBSCRIBERS, route.id, route.id + added)

    @staticmethod
    def add(owner: Incarnation, row: _Row, created: int) -> Command:
        key = row.key
        return AddRoute(owner, row.flight, key.realm, key.match, key.uri, row.session, created)

    @staticmethod
    def remove(owner: Incarnation, row: _Row) -> Command:
        key = row.key
        return RemoveRoute(owner, row.flight, key.realm, key.match, key.uri, row.session)


class _Registrations:
    @staticmethod
    def have(tables: Tables, owner: Incarnation, key: RowKey) -> TableRow | None:
        registration = tables.registration(key.realm, key.match, key.uri)
        callee = None if registration is None else registration.callee(owner, key.session)
        if registration is None or callee is None:
            return None
        policy = registration.policy
        concurrency = callee.concurrency
        repeatable = callee.repeatable
        is_plain = policy == SINGLE and not concurrency and not repeatable
        terms = PLAIN if is_plain else RegistrationTerms(policy, concurrency, repeatable)
        return TableRow(terms, registration.id, callee.index)

    @staticmethod
    def add(owner: Incarnation, row: _Row, created: int) -> Command:
        key = row.key
        want = row.want
        confirmed_id = row.confirmed_id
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
            want.force and not confirmed_id,
            confirmed_id,
            None if confirmed_id else want.takes,
        )

    @staticmethod
    def remove(owner: Incarnation, row: _Row) -> Command:
        key = row.key
        return RemoveRegistration(owner, row.flight, key.realm, key.match, key.uri, key.session)


TABLES: Final[Mapping[str, type[_Routes] | type[_Registrations]]] = {ROUTES: _Routes, REGISTRATIONS: _Registrations}
_OF_ROUTES: Final = frozenset((RouteAdded, RouteRemoved))
_OF_REGISTRATIONS: Final = frozenset((RegistrationAdded, RegistrationRemoved))
_OF_ROWS: Final = _OF_ROUTES | _OF_REGISTRATIONS
_ADDED: Final = (RouteAdded, RegistrationAdded)


def callee_key(realm: str, row: Registration | RegistrationAdded | RegistrationRemoved, session: int) -> RowKey:
    """Return the key that identifies a session as a callee of this registration in the replicated tables."""
    return RowKey(REGISTRATIONS, realm, row.match, row.procedure, session)


# ---- the reconciler

_NEVER: Final = -1  # `_Row.generation` after a proposal with an unknown outcome (rule 32)
_BLOCKED_CHECKS_MAX: Final = 500  # rows per tick and unreachable node; more would keep this node busy for nothing
_OK: Final = Outcome.OK
_REFUSALS: Final = (Outcome.TAKEN, Outcome.CONFLICT, Outcome.FULL)
_DEFAULT_REVOKE_REASON: Final = "wampha.revoked"  # the reason if a snapshot skipped the entry that removed the row


class Watcher(Protocol):
    """The object that has a subscribed topic or a callee added to the replicated tables, and learns the outcome."""

    def is_pending(self) -> bool:
        """Return True if this watcher still waits for a call of `confirmed`. If False, `Rows` does not repeat it."""

    def confirmed(self, row_id: int) -> None:
        """Acknowledge the requests that wait for a subscribed topic or callee, which all serving nodes now know.

        `row_id` is the subscription or registration id.
        """

    def refused(self, outcome: Outcome) -> None:
        """Handle the cluster's refusal of a registration: other callees conflict, or it has too many callees.

        `Rows` has already dropped the callee, so the watcher need not call `withdraw`.
        """

    def revoked(self, reason: str) -> None:
        """Handle the cluster's removal of a registered callee, as by another session's `force_reregister`.

        `Rows` does not add the callee again.
        """


@attrs.define(eq=False, repr=False)
class _Row:
    """A subscribed topic or callee of this node: the value that its sessions want, and the state of its proposals."""

    key: RowKey
    generation: int  # the row is in doubt unless this equals `Rows._generation`
    want: Want = NOTHING
    watcher: Watcher | None = None
    session: int = 0  # routes only: the first subscriber, or the last one to leave
    confirmed_id: int = 0  # registrations only: the id that was confirmed to the watcher
    reason: str = _DEFAULT_REVOKE_REASON  # why the row was revoked
    flight: int = 0  # number of the proposal in flight; 0: none (rule 31)
    has_forced: bool = False  # registrations only: its last proposal has added it with `force`
    queued: bool = False  # the row waits in `Rows._safe`
    when_removed: tuple[tuple[Want, Callable[[], None]], ...] = ()  # (value being removed, callback)


class Rows(Part):
    """Proposes log commands until the replicated tables list exactly this node's subscribed topics and callees."""

    def __init__(self, ports: Ports, *, unlinked: Container[Incarnation] = ()) -> None:
        """`unlinked` is a live view of the incarnations without a data link. `ports.node` has only names."""
        self._unlinked: Final = unlinked
        self._node: Final = ports.node
        self._ledger: Final = ports.ledger
        self._clock: Final = ports.clock
        self._work: Final = ports.work
        self._counters: Final = ports.counters
        self._rows: dict[RowKey, _Row] = {}
        # Keys to check in the next tick, oldest first. A plain dict would get slower at finding its first key with each
        # removal.
        self._due: OrderedDict[RowKey, None] = OrderedDict()
        self._doubted: Iterator[RowKey] = iter(())  # keys to check after those, because of a snapshot
        self._generation = 0  # counts snapshots; each puts all rows in doubt
        self._blocked: Final[dict[Incarnation, dict[RowKey, None]]] = {}  # possibly dead node -> keys that it blocks
        self._safe: Final = Watermark(lambda index: index <= ports.ledger.safe and ports.ledger.serving())
        self._number = 0  # this incarnation's last proposal number (rule 30)
        self._flights = 0  # proposals in flight
        self._window = ProposalWindow()  # limits `_flights`
        # Pending removals: keys that the table may still show, and other tokens from `expect_removal`.
        self._removals: Final[dict[Hashable, None]] = {}
        self._awaiting: list[tuple[set[Hashable], Callable[[], None]]] = []  # (removals to wait for, callback)
        self._kinds: frozenset[type] = _OF_ROWS  # the changes that `applied` checks
        self._stopped = False

    # ---- requests from the broker and dealer

    def ignore_routes(self, ignore: bool = True) -> None:
        """Make `applied` skip changes of the route table, or with `ignore=False` check them again.

        A standalone node adds its routes through `LocalRoutes`, so `applied` would remove them as unwanted.
        """
        self._kinds = _OF_REGISTRATIONS if ignore else _OF_ROWS

    def want(self, key: RowKey, value: Want, watcher: Watcher, session: int = 0) -> None:
        """Add a subscribed topic (route) or a callee of this node to the replicated tables.

        For a route, `session` is the subscriber that asks. Call `watcher.confirmed` when all serving nodes know the
        entry, possibly before this returns.
        """
        row = self._rows.get(key)
        if row is None:  # the table lacks it too, because `_rows` has all of this node's rows
            row = self._rows[key] = _Row(key, self._generation, value, watcher, session)
            self._propose(row, NOTHING)
        else:
            row.want = value
            row.session = session
            row.watcher = watcher
            self._reconcile(row)

    def withdraw(self, key: RowKey, removed: Callable[[], None] | None = None, session: int = 0) -> None:
        """Remove a subscribed topic (route) or a callee of this node from the replicated tables.

        For a route, `session` is the last subscriber. Call `removed` once this node has applied the removal, or once
        the entry stays because it is wanted again.
        """
        row = self._rows.get(key)
        if row is None:
            self.removal_done(key)
            return
        self.expect_removal(key)
        row.session = session
        if removed is not None:
            row.when_removed += ((row.want, removed),)
        self._clear_want(row)
        self._reconcile(row)

    def abandon(self, key: RowKey, removed: Callable[[], None] | None = None) -> None:
        """Mark a subscribed topic or callee as unwanted, but do not propose its removal to the log yet.

        A local REGISTER that conflicts with the callee waits for the removal instead of failing. The caller must call
        `withdraw` later, without `removed`.
        """
        row = self._rows.get(key)
        if row is not None:
            if removed is not None:
                row.when_removed += ((row.want, removed),)
            self._clear_want(row)

    def expect_removal(self, token: Hashable) -> None:
        """Announce a later `withdraw`, so that `after_removals` waits for it until `removal_done(token)`.

        `token` is the key of one subscribed topic or callee, or any other value that stands for several.
        """
        self._removals[token] = None

    def removal_done(self, token: Hashable) -> None:
        """Mark a removal from `expect_removal` as done or canceled, and run the `after_removals` callbacks now due."""
        self._removals.pop(token, None)
        for removals, _ in self._awaiting:
            removals.discard(token)
        while self._awaiting and not self._awaiting[0][0]:
            self._awaiting.pop(0)[1]()

    def after_removals(self, callback: Callable[[], None]) -> None:
        """Call `callback` once this node has applied the pending removals of its subscribed topics and callees.

        That may be at once.
        """
        if not self._removals:
            callback()
            return
        # The rows behind a token are known only when the token is done, so wait once more then.
        only_keys = all(isinstance(token, RowKey) for token in self._removals)
        self._awaiting.append((set(self._removals), callback if only_keys else partial(self.after_removals, callback)))

    def postpone(self, key: RowKey) -> None:
        """Undo the confirmation of a callee whose REGISTERED must wait. `recheck` confirms it again."""
        self._rows[key].confirmed_id = 0

    def recheck(self, key: RowKey) -> None:
        """Call `confirmed` on the watcher of a pending callee, if all serving nodes know that callee."""
        row = self._rows.get(key)
        if row is not None:
            self._reconcile(row)

    def has_unreachable_callee(self, key: RowKey) -> bool:
        """Return True if a callee of this procedure is on a node that this node has no link to."""
        registration = self._ledger.tables.registration(key.realm, key.match, key.uri)
        return registration is not None and any(self._may_be_dead(callee.owner) for callee in registration.callees)

    def awaits_unreachable_node(self, key: RowKey, terms: RegistrationTerms) -> bool:
        """Return True if a pending callee only waits for a node without a link: for its lease or for its callees."""
        tables = self._ledger.tables
        registration = tables.registration(key.realm, key.match, key.uri)
        if registration is None:
            return False
        callee = registration.callee(self._ledger.incarnation, key.session)
        if callee is not None:
            return callee.index > self._ledger.safe and any(map(self._may_be_dead, tables.up))
        conflicts = not (terms.force or registration.policy == terms.policy != SINGLE)
        return conflicts and self._blocking_suspect(key) is not None

    def confirmed_id(self, key: RowKey) -> int:
        """Return the subscription or registration id of `key` if all serving nodes know it, else 0.

        Also return 0 while this node has no lease, or a proposal for `key` is undecided.
        """
        row = self._rows.get(key)
        table_row = None if row is None else self._agreed(row)
        if table_row is None or table_row.added > self._ledger.safe or not self._ledger.serving():
            return 0
        return table_row.id

    # ---- events from the ledger (rule 33)

    def applied(self, changes: Sequence[Any]) -> None:
        """Check the routes and callees of this node that a batch of log entries has just changed.

        Propose to remove those that no session wants, and notify the watcher of a callee that the cluster removed.
        """
        own = self._ledger.incarnation
        kinds = self._kinds
        for change in [change for change in changes if type(change) in kinds and change.owner == own]:
            kind = type(change)
            if kind in _OF_ROUTES:
                key = RowKey(ROUTES, change.realm, change.match, change.topic)
            else:
                key = RowKey(REGISTRATIONS, change.realm, change.match, change.procedure, change.session)
            row = self._rows.get(key)
            if row is None:
                if kind not in _ADDED:
                    continue  # an unwanted row was removed
                row = self._rows[key] = _Row(key, self._generation)
            if kind is RegistrationRemoved and change.reason:
                row.reason = change.reason
            # `_decided` checks a row that is in flight, and has already checked one that was added as wanted.
            if not row.flight and (kind not in _ADDED or row.want == NOTHING or row.generation != self._generation):
                self._reconcile(row)

    def installed(self) -> None:
        """Have all this node's routes and callees proposed again, after a snapshot replaced the tables (rule 32).

        There may be very many, so a task of the next ticks handles them, including those that no session wants.
        """
        own = self._ledger.incarnation
        tables = self._ledger.tables
        self._generation += 1
        self._doubted = chain(
            [row.key for row in self._rows.values()],
            self._strays(own, tables.routes_of(own), list(tables.registrations_of(own)), self._generation),
        )

    def _strays(
        self, owner: Incarnation, routes: list[Route], registrations: list[tuple[str, Registration]], generation: int
    ) -> Iterator[RowKey]:
        """Find this node's routes and callees that the tables list but no session wants, and yield their keys.

        They are tracked from now on, so that they get removed.
        """
        keys = chain(
            (RowKey(ROUTES, route.realm, route.match, route.topic) for route in routes),
            (
                callee_key(realm, row, one.session)
                for realm, row in registrations
                for one in row.callees
                if one.owner == owner
            ),
        )
        for key in keys:
            if key not in self._rows:
                self._rows[key] = _Row(key, generation - 1)
                yield key

    def ticked(self) -> None:
        """Send the postponed or possibly lost proposals for subscribed topics and callees.

        Then notify the watchers of those that all serving nodes now know.
        """
        for owner, keys in list(self._blocked.items()):
            if not self._may_be_dead(owner):
                self._due.update(self._blocked.pop(owner))
                continue
            for key in list(islice(keys, _BLOCKED_CHECKS_MAX)):  # the callee or the request may be gone meanwhile
                del keys[key]
                (keys if key in self._rows and self._blocking_suspect(key) == owner else self._due)[key] = None
        self._window.adjust(self._clock.now(), len(self._ledger.tables.up), self._number, self._flights)
        self._reconcile_due()
        self.notify_confirmed()

    def _reconcile_due(self) -> None:
        if self not in self._work:
            self._work.run(self, Task(self._check_rows(len(self._due)), needs_lease=False))

    def _check_rows(self, due: int) -> Steps:
        """Check the `due` oldest postponed rows, and then those in doubt, until the window is full."""
        last = self._number + self._window.size  # if proposals fail quickly, the window never fills
        while self._flights < self._window.size and self._number < last:
            key = self._due.popitem(last=False)[0] if due > 0 and self._due else next(self._doubted, None)
            if key is None:
                return
            due -= 1
            if (row := self._rows.get(key)) is not None:
                self._reconcile(row)
            yield None

    def notify_confirmed(self) -> None:
        """Call `confirmed` on the watchers of the routes and callees that all serving nodes now know.

        Call this when `Ledger.safe` advances or this node regains its lease.
        """
        self._safe.advance()

    def reset(self) -> None:
        """Forget all routes and callees, and restart the proposal numbers.

        Called when the cluster has declared this node dead (protocol rules 4, 28, 30).
        """
        for row in self._rows.values():
            row.flight = 0  # makes `_decided` ignore the outcome
        self._rows = {}
        self._due = OrderedDict()
        self._doubted = iter(())
        self._blocked.clear()
        self._safe.clear()
        self._number = 0
        self._flights = 0
        self._window = ProposalWindow()
        self._removals.clear()
        self._awaiting = []

    def stop(self) -> None:
        """Stop proposing, and forget all routes and callees. Called when this node shuts down.

        The cluster removes them from the tables when the node leaves (protocol rules 5, 28).
        """
        self._stopped = True
        self.reset()

    # ---- one row

    def _agreed(self, row: _Row) -> TableRow | None:
        """Return the table's entry for a subscribed topic or callee if it has the wanted value, else None.

        Also return None while a proposal for it is pending or has an unknown outcome.
        """
        if row.flight or row.generation != self._generation:
            return None
        ledger = self._ledger
        table_row = TABLES[row.key.table].have(ledger.tables, ledger.incarnation, row.key)
        return table_row if table_row is not None and table_row.value == row.want else None

    def _reconcile(self, row: _Row) -> None:
        """Propose to add or remove a subscribed topic or callee if the table differs from what the sessions want.

        If they agree, notify the watcher. Do nothing while a proposal for it is in flight (rule 31).
        """
        if row.flight:
            return
        ledger = self._ledger
        table_row = TABLES[row.key.table].have(ledger.tables, ledger.incarnation, row.key)
        if (
            row.confirmed_id
            and (table_row is None or table_row.id != row.confirmed_id)
            and self._ledger.incarnation in self._ledger.tables.up
        ):
            self._revoke(row)  # a dead incarnation also loses its rows, but `reset` handles that
        have = NOTHING if table_row is None else table_row.value
        dirty = row.generation != self._generation
        if row.when_removed and not dirty:
            self._notify_removed(row, have)
        if row.has_forced and table_row is None and (index := self._unsafe_rival(row)):
            self._await_safe(row, index)
        elif dirty or (row.want is not have and row.want != have):
            self._propose(row, have)
        elif table_row is None:
            self._rows.pop(row.key, None)
        elif row.watcher is not None and row.watcher.is_pending():
            self._confirm(row, row.watcher, table_row)
        if self._removals and not dirty and (table_row is None or row.want != NOTHING):
            self.removal_done(row.key)

    def _unsafe_rival(self, row: _Row) -> int:
        """Return the index of the entry that has replaced an unconfirmed forced callee, or 0 if it is safe (rule 36).

        If the callee forced again at once, the two would replace each other for as long as `safe` lags.
        """
        if not (isinstance(row.want, RegistrationTerms) and row.want.force):
            return 0
        rival = self._ledger.tables.registration(row.key.realm, row.key.match, row.key.uri)
        index = 0 if rival is None else rival.callees[0].index
        return index if index > self._ledger.safe else 0

    def _revoke(self, row: _Row) -> None:
        """Give up a registered callee that the cluster removed, so that it is not added again. Notify its watcher."""
        watcher = row.watcher
        reason = row.reason
        self._clear_want(row)
        if watcher is not None:
            watcher.revoked(reason)

    @staticmethod
    def _clear_want(row: _Row) -> None:
        row.want = NOTHING
        row.watcher = None
        row.confirmed_id = 0
        row.has_forced = False
        row.reason = _DEFAULT_REVOKE_REASON

    def _notify_removed(self, row: _Row, have: Want) -> None:
        decided = row.want == have  # the row is gone, or stays because it is wanted again on the same terms
        gone = [removed for value, removed in row.when_removed if decided or value != have]
        row.when_removed = () if decided else tuple(each for each in row.when_removed if each[0] == have)
        for removed in gone:
            removed()

    def _propose(self, row: _Row, have: Want) -> None:
        if self._stopped:
            return
        if self._flights >= self._window.size:
            self._due[row.key] = None
            return
        self._flights += 1
        self._number = number = row.flight = self._number + 1
        own = self._ledger.incarnation
        table = TABLES[row.key.table]
        want = row.want
        # To change the terms, remove the row and then add it: `apply` never changes an existing row.
        if want != NOTHING and have in (NOTHING, want):
            command = table.add(own, row, self._clock.wall_ms())
        else:
            command = table.remove(own, row)
            want = NOTHING
        self._counters.values["proposals"] += 1
        self._ledger.propose(command, partial(self._decided, row, number, want))

    def _decided(self, row: _Row, number: int, added: Want, outcome: Outcome) -> None:
        if row.flight != number:
            return  # a dead incarnation proposed it
        row.flight = 0
        at_limit = self._flights >= self._window.size
        self._flights -= 1
        if outcome is not _OK and outcome not in _REFUSALS:
            self._counters.add("rows_doubted")
            row.generation = _NEVER
            self._due[row.key] = None
            return
        # The proposal was applied, which voids all earlier proposals for this key (rule 30).
        row.generation = self._generation
        row.has_forced = outcome is _OK and isinstance(added, RegistrationTerms) and added.force
        if outcome is not _OK and row.want == added:
            if self._blocked_by_removals(row.key):
                self._due[row.key] = None
                return
            if not row.confirmed_id and (dead := self._blocking_suspect(row.key)):
                self._blocked.setdefault(dead, {})[row.key] = None
                return
            self._refused(row, outcome)
        self._reconcile(row)
        if at_limit:
            self._reconcile_due()

    def _blocked_by_removals(self, key: RowKey) -> bool:
        """Return True if all conflicting callees are local sessions whose registrations are being removed."""
        registration = self._ledger.tables.registration(key.realm, key.match, key.uri)
        if registration is None:
            return False
        own = self._ledger.incarnation
        rows = [self._rows.get(callee_key(key.realm, registration, callee.session)) for callee in registration.callees]
        return all(callee.owner == own for callee in registration.callees) and all(
            row is not None and row.want == NOTHING for row in rows
        )

    def _blocking_suspect(self, key: RowKey) -> Incarnation | None:
        """Return a possibly dead node whose callee blocks this registration, or None.

        Return one only if this node has lost its links to the nodes of all blocking callees. The REGISTER then waits
        until the link is back or that node is declared dead. So a callee that fails over does not conflict with its own
        old registration.
        """
        registration = self._ledger.tables.registration(key.realm, key.match, key.uri)
        owners = [] if registration is None else [callee.owner for callee in registration.callees]
        return owners[0] if owners and all(map(self._may_be_dead, owners)) else None

    def _may_be_dead(self, incarnation: Incarnation) -> bool:
        up = self._ledger.tables.up
        is_other = incarnation in up and incarnation != self._ledger.incarnation
        return is_other and (incarnation in self._unlinked or not self._node.is_linked(incarnation.name))

    def _refused(self, row: _Row, outcome: Outcome) -> None:
        if row.confirmed_id:
            self._revoke(row)
            return
        watcher = row.watcher
        self._clear_want(row)
        if watcher is not None:
            watcher.refused(outcome)

    def _confirm(self, row: _Row, watcher: Watcher, table_row: TableRow) -> None:
        """Call `watcher.confirmed` now if all serving nodes know the subscribed topic or callee, else once they do.

        It also waits while this node has no lease (protocol rule 22).
        """
        if table_row.added <= self._ledger.safe and self._ledger.serving():
            if row.key.table == REGISTRATIONS:
                row.confirmed_id = table_row.id
            watcher.confirmed(table_row.id)
        else:
            self._await_safe(row, table_row.added)

    def _await_safe(self, row: _Row, index: int) -> None:
        if not row.queued:
            row.queued = True
            self._safe.add(index, partial(self._on_safe, row))

    def _on_safe(self, row: _Row) -> None:
        row.queued = False
        table_row = self._agreed(row)
        if table_row is not None and row.watcher is not None:  # otherwise `_decided` checks it
            self._confirm(row, row.watcher, table_row)
        elif row.has_forced and self._rows.get(row.key) is row:
            self._reconcile(row)  # it may have waited for a rival
