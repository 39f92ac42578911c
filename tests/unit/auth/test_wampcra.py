"""The `wampcra` method, with signatures made as Autobahn's clients make them."""

from __future__ import annotations

import json

import pytest
from autobahn.wamp.auth import compute_wcs, derive_key

from tests.unit.auth.steps import Talk, all_equal, chance, claim
from wampha.auth.principals import Principals
from wampha.auth.wampcra import Salt, SecretHolder, WampCra
from wampha.errors import SessionRefused

SALT = Salt("salt123", 100, 32)
DERIVED = derive_key("password", "salt123", 100, 32).decode()
HOLDERS = Principals(
    {
        "joe": SecretHolder("user", "secret2"),
        "peter": SecretHolder("user", DERIVED, salted=SALT),  # Crossbar's format until 25.12
        "paul": SecretHolder("user", "password", salted=SALT),  # Crossbar's format since then
    },
    b"k" * 32,
    SecretHolder,
)


def sign(secret: str, challenge: str) -> str:
    return compute_wcs(secret.encode(), challenge.encode()).decode()


def talk(authid: str | None, start: int = 1) -> Talk:
    return Talk(WampCra(HOLDERS).steps(claim(authid), chance(start)))


def test_the_challenge_describes_the_session() -> None:
    said = json.loads(talk("joe").challenge().extra["challenge"])
    assert said.pop("nonce") == "01" * 32
    assert said == {
        "authid": "joe",
        "authrole": "user",
        "authmethod": "wampcra",
        "authprovider": "static",
        "timestamp": "2026-11-25T00:00:00.000+00:00",
        "session": 7,
    }


def test_a_signature_with_the_secret_is_accepted() -> None:
    talking = talk("joe")
    grant = talking.grant(sign("secret2", talking.challenge().extra["challenge"]))
    assert (grant.authid, grant.authrole, grant.authmethod) == ("joe", "user", "wampcra")


@pytest.mark.parametrize("authid", ["peter", "paul"])
def test_the_salted_secret_may_be_the_password_or_the_derived_key(authid: str) -> None:
    talking = talk(authid)
    extra = talking.challenge().extra
    key = derive_key("password", extra["salt"], extra["iterations"], extra["keylen"]).decode()
    assert talking.grant(sign(key, extra["challenge"])).authid == authid


def test_all_rejections_cost_the_same() -> None:
    salted = [f"stranger{number}" for number in range(20) if "salt" in talk(f"stranger{number}").challenge().extra]
    for authid in ("peter", "paul", salted[0]):
        talking = talk(authid)
        challenge = talking.challenge().extra["challenge"]
        talking.refused(sign("guess", challenge))
        assert talking.worked == 1


def test_a_signature_of_another_challenge_is_refused() -> None:
    former = talk("joe").challenge().extra["challenge"]
    talking = talk("joe", 2)
    assert talking.challenge().extra["challenge"] != former
    talking.refused(sign("secret2", former))


@pytest.mark.parametrize("signature", ["", "x", "\ud800"])
def test_garbage_and_unknown_users_get_the_same_error(signature: str) -> None:
    talks = [talk("joe"), talk("nobody")]
    for talking in talks:
        talking.challenge()
    assert all_equal(talking.refused(signature) for talking in talks)


def test_a_decoy_always_has_the_same_salt() -> None:
    strangers = [f"stranger{number}" for number in range(20)]
    first, again = ([talk(authid).challenge().extra.get("salt") for authid in strangers] for _ in range(2))
    salts = [salt for salt in first if salt]
    assert first == again
    assert 0 < len(salts) < 20


def test_the_secret_of_a_decoy_cannot_be_guessed() -> None:
    talking = talk("nobody")
    talking.refused(sign("", talking.challenge().extra["challenge"]))


def test_a_missing_authid_is_rejected() -> None:
    with pytest.raises(SessionRefused):
        talk(None).challenge()
