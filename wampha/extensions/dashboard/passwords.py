"""Checks operators' passwords with the `ticket` method, within the same limits on failed logins as clients."""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Mapping
from http import HTTPStatus
from typing import Any, Final, NamedTuple

from wampha.admin.http.server import HttpResponse, Operator, text
from wampha.auth.principals import Principals
from wampha.auth.steps import Authenticate, Compute, LoginRequest, Steps
from wampha.auth.throttle import rate_limit_key
from wampha.auth.ticket import Ticket, TicketHolder
from wampha.errors import SessionRefused, SessionUnavailable
from wampha.extensions.interface import Host
from wampha.names.peer import ClientAddress
from wampha.routing.access.login_limits import Attempt
from wampha.routing.sessions.session import NULL_CONNECTION

_WRONG: Final = text("Login failed: unknown user or wrong password.", HTTPStatus.FORBIDDEN)
_BUSY: Final = text("Too many logins are in progress; try again later.", HTTPStatus.TOO_MANY_REQUESTS)


class Account(NamedTuple):
    """An operator, with the password or its hash."""

    operator: Operator
    password: TicketHolder


OnChecked = Callable[[Account | HttpResponse], None]


class _Check(NamedTuple):
    steps: Steps
    attempt: Attempt
    account: Account | None
    done: OnChecked


class Passwords:
    """The operators' passwords. An unknown name gets the same answer as a wrong password, in the same time."""

    def __init__(self, host: Host) -> None:
        self._host: Final = host
        self._limits: Final = host.router.session_manager.authentication.limits

    def replace(self, accounts: Mapping[str, Account]) -> None:
        self._accounts = accounts
        holders = {name: account.password for name, account in accounts.items()}
        self._method = Ticket(Principals(holders, self._host.decoy_key, TicketHolder))

    def new_token(self) -> str:
        return self._host.random_source.bytes(32).hex()

    def check(self, name: str, password: str, peer: ClientAddress, done: OnChecked) -> None:
        """Check an operator's password. Call `done` with the account or an HTTP error response, now or later.

        Failed logins are limited by name and address.
        """
        # Operators have their own buckets, so that failing clients at the same address cannot lock them out.
        identity = hashlib.sha256(b"\0operator %b" % name.encode()).digest()
        address = "operator " + rate_limit_key(peer.host)
        try:
            self._limits.check(identity, address)
        except SessionUnavailable as refused:
            done(text(str(refused), HTTPStatus.TOO_MANY_REQUESTS))
            return
        request = LoginRequest(realm="", authid=name or " ", extra={}, session=0, peer=peer, connection=NULL_CONNECTION)
        steps = self._method.steps(request, self._host.random_source)
        check = _Check(steps, Attempt(identity, address, b""), self._accounts.get(name), done)
        self._limits.admit(check.attempt, lambda _: None)
        if check.attempt.places:
            next(steps)  # the challenge
            self._advance(check, Authenticate(password, {}))
        else:
            self._finish(check, _BUSY)

    def _advance(self, check: _Check, answer: Any) -> None:
        try:
            step = check.steps.send(answer)
        except StopIteration:
            assert check.account is not None, "the method admits only known names"
            self._limits.record_success(check.attempt.identity, check.attempt.address)
            self._finish(check, check.account)
        except SessionRefused:
            self._host.counters.add("authentications_failed")
            self._finish(check, _WRONG)
        else:
            assert isinstance(step, Compute), "a static ticket needs only its hash"
            if not self._host.threads.run(step.run, lambda result: self._advance(check, result)):
                self._finish(check, _BUSY)

    def _finish(self, check: _Check, result: Account | HttpResponse) -> None:
        self._limits.end(check.attempt, failed=result is _WRONG)
        check.done(result)
