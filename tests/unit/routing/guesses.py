"""Clients that try right and wrong secrets, for the tests of throttling."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from itertools import count
from typing import Any

from autobahn.wamp import message as autobahn

from tests.support.core import Node, Reconnect, RecorderClient, hello
from tests.support.threads import ManualThreads
from wampha.auth.anonymous import Anonymous
from wampha.auth.listener_methods import ListenerAuth
from wampha.auth.principals import Principals
from wampha.auth.ticket import Ticket, TicketHolder
from wampha.config.authentication import Auth
from wampha.config.logins import listener_auth
from wampha.messages.model import Abort, Welcome
from wampha.names.peer import ClientAddress

HOLDERS = Principals(
    {"joe": TicketHolder("user", ticket="right"), "eva": TicketHolder("ghost", "realm2", "right")},
    b"k" * 32,
    TicketHolder,
)
LISTENER_AUTH = ListenerAuth({"anonymous": Anonymous("user"), "ticket": Ticket(HOLDERS)})
_guesses = count()
# The cheapest argon2id hash of "right"
HASH = "$argon2id$v=19$m=8,t=1,p=1$c3Nzc3Nzc3M$TYxUlnmapX+LWMo++1FS8w"


def attempt(
    node: Node,
    ticket: str,
    authid: str = "joe",
    *,
    method: str = "ticket",
    realm: str | None = "realm1",
    by: ListenerAuth = LISTENER_AUTH,
) -> Any:
    """Log in with this ticket. Return the last message, or None if the connection closed for a retry.

    The ticket "wrong" stands for a new guess.
    """
    ticket = f"wrong {next(_guesses)}" if ticket == "wrong" else ticket
    client = RecorderClient()
    client_handler = node.router.connected(client, by)
    client_handler.receive(hello(realm, authmethods=[method], authid=authid))
    if client.sent and not isinstance(client.sent[-1], (Abort, Welcome)):
        client_handler.receive(autobahn.Authenticate(ticket))
    return None if isinstance(client.sent[-1], Reconnect) else client.sent[-1]


def methods(**sections: Any) -> ListenerAuth:
    return listener_auth(Auth.model_validate(sections), b"k" * 32)


HASHED = methods(ticket={"principals": {"joe": {"role": "user", "ticket_hash": HASH}}})


class Device(RecorderClient):
    """A client that logs in at once. The secret "wrong" stands for a new guess."""

    def __init__(
        self,
        node: Node,
        by: ListenerAuth,
        secret: str,
        *,
        at: int = 1,
        authid: str = "joe",
        realm: str = "realm1",
        method: str = "ticket",
    ) -> None:
        super().__init__()
        self.peer = ClientAddress(f"tcp4:192.0.2.{at}:50000", f"192.0.2.{at}", "rawsocket", "json")
        self.handler = node.router.connected(self, by)
        self.handler.receive(hello(realm, authmethods=[method], authid=authid))
        if self.state == "Challenge":
            self.handler.receive(autobahn.Authenticate(f"guess {next(_guesses)}" if secret == "wrong" else secret))

    @property
    def state(self) -> str:
        """Welcome, Abort (wrong), Reconnect (not checked), or Challenge or None while it waits."""
        return type(self.sent[-1]).__name__ if self.sent else "None"


def states(devices: Iterable[Device]) -> Counter[str]:
    return Counter(device.state for device in devices)


def threads(node: Node) -> ManualThreads:
    later = node.router.session_manager.authentication.threads = ManualThreads()  # type: ignore[misc]
    return later


def calculate(node: Node, later: ManualThreads) -> None:
    """Run the pending hashes."""
    jobs, later.jobs = later.jobs, []
    for work, done in jobs:
        done(work())
    node.clock.advance(0.001)
