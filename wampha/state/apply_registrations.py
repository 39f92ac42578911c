"""Apply the commands that add and remove the callees of a procedure (protocol rules 28, 30, 34-37).

The log decides between competing REGISTERs, so no two nodes disagree on a procedure's callees. The first callee sets
the invocation policy, and others can join only with the same shared one (rule 35). Callees are kept in log order, which
is the same on all nodes.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

import msgspec

from wampha.names.uri import MATCHES
from wampha.state.apply_context import ApplyContext, Handler
from wampha.state.changes import RegistrationAdded, RegistrationRemoved
from wampha.state.commands import AddRegistration, Command, Incarnation, Outcome, RemoveRegistration
from wampha.state.tables import Callee, Registration
from wampha.state.vacancies import VacatedProcedures

# REGISTER.Options.invoke (advanced profile, "Shared Registration")
SINGLE: Final = "single"
FIRST: Final = "first"
LAST: Final = "last"
ROUNDROBIN: Final = "roundrobin"
RANDOM: Final = "random"
POLICIES: Final = (SINGLE, FIRST, LAST, ROUNDROBIN, RANDOM)

# Adding or removing a callee copies the row on every node. All nodes need the same limit, so it is not a setting.
CALLEES_MAX: Final = 1000

MOVED: Final = "wampha.revoked.by_move"  # never sent to the client, because the session keeps the registration
FORCED: Final = "wampha.revoked.by_force_reregister"  # must be a URI, or Autobahn closes the session


class RegistrationRules:
    """Updates the registration table. It replaces registrations instead of changing them, as snapshots share them."""

    def __init__(self, context: ApplyContext) -> None:
        self._apply_context: Final = context
        self.handlers: Final[Mapping[type[Command], Handler]] = {
            AddRegistration: self._add,
            RemoveRegistration: self._remove,
        }

    def remove_node(self, owner: Incarnation) -> None:
        """Remove all callees of the node `owner`, which died or left. Delete the registrations that have no others.

        Those are deleted in bulk, because there can be many.
        """
        context = self._apply_context
        tables = context.tables
        gone: dict[str, list[Registration]] = {}  # by realm
        for realm, row in list(tables.registrations_of(owner)):
            removed = [callee for callee in row.callees if callee.owner == owner]
            all_gone = len(removed) == len(row.callees)
            self._report_removed(realm, row, removed, all_gone=all_gone)
            if all_gone:
                gone.setdefault(realm, []).append(row)
            else:
                tables.change_callees(realm, row, removed=removed)
        for realm, rows in gone.items():
            tables.drop_registrations(realm, rows)
            tables.vacancies.add(
                VacatedProcedures(realm, [(row.match, row.procedure) for row in rows], context.index, owner)
            )

    def _report_removed(
        self, realm: str, row: Registration, removed: list[Callee], *, all_gone: bool, reason: str = ""
    ) -> None:
        context = self._apply_context
        key = (realm, row.match, row.procedure, row.id)
        for callee in removed:
            if reason or context.reports(callee.owner, realm):  # callers' nodes must hold calls to a revoked callee
                last = all_gone and callee is removed[-1]
                context.changes.append(
                    RegistrationRemoved(callee.owner, *key, callee.session, last, callee.index, reason)
                )

    def _add(self, index: int, add: AddRegistration) -> Outcome:
        context = self._apply_context
        if (admitted := context.admit(add.owner, add.number)) is not Outcome.OK:
            return admitted
        if add.match not in MATCHES or add.policy not in POLICIES:
            return Outcome.REFUSED
        existing = context.tables.registration(add.realm, add.match, add.procedure)
        if add.takes is not None:
            return self._move(index, existing, add, add.takes)
        if existing is None:
            if add.renews:
                return Outcome.TAKEN
        else:
            refusal = self._refusal(existing, add)
            if refusal is not None:
                return refusal
            if add.force:
                self._drop(add.realm, existing, FORCED)
                existing = None
        self._join(index, existing, add)
        return Outcome.OK

    @staticmethod
    def _refusal(existing: Registration, add: AddRegistration) -> Outcome | None:
        """Return None if the session must be added as a callee, or else the command's final outcome.

        That is OK if the session is already a callee as requested, and otherwise TAKEN, CONFLICT or FULL.
        """
        own = existing.callee(add.owner, add.session)
        if add.renews:
            return Outcome.OK if own is not None and existing.id == add.renews else Outcome.TAKEN
        if own is not None:
            return Outcome.OK if existing.policy == add.policy else Outcome.CONFLICT
        if add.force:
            return None
        if existing.policy == SINGLE:
            # Another session owns the procedure, and does not share it (rule 34).
            return Outcome.TAKEN
        if existing.policy != add.policy:
            return Outcome.CONFLICT
        return Outcome.FULL if len(existing.callees) >= CALLEES_MAX else None

    def _move(self, index: int, existing: Registration | None, add: AddRegistration, former: Incarnation) -> Outcome:
        """Move a callee from the node `former` to the node where its session was resumed. It becomes the last callee.

        One log entry both removes and adds the callee, so no node sees the registration without it.
        """
        if existing is None:
            return Outcome.TAKEN
        if existing.callee(add.owner, add.session) is not None:
            return Outcome.OK
        moved = existing.callee(former, add.session)
        if moved is None:
            return Outcome.TAKEN
        here = msgspec.structs.replace(moved, owner=add.owner, index=index)
        self._apply_context.tables.change_callees(add.realm, existing, removed=[moved], added=here)
        self._report_removed(add.realm, existing, [moved], all_gone=False, reason=MOVED)
        self._report_added(index, existing, add, None)
        return Outcome.OK

    def _join(self, index: int, existing: Registration | None, add: AddRegistration) -> None:
        tables = self._apply_context.tables
        callee = Callee(add.owner, add.session, index, add.concurrency, add.repeatable)
        if existing is None:
            registration_id = self._apply_context.id_offset + index
            row = Registration(registration_id, add.match, add.procedure, add.policy, (callee,), add.created)
            tables.add_registration(add.realm, row)
        else:
            row = existing
            tables.change_callees(add.realm, row, added=callee)
        self._report_added(index, row, add, add.created if existing is None else None)

    def _report_added(self, index: int, row: Registration, add: AddRegistration, created: int | None) -> None:
        if not self._apply_context.reports(add.owner, add.realm):
            return
        key = (add.realm, add.match, add.procedure, row.id)
        self._apply_context.changes.append(
            RegistrationAdded(add.owner, *key, add.session, row.policy, created, index, add.takes is not None)
        )

    def _remove(self, index: int, remove: RemoveRegistration) -> Outcome:
        context = self._apply_context
        if (admitted := context.admit(remove.owner, remove.number)) is not Outcome.OK:
            return admitted
        if remove.match not in MATCHES:
            return Outcome.REFUSED
        existing = context.tables.registration(remove.realm, remove.match, remove.procedure)
        own = None if existing is None else existing.callee(remove.owner, remove.session)
        if existing is None or own is None:
            return Outcome.OK
        if len(existing.callees) == 1:
            self._drop(remove.realm, existing)
            vacancies = context.tables.vacancies
            if remove.session in vacancies.drained:
                vacancies.add_drained(remove.realm, remove.match, remove.procedure, index, remove.session)
            else:
                vacancies.note_left(remove.realm, remove.match, remove.procedure, index, own.index)
        else:
            context.tables.change_callees(remove.realm, existing, removed=[own])
            self._report_removed(remove.realm, existing, [own], all_gone=False)
        return Outcome.OK

    def _drop(self, realm: str, row: Registration, reason: str = "") -> None:
        self._apply_context.tables.drop_registrations(realm, [row])
        self._report_removed(realm, row, list(row.callees), all_gone=True, reason=reason)
