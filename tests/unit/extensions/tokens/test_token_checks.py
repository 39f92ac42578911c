"""A token admits its user, and each bad one is refused with its cause in the log."""

from __future__ import annotations

import hmac
import json
import random
from collections.abc import Callable
from typing import Any

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from jwt.utils import base64url_encode
from twisted.logger import capturedLogs, formatEvent

from tests.support.core import Node
from tests.support.manual import blocks
from tests.support.provider import Provider
from tests.support.signing import signing_key
from tests.unit.extensions.tokens.files import pem
from tests.unit.extensions.tokens.site import BACKEND, ISSUER, USERS, Identity, Site
from wampha.extensions.tokens.keys import KEYS_MAX, KeysUnusable, keys_of, public_jwks, read_keys
from wampha.extensions.tokens.token import TOKEN_BYTES_MAX

FAILED, EXPIRED = "wamp.error.authentication_failed", "wampha.error.token_expired"
SECRET = "s" * 64
LOGOUT = "http://schemas.openid.net/event/backchannel-logout"


def claims(site: Site, **more: Any) -> dict[str, Any]:
    return {"iss": ISSUER, "aud": "wampha", "sub": "ann", "exp": site.now_s + 300, **more}


def by_hand(site: Site, algorithm: Any, secret: bytes = b"") -> str:
    parts = ({"alg": algorithm, "kid": "key1"}, claims(site))
    signed = b".".join(base64url_encode(json.dumps(each).encode()) for each in parts)
    return (signed + b"." + (base64url_encode(hmac.digest(secret, signed, "sha256")) if secret else b"")).decode()


def token_of(site: Site, key: Any, algorithm: str = "HS256", **headers: str) -> str:
    return jwt.encode(claims(site), signing_key(key, algorithm), headers=headers)


def encoded(site: Site, encoding: str) -> str:
    key = signing_key(site.provider.keys["key1"], "ES256")
    return jwt.api_jws.encode(json.dumps(claims(site)).encode(encoding), key)


def forged(site: Site, **more: Any) -> str:
    return Provider().token(**claims(site, iat=site.now_s, **more))


BAD: dict[str, tuple[Callable[[Site], str], str]] = {
    "alg none": (lambda site: by_hand(site, "none"), "algorithm 'none'"),
    "alg list": (lambda site: by_hand(site, ["ES256"]), "never accepted"),
    "public key as secret": (
        lambda site: by_hand(site, "HS256", pem(site.provider.keys["key1"]).encode()),
        "algorithm HS256, but its issuer is configured with public keys",
    ),
    "other key type": (lambda site: by_hand(site, "RS256", b"x"), "does not fit the issuer's key"),
    "issuer": (lambda site: site.token(iss=ISSUER + "/"), f"issuer '{ISSUER}/'; accepted here: ['{ISSUER}']"),
    "issuer list": (lambda site: site.token(iss=[ISSUER]), "has the issuer"),
    "audience": (lambda site: site.token(aud=["wampha2", "api"]), "audience ['wampha2', 'api']"),
    "no audience": (lambda site: site.token(aud=None), "audience None"),
    "audience object": (lambda site: site.token(aud={"api": "wampha"}), "has the audience"),
    "logout": (lambda site: site.token(headers={"typ": "logout+jwt"}), "type 'logout+jwt'"),
    "event": (lambda site: site.token(headers={"typ": "application/SecEvent+JWT"}), "not meant for a login"),
    "untyped logout": (lambda site: site.token(events={LOGOUT: {}}), "reports an event"),
    "UTF-16": (lambda site: encoded(site, "utf-16-le"), "not in UTF-8"),
    "no exp": (lambda site: site.token(exp=None), "no exp"),
    "exp in ms": (lambda site: site.token(exp=site.now_s * 1000), "not a time"),
    "exp nan": (lambda site: site.token(exp=float("nan")), "not a time"),
    "exp text": (lambda site: site.token(exp="never"), "not a time"),
    "nbf": (lambda site: site.token(nbf=site.now_s + 62), "nbf is 62 s ahead"),
    "signature": (forged, "wrong signature"),
    "forged and expired": (lambda site: forged(site, exp=1), "wrong signature"),
    "kid": (lambda site: site.token(headers={"kid": "other"}), "unknown key (kid 'other')"),
    "jku": (lambda site: site.token(headers={"jku": "https://keys.example.org"}), "header jku"),
    "x5u": (lambda site: site.token(headers={"x5u": "https://keys.example.org"}), "header x5u"),
    "jwk": (lambda site: site.token(headers={"jwk": site.provider.jwks()["keys"][0]}), "header jwk"),
    "crit": (lambda site: site.token(headers={"crit": ["x"], "x": 1}), "critical"),
    "backend's name": (lambda site: site.token("backend"), "claims the name 'backend'"),
    "router's name": (lambda site: site.token("wampha"), "claims the name 'wampha'"),
    "no name": (lambda site: site.token(""), "no name in the claim sub"),
    "name with newline": (lambda site: site.token("a\nb"), "control characters"),
    "long name": (lambda site: site.token("a" * 256), "more than 255"),
    "too long": (lambda site: site.token(groups="g" * TOKEN_BYTES_MAX), "longer than"),
    "encrypted": (lambda site: site.token() + ".a.b", "encrypted"),
    "opaque": (lambda site: "0123456789abcdef", "not a token"),
}


@pytest.mark.limit("TOKEN_BYTES_MAX", "AUTHID_CHARACTERS_MAX", "_CLAIM_SHOWN_MAX", "_TIME_S_MAX")
@pytest.mark.parametrize("case", BAD)
def test_a_bad_token_is_refused_and_only_the_log_says_why(site: Site, case: str) -> None:
    make, cause = BAD[case]
    token = make(site)
    user = site.log_in(token, authid="token")
    assert user.outcome == FAILED
    assert cause in site.cause
    assert user.last.details == {"message": "Login failed: unknown authid or wrong credentials."}
    assert not any(part in str(site.node.audit) for part in token.split(".") if len(part) > 1)


def test_the_keys_of_an_object_count_as_audiences(site):
    assert site.log_in(site.token(aud={"wampha": 1})).welcome.details["authid"] == "ann"


@pytest.mark.parametrize("authid", [None, "token", "backend", "wampha"])
def test_the_name_comes_from_the_token_and_never_from_hello(site: Site, authid: str | None) -> None:
    user = site.log_in(site.token(), authid=authid)
    details = user.welcome.details
    assert (details["authid"], details["authrole"], details["authprovider"]) == ("ann", "user", "token")
    assert details["authextra"] == {"expires_in_s": 300}
    assert user.handler.session.grant.verified


def test_tokens_as_people_and_providers_send_them(site: Site) -> None:
    groups = [f"{each:036}" for each in range(500)]
    fine = [site.token(groups=groups), site.token(aud=["api", "wampha"]), site.token(iat=site.now_s + 59)]
    fine += [site.token(headers={"typ": each}) for each in (None, "at+jwt", "JWS", "application/okta-internal-at+jwt")]
    fine += [site.token(headers={"x5c": ["A" * 2000] * 6}), site.token(events={"fair": {}}), encoded(site, "utf-8-sig")]
    for token in (*fine, f"Bearer {site.token()}", site.token() + "\r\n"):
        assert site.log_in(token).outcome == "ann"
    assert site.log_in(site.token(7)).outcome == "7"


def test_an_expired_token_gets_its_own_error_whatever_the_leeway(site: Site) -> None:
    assert site.log_in(site.token(lifetime_s=-1)).outcome == EXPIRED
    assert "expired 1 s ago" in site.cause
    assert site.node.counters["authentications_failed"] == 0
    assert site.log_in(site.token(lifetime_s=-1, headers={"kid": "retired"})).outcome == EXPIRED
    assert site.provider.fetches == 1


def test_damaged_tokens_never_crash_the_check_and_never_admit_another_name(site: Site) -> None:
    rng, token = random.Random(1), site.token()
    for _ in range(300):
        at = rng.randrange(len(token))
        damaged = token[:at] + rng.choice(["", ".", "=", "\ud800", "A", " "]) + token[at + rng.choice([1, 1, 500]) :]
        assert site.log_in(damaged).outcome in ("ann", FAILED, "retry")
    for value in (None, True, 1.5, [], [[]], {}, {"a": {}}, [{}], 10**400, "\ud800"):
        for name in ("iss", "aud", "sub", "exp", "nbf", "iat"):
            site.log_in(site.token(**{name: value}))


def test_a_listener_takes_fixed_tickets_too_and_another_one_no_tokens(site: Site) -> None:
    assert site.log_in("right", authid="backend").outcome == "backend"
    assert site.log_in("wrong", authid="backend").outcome == FAILED
    other = site.path({"ticket": {"principals": BACKEND}})
    assert site.log_in(site.token(), authid="ann", by=other).outcome == FAILED
    site.reload({"users": USERS, "staff": {**USERS, "audience": "inside"}})
    assert site.log_in(site.token(aud="inside")).outcome == FAILED


def test_failures_under_a_shared_placeholder_block_no_token_and_tokens_help_no_guesser(site: Site) -> None:
    for number in range(200):
        site.log_in(f"guess {number}", authid="token")
        site.log_in(f"guess {number}", authid="backend")
    assert site.log_in(site.token(), authid="token").outcome == "ann"
    assert site.log_in(site.token(), authid="backend").outcome == "ann"
    assert site.log_in("right", authid="backend").outcome == "retry"


def test_bad_tokens_lock_no_backend_out(site: Site) -> None:
    token = forged(site)
    for _ in range(200):
        assert site.log_in(token, authid="backend").outcome == FAILED
    assert site.log_in("right", authid="backend").outcome == "backend"


def test_the_first_entry_of_roles_that_the_claim_contains_wins(site: Site) -> None:
    mapped = {**USERS, "role": None, "role_claim": ["access", "roles"], "roles": {"admin": "staff", "shop": "user"}}
    site.reload({"users": mapped})
    for claim, role in ((["shop", "admin"], "staff"), ("shop", "user"), ({"admin": {}}, "staff")):
        assert site.log_in(site.token(access={"roles": claim})).welcome.details["authrole"] == role
    for claim in (["administrator"], "no admin", None):
        assert site.log_in(site.token(access={"roles": claim})).outcome == FAILED
        assert "matches no entry of `roles`" in site.cause
    site.reload({"users": {**mapped, "role_claim": "scp"}})
    assert site.log_in(site.token(scp="openid admin")).welcome.details["authrole"] == "staff"


@pytest.mark.parametrize(
    ("setting", "good", "bad"),
    [
        ({"require": {"hd": ["a.com", "b.com"]}}, {"hd": "b.com"}, {"hd": "xb.com"}),
        ({"require": {"ok": True}}, {"ok": True}, {"ok": 1}),
        ({"realm_claim": "tenant"}, {"tenant": "realm1"}, {"tenant": "realm2"}),
        ({"audience_claim": "client_id"}, {"client_id": "wampha", "aud": None}, {}),
        ({"issuer": [ISSUER, "id.example.com"]}, {"iss": "id.example.com"}, {"iss": "example.com"}),
        ({"authid_claim": "email"}, {"email": "ann"}, {"email": "ann", "email_verified": False}),
    ],
)
def test_further_claims_are_required(site: Site, setting: Any, good: Any, bad: Any) -> None:
    site.reload({"users": {**USERS, **setting}})
    assert site.log_in(site.token(**good)).outcome == "ann"
    assert site.log_in(site.token(**bad)).outcome == FAILED


def test_a_token_joins_only_its_issuers_realm(site: Site) -> None:
    site.reload({"users": {**USERS, "realm": "realm2"}})
    assert site.log_in(site.token()).outcome == FAILED
    assert "only for realm 'realm2'" in site.cause


def test_two_issuers_never_share_a_name(provider: Identity) -> None:
    own = {**USERS, "issuer": "shop", "secret": SECRET, "authid_prefix": "shop:"}
    site = Site(Node(), provider, users=USERS, own=own)
    assert site.log_in(jwt.encode(claims(site, iss="shop"), signing_key(SECRET))).outcome == "shop:ann"
    assert site.log_in(site.token("shop:ann")).outcome == FAILED
    assert "authid_prefix of another issuer" in site.cause
    assert site.log_in(token_of(site, SECRET)).outcome == FAILED
    assert site.log_in(site.token(iss="shop")).outcome == FAILED


def test_no_token_gets_the_name_of_a_component_or_operator_and_a_reload_ends_such_a_session(site: Site) -> None:
    early = site.log_in(site.token("worker"))
    component = {"name": "worker", "command": ["true"], "realm": "realm1", "role": "user"}
    monitoring = {"auth": {"operators": {"root": {"ticket": "x"}}}}
    site.reload({"users": USERS}, components=[component], monitoring=monitoring)
    assert early.outcome == "wamp.error.no_such_principal"
    assert [site.log_in(site.token(name)).outcome for name in ("worker", "root")] == [FAILED] * 2


@pytest.mark.limit("_TOKEN_SECRETS_MAX")
def test_secrets_rotate_without_ending_sessions(site: Site) -> None:
    site.reload({"users": {**USERS, "secret": SECRET}})
    user = site.log_in(token_of(site, SECRET, "HS512"))
    site.reload({"users": {**USERS, "secret": ["n" * 32, SECRET]}})
    assert [site.log_in(token_of(site, each)).outcome for each in (SECRET, "n" * 32)] == ["ann"] * 2
    site.reload({"users": {**USERS, "secret": "n" * 32}})
    assert (user.outcome, site.log_in(token_of(site, SECRET)).outcome) == ("ann", FAILED)
    assert SECRET not in str(site.node.audit)


def test_the_manuals_example_signs_a_token_without_a_warning(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    pytest.importorskip("jwt", minversion="2.16")
    site.reload({"users": {**USERS, "issuer": "shop", "secret": SECRET}})
    (code,) = blocks("docs/reference/tokens.md", "python")
    variables: dict[str, Any] = {}
    with monkeypatch.context() as patch:
        patch.setenv("TOKEN_SECRET", SECRET)
        patch.setattr("time.time", lambda: site.now_s)
        exec(code, variables)
    assert site.log_in(variables["token"]).outcome == "ann"


@pytest.mark.parametrize(
    ("end", "outcome"), [("", "ann"), ("\n", "ann"), ("\r\n", "ann"), (" ", FAILED), ("\n\n", FAILED)]
)
def test_a_signer_may_keep_the_line_break_of_the_secrets_file(site: Site, end: str, outcome: str) -> None:
    site.reload({"users": {**USERS, "secret": ["a" * 32, "b" * 32, "c" * 32, SECRET]}})
    assert site.log_in(token_of(site, SECRET + end)).outcome == outcome


def test_each_kind_of_public_key_works_as_pem_and_as_jwk(site: Site) -> None:
    big = rsa.generate_private_key(65537, 2048)
    keys = {"RS256": big, "PS384": big, "ES384": ec.generate_private_key(ec.SECP384R1())}
    for algorithm, key in {**keys, "EdDSA": ed25519.Ed25519PrivateKey.generate()}.items():
        jwk = jwt.get_algorithm_by_name(algorithm).to_jwk(key.public_key())
        for text in ("\ufeff" + pem(key).replace("\n", "\r\n"), jwk, f'{{"keys": [{jwk}]}}'):
            site.reload({"users": {**USERS, "public_keys": text}})
            assert site.log_in(token_of(site, key, algorithm, kid="any")).outcome == "ann"


@pytest.mark.limit("KEYS_MAX", "_FIELD_CHARACTERS_MAX")
def test_weak_symmetric_and_encryption_keys_are_skipped_and_their_number_is_limited() -> None:
    (good,) = Provider().jwks()["keys"]
    weak = jwt.get_algorithm_by_name("RS256").to_jwk(rsa.generate_private_key(65537, 1024).public_key(), as_dict=True)
    bad = [weak, {"kty": "oct", "k": "A" * 50}, {**good, "use": "enc"}, {**good, "alg": "HS256"}, {"kty": "EC"}, 7]
    assert len(keys_of(public_jwks({"keys": [*bad, {**good, "x": "A" * 3000}, good]}))) == 1
    for document in ({"keys": bad}, {"keys": [good] * (KEYS_MAX + 1)}, {"keys": 7}):
        with pytest.raises(KeysUnusable):
            read_keys(json.dumps(document))


@pytest.mark.limit("_KEYS_TRIED_MAX")
def test_a_token_without_a_kid_is_tried_with_few_keys(site: Site) -> None:
    keys = [ec.generate_private_key(ec.SECP256R1()) for _ in range(9)]
    site.reload({"users": {**USERS, "public_keys": "".join(map(pem, keys))}})
    assert [site.log_in(token_of(site, key, "ES256")).outcome for key in keys[7:]] == ["ann", FAILED]


def test_types_accepts_only_the_listed_kinds_and_a_reload_ends_the_other_logins(site: Site) -> None:
    before = site.log_in(site.token())
    site.reload({"users": {**USERS, "types": "at+jwt"}})
    site.wait(1)
    assert before.outcome != "ann"
    outcomes = [site.log_in(site.token(headers={"typ": each})).outcome for each in ("application/AT+JWT", "JWT", None)]
    assert outcomes == ["ann", FAILED, FAILED]


@pytest.mark.parametrize(("algorithm", "length", "warnings"), [("HS256", 32, 0), ("HS512", 63, 1), ("HS512", 64, 0)])
@pytest.mark.filterwarnings("ignore:The HMAC key")
def test_a_short_secret_still_works_with_one_warning(site: Site, algorithm: str, length: int, warnings: int) -> None:
    site.reload({"users": {**USERS, "secret": SECRET[:length]}})
    with capturedLogs() as events:
        assert {site.log_in(token_of(site, SECRET[:length], algorithm)).outcome for _ in range(2)} == {"ann"}
    assert sum("is too short for HS512; use 64" in formatEvent(each) for each in events) == warnings
