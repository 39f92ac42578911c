"""Applies the commands for login cookies.

A cookie belongs to the first identity that logs in with it, and stays in the table as invalid after a logout. So a
late, repeated or reordered command, which can follow a leader change, does not log a user back in.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from wampha.base.metrics import Cut
from wampha.state.apply_context import ApplyContext, Handler
from wampha.state.changes import CookieForgotten
from wampha.state.commands import Command, EndPeriod, ForgetCookie, Incarnation, Outcome, RememberCookie
from wampha.state.cookie_table import BINDING, IDENTITY_COOKIES_MAX, Cookie

_ROWS_PER_LOGIN: Final = 2  # a cookie and its binding


class CookieRules:
    def __init__(self, context: ApplyContext) -> None:
        self._apply_context: Final = context
        self.handlers: Final[Mapping[type[Command], Handler]] = {
            RememberCookie: self._remember,
            ForgetCookie: self._forget,
            EndPeriod: self._end_period,
        }

    def remove_node(self, owner: Incarnation) -> None:
        """Keep all cookies, because they belong to the cluster and not to a node."""

    def _remember(self, index: int, command: RememberCookie) -> Outcome:
        context = self._apply_context
        cookies = self._apply_context.tables.cookies
        if command.owner not in context.tables.up:
            return context.dead()
        if cookies.get(command.digest) is not None:
            return Outcome.REFUSED
        self._put(Cookie(command.digest, command.identity, cookies.period + command.periods), command.cookies_max)
        return Outcome.OK

    def _forget(self, index: int, command: ForgetCookie) -> Outcome:
        """Mark the cookie as logged out. It stays until it expires or is evicted, to block a late `RememberCookie`."""
        context = self._apply_context
        cookies = self._apply_context.tables.cookies
        if command.owner not in context.tables.up:
            return context.dead()
        void = Cookie(command.digest, command.identity, cookies.period + command.periods, True)
        self._put(void, command.cookies_max)
        context.changes.append(CookieForgotten(command.digest))
        return Outcome.OK

    def _end_period(self, index: int, command: EndPeriod) -> Outcome:
        context = self._apply_context
        cookies = self._apply_context.tables.cookies
        if command.owner not in context.tables.up:
            return context.dead()
        if command.period != cookies.period:
            return Outcome.REFUSED  # another node already ended this period
        cookies.end_periods(1)
        return Outcome.OK

    def _put(self, cookie: Cookie, cookies_max: int) -> None:
        cookies = self._apply_context.tables.cookies
        cookies.put(cookie)
        digests = cookies.of(cookie.identity.realm, cookie.identity.name)
        if len(digests) > IDENTITY_COOKIES_MAX:
            self._evict(digests[0])
        turnover = _ROWS_PER_LOGIN if cookies.bindings else 1
        while len(cookies) > cookies_max:
            oldest = cookies.oldest()
            realm = oldest.identity.realm
            if len(cookies) > cookies_max + turnover and not realm.startswith(BINDING):
                self._apply_context.tables.kept.cuts[Cut(realm, "cookies", "limits.cookies_max")] += 1
            self._evict(oldest.digest)

    def _evict(self, digest: bytes) -> None:
        self._apply_context.counters.add("cookies_crowded_out")
        self._apply_context.tables.cookies.drop(digest)
