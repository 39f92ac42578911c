"""The changes to a principal that invalidate its sessions, for each method."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from tests.unit.auth.steps import chance, claim
from wampha.auth.digests import DYNAMIC_DIGEST, evidence, matches_digest, matches_evidence
from wampha.auth.listener_methods import ListenerAuth
from wampha.auth.steps import Authenticate, CallProcedure, Certificate, Compute, ProcedureResult, Proved
from wampha.config.authentication import Auth
from wampha.config.logins import listener_auth

KEY, OTHER_KEY = "ab" * 32, "cd" * 32
TICKET = {"ticket": "t", "role": "user"}
USER = {"secret": "s", "role": "user"}
VERIFIER = {"kdf": "pbkdf2", "salt": "YWJj", "iterations": 4, "stored-key": KEY, "server-key": KEY, "role": "user"}
KEYS = {"authorized_keys": [KEY], "role": "user"}
FINGERPRINTS = {"certificate-sha1": "a" * 40, "role": "user"}
DYNAMIC = {"type": "dynamic", "authenticator": "com.auth"}


def listener(method: str, joe: Any = None, /, **section: Any) -> ListenerAuth:
    """Return a listener with this method, and with joe as a principal if he is given."""
    if joe is not None:
        section |= {"users" if method == "wampcra" else "principals": {"joe": joe, "eva": EVA[method]}}
    return listener_auth(Auth.model_validate({method: section}), b"k" * 32)


EVA: dict[str, Any] = {
    "ticket": {**TICKET, "ticket": "eva's"},
    "wampcra": {**USER, "secret": "eva's"},
    "scram": {**VERIFIER, "stored-key": OTHER_KEY},
    "cryptosign": {**KEYS, "authorized_keys": ["ef" * 32]},
    "tls": {**FINGERPRINTS, "certificate-sha1": "e" * 40},
}
STATIC = [("ticket", TICKET), ("wampcra", USER), ("scram", VERIFIER), ("cryptosign", KEYS), ("tls", FINGERPRINTS)]


def proved(by: ListenerAuth, method: str) -> Proved:
    """Return joe's `Proved` record with his digest at this listener."""
    (credential_digest,) = by._methods[method].current_digests("joe", "realm1")
    return Proved(method, "joe", credential_digest)


def stands(proof: Proved, by: ListenerAuth, realm: str = "realm1") -> bool:
    return by.matching_digest(proof, realm, matches_digest(proof.credential_digest)) == proof.credential_digest


@pytest.mark.parametrize(("method", "joe"), STATIC)
def test_only_an_unchanged_principal_stays_valid(method: str, joe: Any) -> None:
    before = proved(listener(method, joe), method)
    assert stands(before, listener(method, dict(joe)))
    changed = {
        "ticket": {**joe, "ticket": "another"},
        "wampcra": {**joe, "secret": "another"},
        "scram": {**joe, "stored-key": OTHER_KEY},
        "cryptosign": {**joe, "authorized_keys": [OTHER_KEY]},
        "tls": {**joe, "certificate-sha1": "c" * 40},
    }[method]
    assert not stands(before, listener(method, changed))
    assert not stands(before, listener(method, {**joe, "role": "admin"}))
    assert not stands(before, listener(method, {**joe, "realm": "realm2"}))
    assert not stands(before, listener("anonymous", role="user")), "the method has gone"
    assert not stands(before, listener(method, **DYNAMIC)), "somebody else decides"
    assert not stands(msgspec.structs.replace(before, name="nobody"), listener(method, joe))
    assert not stands(msgspec.structs.replace(before, name="eva"), listener(method, joe))


@pytest.mark.parametrize(
    ("method", "joe", "more"),
    [
        ("cryptosign", KEYS, {"authorized_keys": [OTHER_KEY, KEY]}),
        ("tls", FINGERPRINTS, {"certificate-sha256": "d" * 64}),
    ],
)
def test_adding_another_key_keeps_the_login_valid(method: str, joe: Any, more: Any) -> None:
    before = proved(listener(method, joe), method)
    assert stands(before, listener(method, {**joe, **more}))


def test_anonymous_sessions_stay_valid_while_their_role_is_unchanged() -> None:
    steps = listener("anonymous", role="guest")._methods["anonymous"].steps(claim(), chance())
    with pytest.raises(StopIteration) as end:
        next(steps)
    before = end.value.value.proved
    assert stands(before, listener("anonymous", role="guest"))
    assert not stands(before, listener("anonymous", role="visitor"))
    assert not stands(before, listener("anonymous", **DYNAMIC))
    assert not stands(before, listener("ticket", TICKET))


@pytest.mark.parametrize("method", ["anonymous", "ticket", "tls"])
def test_dynamic_logins_stay_valid_while_the_method_has_an_authenticator(method: str) -> None:
    client = msgspec.structs.replace(claim(), certificate=Certificate("a" * 40, "b" * 64, "Joe"))
    steps = listener(method, **DYNAMIC)._methods[method].steps(client, chance())
    step: Any = next(steps)
    if not isinstance(step, CallProcedure):
        step = steps.send(Authenticate("t", {}))
    assert isinstance(step, CallProcedure) and not isinstance(step, Compute)
    with pytest.raises(StopIteration) as end:
        steps.send(ProcedureResult("user"))
    before = end.value.value.proved
    assert before.credential_digest == DYNAMIC_DIGEST
    assert stands(before, listener(method, type="dynamic", authenticator="com.another"))
    static = listener("anonymous", role="user") if method == "anonymous" else listener(method, dict(STATIC)[method])
    assert not stands(before, static)


def test_evidence_matches_one_secret_and_one_digest() -> None:
    proof = evidence("token", b"standing")
    assert matches_evidence("token", proof)(b"standing")
    assert not matches_evidence("token", proof)(b"another")
    assert not matches_evidence("other", proof)(b"standing")
    assert not matches_evidence("\ud800", proof)(b"standing"), "text of a stranger"
