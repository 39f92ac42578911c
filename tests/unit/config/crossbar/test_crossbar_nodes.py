"""Typical Crossbar nodes convert to files that load, and the omitted parts are listed."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any, Final

import pytest
from click.testing import CliRunner

from wampha.cli import main
from wampha.config.load import load

ALL: Final = {"call": True, "register": True, "publish": True, "subscribe": True}
WEBSOCKET: Final = {
    "allowed_origins": ["*"],
    "allow_null_origin": True,
    "max_frame_size": 1048576,
    "max_message_size": 1048576,
    "auto_fragment_size": 65536,
    "fail_by_drop": True,
    "open_handshake_timeout": 2500,
    "close_handshake_timeout": 1000,
    "auto_ping_interval": 10000,
    "auto_ping_timeout": 5000,
    "compression": {"deflate": {"max_window_bits": 13}},
}
BACKEND: Final = {"type": "class", "classname": "backend.Backend", "realm": "realm1", "role": "backend"}
UNIX: Final = {"type": "rawsocket", "endpoint": {"type": "unix", "path": "sock"}, "serializers": ["cbor"]}


def permission(uri: str, match: str = "exact", **allow: bool) -> dict[str, Any]:
    return {"uri": uri, "match": match, "allow": allow, "disclose": {"caller": False, "publisher": True}, "cache": True}


def role(name: str, *permissions: dict[str, Any], **more: Any) -> dict[str, Any]:
    return {"name": name, "permissions": [*permissions], **more}


def web(auth: dict[str, Any] | None = None, **websocket: Any) -> dict[str, Any]:
    """A web transport with pages beside its WebSocket."""
    service = {"type": "websocket", "serializers": ["json", "cbor"], **({"auth": auth} if auth else {}), **websocket}
    paths = {"/": {"type": "static", "directory": "../web"}, "info": {"type": "nodeinfo"}, "ws": service}
    return {"type": "web", "endpoint": {"type": "tcp", "port": 8080, "backlog": 1024}, "paths": paths}


def router(roles: list[dict[str, Any]], *transports: dict[str, Any], **more: Any) -> dict[str, Any]:
    realms = [{"name": "realm1", "roles": roles, **more}]
    return {"type": "router", "options": {"pythonpath": [".."]}, "realms": realms, "transports": [*transports]}


ANYTHING: Final = role("anonymous", permission("", "prefix", **ALL))
USER: Final = role("user", permission("org.example.", "prefix", call=True, subscribe=True))
SCRAM: Final = {
    "role": "user",
    "kdf": "argon2id-13",
    "iterations": 4096,
    "memory": 512,
    "salt": "3bc3ca01dd1d501ca1c22e1c5d7d16fe",
    "server-key": "8d" * 32,
    "stored-key": "e7" * 32,
}
PROXY: Final = {
    "type": "proxy",
    "connections": {"c": {"transport": UNIX}},
    "routes": {"realm1": {"user": "c"}},
    "transports": [web({"wampcra": {"type": "static", "users": {"joe": {"secret": "geheim", "role": "user"}}}})],
}
MQTT: Final = {"type": "mqtt", "endpoint": {"type": "tcp", "port": 1883}, "options": {"realm": "realm1"}}
UNIVERSAL: Final = {
    "type": "universal",
    "endpoint": {"type": "tcp", "port": 8080},
    "rawsocket": {"serializers": ["cbor"]},
    "mqtt": {"options": {"realm": "realm1", "role": "anonymous"}},
    "websocket": {"ws": {"type": "websocket"}},
    "web": {"paths": {"call": {"type": "caller", "realm": "realm1", "role": "anonymous"}}},
}
AT: Final = "workers[0].transports[0]"
# description -> workers, endpoints of the resulting listeners, paths that get a note
NODES: Final[dict[str, tuple[list[Any], list[str], set[str]]]] = {
    "a dynamic authenticator among its components": (
        [
            {
                **router(
                    [role("backend", permission("org.example.authenticate", register=True)), USER],
                    web({"ticket": {"type": "dynamic", "authenticator": "org.example.authenticate"}}),
                ),
                "components": [BACKEND],
            }
        ],
        ["tcp:8080:backlog=1024"],
        set(),
    ),
    "cookies in a database, secrets in variables": (
        [
            router(
                [USER],
                web(
                    {
                        "wampcra": {"type": "static", "users": {"joe": {"secret": "${MYSECRET}", "role": "user"}}},
                        "cookie": {},
                    },
                    options=WEBSOCKET,
                    cookie={"store": {"type": "database", "path": ".cookies"}},
                ),
            )
        ],
        ["tcp:8080:backlog=1024"],
        set(),
    ),
    "salted passwords": (
        [router([USER], web({"scram": {"type": "static", "principals": {"joe@example.org": SCRAM}}}))],
        ["tcp:8080:backlog=1024"],
        set(),
    ),
    "a proxy in front of a router": (
        [router([ANYTHING, USER], UNIX), PROXY],
        ["unix:sock", "tcp:8080:backlog=1024"],
        set(),
    ),
    "everything on one port, a program beside it": (
        [router([ANYTHING], UNIVERSAL), {"type": "guest", "executable": "node", "arguments": ["x.js"]}],
        ["tcp:8080"],
        set(),
    ),
    "MQTT on a port of its own, history, links to other routers": (
        [
            router(
                [ANYTHING],
                web(),
                MQTT,
                rlinks=[{"realm": "realm1"}, {"realm": "realm1"}],
                store={"type": "memory", "event-history": [{"uri": "org.example.", "match": "prefix", "limit": 10}]},
            )
        ],
        ["tcp:8080:backlog=1024", "tcp:1883"],
        {"workers[0].realms[0].rlinks", "workers[0].realms[0].store"},
    ),
}


@pytest.mark.parametrize(("workers", "endpoints", "named"), NODES.values(), ids=NODES)
def test_a_node_becomes_a_configuration_that_loads(
    tmp_path: Path, workers: list[Any], endpoints: list[str], named: set[str]
) -> None:
    source, target = tmp_path / "config.json", tmp_path / "config.yaml"
    source.write_text(json.dumps({"version": 2, "controller": {}, "workers": workers}))
    done = CliRunner().invoke(main, ["convert", "crossbar-config", str(source), "-o", str(target)])
    left = [line for line in done.stderr.splitlines() if not line.startswith(("wampha: ", "warning: ", "hint: "))]
    common: tuple[str, ...] = (
        ".serializers",
        ".http_strict",
        ".realms[0]",
    )  # test_crossbar_differences.py has these
    common += (".fail_by_drop", ".deflate")  # test_crossbar_options.py has these
    left = [line for line in left if not line.split(": ")[0].endswith(common)]
    assert {line.removeprefix("missing: ").split(": ")[0] for line in left} == named
    assert done.exit_code == (2 if "missing: " in done.stderr else 0), done.output
    settings = load(target, {"MYSECRET": "geheim"})
    assert [listener.endpoint.replace(str(tmp_path) + "/", "") for listener in settings.listeners] == endpoints
    checked = CliRunner().invoke(main, ["check", "-c", str(target)], env={"MYSECRET": "geheim"})
    assert checked.exit_code == 0, checked.output
