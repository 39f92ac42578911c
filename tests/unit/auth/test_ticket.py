"""The `ticket` method."""

from __future__ import annotations

import pytest
from cryptography.hazmat.primitives.kdf.argon2 import Argon2id

from tests.unit.auth.steps import Talk, all_equal, chance, claim
from wampha.auth.principals import Principals
from wampha.auth.steps import RETURNED_BYTES_MAX
from wampha.auth.ticket import TICKET_BYTES_MAX, Ticket, TicketHolder, hashed, verify
from wampha.config.authentication import check_hash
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


@pytest.mark.limit("TICKET_BYTES_MAX")  # ABORT authentication_failed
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


@pytest.mark.limit("RETURNED_BYTES_MAX")  # WELCOME and the session omit the client's authextra
def test_authextra_is_echoed_unless_it_is_large() -> None:
    for extra, returned in (({"a": [1]}, {"a": [1]}), ({"a": "x" * RETURNED_BYTES_MAX}, {})):
        talking = Talk(Ticket(HOLDERS).steps(claim("tom", **extra), chance()))
        talking.challenge()
        assert talking.grant("tom's").authextra == returned


@pytest.mark.slow
def test_an_unknown_name_costs_as_much_as_a_known_one() -> None:
    worked = {authid: talk(authid) for authid in (f"stranger{number}" for number in range(20))}
    for talking in worked.values():
        talking.refused("x")
    assert {talking.worked for talking in worked.values()} == {0, 1}


def test_an_invalid_hash_rejects_every_ticket() -> None:
    assert verify(b"geheim", HASH)
    assert not verify(b"geheim", "$argon2id$nonsense")
    assert not verify(b"other", HASH)


# From mosquitto_passwd 2.0.11, for the password "gehéim", with the number of steps outside the reactor
MOSQUITTO = [
    ("$6$zBBjJ7J8ri+Dy+K7$GHAuU0ymw3eaVIXdcv7I+c5RBYd08cpDkgsJ34+mIk8eeOKn7FMK0YUw3oJWZB3J0l2S0rdupEjn8rw9wHTOpQ==", 0),
    (
        "$7$101$uJiFKssmkNgadH92$pf9dwB+g6AFhBh1A"
        "GcX3MzXpusERpvk0+ogjITY/9mcffyaaYY5XRhp4/pPqysQRfgUQBKdtmYIvIZuY7x4Dlw==",
        0,
    ),
    (
        "$7$5000$B2WPtRENCFyBhw//$yIUIP+u0Ptj6x+o"
        "I/pEcgluxP/epevH9xDlgdQ3gY5zmZ10A9+DCJR63+S0XEugRtz/01a3IDvLihC+uIYiBJw==",
        1,
    ),
]


@pytest.mark.parametrize(("stored", "worked"), MOSQUITTO, ids=["sha512", "pbkdf2", "slow pbkdf2"])
def test_a_hash_of_mosquitto_admits_only_its_password_and_unknown_names_take_as_long(stored: str, worked: int) -> None:
    method = Ticket(Principals({"joe": TicketHolder("user", hashed=check_hash(stored))}, b"k" * 32, TicketHolder))
    right, wrong, unknown = talks = [Talk(method.steps(claim(name), chance())) for name in ("joe", "joe", "eva")]
    assert all(each.challenge() for each in talks)
    assert right.grant("gehéim").authrole == "user"
    assert all_equal((wrong.refused("geheim"), unknown.refused("gehéim")))
    assert [each.worked for each in talks] == [worked] * 3


def test_argon2id_with_the_lengths_of_later_mosquittos_works() -> None:
    stored = Argon2id(salt=b"s" * 64, length=64, iterations=1, lanes=1, memory_cost=47104).derive_phc_encoded(b"a")
    assert verify(b"a", check_hash(stored))


@pytest.mark.parametrize(
    ("old", "new"), [("==", ""), ("$7$", "$8$"), ("$101$", "$"), ("$101$", "$0$"), ("$101$", "$10000001$"), ("7", "6")]
)
def test_a_damaged_hash_of_mosquitto_is_no_setting(old: str, new: str) -> None:
    with pytest.raises(ValueError, match="should"):
        check_hash(MOSQUITTO[1][0].replace(old, new, 1))
