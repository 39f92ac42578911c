"""The guide's recipes against mock providers, a token's choice of its realm, and tokens in the wrong field."""

from __future__ import annotations

import json
import re
from contextlib import ExitStack
from pathlib import Path

import pytest
import yaml
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.serialization import Encoding

from tests.support.mqtt import connect
from tests.support.nodes import ALL_RIGHTS, eventually, free_ports
from tests.support.provider import DISCOVERY, Provider
from tests.support.wampclient import EVENT, HELLO, ROLES, WELCOME, Session
from tests.support.wampclient import connect as connect_wamp
from wampha.cli.configure.certs import Authority

GUIDE = (Path(__file__).parents[2] / "docs" / "reference" / "tokens.md").read_text()
AUTHENTICATE = 5
CERTIFICATES = "/robot/v1/metadata/x509/securetoken@system.gserviceaccount.com"
# name -> the recipe's heading, the algorithm, and the paths of the issuer and its keys
PROVIDERS = {
    "cognito": ("Amazon Cognito", "RS256", "/USER_POOL_ID", "/USER_POOL_ID/.well-known/jwks.json"),
    "firebase": ("Firebase", "RS256", "/PROJECT_ID", "/service_accounts/v1/jwk/securetoken"),
    "certified": ("Firebase", "RS256", "/PROJECT_ID", CERTIFICATES),
    "supabase": ("Supabase", "ES256", "/auth/v1", "/auth/v1/.well-known/jwks.json"),
}
COGNITO = {"aud": None, "client_id": "APP_CLIENT_ID", "token_use": "access", "scope": "openid", "username": "ann"}
FIREBASE = {"aud": "PROJECT_ID", "user_id": "ann", "firebase": {"identities": {}, "sign_in_provider": "password"}}
SUPABASE = {"aud": "authenticated", "role": "authenticated", "is_anonymous": False, "app_metadata": {}}
ports: dict[tuple[str, str], int] = {}  # (node, listener) -> port


def recipe(name, provider):
    """Return the guide's entry with the mock's address, and let the mock answer at the provider's paths."""
    heading, _, issuer, keys = PROVIDERS[name]
    block = re.search(rf"### {heading}\n\n```yaml\n(.*?)```", GUIDE, re.DOTALL)[1]
    entry = yaml.safe_load(re.sub(r"https://[^/]+", provider.url, block))["tokens"]["users"]
    documents = {keys: provider.jwks()}
    if name == "certified":
        documents[keys], entry["jwks_url"] = {"key1": certificate(provider.keys["key1"])}, provider.url + keys
    elif name != "supabase":
        documents[issuer + DISCOVERY] = {"issuer": provider.url + issuer, "jwks_uri": provider.url + keys}
    provider.replies = {path: (200, {}, json.dumps(each).encode()) for path, each in documents.items()}
    return {**entry, "authid_prefix": f"{name}:"}


def certificate(key):
    model = Authority.new(30).certificate
    times = model.not_valid_before_utc, model.not_valid_after_utc
    builder = x509.CertificateBuilder(model.issuer, model.subject, key.public_key(), 1, *times)
    return builder.sign(key, hashes.SHA256()).public_bytes(Encoding.PEM).decode()


@pytest.fixture(scope="module")
def providers():
    with ExitStack() as stack:
        mocks = {name: stack.enter_context(Provider(algorithm=each[1])) for name, each in PROVIDERS.items()}
        yield {**mocks, "own": stack.enter_context(Provider())}


@pytest.fixture(scope="module")
def site(deploy, providers):
    own = {"issuer": providers["own"].url, "role": "user"}
    tokens = {name: recipe(name, providers[name]) for name in PROVIDERS} | {
        "plain": {**own, "audience": "wampha"},
        "fixed": {**own, "audience": "fixed", "realm": "tenant.fixed"},
        "claimed": {**own, "audience": "claimed", "realm_claim": "tenant"},
    }

    def configure(node):
        roles = [ALL_RIGHTS, *({**ALL_RIGHTS, "name": name} for name in ("user", "staff"))]
        node.settings["realms"][0]["roles"] = roles
        node.settings |= {"tokens": tokens, "realm_templates": [{"name": "tenant.*", "roles": roles}]}
        node.settings["log"] = {**node.settings.get("log", {}), "level": "debug"}
        for (name, mqtt), port in zip({"any": {}, "one": {"realm": "realm1"}}.items(), free_ports(2), strict=True):
            ports[node.name, name] = port
            listener = {"endpoint": f"tcp:{port}:interface=127.0.0.1", "protocols": ["websocket", "mqtt"], "mqtt": mqtt}
            node.settings["listeners"].append({**listener, "auth": {"ticket": {"tokens": list(tokens)}}})

    return deploy(configure)


def log_in(node, ticket, authid=None):
    """Return the role of a WAMP login, or None."""
    with connect_wamp(ports[node.name, "any"], "websocket", "json") as connection:
        names = {"authid": authid} if authid else {}
        connection.send([HELLO, "realm1", {"roles": ROLES, "authmethods": ["ticket"], **names}])
        connection.receive()
        connection.send([AUTHENTICATE, ticket, {}])
        answer = connection.receive()
    return answer[2]["authrole"] if answer[0] == WELCOME else None


@pytest.mark.parametrize(
    ("name", "claims", "role"),
    [
        ("cognito", COGNITO, "user"),
        ("cognito", COGNITO | {"cognito:groups": ["sales", "admin"]}, "staff"),
        ("cognito", COGNITO | {"client_id": "another"}, None),
        ("cognito", COGNITO | {"aud": "APP_CLIENT_ID", "token_use": "id"}, None),
        ("firebase", FIREBASE, "user"),
        ("firebase", FIREBASE | {"firebase": {"sign_in_provider": "google.com"}}, "user"),
        ("firebase", FIREBASE | {"firebase": {"sign_in_provider": "anonymous"}}, None),
        ("firebase", FIREBASE | {"aud": "another-project"}, None),
        ("certified", FIREBASE, "user"),
        ("supabase", SUPABASE, "user"),
        ("supabase", SUPABASE | {"app_metadata": {"roles": ["admin"]}}, "staff"),
        ("supabase", SUPABASE | {"user_metadata": {"roles": ["admin"]}}, "user"),
        ("supabase", SUPABASE | {"is_anonymous": True}, None),
        ("supabase", {"iss": "supabase", "aud": None, "sub": None, "role": "service_role"}, None),  # an API key
    ],
)
def test_a_recipe_admits_the_right_tokens(site, providers, name, claims, role):
    provider = providers[name]
    assert log_in(site.a, provider.token(**{"iss": provider.url + PROVIDERS[name][2], **claims})) == role


@pytest.mark.parametrize(
    ("claims", "realm"),
    [
        ({}, "realm1"),
        ({"aud": "fixed"}, "tenant.fixed"),
        ({"aud": "claimed", "tenant": "tenant.a"}, "tenant.a"),
        ({"aud": "claimed", "tenant": ["tenant.b"]}, "tenant.b"),
        ({"aud": "claimed", "tenant": ["tenant.b", "realm1"]}, "realm1"),
    ],
)
def test_a_token_chooses_the_realm_of_an_mqtt_client(site, providers, claims, realm):
    with (
        connect(ports[site.a.name, "any"], username="any", password=providers["own"].token(**claims)) as device,
        Session(site.b.port, realm=realm) as backend,
    ):
        backend.subscribe("hello")
        device.publish("hello", realm, 1)
        assert backend.next(EVENT)[4] == [realm]


def test_no_token_overrides_a_configured_realm_or_chooses_one_without_its_signature(site, providers):
    own, claims = providers["own"], {"aud": "claimed", "tenant": "tenant.a"}
    for listener, token, reason in (
        ("one", own.token(**claims), 0x86),
        ("any", Provider().token(iss=own.url, **claims), 0x86),
        ("any", own.token(aud="claimed", tenant="tenant.a b"), 0x87),
    ):
        connect(ports[site.a.name, listener], username="any", password=token, reason=reason).close()


def test_a_token_in_another_field_is_not_logged(site, providers):
    token, port = providers["own"].token(), ports[site.a.name, "any"]
    connect(port, "1", username=token, password="", reason=0x86).close()
    connect(port, token, reason=0x87).close()
    assert log_in(site.a, "wrong", f"Bearer {token}") is None
    with connect(port, token, username="any", password=token) as device:
        assert device.publish(f"wamp/{token}", "", 1)
    eventually(lambda: site.log().count("<token>") >= 5, 10, "the refusals are logged", site.log)
    assert token.split(".")[2] not in site.log()
