"""Simulated nodes that read real configuration files, and blocking clients for them."""

from __future__ import annotations

from typing import Any, NamedTuple

import yaml

from tests.simulation import declined
from tests.simulation.mqtt_site import Line, Site
from tests.simulation.nodes.reactor import SimReactor
from tests.simulation.nodes.timeline import Process
from tests.simulation.nodes.world import World
from tests.support.wampclient import Session
from wampha.config.load import load
from wampha.config.schema import Settings

ALLOW_ALL = dict.fromkeys(("call", "register", "publish", "subscribe"), True)
USER = {"name": "user", "permissions": [{"uri": "*", "allow": ALLOW_ALL}, {"uri": "wamp.*", "allow": {"call": True}}]}
LISTENER = {"endpoint": "tcp:8080", "auth": {"anonymous": {"role": "user"}}}


def realm(**settings: Any) -> dict[str, Any]:
    """Return the section of `realm1`, in which the role `user` may do everything."""
    return {"name": "realm1", "roles": [USER], **settings}


class Response(NamedTuple):
    """An HTTP response. The names of its headers are in lowercase."""

    status: int
    headers: dict[str, str]
    body: bytes


class BlockingLine(Line):
    """A simulated connection with all the socket methods that `wampclient` calls."""

    def setsockopt(self, *_: object) -> None:
        pass

    def settimeout(self, _: float) -> None:
        pass


class FileSite(Site):
    """Serving nodes `v0`... whose files have the given top-level sections. A single node is standalone."""

    def __init__(
        self, nodes: int = 1, *, seed: int = 0, ledger_options: dict[str, Any] | None = None, **sections: Any
    ) -> None:
        World.__init__(self, seed, nodes, observers=0, **(ledger_options or {}))
        self._sections = {"realms": [realm()], "listeners": [LISTENER], "monitoring": None, **sections}
        self.reactor = SimReactor(self.network, Process(self.timeline, self.chance, "client"))
        self.network.boot("client")
        try:
            self.start_all()
            self.until_serving()
        except BaseException:
            self.close()
            raise

    def settings(self, name: str, certified: bool) -> Settings:
        given = {"node": {"name": name}, **self._sections}
        if len(self.names) > 1:
            given["cluster"] = {
                "name": "simulated",
                "listen": "tcp:8071",
                "advertise": f"{name}:8071",
                "secret": "a secret of the simulation",
                "voters": [{"name": voter, "address": f"{voter}:8071"} for voter in self.voters],
                **self._sections.get("cluster", {}),
            }
        path = self.config_path(name)
        path.write_text(yaml.safe_dump(declined.with_declined(given)))
        return load(path)

    def line(self, node: str = "v0", port: int = 8080) -> Any:
        return self.dial(node, BlockingLine(self), port)

    def join(self, node: str = "v0", realm: str = "realm1", port: int = 8080, **options: Any) -> Session:
        return Session(0, "rawsocket", realm=realm, connected=self.line(node, port), **options)

    def http(self, request: str, *headers: str, body: bytes = b"", port: int = 8080) -> Response:
        """Send an HTTP request such as `GET /` to the first node, and return the response."""
        line = self.line(port=port)
        head = [f"{request} HTTP/1.1", f"Host: v0:{port}", f"Content-Length: {len(body)}", *headers, "", ""]
        line.sendall("\r\n".join(head).encode() + body)
        beginning = line.recv(0)
        self.run(0.1)
        response_head, _, response_body = (beginning + line.unread).partition(b"\r\n\r\n")
        status_line, *header_lines = response_head.decode().split("\r\n")
        pairs = (each.split(": ", 1) for each in header_lines)
        return Response(int(status_line.split()[1]), {name.lower(): value for name, value in pairs}, response_body)
