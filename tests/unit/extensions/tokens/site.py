"""Run the extension `tokens` on in-memory nodes, with virtual time and without threads or HTTP."""

from __future__ import annotations

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import pytest
from autobahn.wamp import message as autobahn

from tests.support.core import Node, RecorderClient, hello
from tests.support.provider import Provider
from tests.support.settings import settings_from
from wampha.auth.signed_tickets import CheckerSlot
from wampha.auth.steps import BrowserCookie
from wampha.config.logins import listener_auth
from wampha.config.schema import Settings
from wampha.extensions.tokens import fetched_keys
from wampha.extensions.tokens.extension import TokensExtension
from wampha.extensions.tokens.fetch import Fetched
from wampha.extensions.tokens.keys import KeysUnusable, public_jwks
from wampha.messages.model import NO_OPTIONS, Abort, Call, Challenge, Error, Welcome
from wampha.messages.payload import Payload

ISSUER = "https://id.example.com"
USERS = {"issuer": ISSUER, "audience": "wampha", "role": "user"}
BACKEND = {"backend": {"ticket": "right", "role": "user"}}


class Identity(Provider):
    """A provider that nodes reach without a socket."""

    url = ISSUER  # type: ignore[assignment]

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        super().__init__()
        self.is_down = False
        self.hangs = False
        self._jobs: list[Callable[[], None]] = []
        monkeypatch.setattr(fetched_keys, "fetch", self._fetch)
        monkeypatch.setattr(fetched_keys, "Threads", lambda **_: SimpleNamespace(run=self._run, shut_down=tuple))

    def _fetch(self, _: object) -> Fetched:
        self.fetches += 1
        if self.is_down:
            raise KeysUnusable("it is down")
        return Fetched(public_jwks(self.jwks()), 300)

    def _run(self, work: Callable[[], Any], done: Callable[[Any], None]) -> bool:
        self._jobs.append(lambda: done(work()))
        return True

    def answer(self) -> None:
        while self._jobs and not self.hangs:
            self._jobs.pop(0)()


def settings_of(tokens: dict[str, Any], auth: dict[str, Any], **more: Any) -> Settings:
    listeners = [{"endpoint": "tcp:8080", "auth": auth}]
    realms = [{"name": "realm1", "roles": [{"name": "user"}]}]
    return settings_from({"realms": realms, "listeners": listeners, "tokens": tokens, **more})


class Site:
    """A node with one listener that takes tokens, the backend's ticket and cookies."""

    def __init__(self, node: Node, provider: Identity, **tokens: Any) -> None:
        self.node, self.provider, self.slot = node, provider, CheckerSlot()
        tokens = tokens or {"users": USERS}
        self._auth = {"ticket": {"tokens": list(tokens), "principals": BACKEND}, "cookie": {}}
        self.by = self.path(self._auth)
        parts = {name: getattr(node, name) for name in ("router", "ledger", "counters", "clock")}
        host: Any = SimpleNamespace(**parts, reactor=None, signed_tickets=self.slot, node_settings=lambda each: each)
        self.extension = TokensExtension(host)
        node.counters.define(self.extension.COUNTERS)
        self.reload(tokens)

    def path(self, auth: dict[str, Any]) -> Any:
        self.node.listener_auths.append(listener_auth(settings_of({}, auth).listeners[0].auth, b"k" * 32, self.slot))
        return self.node.listener_auths[-1]

    def reload(self, tokens: dict[str, Any], **more: Any) -> None:
        self.extension.prepare(settings_of(tokens, self._auth, **more))()
        self.settle()

    def settle(self) -> None:
        self.provider.answer()
        self.node.clock.advance(0)

    def wait(self, seconds: float) -> None:
        self.node.tick(seconds)
        self.settle()

    @property
    def now_s(self) -> float:
        return float(self.node.clock.wall_ms() / 1000)

    def token(self, sub: Any = "ann", lifetime_s: float = 300, **claims: Any) -> str:
        return self.provider.token(sub, **{"iat": self.now_s, "exp": self.now_s + lifetime_s, **claims})

    def log_in(self, ticket: str | None, **options: Any) -> User:
        user = User(self, ticket, **options)
        self.settle()
        return user

    @property
    def cause(self) -> str:
        """The cause of the last refusal in the audit log."""
        return str(next(fields["cause"] for _, fields in reversed(self.node.audit) if "cause" in fields))


class User:
    def __init__(self, site: Site, ticket: str | None, *, by: Any = None, cookie: str = "", **details: Any) -> None:
        self.site, self.client, self._request = site, RecorderClient(), 0
        if cookie:
            is_new = not site.node.router.session_manager.knows_cookie(cookie)
            self.client.brought = BrowserCookie(cookie, 86400, is_new)
        self.handler = site.node.router.connected(self.client, by or site.by)
        methods = ["ticket"] if ticket is not None else ["cookie"]
        self.handler.receive(hello(details.pop("realm", "realm1"), authmethods=methods, **details))
        if self.client.sent and isinstance(self.last, Challenge):
            self.handler.receive(autobahn.Authenticate(ticket))

    @property
    def last(self) -> Any:
        return self.client.sent[-1]

    @property
    def welcome(self) -> Any:
        return next(each for each in self.client.sent if isinstance(each, Welcome))

    @property
    def outcome(self) -> str:
        """The authid of an open session, the reason of a final end, or "retry"."""
        if self.handler.established:
            return str(self.welcome.details["authid"])
        if isinstance(self.last, Abort) or hasattr(self.last, "reason"):
            return str(self.last.reason)
        return "retry" if self.client.finished else "waiting"

    def renew(self, ticket: Any) -> Any:
        """Return the result, or the error's URI."""
        self._request += 1
        self.handler.receive(Call(self._request, NO_OPTIONS, "wampha.session.renew", Payload.of([ticket])))
        self.site.settle()
        return self.last.error if isinstance(self.last, Error) else self.last.payload.args()[0]

    def resume_at(self, site: Site, **options: Any) -> User:
        welcome = self.welcome
        return User(site, None, resume_session=welcome.session, resume_token=welcome.details["resume_token"], **options)
