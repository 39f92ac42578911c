"""A monitoring port with operators' accounts, in front of a router without sockets."""

from __future__ import annotations

import json
import random
from types import SimpleNamespace
from typing import Any, NamedTuple, cast

from twisted.internet.address import IPv4Address, IPv6Address
from twisted.internet.task import Clock

from tests.support.core import AtOnce, Node
from tests.unit.admin.http_port import Transport, parsed
from wampha.admin.http.actions import Action
from wampha.admin.http.server import HttpRequest, Operator, Respond, Server, text
from wampha.auth.signed_tickets import CheckerSlot
from wampha.auth.steps import RandomSource
from wampha.auth.ticket import TicketHolder, hashed
from wampha.extensions.dashboard import live
from wampha.extensions.dashboard.operators import LoginRules, Operators
from wampha.extensions.dashboard.passwords import Account, Passwords
from wampha.extensions.dashboard.token_logins import TokenLogins
from wampha.routing.rules.permissions import Permission
from wampha.state.commands import HistorySpec
from wampha.transport.proxies.trusted_proxies import TrustedProxies

ALICE = Account(Operator("alice", True, "user"), TicketHolder("", ticket="right"))
BOB = Account(Operator("bob", False, "user", "realm1"), TicketHolder("", hashed=hashed("right", bytes(16))))
CAROL = Account(Operator("carol", True), TicketHolder("", ticket="right"))
DAVE = Account(Operator("dave", False), TicketHolder("", ticket="right"))
RULES = LoginRules(
    {each.operator.name: each for each in (ALICE, BOB, CAROL, DAVE)}, public_overview=False, lifetime_s=600
)
PERMISSIONS = [
    Permission(uri=uri, match="prefix", allow=frozenset(("subscribe", "publish", "call", "register")))
    for uri in ("open.", "wamp.")
]
PROXY = "10.0.0.1"


class Answer(NamedTuple):
    status: int
    text: str

    @property
    def json(self) -> Any:
        assert self.status == 200, self.text
        return json.loads(self.text)


class Port:
    """A monitoring port with the live routes and a route of each other kind, in front of a router without sockets."""

    def __init__(self, rules: LoginRules = RULES) -> None:
        self.node = node = Node(permissions=PERMISSIONS, histories=[HistorySpec("exact", "open.history", 100, 10**6)])
        self.handled: list[HttpRequest] = []
        self.slot = CheckerSlot()
        host: Any = SimpleNamespace(
            signed_tickets=self.slot,
            router=node.router,
            ledger=node.ledger,
            limits=node.limits,
            counters=node.counters,
            threads=AtOnce(),
            random_source=RandomSource(random.Random(1).randbytes, str),
            decoy_key=bytes(32),
            clock=node.clock,
        )
        self.operators = Operators(
            rules=rules,
            passwords=Passwords(host),
            token_logins=TokenLogins(host),
            router=node.router,
            audit=node.audit,
            clock=node.clock,
        )
        routes = self.operators.port_routes(
            public={"/metrics": {"GET": self._handle}},
            overview={"/status": {"GET": self._handle}, "/misplaced": {"POST": self._handle}},
            private={
                "/sessions": {"GET": self._handle},
                "/trace": {"POST": self._handle},
                "/kill": {"POST": Action(self._handle, targets=("session",))},
                "/drain-clients": {"POST": Action(self._handle, options=("node",), own_node=lambda: "a")},
                **live.Live(host).routes(),
            },
        )
        proxy = SimpleNamespace(header="x-forwarded-for", addresses=[PROXY])
        proxies = TrustedProxies(proxy, connection_limit=cast(Any, None), counters=node.counters, clock=node.clock)
        self._server = Server(routes, node.counters, Clock(), proxies=proxies)

    def _handle(self, request: HttpRequest, respond: Respond) -> None:
        self.handled.append(request)
        respond(text("done"))

    def ask(self, line: str, token: str = "", body: str = "", peer: str = "127.0.0.1", **headers: str) -> Answer:
        transport = Transport(peerAddress=(IPv6Address if ":" in peer else IPv4Address)("TCP", peer, 50000))
        transport.protocol = self._server.buildProtocol(None)
        transport.protocol.makeConnection(transport)
        fields = {"Content_Type": "application/json", "Authorization": f"Bearer {token}", **headers}
        head = "".join(f"{name.replace('_', '-')}: {value}\r\n" for name, value in fields.items())
        transport.protocol.dataReceived(f"{line} HTTP/1.1\r\n{head}Content-Length: {len(body)}\r\n\r\n{body}".encode())
        for _ in range(200):
            if transport.value():
                break
            self.node.ledger.commit()
            self.node.tick()
        status, _, answer = parsed(transport.value())
        return Answer(status, answer.decode())

    def try_login(self, name: str, password: str = "right", **more: str) -> Answer:
        return self.ask("POST /login", body=json.dumps({"authid": name, "ticket": password}), **more)

    def token(self, name: str) -> str:
        return str(self.try_login(name).json["token"])

    def audited(self, kind: str) -> list[dict[str, Any]]:
        return [fields for each, fields in self.node.audit if each == kind]


def statuses(port: Port, token: str = "") -> list[int]:
    lines = ("GET /metrics", "GET /status", "GET /sessions", "POST /kill?session=1", "POST /misplaced")
    return [port.ask(line, token).status for line in lines]
