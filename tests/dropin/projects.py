"""Typical Crossbar.io projects, each with a node directory and an application.

`PORT` stands for a free port.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from types import MappingProxyType
from typing import Any, Final

import yaml

EVERYTHING: Final = {"call": True, "register": True, "publish": True, "subscribe": True}
OPEN: Final = {"name": "anonymous", "permissions": [{"uri": "", "match": "prefix", "allow": EVERYTHING, "cache": True}]}
PAGE: Final = "<!doctype html><title>Tide table</title>"

BACKEND: Final = '''
from autobahn.twisted.wamp import ApplicationSession


class Backend(ApplicationSession):
    """Knows how high the water is."""

    async def onJoin(self, details):
        await self.register(lambda harbour: f"{harbour}: {self.config.extra['metres']} m", "org.tide.height")
'''
AUTHENTICATOR: Final = '''
from autobahn.twisted.wamp import ApplicationSession
from autobahn.wamp.exception import ApplicationError


class Keeper(ApplicationSession):
    """Knows who may come in."""

    async def onJoin(self, details):
        await self.register(self.check, "org.tide.authenticate")

    def check(self, realm, authid, details):
        if details.get("ticket") != "ebb":
            raise ApplicationError("org.tide.error.stranger", f"nobody knows {authid}")
        return {"role": "sailor", "realm": realm}
'''
GUEST: Final = """
import os, sys
from autobahn.twisted.component import Component, run

component = Component(transports=sys.argv[1], realm=sys.argv[2])


@component.on_join
async def joined(session, details):
    await session.register(lambda: os.environ["SHIP"], "org.tide.ship")


run([component], log_level="error")
"""
WSGI: Final = """
def application(environ, start_response):
    start_response("200 OK", [("Content-Type", "text/plain")])
    return [b"harbour master: " + environ["PATH_INFO"].encode()]
"""


@dataclass(frozen=True)
class Project:
    """A project. `files` go next to the node directory, and `config` is a string or data to write as JSON."""

    config: Any
    files: Mapping[str, str] = field(default_factory=lambda: MappingProxyType({}))
    environment: Mapping[str, str] = field(default_factory=lambda: MappingProxyType({}))
    name: str = "config.json"

    def text(self, port: int) -> str:
        """Return the configuration text for this port."""
        text = self.config if isinstance(self.config, str) else json.dumps(self.config, indent="\t")
        return text.replace('"PORT"', str(port)).replace("PORT", str(port))


def node(*transports: Any, roles: Any = (OPEN,), more: Any = (), version: int = 2, **router: Any) -> dict[str, Any]:
    realms = [{"name": "realm1", "roles": list(roles)}]
    worker = {"type": "router", "id": "tides", "realms": realms, "transports": list(transports), **router}
    return {"version": version, "controller": {"id": "harbour"}, "workers": [worker, *more]}


def tcp(**more: Any) -> dict[str, Any]:
    return {"type": "tcp", "port": "PORT", **more}


def web(**paths: Any) -> dict[str, Any]:
    """Return a web transport that serves `root` at `/`."""
    root = {"/": paths.pop("root")} if "root" in paths else {}
    return {"type": "web", "endpoint": tcp(backlog=1024), "paths": {**root, "ws": {"type": "websocket"}, **paths}}


STATIC: Final = {"type": "static", "directory": "../web"}
SAILOR: Final = {"name": "sailor", "permissions": [{"uri": "org.tide.*", "allow": {"call": True, "subscribe": True}}]}
KEEPER: Final = {"name": "keeper", "permissions": [{"uri": "org.tide.authenticate", "allow": {"register": True}}]}
SERVER: Final = {"name": "server", "permissions": [{"uri": "org.tide.", "match": "prefix", "allow": EVERYTHING}]}
OPTIONS: Final = {
    "allowed_origins": ["*"],
    "enable_webstatus": False,
    "max_message_size": 1048576,
    "auto_ping_interval": 10000,
    "auto_ping_timeout": 5000,
    "open_handshake_timeout": 2500,
    "compression": {"deflate": {"max_window_bits": 13}},
}


def classname(name: str, role: str, **more: Any) -> dict[str, Any]:
    return {"type": "class", "classname": name, "realm": "realm1", "role": role, **more}


PROJECTS: Final[Mapping[str, Project]] = {
    "a page and its router": Project(
        node(web(root=STATIC, info={"type": "nodeinfo"}, ws={"type": "websocket", "options": OPTIONS})),
        {"web/index.html": PAGE},
    ),
    "a port from the environment": Project(
        node({**web(), "endpoint": {"type": "tcp", "port": "$TIDES"}}), environment={"TIDES": "PORT"}
    ),
    "websocket at any path, in the oldest form": Project(
        json.dumps(
            {
                "workers": [
                    {
                        "type": "router",
                        "realms": [
                            {
                                "name": "realm1",
                                "roles": [{"name": "anonymous", "permissions": [{"uri": "*", **EVERYTHING}]}],
                            }
                        ],
                        "transports": [{"type": "websocket", "debug": True, "endpoint": tcp()}],
                    }
                ]
            }
        )
    ),
    "everything on one port, in YAML": Project(
        yaml.safe_dump(
            node(
                {
                    "type": "universal",
                    "endpoint": tcp(),
                    "rawsocket": {"serializers": ["cbor", "json"]},
                    "websocket": {"ws": {"type": "websocket", "serializers": ["json"]}},
                    "web": {"paths": {"/": STATIC}},
                }
            )
        ),
        {"web/index.html": PAGE},
        name="config.yaml",
    ),
    "a component in the router": Project(
        node(
            web(root=STATIC),
            roles=[OPEN, SERVER],
            components=[classname("tides.Backend", "server", extra={"metres": 3})],
            options={"pythonpath": [".."]},
        ),
        {"web/index.html": PAGE, "tides.py": BACKEND},
    ),
    "an authenticator of its own": Project(
        node(
            web(
                ws={
                    "type": "websocket",
                    "auth": {"ticket": {"type": "dynamic", "authenticator": "org.tide.authenticate"}},
                }
            ),
            roles=[SAILOR, KEEPER],
            components=[classname("keeper.Keeper", "keeper")],
            options={"pythonpath": [".."]},
        ),
        {"keeper.py": AUTHENTICATOR},
    ),
    "a container and a program": Project(
        node(
            web(),
            more=[
                {
                    "type": "container",
                    "options": {"pythonpath": [".."]},
                    "components": [
                        {
                            "type": "class",
                            "classname": "tides.Backend",
                            "realm": "realm1",
                            "extra": {"metres": 4},
                            "transport": {
                                "type": "websocket",
                                "endpoint": {"type": "tcp", "host": "127.0.0.1", "port": "PORT"},
                                "url": "ws://127.0.0.1:PORT/ws",
                            },
                        }
                    ],
                },
                {
                    "type": "guest",
                    "executable": "python3",
                    "arguments": ["ship.py", "ws://127.0.0.1:PORT/ws", "realm1"],
                    "options": {
                        "workdir": "../ship",
                        "env": {"vars": {"SHIP": "Argo"}},
                        "watch": {"directories": ["../ship"], "action": "restart"},
                    },
                },
            ],
        ),
        {"tides.py": BACKEND, "ship/ship.py": GUEST},
    ),
    "a web application that publishes by POST": Project(
        node(
            web(
                root={"type": "wsgi", "module": "harbour", "object": "application"},
                publish={"type": "publisher", "realm": "realm1", "role": "anonymous"},
                signed={
                    "type": "publisher",
                    "realm": "realm1",
                    "role": "anonymous",
                    "options": {"key": "buoy", "secret": "a deep secret"},
                },
            ),
            options={"pythonpath": [".."]},
        ),
        {"harbour.py": WSGI},
    ),
    "passwords, and a way in for servers": Project(
        node(
            web(
                ws={
                    "type": "websocket",
                    "auth": {
                        "wampcra": {
                            "type": "static",
                            "users": {"ada": {"secret": "${TIDE_SECRET}", "role": "sailor"}},
                        }
                    },
                },
                inside={"type": "websocket", "auth": {"anonymous": {"type": "static", "role": "server"}}},
            ),
            roles=[SAILOR, SERVER],
        ),
        environment={"TIDE_SECRET": "high water"},
    ),
    "addresses that lead elsewhere": Project(
        node(
            web(
                root={"type": "redirect", "url": "/charts"},
                charts={
                    "type": "path",
                    "paths": {"/": STATIC, "depths": {"type": "json", "value": {"metres": [3, 5]}}},
                },
            )
        ),
        {"web/index.html": PAGE},
    ),
    "a socket for local programs": Project(
        node(
            web(),
            {
                "type": "rawsocket",
                "serializers": ["cbor"],
                "endpoint": {"type": "unix", "path": "$TIDE_RUN/tides.sock"},
                "auth": {"anonymous": {"type": "static", "role": "server"}},
            },
            roles=[OPEN, SERVER],
        ),
        environment={"TIDE_RUN": ".."},
    ),
    "a role that may little": Project(
        node(
            web(),
            roles=[{"name": "anonymous", "permissions": [{"uri": "org.tide.news", "allow": {"subscribe": True}}]}],
        )
    ),
}
