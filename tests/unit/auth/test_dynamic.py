"""Valid and invalid responses of a dynamic authenticator."""

from __future__ import annotations

import base64
import datetime
from typing import Any

import msgspec
import pytest
from autobahn.wamp.auth import compute_wcs
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from tests.unit.auth.steps import chance, claim
from wampha.auth.anonymous import Presented
from wampha.auth.cryptosign import Cryptosign, KeyHolder
from wampha.auth.digests import DYNAMIC_DIGEST
from wampha.auth.dynamic import Dynamic
from wampha.auth.scram import Scram, Verifier
from wampha.auth.steps import (
    AUTHENTICATION_FAILED,
    Authenticate,
    CallProcedure,
    Grant,
    ProcedureResult,
    SendChallenge,
    Steps,
)
from wampha.auth.ticket import Ticket, TicketHolder
from wampha.auth.wampcra import SecretHolder, WampCra
from wampha.errors import LoginFailed, SessionRefused


class Talk:
    """One login, in which the test plays the authenticator."""

    def __init__(self, steps: Steps) -> None:
        self.steps = steps
        self.step: Any = next(steps)

    def send(self, value: Any) -> Any:
        self.step = self.steps.send(value)
        return self.step

    def end(self, value: Any) -> Grant:
        with pytest.raises(StopIteration) as end:
            self.steps.send(value)
        granted: Grant = end.value.value
        assert granted.proved is not None and granted.proved.credential_digest == DYNAMIC_DIGEST
        return msgspec.structs.replace(granted, credential_digest=b"", proved=None)

    def denied(self, value: Any) -> tuple[str, str, str]:
        """Return the client's error URI and message, and the cause for the log."""
        with pytest.raises(SessionRefused) as caught:
            self.steps.send(value)
        assert isinstance(caught.value, LoginFailed), "or whoever guesses is never made to wait"
        return caught.value.reason, str(caught.value), caught.value.cause

    def refused(self, value: Any) -> str:
        """Expect the generic rejection, and return the cause for the log."""
        with pytest.raises(SessionRefused) as caught:
            self.steps.send(value)
        assert caught.value.reason == AUTHENTICATION_FAILED
        assert "com.auth" not in str(caught.value)
        return caught.value.cause


def ticket() -> Talk:
    talk = Talk(Ticket(Dynamic("com.auth", None, TicketHolder)).steps(claim(), chance()))
    assert isinstance(talk.step, SendChallenge)
    talk.send(Authenticate("geheim", {}))
    return talk


def test_the_authenticator_of_tickets_gets_the_ticket_and_decides() -> None:
    talk = ticket()
    details = {
        "authmethod": "ticket",
        "authid": "joe",
        "authrole": None,
        "authextra": {},
        "session": 7,
        "transport": {"peer": "here"},
        "ticket": "geheim",
    }
    assert talk.step == CallProcedure("realm1", "com.auth", ("realm1", "joe", details))
    assert talk.end(ProcedureResult("user")) == Grant("joe", "user", "ticket", "dynamic")


def test_a_response_may_set_authid_realm_and_extra() -> None:
    answer = {"role": "admin", "authid": "root", "realm": "realm2", "extra": {"a": [1, b"2"]}, "unknown": 1}
    grant = Grant("root", "admin", "ticket", "dynamic", authextra={"a": [1, b"2"]}, verified=True)
    assert ticket().end(ProcedureResult(answer)) == grant.within("realm2")


@pytest.mark.parametrize("confirmed", [True, False])
def test_a_client_gets_the_authid_of_the_router_only_if_the_authenticator_names_it(confirmed: bool) -> None:
    talk = Talk(Ticket(Dynamic("com.auth", None, TicketHolder)).steps(claim("wampha"), chance()))
    talk.send(Authenticate("token", {}))
    if confirmed:
        assert talk.end(ProcedureResult({"role": "user", "authid": "wampha"})).authid == "wampha"
    else:
        assert "the router's authid" in talk.refused(ProcedureResult("user"))


def test_extra_may_be_the_empty_map_of_php() -> None:
    grant = ticket().end(ProcedureResult({"role": "user", "extra": []}))
    assert (grant.authrole, grant.authextra) == ("user", {})


def test_extra_is_converted_to_portable_values() -> None:
    extra = {"born": datetime.date(2026, 1, 2), "many": {3}, "big": 2**70}
    assert ticket().end(ProcedureResult({"role": "user", "extra": extra})).authextra == {
        "born": "2026-01-02",
        "many": [3],
        "big": str(2**70),
    }


def test_the_authenticator_supplies_a_missing_authid_and_realm() -> None:
    by = Ticket(Dynamic("com.auth", "auth.realm", TicketHolder))
    for more in ({"authid": "tom", "realm": "realm2"}, {}):
        talk = Talk(by.steps(claim(None, realm=""), chance()))
        ask = talk.send(Authenticate("geheim", {}))
        assert (ask.realm, ask.args[:2]) == ("auth.realm", (None, None))
        answer = ProcedureResult({"role": "user", **more})
        if more:
            assert talk.end(answer) == Grant("tom", "user", "ticket", "dynamic", verified=True).within("realm2")
        else:
            assert talk.refused(answer) == "no authid in HELLO or in the authenticator's response"


@pytest.mark.limit("_TEXT_MAX")
@pytest.mark.parametrize(
    "uri", ["com.example.expired", "wamp.error.authentication_failed", "wamp.error.no_such_principal"]
)
def test_a_deliberate_error_reaches_the_client(uri: str) -> None:
    reason, sentence, cause = ticket().denied(ProcedureResult(error=uri, text="The ticket has expired." + "!" * 1000))
    assert (reason, sentence[:24]) == (uri, "The ticket has expired.!")
    assert len(sentence) == 500
    assert uri in cause


def test_the_text_of_an_ambiguous_error_goes_only_to_the_log() -> None:
    uri, secret = "wamp.error.not_authorized", "may not call com.secret"
    reason, sentence, cause = ticket().denied(ProcedureResult(error=uri, text=secret))
    assert (reason, secret in sentence, secret in cause) == (uri, False, True)


@pytest.mark.parametrize(
    "uri",
    [
        *("wamp.error.runtime_error", "wamp.error.invalid_argument", "wamp.error.invocation_exception"),
        "thruway.error.invocation_exception",
    ],
)
def test_the_text_of_a_crash_goes_only_to_the_log(uri: str) -> None:
    assert ticket().refused(ProcedureResult(error=uri, text="no table users")).endswith(f"{uri}: no table users")


@pytest.mark.limit("KEY_BYTES_MAX")
# ABORT authentication_failed if an authenticator asks for more; a configuration is refused; the client ignores a
# challenge that asks for more
@pytest.mark.limit("ITERATIONS_MAX")
@pytest.mark.parametrize(
    ("asked", "cause"),
    [
        (ProcedureResult(error="wamp.error.runtime_error"), "com.auth answered wamp.error.runtime_error"),
        (ProcedureResult(None), "com.auth returned no result, so access is denied"),
        (ProcedureResult(7), "invalid response"),
        (ProcedureResult({}), "invalid response"),
        (ProcedureResult({"role": 7}), "invalid response"),
        (ProcedureResult({"role": "user", "extra": 7}), "invalid response"),
        (ProcedureResult({"role": "user", "extra": [7]}), "invalid response"),
        (ProcedureResult([]), "invalid response"),
        (ProcedureResult({"role": "user", "iterations": 0}), "invalid response"),
        (ProcedureResult({"role": "user", "iterations": 10**9}), "invalid response"),
        (ProcedureResult({"role": "user", "keylen": 10**9}), "invalid response"),
    ],
)
def test_errors_and_invalid_responses_reject_the_client(asked: ProcedureResult, cause: str) -> None:
    assert cause in ticket().refused(asked)


def test_an_anonymous_client_is_shown_to_the_authenticator_first() -> None:
    source = Dynamic("com.auth", "auth.realm", TicketHolder)
    talk = Talk(Presented(source).steps(claim(None, peer_wants="this"), chance()))
    assert isinstance(talk.step, CallProcedure)
    assert (talk.step.realm, talk.step.args[1]) == ("auth.realm", "01" * 8)
    assert talk.step.args[2]["authextra"] == {"peer_wants": "this"}
    assert talk.end(ProcedureResult("guest")) == Grant("01" * 8, "guest", "anonymous", "dynamic", verified=True)


def test_wampcra_uses_the_returned_secret() -> None:
    talk = Talk(WampCra(Dynamic("com.auth", None, SecretHolder)).steps(claim(), chance()))
    step = talk.send(ProcedureResult({"role": "user", "secret": "abc", "salt": "s", "iterations": 10, "keylen": 16}))
    assert (step.extra["salt"], step.extra["iterations"], step.extra["keylen"]) == ("s", 10, 16)
    signature = compute_wcs(b"abc", step.extra["challenge"].encode()).decode()
    assert talk.end(Authenticate(signature, {})).authprovider == "dynamic"


METHODS = {
    "wampcra": (WampCra(Dynamic("com.auth", None, SecretHolder)), {}),
    "scram": (Scram(Dynamic("com.auth", None, Verifier), "scram"), {"nonce": "abc"}),
    "cryptosign": (Cryptosign(Dynamic("com.auth", None, KeyHolder)), {"pubkey": "00" * 32}),
}


@pytest.mark.parametrize("method", METHODS)
@pytest.mark.parametrize(
    "said",
    [
        "user",
        {"role": "user"},
        {"role": "user", "secret": "", "pubkey": "zz", "stored-key": "zz", "server-key": "zz"},
        {"role": "user", "secret": 1, "authorized_keys": "x", "kdf": 1},
        {"role": "user", "secret": "", "kdf": "md5", "salt": "YQ==", "stored-key": "00" * 32, "server-key": "00" * 32},
    ],
)
def test_a_response_without_credentials_rejects_the_client(method: str, said: Any) -> None:
    by, extra = METHODS[method]
    assert "invalid response" in Talk(by.steps(claim(**extra), chance())).refused(ProcedureResult(said))


@pytest.mark.parametrize("word", ["argon2id-13", "argon2id13"])
def test_scram_uses_the_returned_verifier(word: str) -> None:
    said = {"role": "user", "kdf": word, "salt": "YQ==", "iterations": 4, "memory": 512}
    talk = Talk(METHODS["scram"][0].steps(claim(nonce="abc"), chance()))
    step = talk.send(ProcedureResult({**said, "stored-key": "00" * 32, "server-key": "00" * 32}))
    assert (step.extra["kdf"], step.extra["memory"], step.extra["salt"]) == ("argon2id-13", 512, "YQ==")


def test_a_crossbar_verifier_has_a_hex_salt() -> None:
    salt = bytes(range(16))
    said = {"role": "user", "kdf": "pbkdf2", "salt": salt.hex(), "iterations": 4, "memory": 512}
    talk = Talk(METHODS["scram"][0].steps(claim(nonce="abc"), chance()))
    extra = talk.send(ProcedureResult({**said, "stored-key": "00" * 32, "server-key": "00" * 32})).extra
    assert base64.b64decode(extra["salt"]) == salt
    assert "memory" not in extra, "which Autobahn|Python takes for a number of argon2id"


def test_a_client_may_omit_its_public_key() -> None:
    key = Ed25519PrivateKey.from_private_bytes(b"k" * 32)
    keys = ["00" * 32, key.public_key().public_bytes_raw().hex()]
    for signer, right in ((key, True), (Ed25519PrivateKey.from_private_bytes(b"x" * 32), False)):
        talk = Talk(METHODS["cryptosign"][0].steps(claim(), chance()))
        challenge = talk.send(ProcedureResult({"role": "user", "authorized_keys": keys})).extra["challenge"]
        answer = Authenticate(signer.sign(bytes.fromhex(challenge)).hex() + challenge, {})
        assert talk.end(answer).authid == "joe" if right else talk.refused(answer) == "wrong signature"


def test_cryptosign_requires_a_returned_key() -> None:
    talk = Talk(METHODS["cryptosign"][0].steps(claim(pubkey="00" * 32), chance()))
    assert talk.send(ProcedureResult({"role": "user", "pubkey": "00" * 32})).method == "cryptosign"
