"""The client side of each authentication method, tested against the router's side."""

from __future__ import annotations

import base64
import hashlib
import hmac
from typing import Any

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.kdf.argon2 import Argon2id

from wampha.auth.principals import PrincipalLookup
from wampha.auth.scram import Scram, Verifier
from wampha.auth.steps import Authenticate, LoginRequest, RandomSource
from wampha.cli.client.authentication import Login, LoginError
from wampha.cli.client.target import Credentials
from wampha.names.peer import ClientAddress

KEY = Ed25519PrivateKey.from_private_bytes(b"1" * 32)
SALT = base64.b64encode(b"0123456789abcdef").decode()


def test_an_anonymous_client_offers_only_its_authid() -> None:
    assert Login(Credentials("anonymous")).offer() == {}
    assert Login(Credentials("anonymous", "joe")).offer() == {"authid": "joe"}


def test_a_ticket_is_sent_unchanged() -> None:
    assert Login(Credentials("ticket", "joe", ticket="t")).answer("ticket", {}) == ("t", {})


def test_wampcra_signs_with_the_plain_or_derived_secret() -> None:
    login = Login(Credentials("wampcra", "joe", secret="password"))
    plain, _ = login.answer("wampcra", {"challenge": "c"})
    assert plain == base64.b64encode(hmac.digest(b"password", b"c", "sha256")).decode()
    salted, _ = login.answer("wampcra", {"challenge": "c", "salt": "s", "iterations": 10, "keylen": 16})
    key = base64.b64encode(hashlib.pbkdf2_hmac("sha256", b"password", b"s", 10, 16))
    assert salted == base64.b64encode(hmac.digest(key, b"c", "sha256")).decode()


def test_a_challenge_is_signed_by_the_key() -> None:
    login = Login(Credentials("cryptosign", key=b"1" * 32))
    assert login.offer()["authextra"]["pubkey"] == KEY.public_key().public_bytes_raw().hex()
    signed, _ = login.answer("cryptosign", {"challenge": "ab" * 32})
    KEY.public_key().verify(bytes.fromhex(signed[:128]), b"\xab" * 32)
    assert signed[128:] == "ab" * 32


class Known:
    """A principal source with a single user."""

    provider = "static"

    def __init__(self, verifier: Verifier) -> None:
        self._verifier = verifier

    def find(self, claim: LoginRequest, method: str, **more: Any) -> Any:
        yield from ()
        return PrincipalLookup(claim.authid, self._verifier, known=True)

    def digest(self, _: Verifier) -> bytes:
        return b""


@pytest.mark.parametrize("older", [False, True])
@pytest.mark.parametrize("kdf", ["pbkdf2", "argon2id-13"])
@pytest.mark.parametrize("name", ["joe", "jo=e,"])
def test_both_sides_of_scram_prove_that_they_know_the_password(kdf: str, name: str, older: bool) -> None:
    """With `older`, the router uses Autobahn's name for Argon2id."""
    salt = base64.b64decode(SALT)
    if kdf == "pbkdf2":
        salted = hashlib.pbkdf2_hmac("sha256", b"pencil", salt, 4)
    else:
        salted = Argon2id(salt=salt, length=32, iterations=4, lanes=1, memory_cost=64).derive(b"pencil")
    client, server = hmac.digest(salted, b"Client Key", "sha256"), hmac.digest(salted, b"Server Key", "sha256")
    memory = None if kdf == "pbkdf2" else 64
    verifier = Verifier("role", kdf, SALT, 4, hashlib.sha256(client).digest(), server, memory=memory)
    login = Login(Credentials("wamp-scram", name, secret="pencil"))
    claim = LoginRequest(
        realm="realm1",
        authid=name,
        extra=login.offer()["authextra"],
        session=1,
        peer=ClientAddress("somewhere"),
        connection=None,
    )
    steps = Scram(Known(verifier), "wamp-scram").steps(claim, RandomSource(lambda length: b"n" * length, str))
    challenge = next(steps)
    signature, extra = login.answer("wamp-scram", {**challenge.extra, **({"kdf": kdf} if older else {})})
    with pytest.raises(StopIteration) as ended:
        steps.send(Authenticate(signature, extra))
    login.check(ended.value.value.authextra)
    with pytest.raises(LoginError, match="impostor"):
        login.check({"scram_server_signature": "AAAA"})
    with pytest.raises(LoginError, match="impostor"):
        login.check(None)


def test_a_router_that_skips_the_scram_challenge_is_rejected() -> None:
    with pytest.raises(LoginError, match="impostor"):
        Login(Credentials("wamp-scram", "joe", secret="pencil")).check({})


@pytest.mark.limit("ITERATIONS_MAX")
@pytest.mark.limit("_MEMORY_KIB_MAX")  # the client ignores a challenge that asks for more
@pytest.mark.parametrize(
    ("credentials", "method", "extra"),
    [
        (Credentials("ticket", "joe", ticket="t"), "wampcra", {"challenge": "c"}),
        (Credentials("wampcra", "joe", secret="s"), "wampcra", {}),
        (Credentials("wampcra", "joe", secret="s"), "wampcra", {"challenge": "c", "salt": "s", "iterations": 10**12}),
        (Credentials("cryptosign", key=b"1" * 32), "cryptosign", {"challenge": "ab"}),
        (Credentials("cryptosign", key=b"1" * 32), "cryptosign", {"challenge": 5}),
        (Credentials("wamp-scram", "joe", secret="s"), "wamp-scram", {"nonce": "another"}),
    ],
)
def test_an_invalid_or_too_expensive_challenge_is_rejected(
    credentials: Credentials, method: str, extra: dict[str, Any]
) -> None:
    with pytest.raises(LoginError):
        Login(credentials).answer(method, extra)


@pytest.mark.limit("ITERATIONS_MAX", "_MEMORY_KIB_MAX")
def test_a_huge_cost_in_memory_is_refused() -> None:
    login = Login(Credentials("wamp-scram", "joe", secret="s"), nonce="n")
    extra = {"nonce": "nn", "salt": SALT, "iterations": 1, "kdf": "argon2id-13", "memory": 2**40}
    with pytest.raises(LoginError, match="is not between 1"):
        login.answer("wamp-scram", extra)
