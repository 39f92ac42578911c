"""The `ticket` method."""

from __future__ import annotations

import pytest

from tests.unit.auth.steps import Talk, all_equal, chance, claim
from wampha.auth.principals import Principals
from wampha.auth.steps import RETURNED_BYTES_MAX
from wampha.auth.ticket import TICKET_BYTES_MAX, Ticket, TicketHolder, hashed, verify
from wampha.errors import SessionRefused

HASH = hashed("geheim", b"s" * 16)
HOLDERS = Principals(
    {
        "joe": TicketHolder("user", ticket="secret!!!"),
        "eva": TicketHolder("admin", hashed=HASH),
        "tom": TicketHolder("user", realm="realm2", ticket="tom's"),
    },
    b"k" * 32,
    TicketHolder,
)


def talk(authid: str | None = "joe", realm: str = "realm1") -> Talk:
    talk = Talk(Ticket(HOLDERS).steps(claim(authid, realm), chance()))
    if authid:
        assert talk.challenge().extra == {}
    return talk


def test_the_right_ticket_gets_its_role() -> None:
    grant = talk().grant("secret!!!")
    assert (grant.authid, grant.authrole, grant.authmethod, grant.authprovider) == ("joe", "user", "ticket", "static")


def test_a_hashed_ticket_is_compared_outside_the_reactor() -> None:
    talking = talk("eva")
    assert talking.grant("geheim").authrole == "admin"
    assert talking.worked == 1


@pytest.mark.parametrize("said", ["", "secret", "secret!!!!", "geheim", "\ud800", "x" * (TICKET_BYTES_MAX + 1)])
def test_wrong_tickets_and_unknown_names_get_the_same_answer(said: str) -> None:
    assert all_equal(talk(authid).refused(said) for authid in ("joe", "nobody", "tom"))


def test_a_missing_authid_is_reported() -> None:
    with pytest.raises(SessionRefused, match="needs an authid in HELLO"):
        talk(None).challenge()


def test_a_principal_with_a_realm_always_joins_that_realm() -> None:
    talk("tom").refused("joe's")
    for realm in ("realm1", "realm2", ""):
        assert talk("tom", realm).grant("tom's").realm == "realm2"


def test_authextra_is_echoed_unless_it_is_large() -> None:
    for extra, returned in (({"a": [1]}, {"a": [1]}), ({"a": "x" * RETURNED_BYTES_MAX}, {})):
        talking = Talk(Ticket(HOLDERS).steps(claim("tom", **extra), chance()))
        talking.challenge()
        assert talking.grant("tom's").authextra == returned


def test_an_unknown_name_costs_as_much_as_a_known_one() -> None:
    worked = {authid: talk(authid) for authid in (f"stranger{number}" for number in range(20))}
    for talking in worked.values():
        talking.refused("x")
    assert {talking.worked for talking in worked.values()} == {0, 1}


def test_an_invalid_hash_rejects_every_ticket() -> None:
    assert verify(b"geheim", HASH)
    assert not verify(b"geheim", "$argon2id$nonsense")
    assert not verify(b"other", HASH)
