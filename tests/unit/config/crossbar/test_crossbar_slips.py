"""A slip in a Crossbar.io file is refused with its place, or opens nothing."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any, Final

import pytest
from click.testing import CliRunner

from tests.dropin import slips
from tests.dropin.projects import PROJECTS
from tests.unit.config.conversion import ANYTHING, REALM, ROLE, TCP, WEB, made, node, run
from wampha.cli import main
from wampha.config.crossbar.file import read_node
from wampha.config.crossbar.part import Part
from wampha.errors import ConfigError

AT: Final = "workers[0].transports[0]"
BRIDGE: Final = {"realm": "realm1", "role": "anonymous"}
TICKET: Final = {"type": "static", "principals": {"anna": {"ticket": "t", "role": "user", "realm": "realm1"}}}
DYNAMIC: Final = {"type": "dynamic", "authenticator": "com.shop.login", "authenticator-realm": "realm1"}
SALTED: Final = {"secret": "s", "role": "user", "salt": "x", "iterations": 10, "keylen": 16}
SIGNED: Final = {"key": "k", "secret": "s", "require_tls": True, "require_ip": ["10.0.0.0/8"], "post_body_limit": 999}
TLS: Final = {"key": "k.pem", "certificate": "c.pem", "ca_certificates": ["ca.pem"]}
WEBSOCKET: Final = {
    "type": "websocket",
    "auth": {"ticket": TICKET, "cookie": {}},
    "cookie": {"secure": True, "same_site": "Strict", "max_age": 60, "store": {"type": "memory"}},
    "options": {"allowed_origins": ["https://shop.example"], "allow_null_origin": False, "max_message_size": 4096},
}
PATHS: Final = {
    "/": {"type": "static", "directory": ".", "options": {"allow_cross_origin": False}},
    "lp": {"type": "longpoll"},
    "send": {"type": "publisher", **BRIDGE, "options": {**SIGNED, "timestamp_delta_limit": 5}},
    "hook": {"type": "webhook", **BRIDGE, "options": {"topic": "com.shop.hook", "github_secret": "s"}},
    "app": {"type": "archive", "archive": "a.zip", "hashes": ["ab" * 32]},
}
DENIAL: Final = {"uri": "com.shop.admin.", "match": "prefix", "allow": {"subscribe": False}}
REMOTE: Final = {
    "type": "websocket",
    "url": "wss://hub.example/ws",
    "endpoint": {**TCP, "host": "hub.example", "tls": {**TLS, "hostname": "hub.example"}},
}
# Each kind of protection, beside an anonymous role that a lost login would expose.
GUARDED: Final = node(
    {
        "type": "universal",
        "endpoint": {**TCP, "interface": "127.0.0.1", "tls": {**TLS, "min_version": "1.3"}},
        "websocket": {"ws": WEBSOCKET},
        "rawsocket": {"auth": {"wampcra": {"type": "static", "users": {"anna": SALTED}}, "cryptosign": DYNAMIC}},
        "mqtt": {"options": {"realm": "realm1", "auth": {"ticket": TICKET}}},
        "web": {"paths": PATHS, "options": {"hsts": True}},
    },
    realms=[
        {
            "name": "realm1",
            "options": {"enable_meta_api": False, "uri_check": "strict"},
            "roles": [{**ROLE, "permissions": [ANYTHING, DENIAL]}, {"name": "user", "authorizer": "com.shop.may"}],
        }
    ],
)
GUARDED["workers"] += [
    {"type": "container", "components": [{"type": "class", "classname": "a.B", "realm": "hub", "transport": REMOTE}]},
    {"type": "guest", "executable": "node", "options": {"env": {"inherit": False}}},
    {"type": "guest", "executable": "debugger", "options": {"disabled": True}},
]


@pytest.mark.slow
def test_no_slip_opens_a_file_with_every_protection() -> None:
    outcomes = slips.trials(GUARDED, {})
    assert outcomes[slips.OPENED] == []
    assert len(outcomes[slips.REFUSED]) > 500


@pytest.mark.slow
@pytest.mark.parametrize("name", PROJECTS)
def test_no_slip_opens_a_typical_project(tmp_path: Path, name: str) -> None:
    project = PROJECTS[name]
    file = tmp_path / project.name
    file.write_text(project.text(8080))
    outcomes = slips.trials(read_node(file), {**project.environment, "TIDES": "8080"})
    assert outcomes[slips.OPENED] == []
    assert outcomes[slips.REFUSED]


@pytest.mark.slow
def test_the_judge_notices_a_converter_that_ignores_unknown_keys(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Part, "close", lambda _: None)
    socket = {"type": "websocket", "auth": {"anonymous": {"role": "trusted"}}}
    data = node({**WEB, "endpoint": {**TCP, "interface": "127.0.0.1"}, "paths": {"ws": socket}})
    opened = slips.trials(data, {})[slips.OPENED]
    assert f"{AT}.paths.ws.auth is spelt Auth" in opened
    assert f"{AT}.endpoint.interface moves to {AT}" in opened


def with_path(service: Any) -> dict[str, Any]:
    return node({**WEB, "paths": {"x": service}})


def with_login(**methods: Any) -> dict[str, Any]:
    return with_path({"type": "websocket", "auth": methods})


def with_roles(*roles: Any) -> dict[str, Any]:
    return node(WEB, realms=[{**REALM, "roles": list(roles)}])


def with_denial(**changes: Any) -> dict[str, Any]:
    return with_roles({**ROLE, "permissions": [ANYTHING, DENIAL | changes]})


@pytest.mark.parametrize(
    ("data", "message"),
    [
        (node({**WEB, "auth": {}}), f"{AT}.auth: is unknown here; correct its spelling, move it to the section"),
        (with_path({"type": "websocket", "Auth": {}}), 'or remove it. Did you mean "auth"?'),
        (with_path({"type": "websocket", "auth": None}), "x.auth: has the wrong type (null); write an object"),
        (node(WEB, {"type": "websocket"}), "transports[1].endpoint: is missing; add it"),
        (with_denial(validate={"match": "prefix"}), "validate.match: is unknown here"),
        (with_path({"typ": "websocket"}), "paths.x.type: is missing; add it"),
        (
            with_path({"type": "websocket", "options": {"allowed_origins": "https://a.example"}}),
            "allowed_origins: has the wrong type (a string); write a list",
        ),
        (
            with_path({"type": "webhook", **BRIDGE, "options": {"topic": "a.b", "github_secret": 81726354}}),
            "options.github_secret: has the wrong type (a whole number); write it in quotes",
        ),
        (with_path({"type": "publisher", **BRIDGE, "options": {"key": "k", "secret": ""}}), "x.options.secret: "),
        (with_path({"type": "archive", "archive": "a.zip", "hashes": ["ab"]}), "x.hashes[0]: should be 64 hexadecimal"),
        (
            with_path({"type": "websocket-reverseproxy", "options": {"allowed_origins": ["https://a.example"]}}),
            "allowed_origins: is not enforced at a reverse proxy",
        ),
        (with_login(cryptosign={**DYNAMIC, "channel_binding": "required"}), "channel_binding: cannot be enforced"),
        (with_denial(uri="com.shop.admin. "), 'permissions[1].uri: "com.shop.admin. " has whitespace'),
        (with_denial(match="Prefix"), "permissions[1].match: is invalid; write exact, prefix or wildcard"),
        (with_roles({**ROLE, "authorizer": "a.b"}), "roles[0].authorizer: would decide instead"),
        (with_roles(ROLE, {**ROLE, "permissions": []}), 'roles[1].name: realm realm1 has another role "anonymous"'),
        (node(WEB, realms=[REALM, {**REALM, "roles": []}]), "realms[1].roles: another router has the realm realm1"),
        (
            with_login(ticket={"principals": {"anna": {"ticket": "$ECRET", "role": "anonymous"}}}),
            'would be the secret; to read a variable, write "${NAME}"',
        ),
        (
            with_login(wampcra={"users": {"anna": {"secret": "{{ ECRET }}", "role": "anonymous"}}}),
            "anna.secret: looks like a variable",
        ),
        (
            with_path({"type": "caller", **BRIDGE, "options": {"key": "k", "secret": "${ECRET}"}}),
            "options.secret: looks like a variable, but that text itself would be the secret, since Crossbar.io",
        ),
        (
            with_path({"type": "webhook", **BRIDGE, "options": {"topic": "a.b", "github_secret": "${ECRET}"}}),
            "options.github_secret: looks like a variable",
        ),
    ],
)
def test_check_and_convert_refuse_a_slip_and_name_its_place(tmp_path: Path, data: Any, message: str) -> None:
    file = tmp_path / "config.json"
    file.write_text(json.dumps(data))
    for result in (run(file), CliRunner().invoke(main, ["check", str(file)])):
        assert result.exit_code == 1
        assert message in result.output
        assert "81726354" not in result.output and "ECRET" not in result.output


def test_all_slips_are_reported_at_once_and_only_once() -> None:
    with pytest.raises(ConfigError) as caught:
        made(node({**WEB, "tls": {}}, options={"Disabled": True}))
    assert [line.partition(":")[0] for line in caught.value.problems] == ["workers[0].options.Disabled", f"{AT}.tls"]


def test_keys_that_crossbar_accepts_and_that_protect_nothing_are_left_out() -> None:
    ticket = {**DYNAMIC, "default-role": "anonymous"}
    universal = {
        "type": "universal",
        "endpoint": TCP,
        "rawsocket": {
            "id": "raw",
            "type": "rawsocket",
            "auth": {"cryptosign": {**DYNAMIC, "channel_binding": "optional"}},
        },
        "websocket": {"ws": {"type": "websocket", "auth": {"ticket": ticket, "cookie": None}, "cookie": {}}},
        "mqtt": {"endpoint": TCP, "options": {"realm": "realm1"}},
        "web": {"id": "web", "type": "web", "paths": {}, "options": {"client_timeout": None}},
    }
    data = node(universal, realms=[{**REALM, "trace": {}, "store": None}], manhole={}, connections=[])
    data["controller"] = {"keyring": {}, "options": {"enable_parallel_worker_start": True}}
    assert made(data).missing == ()


@pytest.mark.parametrize("key", ["comment", "_comment", "description", "#", "//"])
def test_a_comment_is_no_slip(key: str) -> None:
    realm = {**REALM, key: "the shop", "roles": [{**ROLE, key: "visitors"}]}
    assert made(node(WEB, realms=[realm])).settings == made(node(WEB)).settings
    with pytest.raises(ConfigError, match="is unknown here"):
        made(node(WEB, realms=[{**REALM, key: {"enable_meta_api": False}}]))


def test_two_routers_may_list_a_realms_roles_in_any_order() -> None:
    roles = [ROLE, {"name": "user", "permissions": []}]
    realms = [{**REALM, "roles": roles}, {**REALM, "roles": roles[::-1]}]
    assert len(made(node(WEB, realms=realms)).settings["realms"]) == 1


def test_too_many_threads_are_lowered() -> None:
    data = with_path({"type": "wsgi", "module": "shop", "object": "app", "maxthreads": 5000})
    assert made(data).settings["listeners"][0]["paths"][0]["threads"] == 1000
