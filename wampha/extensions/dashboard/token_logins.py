"""Log operators in with signed tickets, such as an identity provider's tokens (`monitoring.auth.tokens`)."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from http import HTTPStatus
from typing import Any, Final, NamedTuple

from wampha.admin.http.server import HttpResponse, Operator, text
from wampha.auth.steps import CallProcedure, Grant, Steps, login_failed
from wampha.errors import SessionRefused, SessionUnavailable, TokenExpired
from wampha.extensions.interface import Host
from wampha.routing.access.auth_calls import AuthCall
from wampha.routing.clients.login import next_step


class TokenAccount(NamedTuple):
    """An operator who has logged in with a token."""

    operator: Operator
    issuer: str  # a key of `monitoring.auth.tokens`
    credential_digest: bytes  # the login's digest
    expires_ms: int


OnChecked = Callable[[TokenAccount | SessionRefused], None]


class TokenLogins:
    def __init__(self, host: Host) -> None:
        self.access: Mapping[str, Mapping[str, str]] = {}  # issuer -> role -> "read" or "act"
        self._host: Final = host
        self._slot: Final = host.signed_tickets

    def takes(self, authid: str, ticket: str) -> bool:
        checker = self._slot.checker
        return bool(self.access) and checker is not None and (not authid or checker.is_signed(ticket))

    def check(self, ticket: str, done: OnChecked) -> None:
        """Check a ticket for which `takes` returned True. Call `done` now or later."""
        assert self._slot.checker is not None, "`takes` returned True"
        self._advance(self._slot.checker.steps(tuple(self.access), ticket, ""), done, None)

    def is_valid(self, account: TokenAccount) -> bool:
        """Return True if the current configuration would grant this login again."""
        operator = account.operator
        return account == self._account(
            operator.name, operator.role or "", account.credential_digest, account.expires_ms
        )

    def _advance(self, steps: Steps, done: OnChecked, answer: Any) -> None:
        step = next_step(steps, answer)
        if isinstance(step, CallProcedure):
            asked = AuthCall(step, lambda result: self._advance(steps, done, result))
            self._host.router.session_manager.authentication.questions.ask(asked)
        elif isinstance(step, Grant):
            account = self._account(step.authid, step.authrole, step.credential_digest, step.expires_ms)
            done(account or login_failed(f"monitoring.auth.tokens gives the role {step.authrole!r} no access"))
        else:
            assert isinstance(step, SessionRefused), "a signed ticket needs no other step"
            done(step)

    def _account(self, name: str, role: str, credential_digest: bytes, expires_ms: int) -> TokenAccount | None:
        checker = self._slot.checker
        for issuer, access in self.access.items():
            if checker is not None and role in access and credential_digest in checker.roles((issuer,), name, ""):
                return TokenAccount(Operator(name, access[role] == "act", role), issuer, credential_digest, expires_ms)
        return None


def response_to(refused: SessionRefused) -> HttpResponse:
    if isinstance(refused, SessionUnavailable):
        return text(str(refused), HTTPStatus.SERVICE_UNAVAILABLE)
    if refused.reason == TokenExpired.uri:
        return text(str(refused), HTTPStatus.FORBIDDEN)
    return text("Login failed: the token is not accepted here. The node's log says why.", HTTPStatus.FORBIDDEN)
