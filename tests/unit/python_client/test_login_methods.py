"""The client's answers to challenges agree with Autobahn, PyNaCl and the example in RFC 7677."""

from __future__ import annotations

import base64
from typing import Any

import pytest
from autobahn.wamp.auth import compute_wcs, derive_key
from nacl.signing import VerifyKey

from wampha_client._methods import Cryptosign, Scram, WampCra


@pytest.mark.parametrize("salting", [{}, {"salt": "salt", "iterations": 3, "keylen": 16}])
def test_wampcra_signs_the_challenge(salting: dict[str, Any]) -> None:
    key = derive_key("secret", **salting) if salting else "secret"
    assert WampCra("ann", "secret").answer({"challenge": "text", **salting}).encode() == compute_wcs(key, "text")


def test_cryptosign_signs_only_a_challenge_of_32_bytes() -> None:
    method = Cryptosign(None, "ab" * 32)
    key = VerifyKey(bytes.fromhex(method.hello["authextra"]["pubkey"]))
    assert key.verify(bytes.fromhex(method.answer({"challenge": "00" * 32}))) == bytes(32)
    with pytest.raises(ValueError, match="32 bytes"):
        method.answer({"challenge": "00" * 33})


def test_scram_proves_the_password_and_checks_the_router(monkeypatch: pytest.MonkeyPatch) -> None:
    nonce = "rOprNGfwEbeRWgbNEkqO"
    monkeypatch.setattr("secrets.token_bytes", lambda _: base64.b64decode(nonce))
    method = Scram("user", "pencil")
    challenge = {"kdf": "pbkdf2", "salt": "W22ZaJ0SNY7soEsUEjb6gQ==", "iterations": 4096}
    proof = method.answer(challenge | {"nonce": nonce + "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0"})
    assert proof == "dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="
    method.check({"authextra": {"verifier": "6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4="}})
    with pytest.raises(ValueError, match="has not proved"):
        method.check({"authextra": {"verifier": proof}})
    with pytest.raises(ValueError, match="nonce"):
        method.answer(challenge | {"nonce": "another"})
