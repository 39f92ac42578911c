"""The client's credentials, and their renewal."""

from __future__ import annotations

import json
import random
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any, Final

from wampha_client._host import Host
from wampha_client._json import encode_payload
from wampha_client._link import Link
from wampha_client._methods import Cryptosign, Method, Scram, Ticket, WampCra
from wampha_client._scope import Outcome, Scope
from wampha_client._values import TIMEOUT, UNAVAILABLE, WampError

EXPIRED: Final = "wampha.error.token_expired"
VIOLATION: Final = "wamp.error.protocol_violation"
_TEMPORARY: Final = (UNAVAILABLE, TIMEOUT, VIOLATION, "wamp.close.system_shutdown", "wamp.error.system_shutdown")
_RENEW_AFTER: Final = 0.75  # of a token's time, counted from its first use
_PAUSE_MIN_S: Final = 0.5
_RETRY_MAX_S: Final = 10.0
_TOKEN_HANGS_S: Final = 60.0  # only then may `token` run again before it has returned
_METHODS: Final = {"ticket": Ticket, "secret": WampCra, "password": Scram, "private_key": Cryptosign}

TokenFunction = Callable[[], str | Awaitable[str]]


def _checked_extra(authextra: Mapping[str, Any] | None) -> dict[str, Any]:
    """Return a copy for HELLO, in the form that JSON can carry. Raises TypeError if there is none."""
    if authextra is None:
        return {}
    if not isinstance(authextra, Mapping):
        raise TypeError("`authextra` must be a dict.")
    copied: dict[str, Any] = json.loads(encode_payload([dict(authextra)], {}))[0]
    return copied


class Credentials:
    """A secret or a source of tokens. It keeps the last accepted token, so a failover does not need the provider."""

    def __init__(
        self,
        host: Host,
        authid: str | None,
        authmethods: Sequence[str],
        *,
        token: TokenFunction | None,
        authextra: Mapping[str, Any] | None,
        **secrets: str | None,
    ) -> None:
        given = {name: value for name, value in secrets.items() if value is not None}
        if token is not None and not callable(token):
            raise TypeError("`token` must be a function that returns a token. Pass a fixed string as `ticket`.")
        if len(given) > 1 or (given and token is not None):
            raise TypeError("Pass only one of `token`, `ticket`, `secret`, `password` and `private_key`.")
        if any(each != "tls" for each in authmethods):
            raise ValueError('`authmethods` can only be ["tls"]. The other methods follow from their options.')
        if authid and not (given or token or authmethods):
            raise TypeError("`authid` needs a `token`, `ticket`, `secret`, `password` or `private_key`.")
        self._method: Callable[[str | None, str], Method] = Ticket if token else Method
        self._offered = ""  # in the current connection
        for name, value in given.items():
            if not isinstance(value, str):
                raise TypeError(f"`{name}` must be a string.")
            self._method = _METHODS[name]
            self._offered = value
            self._method(authid, value)  # checks both
        self._authid: Final = authid
        self._authmethods: Final = list(authmethods)
        self._authextra: Final = _checked_extra(authextra)
        self._host: Final = host
        self._token: Final = token
        self._is_fresh = False  # the offered token has just come from the application
        self._asked: Outcome[str] | None = None  # the latest run of `token`
        self._hangs_at = 0.0
        self._renew_at = 0.0
        self._expires_at = 0.0  # the offered token may be used again until then

    async def prepare(self, scope: Scope) -> Method:
        """Return the login for a new connection. Raises the token function's error."""
        if self._token is not None:
            self._is_fresh = self._expires_at <= time.time()
            if self._is_fresh:
                self._offered = await self._fetch(self._token, scope)
        method = self._method(self._authid, self._offered)
        if self._authmethods:
            method.hello["authmethods"] = self._authmethods + method.hello.get("authmethods", [])
        if self._authextra:
            method.hello["authextra"] = self._authextra | method.hello.get("authextra", {})
        return method

    def forget_token(self) -> None:
        self._expires_at = 0.0

    def is_final(self, reason: WampError, *, had_session: bool) -> bool:
        """Return True if another attempt at that node is useless after a connection has ended for this reason."""
        if reason.uri in _TEMPORARY or reason.uri.startswith("wampha.close."):
            return False
        self._expires_at = 0.0
        if self._token is None:
            return True
        return reason.uri != EXPIRED and (had_session or self._is_fresh)  # a kept token may have lost its signing key

    async def keep_alive(self, link: Link) -> None:
        """Renew the session's token before each expiry, until the connection ends."""
        if self._token is None or link.welcome.expires_in_s is None:
            return
        if self._is_fresh:
            self._accepted(self._offered, link.welcome.expires_in_s)
        pause_s = min(self._renew_at - time.time(), link.welcome.expires_in_s * _RENEW_AFTER)
        pause_min_s = _PAUSE_MIN_S if self._is_fresh else 0
        while True:
            try:
                await link.sleep(max(pause_s, pause_min_s))
                await self._renew(link, await self._fetch(self._token, link))
                pause_s = self._renew_at - time.time()
            except Exception as error:
                if link.error:
                    return
                self._host.report(error)
                pause_s = min((self._expires_at - time.time()) / 4, _RETRY_MAX_S) * (0.5 + random.random())
            pause_min_s = _PAUSE_MIN_S

    async def _renew(self, link: Link, token: str) -> None:
        try:
            remaining_s: float = (await link.upkeep("wampha.session.renew", token))["expires_in_s"]
        except WampError as error:
            if error.uri == "wamp.error.not_authorized":  # the token is invalid, or has another name or role
                self._expires_at = 0.0
                link.drop("The new token needs a new login.")
            raise
        self._accepted(token, remaining_s)

    def _accepted(self, token: str, remaining_s: float) -> None:
        now = time.time()
        self._offered = token
        self._renew_at = now + remaining_s * _RENEW_AFTER
        self._expires_at = now + remaining_s

    async def _fetch(self, function: TokenFunction, scope: Scope) -> str:
        """Run `token`, or join its unfinished run. Two runs at once could use a rotating refresh token twice."""
        host = self._host
        if self._asked is None or self._asked.is_done or self._hangs_at < time.monotonic():
            self._hangs_at = time.monotonic() + max(_TOKEN_HANGS_S, host.timeout_s)
            self._asked = self._host.attempt(function)
        token = await scope.guard(self._asked, host.timeout_s, lambda: host.timed_out("The token function"))
        if not isinstance(token, str) or not token:
            raise TypeError("The token function must return a string that is not empty.")
        return token
