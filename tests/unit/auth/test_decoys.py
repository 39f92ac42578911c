"""The challenge for an unknown name looks like that for a known one, and stays the same."""

from __future__ import annotations

import base64
import hashlib
import json
import re
from typing import Any

import pytest

from tests.unit.auth.steps import Talk, chance, claim
from wampha.auth import decoys
from wampha.auth.listener_methods import ListenerAuth
from wampha.auth.steps import Authenticate, CallProcedure, ProcedureResult
from wampha.config.authentication import Auth
from wampha.config.logins import listener_auth
from wampha.errors import LoginDenied, LoginFailed

NAMES = [f"name{number}" for number in range(40)]
DYNAMIC = {"type": "dynamic", "authenticator": "com.auth"}


def drawn(name: str, length: int = 16) -> bytes:
    return hashlib.shake_128(name.encode()).digest(length)


def b64(data: bytes) -> str:
    return base64.b64encode(data).decode()


def principal(method: str, salt: str, **more: Any) -> dict[str, Any]:
    if method == "cryptosign":
        return {"role": "user", "authorized_keys": ["00" * 32]}
    keys = {"kdf": "pbkdf2", "stored-key": "00" * 32, "server-key": "00" * 32}
    return {"role": "user", "salt": salt, "iterations": 7, **({"secret": "s"} if method == "wampcra" else keys), **more}


def static(method: str, principals: dict[str, Any], key: bytes = b"k" * 32) -> ListenerAuth:
    listed = "users" if method == "wampcra" else "principals"
    return listener_auth(Auth.model_validate({method: {listed: principals}}), key)


def shown(by: ListenerAuth, method: str, authid: str, answer: ProcedureResult | None = None) -> dict[str, Any]:
    """Return what the challenge shows of the principal; `answer` is that of the authenticator."""
    steps = by.choose([method]).steps(claim(authid, nonce="n", pubkey="00" * 32), chance())
    step: Any = next(steps)
    extra = dict((steps.send(answer) if isinstance(step, CallProcedure) else step).extra)
    if method == "wampcra":
        extra["challenge"] = {**json.loads(extra["challenge"]), "authid": None}
    return extra


@pytest.mark.parametrize(
    ("method", "salt", "pattern"),
    [
        ("wampcra", drawn("a").hex(), "[0-9a-f]{32}"),
        ("wampcra", drawn("a", 40).hex().upper(), "[0-9A-F]{80}"),
        ("wampcra", b64(drawn("a", 14)), "[A-Za-z0-9+/]{19}="),
        ("wampcra", "x7Kp+mQ9vLr/Tz8WbN3c", "[A-Za-z0-9+/]{20}"),
        ("wampcra", "x7Kp2mQ9vLr4Tz8WbN3c", "[A-Za-z0-9]{20}"),
        ("wampcra", "3f2b8c1e-9d4a-4e7b-a1c5-0b6d2e8f7a93", "[0-9a-f]{8}-[0-9a-f]{4}-4[0-9a-f-]{21}"),
        ("scram", b64(drawn("a")), "[A-Za-z0-9+/]{21}[AQgw]=="),
        ("scram", drawn("a", 8).hex(), "[A-Za-z0-9+/]{11}="),
        ("scram", b64(drawn("a").hex().encode()), "([M-Z][A-Za-z0-9]{3}){10}[M-Z]..="),
    ],
)
def test_a_random_salt_is_imitated(method: str, salt: str, pattern: str) -> None:
    by = static(method, {"joe": principal(method, salt)})
    real, made = shown(by, method, "joe"), [shown(by, method, name) for name in NAMES]
    salts = {each.pop("salt") for each in (real, *made)}
    assert len(salts) == len(NAMES) + 1
    assert all(re.fullmatch(pattern, each) for each in salts)
    assert all(each == real for each in made)


@pytest.mark.parametrize(
    ("method", "salt"),
    [
        *(("wampcra", each) for each in ("salt123", "s", "sälzchen", "0123456789abcdef", "MySecretSalt2024forWamp")),
        *(("scram", each) for each in ("salt1234", b64(b"salt123"), b64(bytes(16)))),
    ],
)
def test_a_salt_that_a_person_has_chosen_is_shown_for_unknown_names_too(method: str, salt: str) -> None:
    by = static(method, {"joe": principal(method, salt)})
    assert shown(by, method, "nobody") == shown(by, method, "joe")


def test_a_shared_salt_is_shown_for_unknown_names_too() -> None:
    by = static("wampcra", {name: principal("wampcra", drawn("a").hex()) for name in ("joe", "eva")})
    assert all(shown(by, "wampcra", name) == shown(by, "wampcra", "joe") for name in NAMES)


def test_a_salt_that_contains_the_name_contains_the_unknown_name() -> None:
    by = static("wampcra", {name: principal("wampcra", f"{name}@example") for name in ("joe", "eva")})
    assert shown(by, "wampcra", "nobody")["salt"] == "nobody@example"


@pytest.mark.parametrize(
    ("method", "other"),
    [("wampcra", {"keylen": 16, "role": "admin"}), ("scram", {"kdf": "argon2id13", "memory": 64, "iterations": 3})],
)
def test_all_parameters_in_use_occur_and_no_others(method: str, other: dict[str, Any]) -> None:
    by = static(method, {"joe": principal(method, "salt1234"), "eva": principal(method, "pepper12", **other)})
    real, made = ({str(shown(by, method, name)) for name in names} for names in (("joe", "eva"), NAMES))
    assert made == real


@pytest.mark.parametrize("method", ["wampcra", "scram"])
def test_changing_other_principals_changes_no_decoy(method: str) -> None:
    def salts(*names: str, key: bytes = b"k" * 32, role: str = "user") -> list[Any]:
        principals = {name: principal(method, drawn(name).hex()) for name in names}
        principals["tom"] = principal(method, drawn(role).hex(), role=role)
        principals["old"] = principal(method, "salt1234", iterations=1)
        by = static(method, principals, key)
        return [shown(by, method, name)["salt"] for name in NAMES]

    assert salts("joe") == salts("eva", "joe", "ann") == salts("ann", role="admin") != salts("joe", key=b"x" * 32)


def test_two_methods_show_unrelated_salts() -> None:
    salts = {shown(static(m, {"joe": principal(m, b64(drawn("a")))}), m, "x")["salt"] for m in ("wampcra", "scram")}
    assert len(salts) == 2


def test_an_unknown_name_costs_a_hash_like_a_known_one(monkeypatch: pytest.MonkeyPatch) -> None:
    hashed, checked = f"$argon2id$v=19$m=64,t=3,p=1${'B' * 22}${'B' * 43}", list[str]()
    monkeypatch.setattr("wampha.auth.ticket.verify", lambda _, against: checked.append(against))
    by = static("ticket", {"joe": {"role": "user", "ticket_hash": hashed}})
    talk = Talk(by.choose(["ticket"]).steps(claim("nobody"), chance()))
    talk.challenge()
    talk.refused("x")
    assert checked == [hashed.replace("B", "A")]


@pytest.mark.parametrize("method", ["wampcra", "scram", "cryptosign"])
@pytest.mark.parametrize(
    "no",
    [
        ProcedureResult(None),
        ProcedureResult({"role": "user"}),
        ProcedureResult(error="wamp.error.runtime_error", text="KeyError"),
        ProcedureResult(error="wamp.error.authentication_failed"),
    ],
)
def test_a_name_that_an_authenticator_rejects_gets_a_challenge(method: str, no: ProcedureResult) -> None:
    by = listener_auth(Auth.model_validate({method: DYNAMIC}), b"k" * 32)
    assert shown(by, method, "first", no)
    real = shown(by, method, "joe", ProcedureResult(principal(method, "salt1234")))
    assert shown(by, method, "nobody", no) == real

    steps = by.choose([method]).steps(claim("nobody", nonce="n"), chance())
    next(steps), steps.send(no)
    with pytest.raises(LoginFailed) as caught:
        steps.send(steps.send(Authenticate("x", {})).run())  # type: ignore[union-attr]  # only wampcra calculates
    assert not isinstance(caught.value, LoginDenied)
    assert "com.auth" in caught.value.cause
    assert caught.value.may_retry is (no.error == "wamp.error.runtime_error")


def test_an_error_that_an_authenticator_has_chosen_still_reaches_the_client() -> None:
    by = listener_auth(Auth.model_validate({"wampcra": DYNAMIC}), b"k" * 32)
    with pytest.raises(LoginDenied, match="Register first"):
        shown(by, "wampcra", "nobody", ProcedureResult(error="com.example.unknown", text="Register first."))


@pytest.mark.limit("_SHAPES_MAX", "_SALTS_MAX")  # decoys ignore further kinds of principal and further shared salts
@pytest.mark.limit("_REALMS_MAX")  # the decoys of the first realm forget its authenticator answers
def test_decoys_use_bounded_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("decoys._SHAPES_MAX", "decoys._SALTS_MAX", "dynamic._REALMS_MAX"):
        monkeypatch.setattr(f"wampha.auth.{name}", 3)
    method: Any = listener_auth(Auth.model_validate({"wampcra": DYNAMIC}), b"k" * 32).choose(["wampcra"])
    for realm in "abcde":
        for name in NAMES:
            steps = method.steps(claim(name, realm), chance())
            next(steps), steps.send(ProcedureResult(principal("wampcra", f"salt{name[4:]}")))
    kept: dict[str, decoys.Decoys[Any]] = method.source._decoys
    assert [(len(each._ranks), len(each._owners)) for each in kept.values()] == [(3, 3)] * 3
