"""A component takes over an authenticator or authorizer, unless the configuration names a role for it."""

from __future__ import annotations

from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import pytest

from wampha.names.uri import EXACT, PREFIX
from wampha.routing.rules.auth_procedures import COMPONENT, AuthProcedure, ReservedProcedures

CLIENT = "ticket"
OPEN = AuthProcedure("open", None, (), permitted=frozenset(("user",)), providers=None, has_components=True)
NAMED = replace(OPEN, uri="named", providers=frozenset(("user",)))


class Tables:
    """Replicated tables in which each callee's session id is its authmethod."""

    def __init__(self, callees: dict[str, list[str]]) -> None:
        self._callees = callees
        self.session_table = SimpleNamespace(get=lambda _realm, session: SimpleNamespace(authmethod=session))

    def registration(self, _realm: str, _match: str, uri: str) -> Any:
        if uri not in self._callees:
            return None
        return SimpleNamespace(callees=[SimpleNamespace(session=each) for each in self._callees[uri]])


def reserved(**callees: list[str]) -> ReservedProcedures:
    """Return the reservations of a realm in which these procedures have callees with these authmethods."""
    procedures = ReservedProcedures(SimpleNamespace(ledger=SimpleNamespace(tables=Tables(callees))), "realm1")
    procedures.adapt([OPEN, NAMED])
    return procedures


def session(authmethod: str) -> Any:
    return SimpleNamespace(authrole="user", relays=False, grant=SimpleNamespace(authmethod=authmethod))


def refused(procedures: ReservedProcedures) -> list[str]:
    """Return the URIs that an ordinary client may not register."""
    return [uri for uri in ("open", "named") if procedures.refusal(session(CLIENT), EXACT, uri)]


def test_a_component_reserves_only_a_procedure_without_a_named_role() -> None:
    procedures = reserved(open=[COMPONENT], named=[COMPONENT])
    assert [procedures.learn(), procedures.learn()] == [True, False]
    assert refused(procedures) == ["open"]


def test_only_a_relay_may_register_a_pattern_that_matches_a_reserved_procedure() -> None:
    procedures = reserved(open=[COMPONENT])
    procedures.learn()
    client = session(CLIENT)
    assert procedures.refusal(client, PREFIX, "op")
    client.relays = True
    assert procedures.refusal(client, PREFIX, "op") is None
    assert procedures.refusal(client, EXACT, "open")


def test_a_reload_that_names_a_role_ends_the_reservation() -> None:
    procedures = reserved(open=[COMPONENT])
    procedures.learn()
    procedures.adapt([OPEN, NAMED])
    assert refused(procedures) == ["open"]
    procedures.adapt([replace(NAMED, uri="open"), NAMED])
    assert refused(procedures) == []


@pytest.mark.parametrize(
    ("authmethod", "match", "uri", "callees", "displaces"),
    [
        (COMPONENT, EXACT, "open", [CLIENT, CLIENT], True),
        (CLIENT, EXACT, "open", [CLIENT], False),
        (COMPONENT, PREFIX, "open", [CLIENT], False),
        (COMPONENT, EXACT, "named", [CLIENT], False),
        (COMPONENT, EXACT, "ordinary", [CLIENT], False),
        (COMPONENT, EXACT, "open", [CLIENT, COMPONENT], False),
        (COMPONENT, EXACT, "open", [], False),
    ],
)
def test_only_a_component_evicts_and_only_ordinary_clients_from_an_open_procedure(
    authmethod: str, match: str, uri: str, callees: list[str], displaces: bool
) -> None:
    assert reserved(**{uri: callees}).displaces(session(authmethod), match, uri) is displaces
