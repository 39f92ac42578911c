"""Applying session updates, which home nodes report (rules 28, 30).

The reports of an incarnation are numbered 1, 2, 3, ... Its home node has one of them in flight at a time, and proposes
the same one again until it has been applied. So each takes effect exactly once, in order, whatever becomes of a
proposal, and facts need not be idempotent: a session that came and went within one report has come, and has gone.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import Any, Final

import msgspec

from wampha.state.apply_context import ApplyContext, Handler
from wampha.state.changes import (
    Change,
    SessionIdTaken,
    SessionJoined,
    SessionLeft,
    SessionsMet,
    SubscriberChanged,
    TestamentsDue,
)
from wampha.state.commands import Command, Outcome, Owner, Report
from wampha.state.session_table import NOTHING, LostSession, SessionRow, SessionTable
from wampha.state.session_updates import (
    AUTHID,
    AUTHROLE,
    DETACHED,
    EVERYBODY,
    SCOPES,
    SESSION,
    Bequeath,
    Come,
    Detach,
    End,
    Flush,
    Join,
    Kill,
    Lock,
    Modify,
    Revive,
    Subscribing,
)

OF_SESSIONS: Final = (SessionJoined, SessionLeft, TestamentsDue)  # what is published
_SELECTED: Final[Mapping[str, Callable[[SessionRow | LostSession], int | str]]] = {
    SESSION: lambda member: member.id,
    AUTHID: lambda member: member.authid,
    AUTHROLE: lambda member: member.authrole,
    EVERYBODY: lambda member: "",
}


class SessionRules:
    """The rules of the roll of sessions."""

    def __init__(self, apply_context: ApplyContext) -> None:
        self._apply_context: Final = apply_context
        self.handlers: Final[Mapping[type[Command], Handler]] = {Report: self._report}
        self._facts: Final[Mapping[type, Callable[[Report, int, Any], None]]] = {
            Join: self._join,
            End: self._end,
            Detach: self._detach,
            Bequeath: self._bequeath,
            Flush: self._flush,
            Kill: self._kill,
            Modify: self._modify,
            Come: self._come,
            Lock: self._lock,
            Revive: self._revive,
            Subscribing: self._subscribing,
        }

    @property
    def _session_table(self) -> SessionTable:
        return self._apply_context.tables.session_table

    def remove_node(self, owner: Owner) -> None:
        """Rule 28: the sessions of the incarnation have left, in this entry."""
        session_table = self._session_table
        for member in list(session_table.owned(owner).values()):
            lock = session_table.locks.unlock(member.id)
            if lock is not None:
                session_table.locks.lose(_lost(member, lock))
            self._apply_context.changes.append(SessionLeft(member, session_table.remove(member).all()))
        session_table.remove_node(owner)

    def _report(self, index: int, report: Report) -> Outcome:
        apply_context, session_table = self._apply_context, self._session_table
        if report.owner not in apply_context.tables.up:
            return apply_context.dead()
        last = session_table.reported(report.owner).number
        if report.number <= last:
            apply_context.counters.add("commands_stale")
            return Outcome.STALE
        if report.number != last + 1:
            return Outcome.REFUSED
        session_table.report(report.owner, report.number, index)
        for place, fact in enumerate(report.facts):
            self._facts[type(fact)](report, place, fact)
        return Outcome.OK

    def _join(self, report: Report, place: int, join: Join) -> None:
        session_table, owner = self._session_table, report.owner
        if session_table.has(join.session):
            self._apply_context.changes.append(SessionIdTaken(owner, join.session))
            return
        member = SessionRow.of(join, owner)
        session_table.add(member)
        self._apply_context.changes.append(SessionJoined(member))

    def _come(self, report: Report, place: int, come: Come) -> None:
        """Nobody is told: it was there before, and it still is."""
        session_table = self._session_table
        member = session_table.get(come.realm, come.session)
        if member is None:
            self._join(report, place, come)
            session_table.acquit(come.session)
        else:
            session_table.move(msgspec.structs.replace(SessionRow.of(come, report.owner), more=member.more))

    def _lock(self, report: Report, place: int, lock: Lock) -> None:
        session_table = self._session_table
        if lock.session in session_table.owned(report.owner):
            session_table.locks.lock(lock)

    def _revive(self, report: Report, place: int, revive: Revive) -> None:
        """Of two that would have it the first one gets it."""
        session_table = self._session_table
        lost = session_table.locks.lost(revive.realm, revive.session)
        opened = lost is not None and lost.digest == revive.digest and not session_table.has(revive.session)
        if opened:
            session_table.locks.find(revive.session)
            self._join(report, place, revive)
        met = (revive.session,) if opened else ()
        self._apply_context.changes.append(SessionsMet(report.owner, report.number, place, met))

    def _end(self, report: Report, place: int, end: End) -> None:
        session_table, owner = self._session_table, report.owner
        member = session_table.owned(owner).get(end.session)
        if member is None:
            session_table.forget(owner, end.session)
            return
        self._apply_context.changes.append(SessionLeft(member, session_table.remove(member).all(), report.number))

    def _detach(self, report: Report, place: int, detach: Detach) -> None:
        member = self._session_table.owned(report.owner).get(detach.session)
        if member is not None:
            due = self._clear(member, DETACHED)
            if due:
                self._apply_context.changes.append(TestamentsDue(member, due, report.number))

    def _bequeath(self, report: Report, place: int, fact: Bequeath) -> None:
        session_table = self._session_table
        member = session_table.owned(report.owner).get(fact.session)
        if member is not None and fact.scope in SCOPES:
            session_table.bequeath(
                member.realm, member.id, session_table.testaments(member.id).and_also(fact.scope, fact.testament)
            )

    def _flush(self, report: Report, place: int, flush: Flush) -> None:
        member = self._session_table.owned(report.owner).get(flush.session)
        if member is not None and flush.scope in SCOPES:
            self._clear(member, flush.scope)

    def _clear(self, member: SessionRow, scope: str) -> tuple[Any, ...]:
        session_table = self._session_table
        standing = session_table.testaments(member.id)
        left = standing.without(scope)
        session_table.bequeath(member.realm, member.id, left if left.all() else NOTHING)
        return standing.of(scope)

    def _kill(self, report: Report, place: int, kill: Kill) -> None:
        session_table, changes = self._session_table, self._apply_context.changes
        met = [member for member in _met_by(kill, session_table) if member.id != kill.spared]
        for member in met:
            changes.append(SessionLeft(member, session_table.remove(member).all(), killed=kill))
            session_table.kill(member.owner, member.id)
        lost = tuple(each for each in _lost_met_by(kill, session_table) if each.id != kill.spared)
        changes.append(SessionsMet(report.owner, report.number, place, tuple(member.id for member in met), kill, lost))

    def _modify(self, report: Report, place: int, modify: Modify) -> None:
        session_table = self._session_table
        member = session_table.get(modify.realm, modify.session)
        if member is not None:
            merged = {**member.more, **modify.delta}
            more = {key: value for key, value in merged.items() if value is not None}
            session_table.add(msgspec.structs.replace(member, more=more))
        met = () if member is None else (member.id,)
        self._apply_context.changes.append(SessionsMet(report.owner, report.number, place, met))

    def _subscribing(self, report: Report, place: int, fact: Subscribing) -> None:
        """It is told, and no table has it: the subscribers of a route are its node's own."""
        number = (report.owner.incarnation << 96) + (report.number << 16) + place
        self._apply_context.changes.append(
            SubscriberChanged(fact.realm, fact.session, fact.subscription, fact.begins, number)
        )


def _lost(member: SessionRow, lock: Lock) -> LostSession:
    return LostSession(
        member.id,
        member.realm,
        member.owner,
        member.authid,
        member.authrole,
        member.authmethod,
        member.authprovider,
        lock.digest,
        lock.evidence,
    )


def _met_by(kill: Kill, session_table: SessionTable) -> list[SessionRow]:
    """The sessions that a Kill is about, in the order of the log; the caller's may be among them."""
    if kill.of == SESSION:
        member = session_table.get(kill.realm, kill.value) if isinstance(kill.value, int) else None
        return [] if member is None else [member]
    return [member for member in session_table.within(kill.realm).values() if meets(kill, member)]


def _lost_met_by(kill: Kill, session_table: SessionTable) -> list[LostSession]:
    if kill.of == SESSION:
        lost = session_table.locks.lost(kill.realm, kill.value) if isinstance(kill.value, int) else None
        return [] if lost is None else [lost]
    return [lost for lost in session_table.locks if lost.realm == kill.realm and meets(kill, lost)]


def meets(kill: Kill, member: SessionRow | LostSession) -> bool:
    """Whether a Kill is about this session of its realm."""
    of = _SELECTED.get(kill.of)
    return of is not None and (kill.of == EVERYBODY or of(member) == kill.value)


def difference(former: SessionTable, present: SessionTable) -> Iterator[Change]:
    """What a snapshot that replaced `former` by `present` has skipped, as far as the two of them tell."""
    for member in former:
        if present.get(member.realm, member.id) is None:
            yield SessionLeft(member, former.testaments(member.id).all())
    for member in present:
        if former.get(member.realm, member.id) is None:
            yield SessionJoined(member)
