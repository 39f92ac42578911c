"""Converts the rows of each table to and from snapshot pieces.

A new table needs a `Section` here and an entry at the end of `SECTIONS`, which sets the order of the pieces.
"""

from __future__ import annotations

from array import array
from bisect import bisect
from collections.abc import Callable, Iterator, Sequence
from itertools import accumulate, chain, groupby
from operator import attrgetter
from sys import intern
from typing import Annotated, Any, Final, Protocol

import msgspec

from wampha.state.commands import Identity, Incarnation
from wampha.state.cookie_table import Cookie
from wampha.state.event_table import ERASURES, Archive, Handled
from wampha.state.history import History
from wampha.state.inbox_requests import InboxLimits
from wampha.state.inbox_table import Inbox, InboxTable
from wampha.state.losses import Loss, Losses
from wampha.state.ordering import Declaration
from wampha.state.retained_table import View
from wampha.state.session_table import LostSession, SessionRow, Terms
from wampha.state.session_updates import SCOPES, Evidence, Join, Lock, Testament, Transport
from wampha.state.stored_event import LAST, StoredEvent, order_of, weight, weights
from wampha.state.tables import Callee, Registration, Route, Tables


class SnapshotStart(Protocol):
    """The cluster's members, and the nodes that subscribe to each topic, as they were when a snapshot started."""

    @property
    def position(self) -> dict[Incarnation, int]:
        """Each live incarnation's position in the header's list of members."""

    def owners_of(self, route: Route) -> list[tuple[int, int]]: ...


class Rows(Protocol):
    """Rows of a table as they were when a snapshot started."""

    def __len__(self) -> int: ...

    def __iter__(self) -> Iterator[Any]: ...


class _Lazy:
    """Rows that are built from copies of the tables when the snapshot reaches them. They can be read once."""

    def __init__(self, count: int, rows: Iterator[Any]) -> None:
        self._count: Final = count
        self._rows: Final = rows

    def __len__(self) -> int:
        return self._count

    def __iter__(self) -> Iterator[Any]:
        return self._rows


class Section(Protocol):
    """The part of a snapshot that holds one table."""

    piece: type[Any]  # the tagged struct of a piece; its only field is the list `rows`
    rows_max: int = 400  # per piece: under 2 ms to encode, 3 ms to decode, and 2 MB
    event_field: str = ""  # the field of a row that has its `StoredEvent`, if any

    @property
    def weigh(self) -> Callable[[Any], int] | None:
        """A function that gives a row's weight towards the limit of rows per piece, or None if each row weighs one."""
        return None

    def rows(self, tables: Tables) -> Sequence[tuple[Any, Rows]]:
        """Copy the table's rows into (key, rows) groups. This blocks the event loop, so it must only copy references.

        `pack` receives the key, which is usually the realm.
        """

    def pack(self, key: Any, row: Any, start: SnapshotStart, /) -> tuple[object, ...]:
        """Convert a row to a tuple with the fields of the piece's row struct. A tuple is faster to build."""
        return (key, row)

    def pack_all(self, keys: Sequence[Any], rows: Sequence[Any], start: SnapshotStart) -> list[tuple[object, ...]]:
        """Convert the rows of one piece, each with its key."""
        return [self.pack(key, row, start) for key, row in zip(keys, rows, strict=True)]

    def restore(self, rows: Sequence[Any], tables: Tables, members: Sequence[Incarnation]) -> None:
        """Add a piece's rows to the new tables. Raise LookupError or AssertionError if they are inconsistent."""


class _RouteRow(msgspec.Struct, frozen=True, array_like=True, gc=False):
    realm: str
    match: str
    topic: str
    id: int
    owners: list[tuple[int, int]]  # (position in members, log index)
    created: int


class RoutesPiece(msgspec.Struct, frozen=True, array_like=True, tag=1):
    rows: list[_RouteRow]


class RouteSection(Section):
    piece = RoutesPiece

    def rows(self, tables: Tables) -> list[tuple[str, Rows]]:
        return [(realm, _Lazy(len(routes), routes.in_order())) for realm, routes in tables.routes.items()]

    def pack(self, realm: str, route: Route, start: SnapshotStart) -> tuple[object, ...]:
        return (realm, route.match, route.topic, route.id, start.owners_of(route), route.created)

    def restore(self, rows: Sequence[_RouteRow], tables: Tables, members: Sequence[Incarnation]) -> None:
        for row in rows:
            route = Route(row.id, row.realm, intern(row.match), row.topic, row.created, {})
            tables.add_route(route, members[row.owners[0][0]], row.owners[0][1])
            for position, index in row.owners[1:]:
                tables.add_route_owner(route, members[position], index)


class _RegistrationRow(msgspec.Struct, frozen=True, array_like=True, gc=False):
    realm: str
    match: str
    procedure: str
    policy: str
    id: int
    callees: list[tuple[int, int, int, int, bool]]  # the fields of `Callee`, with the owner as its position in members
    created: int


class RegistrationsPiece(msgspec.Struct, frozen=True, array_like=True, tag=2):
    rows: list[_RegistrationRow]


class RegistrationSection(Section):
    piece = RegistrationsPiece

    def rows(self, tables: Tables) -> list[tuple[str, list[Registration]]]:
        return [(realm, list(rows)) for realm, rows in tables.registrations.items()]

    def pack(self, realm: str, row: Registration, start: SnapshotStart) -> tuple[object, ...]:
        position = start.position
        callees = [
            (position[callee.owner], callee.session, callee.index, callee.concurrency, callee.repeatable)
            for callee in row.callees
        ]
        return (realm, row.match, row.procedure, row.policy, row.id, callees, row.created)

    def restore(self, rows: Sequence[_RegistrationRow], tables: Tables, members: Sequence[Incarnation]) -> None:
        for row in rows:
            callees = tuple(
                Callee(members[position], session, index, concurrency, repeatable)
                for position, session, index, concurrency, repeatable in row.callees
            )
            registration = Registration(row.id, row.match, row.procedure, row.policy, callees, row.created)
            tables.add_registration(row.realm, registration)


# ---- sessions


class _SessionRow(msgspec.Struct, frozen=True, array_like=True, gc=False):
    id: int
    realm: str
    member: int  # position in members
    authid: str
    authrole: str
    authmethod: str
    authprovider: str
    transport: Transport
    more: dict[str, Any]


class SessionsPiece(msgspec.Struct, frozen=True, array_like=True, tag=3):
    rows: list[_SessionRow]


class SessionSection(Section):
    piece = SessionsPiece

    def rows(self, tables: Tables) -> list[tuple[str, list[SessionRow]]]:
        return [("", list(tables.session_table))]

    def pack(self, _: str, row: SessionRow, start: SnapshotStart) -> tuple[object, ...]:
        auth = (row.authid, row.authrole, row.authmethod, row.authprovider)
        return (row.id, row.realm, start.position[row.owner], *auth, row.transport, row.more)

    def restore(self, rows: Sequence[_SessionRow], tables: Tables, members: Sequence[Incarnation]) -> None:
        for row in rows:
            join = Join(row.id, row.realm, row.authid, row.authrole, row.authmethod, row.authprovider, row.transport)
            tables.session_table.add(SessionRow.of(join, members[row.member], row.more))


class _TestamentRow(msgspec.Struct, frozen=True, array_like=True):
    realm: str
    session: int
    scope: str
    testament: Testament


class TestamentsPiece(msgspec.Struct, frozen=True, array_like=True, tag=4):
    rows: list[_TestamentRow]


class TestamentSection(Section):
    piece = TestamentsPiece
    rows_max = 16  # each can be as large as `testament_bytes_max`

    def rows(self, tables: Tables) -> list[tuple[str, Rows]]:
        table = tables.session_table
        count = sum(table.load(realm).count for realm in table.realms())
        sessions = table.copy() if count else {}
        rows = (
            (sessions[session].realm, session, scope, testament)
            for session, testaments in dict(table.all_testaments()).items()
            for scope in SCOPES
            for testament in testaments.of(scope)
        )
        return [("", _Lazy(count, rows))]

    def pack(self, _: str, row: tuple[str, int, str, Testament], start: SnapshotStart) -> tuple[object, ...]:
        return row

    def restore(self, rows: Sequence[_TestamentRow], tables: Tables, members: Sequence[Incarnation]) -> None:
        table = tables.session_table
        for row in rows:
            assert table.get(row.realm, row.session) is not None, "a testament belongs to an unknown session"
            testaments = table.testaments(row.session).with_added(row.scope, row.testament)
            table.set_testaments(row.realm, row.session, testaments)


class _HomeRow(msgspec.Struct, frozen=True, array_like=True, gc=False):
    member: int  # position in members
    number: int
    index: int
    killed: list[int]


class HomesPiece(msgspec.Struct, frozen=True, array_like=True, tag=5):
    rows: list[_HomeRow]


class HomeSection(Section):
    """The snapshot section with each node's killed session ids and its last applied batch of session updates.

    Of that batch, it holds only the sequence number and the log index.
    """

    piece = HomesPiece

    def rows(self, tables: Tables) -> list[tuple[str, list[tuple[Incarnation, int, int, list[int]]]]]:
        session_table = tables.session_table
        homes = [
            (owner, last.number, last.index, list(session_table.killed(owner)))
            for owner, last in session_table.reports().items()
        ]
        return [("", homes)]

    def pack(self, _: str, row: tuple[Incarnation, int, int, list[int]], start: SnapshotStart) -> tuple[object, ...]:
        return (start.position[row[0]], *row[1:])

    def restore(self, rows: Sequence[_HomeRow], tables: Tables, members: Sequence[Incarnation]) -> None:
        for row in rows:
            tables.session_table.report(members[row.member], row.number, row.index)
            for session in row.killed:
                tables.session_table.kill(members[row.member], session)


class _LockRow(msgspec.Struct, frozen=True, array_like=True, gc=False):
    session: int
    digest: bytes
    lost: LostSession | None
    evidence: Evidence | None = None  # only for a live session


class LocksPiece(msgspec.Struct, frozen=True, array_like=True, tag=9):
    rows: list[_LockRow]


class LockSection(Section):
    """The snapshot section with live sessions' resume token digests, then dead nodes' resumable sessions."""

    piece = LocksPiece

    def rows(self, tables: Tables) -> list[tuple[str, list[Lock | LostSession]]]:
        locks = tables.session_table.locks
        return [("", [*locks.active().values(), *locks])]

    def pack(self, _: str, row: Lock | LostSession, start: SnapshotStart) -> tuple[object, ...]:
        if isinstance(row, LostSession):
            return (row.id, row.digest, row)
        return (row.session, row.digest, None, row.evidence)

    def restore(self, rows: Sequence[_LockRow], tables: Tables, members: Sequence[Incarnation]) -> None:
        locks = tables.session_table.locks
        for row in rows:
            if row.lost is None:
                locks.lock(Lock(row.session, row.digest, row.evidence))
            else:
                locks.add_lost(row.lost)


# ---- stored events


_BYTES_PER_ROW: Final = 4096  # an event counts as one extra row for each multiple of this size


def share_events(rows: Sequence[Any], field: str, known: Sequence[Tables]) -> None:
    """Replace each row's event with an equal one from `known`, so that it is in memory once (protocol rule 250)."""
    event_of = attrgetter(field)
    for realm, group in groupby(filter(event_of, rows), attrgetter("realm")):
        same = list(group)
        events = list(map(event_of, same))
        archives = [archive for tables in known if (archive := tables.kept.of(realm))]
        related = _histories_with_any(archives, events)
        queued = known[0].kept.inboxes.get(realm) if isinstance(same[0], _InboxRow) else None
        if not (related or queued or any(archive.retained for archive in archives)):
            continue
        for row, stored in zip(same, events, strict=True):
            topic = stored.event.topic
            twins = [queued.events.get(row.number)] if queued else []
            for archive in archives:
                twins += archive.retained.of(topic)
            for history in related:
                if topic in history.topics:
                    twins.append(next(history.events.between((stored.index, stored.place - 1), LAST), None))
            if stored in twins:
                msgspec.structs.force_setattr(row, field, twins[twins.index(stored)])


def _histories_with_any(archives: Sequence[Archive], events: Sequence[StoredEvent]) -> list[History]:
    """Return the histories that may have some of these events."""
    first = min(map(order_of, events))
    histories = chain.from_iterable(archive.histories.values() for archive in archives)
    recent = [history for history in histories if history.events and history.events[-1].order >= first]
    topics = set(map(attrgetter("event.topic"), events)) if recent else set()
    return [history for history in recent if history.topics.keys() & topics]


class _RetainedRow(msgspec.Struct, frozen=True, array_like=True, gc=False):
    realm: str
    kept: StoredEvent


class RetainedPiece(msgspec.Struct, frozen=True, array_like=True, tag=6):
    rows: list[_RetainedRow]


class RetainedSection(Section):
    piece = RetainedPiece
    event_field = "kept"

    def rows(self, tables: Tables) -> list[tuple[str, View]]:
        archives = (*sorted(tables.kept.archives.items()), (ERASURES, tables.kept.erasures))
        return [(realm, archive.retained.view()) for realm, archive in archives]

    def weigh(self, row: StoredEvent) -> int:
        return 1 + weight(row.event) // _BYTES_PER_ROW

    def restore(self, rows: Sequence[_RetainedRow], tables: Tables, members: Sequence[Incarnation]) -> None:
        for row in rows:
            tables.kept.in_realm(row.realm).restore(row.kept)


class _HistoryRow(msgspec.Struct, frozen=True, array_like=True, gc=False):
    realm: str
    match: str
    topic: str
    kept: StoredEvent


class HistoriesPiece(msgspec.Struct, frozen=True, array_like=True, tag=7):
    rows: list[_HistoryRow]


_HistoryName = tuple[str, str, str]  # realm, match, topic
_Events = tuple[_HistoryName, list[StoredEvent]]  # consecutive events of one history


class HistorySection(Section):
    """The snapshot section with the event histories.

    An event is written once for each history that holds it, even if it is also retained.
    """

    piece = HistoriesPiece
    event_field = "kept"

    def rows(self, tables: Tables) -> list[_Events]:
        return [
            ((realm, *pattern), history.copy_events())
            for realm, archive in sorted(tables.kept.archives.items())
            for pattern, history in sorted(archive.histories.items())  # a restore omits empty ones, and so their order
        ]

    def parts(self, histories: Sequence[_Events], limit: int) -> Iterator[list[_Events]]:
        """Divide the histories into pieces that weigh at most `limit` rows, or have one event."""
        part: list[_Events] = []
        room = limit
        for name, events in histories:
            start = 0
            while start < len(events):
                sizes = weights(events[start : start + max(1, room)])
                totals = list(accumulate([1 + size // _BYTES_PER_ROW for size in sizes]))
                if part and totals[0] > room:
                    yield part
                    part = []
                    room = limit
                    continue
                count = max(1, bisect(totals, room))
                part.append((name, events[start : start + count]))
                start += count
                room -= totals[count - 1]
        if part:
            yield part

    def pack_all(
        self, keys: Sequence[_HistoryName], rows: Sequence[list[StoredEvent]], start: SnapshotStart
    ) -> list[tuple[object, ...]]:
        """Convert a result of `parts`, which has a list of events for each key."""
        histories = zip(keys, rows, strict=True)
        return [(realm, match, topic, kept) for (realm, match, topic), events in histories for kept in events]

    def restore(self, rows: Sequence[_HistoryRow], tables: Tables, members: Sequence[Incarnation]) -> None:
        for (realm, match, topic), same in groupby(rows, attrgetter("realm", "match", "topic")):
            tables.kept.in_realm(realm).history(match, topic).restore_all([row.kept for row in same])


class _HandledRow(msgspec.Struct, frozen=True, array_like=True, gc=False):
    member: int  # position in members
    handled: Handled


class HandledPiece(msgspec.Struct, frozen=True, array_like=True, tag=8):
    rows: list[_HandledRow]


class HandledSection(Section):
    """The snapshot section with the number and refused events of each node's last applied batch of events to store."""

    piece = HandledPiece

    def rows(self, tables: Tables) -> list[tuple[str, list[tuple[Incarnation, Handled]]]]:
        return [("", list(tables.kept.handled.items()))]

    def pack(self, realm: str, row: tuple[Incarnation, Handled], start: SnapshotStart) -> tuple[object, ...]:
        owner, handled = row
        return (start.position[owner], handled)

    def restore(self, rows: Sequence[_HandledRow], tables: Tables, members: Sequence[Incarnation]) -> None:
        for row in rows:
            tables.kept.handled[members[row.member]] = row.handled


# ---- cookies


_NO_IDENTITY: Final = Identity("", "", "", b"")


class CookiesPiece(msgspec.Struct, frozen=True, array_like=True, tag=10):
    rows: list[Cookie]


class CookieSection(Section):
    """The snapshot section with the login cookies.

    Its first row is not a cookie: the digest is empty, and `ends` holds the current period of the expiry clock.
    """

    piece = CookiesPiece

    def rows(self, tables: Tables) -> list[tuple[str, list[Cookie]]]:
        cookies = tables.cookies
        return [("", [Cookie(b"", _NO_IDENTITY, cookies.period), *cookies] if cookies.period or len(cookies) else [])]

    def pack(self, realm: str, row: Cookie, start: SnapshotStart) -> tuple[object, ...]:
        return (row.digest, row.identity, row.ends, row.void)

    def restore(self, rows: Sequence[Cookie], tables: Tables, members: Sequence[Incarnation]) -> None:
        for row in rows:
            if row.digest:
                tables.cookies.put(row)
            else:
                tables.cookies.period = row.ends


# ---- ordered histories


class _OrderingRow(msgspec.Struct, frozen=True, array_like=True):
    epoch: str
    declared: list[tuple[int, Declaration]]  # (position in members, its declaration)
    since: list[tuple[bytes, int]]
    floor: int


class OrderingPiece(msgspec.Struct, frozen=True, array_like=True, tag=16):
    rows: list[_OrderingRow]


class OrderingSection(Section):
    """The snapshot section with the epoch and the nodes' declarations. It has one row, or none without an epoch."""

    piece = OrderingPiece

    def rows(self, tables: Tables) -> list[tuple[str, list[tuple[Any, ...]]]]:
        table = tables.kept.ordering
        row = (list(table.declared.items()), list(table.since.items()), table.floor)
        return [(table.epoch, [row])] if table.epoch else []

    def pack(self, epoch: str, row: tuple[Any, ...], start: SnapshotStart) -> tuple[object, ...]:
        declared, *rest = row
        return (epoch, [(start.position[owner], each) for owner, each in declared], *rest)

    def restore(self, rows: Sequence[_OrderingRow], tables: Tables, members: Sequence[Incarnation]) -> None:
        table = tables.kept.ordering
        for row in rows:
            table.epoch, table.since, table.floor = row.epoch, dict(row.since), row.floor
            table.declared = {members[member]: each for member, each in row.declared}


class _LossRow(msgspec.Struct, frozen=True, array_like=True, gc=False):
    realm: str
    match: str
    topic: str
    loss: Loss | None
    totals: tuple[int, int, int] | None = None  # the arguments of `Losses`


class LossesPiece(msgspec.Struct, frozen=True, array_like=True, tag=17):
    rows: list[_LossRow]


class LossSection(Section):
    """The snapshot section with each ordered history's `Losses`: one row with totals, then one for each topic.

    It is empty without an epoch, as in a journal, because positions are valid only in their epoch.
    """

    piece = LossesPiece

    def rows(self, tables: Tables) -> list[tuple[tuple[str, str, str], list[Loss | tuple[int, int, int]]]]:
        return [
            ((realm, *pattern), [(losses.bytes_max, losses.floor, losses.newest), *losses.by_topic.values()])
            for realm, archive in (sorted(tables.kept.archives.items()) if tables.kept.ordering.epoch else ())
            for pattern, history in sorted(archive.histories.items())
            if (losses := history.losses) is not None
        ]

    def pack(self, history: tuple[str, str, str], row: Loss | tuple[int, ...], _: SnapshotStart) -> tuple[object, ...]:
        return (*history, row) if isinstance(row, Loss) else (*history, None, row)

    def restore(self, rows: Sequence[_LossRow], tables: Tables, members: Sequence[Incarnation]) -> None:
        for row in rows:
            history = tables.kept.in_realm(row.realm).history(row.match, row.topic)
            if row.totals is not None:
                history.losses = Losses(*row.totals)
            else:
                assert history.losses is not None and row.loss is not None, "a history's losses lack their first row"
                history.losses.restore(row.loss)


# ---- session keys and retained testaments


class _KeyRow(msgspec.Struct, frozen=True, array_like=True, gc=False):
    realm: str
    session: int
    key: str


class KeysPiece(msgspec.Struct, frozen=True, array_like=True, tag=18):
    rows: list[_KeyRow]


class KeySection(Section):
    piece = KeysPiece

    def rows(self, tables: Tables) -> list[tuple[str, Rows]]:
        keyed = tables.session_table.keyed()
        sessions = tables.session_table.copy() if keyed else {}
        return [("", _Lazy(len(keyed), map(sessions.__getitem__, keyed)))]

    def pack(self, _: str, row: SessionRow, start: SnapshotStart) -> tuple[object, ...]:
        return (row.realm, row.id, row.key)

    def restore(self, rows: Sequence[_KeyRow], tables: Tables, members: Sequence[Incarnation]) -> None:
        table = tables.session_table
        for row in rows:
            assert row.key and table.holder(row.realm, row.key) is None, "a session key is empty or not unique"
            table.set_key(table.within(row.realm)[row.session], row.key)


class TermsPiece(msgspec.Struct, frozen=True, array_like=True, tag=19):
    rows: list[Terms]


class TermsSection(Section):
    """The snapshot section with the time and limits for testaments. It has one row, or none while they are unset."""

    piece = TermsPiece

    def rows(self, tables: Tables) -> list[tuple[str, list[Terms]]]:
        terms = tables.session_table.terms
        return [] if terms == Terms() else [("", [terms])]

    def pack(self, _: str, row: Terms, start: SnapshotStart) -> tuple[object, ...]:
        return msgspec.structs.astuple(row)

    def restore(self, rows: Sequence[Terms], tables: Tables, members: Sequence[Incarnation]) -> None:
        tables.session_table.terms = rows[0]


# ---- inboxes


_Serial = Annotated[int, msgspec.Meta(ge=0, lt=1 << 62)]


class _InboxRow(msgspec.Struct, frozen=True, array_like=True, gc=False):
    realm: str
    number: _Serial  # the epoch, a table's last serial, or an event's serial
    limits: InboxLimits | None = None
    event: StoredEvent | None = None
    inbox: Inbox | None = None
    serials: list[_Serial] = []


class InboxesPiece(msgspec.Struct, frozen=True, array_like=True, tag=20):
    rows: list[_InboxRow]


class _TableCopy:
    """A realm's inboxes at the start of a snapshot. It shares the queues, and remembers their lengths."""

    def __init__(self, table: InboxTable) -> None:
        self._head: Final = (table.serial, table.limits)
        self._serials: Final = list(table.events)
        self._events: Final = list(table.events.values())
        self._inboxes: Final = list(map(Inbox.__copy__, table.inboxes.values()))  # type: ignore[attr-defined]  # all structs have it
        self._ends: Final = list(map(len, map(attrgetter("queue"), self._inboxes)))

    def __len__(self) -> int:
        return 1 + len(self._events) + len(self._inboxes)

    def __iter__(self) -> Iterator[tuple[int, Any]]:
        events = zip(self._serials, self._events, strict=True)
        inboxes = zip(self._ends, self._inboxes, strict=True)
        return chain((self._head,), events, inboxes)


class InboxSection(Section):
    """The snapshot section with the epoch of the inboxes, and then each realm's limits, events and inboxes."""

    piece = InboxesPiece
    event_field = "event"

    def rows(self, tables: Tables) -> list[tuple[str, Rows]]:
        epoch = [(tables.kept.inbox_epoch, None)] if tables.kept.inbox_epoch else []
        return [("", epoch), *((realm, _TableCopy(table)) for realm, table in tables.kept.inboxes.items())]

    def pack(self, realm: str, row: tuple[int, Any], start: SnapshotStart) -> tuple[object, ...]:
        number, value = row
        if isinstance(value, InboxLimits) and not value.is_extended:  # as in release 0.9, so that the digests agree
            return (realm, number, msgspec.structs.astuple(value)[:3])
        if not isinstance(value, Inbox):
            return (realm, number, None, value) if isinstance(value, StoredEvent) else (realm, number, value)
        serials = value.queue[value.head : number].tolist()
        return (realm, 0, None, None, msgspec.structs.replace(value, queue=None, head=0), serials)

    def weigh(self, row: tuple[int, Any]) -> int:
        number, value = row
        if isinstance(value, Inbox):
            return 1 + (number - value.head) // 32 + value.record_bytes // 1024
        return 1 + weight(value.event) // _BYTES_PER_ROW if isinstance(value, StoredEvent) else 1

    def restore(self, rows: Sequence[_InboxRow], tables: Tables, members: Sequence[Incarnation]) -> None:
        kept = tables.kept
        for row in rows:
            if row.limits is not None:
                kept.inboxes[row.realm] = InboxTable(row.realm, row.limits, row.number)
            elif row.event is not None:
                kept.inboxes[row.realm].add_event(row.number, row.event)
            elif row.inbox is not None:
                kept.inboxes[row.realm].add(msgspec.structs.replace(row.inbox, queue=array("q", row.serials), head=0))
            else:
                kept.inbox_epoch = row.number


Piece = (
    RoutesPiece
    | RegistrationsPiece
    | SessionsPiece
    | TestamentsPiece
    | HomesPiece
    | LocksPiece
    | RetainedPiece
    | HistoriesPiece
    | HandledPiece
    | CookiesPiece
    | OrderingPiece
    | LossesPiece
    | KeysPiece
    | TermsPiece
    | InboxesPiece
)
SECTIONS: Final[tuple[Section, ...]] = (
    RouteSection(),
    RegistrationSection(),
    SessionSection(),
    TestamentSection(),
    HomeSection(),
    LockSection(),
    RetainedSection(),
    HistorySection(),
    HandledSection(),
    CookieSection(),
    OrderingSection(),
    LossSection(),
    KeySection(),
    TermsSection(),
    InboxSection(),
)
# All releases know the first nine sections. Later ones have rows only after commands of a newer version were applied.
ORIGINAL_SECTIONS: Final = 9
