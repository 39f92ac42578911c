"""Token login on real nodes, with a mock provider (docs/reference/tokens.md)."""

from __future__ import annotations

import hashlib
import json
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.parse import parse_qs, urlencode, urlsplit
from urllib.request import HTTPCookieProcessor, ProxyHandler, build_opener

import jwt
import pytest
from click.testing import CliRunner
from jwt.utils import base64url_encode

from tests.support.nodes import START_S, Cluster, NodeProcess, eventually, free_ports
from tests.support.provider import Provider
from tests.support.signing import signing_key
from tests.support.wampclient import ABORT, CALL, HELLO, ROLES, WELCOME, Connection, ConnectionEndedError, connect
from wampha.cli import main

AUTHENTICATE = 5
SECRET = "0123456789abcdef" * 2


@pytest.fixture
def provider() -> Iterator[Provider]:
    with Provider(algorithm="RS256") as started:
        yield started


def take_tokens(node: NodeProcess, **tokens: Any) -> NodeProcess:
    node.settings["tokens"] = {
        name: {"audience": "wampha", "role": "anonymous", **each} for name, each in tokens.items()
    }
    node.settings["listeners"][0]["auth"]["ticket"] = {"tokens": list(tokens)}
    return node


def log_in(node: NodeProcess, token: str) -> tuple[Connection, list[Any]]:
    """Return the connection, and WELCOME or ABORT; [] if the node closed the connection."""
    connection = connect(node.port, "websocket", "json")
    connection.send([HELLO, "realm1", {"roles": ROLES, "authmethods": ["ticket"], "authid": "token"}])
    connection.receive()
    connection.send([AUTHENTICATE, token, {}])
    try:
        return connection, connection.receive()
    except ConnectionEndedError:
        return connection, []


def outcome(node: NodeProcess, token: str) -> str:
    connection, answer = log_in(node, token)
    connection.close()
    return str(answer[2]["authid"] if answer[:1] == [WELCOME] else answer[2] if answer[:1] == [ABORT] else "retry")


def test_login_rotation_renewal_and_expiry(fresh_node: Callable[..., NodeProcess], provider: Provider) -> None:
    own = {"issuer": "shop", "secret": SECRET, "authid_prefix": "shop:"}
    node = take_tokens(fresh_node(), users={"issuer": provider.url}, own=own)
    node.launch().wait_until_serving()
    claims = {"iss": "shop", "aud": "wampha", "sub": "bob", "exp": time.time() + 300}
    assert outcome(node, jwt.encode(claims, signing_key(SECRET))) == "shop:bob"
    assert outcome(node, provider.token(lifetime_s=-1)) == "wampha.error.token_expired"
    assert outcome(node, provider.token(groups=[f"{each:036}" for each in range(200)])) == "ann"
    provider.rotate()
    token = provider.token(lifetime_s=100)
    connection, welcome = log_in(node, token)
    with connection:
        assert 50 < welcome[2]["authextra"]["expires_in_s"] <= 100
        connection.send([CALL, 1, {}, "wampha.session.renew", [provider.token(lifetime_s=500)]])
        assert connection.receive()[3][0]["expires_in_s"] > 400
    for lifetime_s in (0.5, 2, 8):  # a busy machine needs longer to log in
        connection, answer = log_in(node, provider.token(lifetime_s=lifetime_s))
        with connection:
            if answer[0] == WELCOME:
                with pytest.raises(ConnectionEndedError) as ended:
                    connection.receive(20)
                break
    assert ended.value.sent_away
    assert node.status()["extensions"]["tokens"] == "users: 2 keys"
    assert not any(secret in node.log() for secret in (SECRET, *token.split(".")))


def test_a_node_that_starts_during_an_outage_gets_the_keys_from_the_others(
    fresh_cluster: Callable[[], Cluster], provider: Provider
) -> None:
    cluster = fresh_cluster()
    for node in cluster:
        take_tokens(node, users={"issuer": provider.url}).expect_log("cannot fetch the keys")
    a, _, late = cluster.start()
    assert outcome(a, provider.token()) == "ann"
    provider.stop()
    late.kill()
    late.launch().wait_until_serving()
    eventually(lambda: outcome(late, provider.token()) == "ann", START_S, "a login", late.log)
    eventually(lambda: "token_keys_unavailable" in str(late.status()["problems"]), START_S, "a failed fetch", late.log)
    assert [problem["kind"] for problem in late.status()["problems"]].count("token_keys_unavailable") == 1
    provider.rotate()
    assert outcome(late, provider.token()) == "retry"


def test_a_real_provider_with_discovery_the_code_flow_and_a_rotation(fresh_node: Callable[..., NodeProcess]) -> None:
    script = Path(__file__).with_name("js") / "provider.mjs"
    if not (script.with_name("node_modules") / "oidc-provider").exists():
        pytest.skip("needs: npm ci --prefix tests/integration/js")
    with subprocess.Popen(["node", script], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdin and process.stdout
        announced = (line.split()[1] for line in process.stdout if line.startswith("issuer "))
        issuer = next(announced)
        mapping = {"role": None, "role_claim": "scope", "roles": {"chat": "anonymous"}}
        node = take_tokens(fresh_node(), users={"issuer": issuer, **mapping})
        node.launch().wait_until_serving()
        first = code_flow(issuer, "ann")
        assert outcome(node, first["access_token"]) == "ann"
        assert outcome(node, first["id_token"]) == "wamp.error.authentication_failed", "its audience is the page"
        print(file=process.stdin, flush=True)
        next(announced)
        second = code_flow(issuer, "bob")["access_token"]
        assert jwt.get_unverified_header(second)["kid"] == "key1"
        assert (outcome(node, second), outcome(node, first["access_token"])) == ("bob", "ann")
    assert outcome(node, second) == "bob", "the provider has stopped"


def code_flow(issuer: str, user: str) -> dict[str, str]:
    """Log in as a browser does, with the authorization code flow and PKCE. Return the provider's tokens."""
    opener = build_opener(ProxyHandler({}), HTTPCookieProcessor())

    def visit(url: str, **form: str) -> tuple[str, bytes]:
        try:
            response = opener.open(url, urlencode(form).encode() if form else None, timeout=START_S)
        except HTTPError as error:  # the page of the last redirect does not exist
            response = error
        with response:
            return response.url, response.read()

    verifier = "v" * 50
    challenge = base64url_encode(hashlib.sha256(verifier.encode()).digest()).decode()
    client = {"client_id": "page", "redirect_uri": f"{issuer}/done", "resource": "urn:wampha"}
    asked = {"response_type": "code", "scope": "openid chat", "code_challenge_method": "S256"}
    url, _ = visit(f"{issuer}/auth?{urlencode({**client, **asked, 'code_challenge': challenge})}")
    url, _ = visit(url, prompt="login", login=user, password="any")
    url, _ = visit(url, prompt="consent")
    code = parse_qs(urlsplit(url).query)["code"][0]
    _, body = visit(f"{issuer}/token", **client, grant_type="authorization_code", code=code, code_verifier=verifier)
    return dict(json.loads(body))


def test_workers_know_the_nodes_names_and_the_dashboard_takes_tokens(
    fresh_node: Callable[..., NodeProcess], provider: Provider, tmp_path: Path
) -> None:
    (port,) = free_ports(1)
    auth = {"operators": {"root": {"ticket": "password"}}, "tokens": {"users": {"anonymous": "read"}}}
    monitoring = {"endpoint": f"tcp:{port}:interface=127.0.0.1", "auth": auth}
    node = take_tokens(fresh_node(monitoring=monitoring), users={"issuer": provider.url})
    node.settings["node"]["workers"] = 2
    node.launch().wait_for_log("worker-2.node accepts")
    node.wait_until_serving()
    assert {outcome(node, provider.token()) for _ in range(12)} == {"ann"}
    assert {outcome(node, provider.token("root")) for _ in range(12)} == {"wamp.error.authentication_failed"}
    (tmp_path / "token").write_text(provider.token())
    login = ["--url", f"http://127.0.0.1:{port}", "--authid", "token", "--ticket-file", str(tmp_path / "token")]
    result = CliRunner().invoke(main, ["sessions", *login])
    assert result.exit_code == 0, result.output
    node.wait_for_log("operator_logged_in operator='ann'")
