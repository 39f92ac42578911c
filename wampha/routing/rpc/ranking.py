"""Find the registration that gets a call. A relay's registration ranks behind all others (protocol rule 633)."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from wampha.errors import InvalidArgument, ProcedureAlreadyExists
from wampha.messages.model import Register
from wampha.names.uri import EXACT, is_reserved
from wampha.routing.ports import Ledger
from wampha.routing.rules.realm_rules import RealmRules
from wampha.state.apply_registrations import SINGLE
from wampha.state.session_table import SessionRow
from wampha.state.tables import Registration


class Ranking:
    """The order of a realm's registrations, under one version of its rules."""

    def __init__(self, ledger: Ledger, rules: RealmRules) -> None:
        self._ledger: Final = ledger
        self._realm: Final = rules.name
        self._relay_roles: Final = rules.relay_roles
        self._called_by_router: Final = {each.uri for each in rules.auth_procedures if each.realm in (None, rules.name)}

    def finder(self) -> Callable[[str], Registration | None]:
        """Return the function that finds a called URI's registration. Realms without a relay role get a faster one."""
        return self._best_before_relays if self._relay_roles else self._best

    def _best(self, procedure: str) -> Registration | None:
        """Return the best match for a call (advanced profile, "Calls matching multiple registrations")."""
        rows = self._ledger.tables.registrations.get(self._realm)
        if rows is None:
            return None
        exact = rows.get(EXACT, procedure)
        if exact is not None or is_reserved(procedure):  # patterns never match the router's own procedures
            return exact
        matches = rows.match(procedure)
        return matches[0] if matches else None

    def _best_before_relays(self, procedure: str) -> Registration | None:
        best = self._best(procedure)
        if best is None or self._relay_of(best) is None:
            return best
        matches = self._ledger.tables.registrations[self._realm].match(procedure)
        if local := next((row for row in matches if self._relay_of(row) is None), None):
            return local
        if procedure in self._called_by_router:  # a relay's pattern must not take these calls to another site
            return next((row for row in matches if row.procedure == procedure), None)
        return best

    def _relay_of(self, row: Registration) -> SessionRow | None:
        """Return the registration's callee, if that is a relay. A relay shares no registration."""
        callee = self._ledger.tables.session_table.get(self._realm, row.callees[0].session)
        return callee if callee is not None and callee.authrole in self._relay_roles else None

    def check_relay(self, match: str, register: Register) -> None:
        """Raise WampError if a relay's REGISTER could take calls from another callee."""
        if register.options.get("invoke", SINGLE) != SINGLE:
            raise InvalidArgument("A role with `relay` cannot share a registration. Omit the option 'invoke'.")
        if self._ledger.tables.registration(self._realm, match, register.procedure) is not None:
            raise ProcedureAlreadyExists(f"{register.procedure!r} is registered already.")
