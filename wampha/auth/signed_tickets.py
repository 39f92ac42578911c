"""Tickets that carry their own proof, such as JSON Web Tokens. An extension checks them; the core only passes them on.

Nobody can guess a signature, so the limits on failed logins do not apply to these tickets. They are never compared with
a principal's ticket, and never reach an authenticator.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final, Protocol

import attrs

from wampha.auth.steps import Steps

PROVIDER: Final = "token"  # WELCOME.Details.authprovider


class Checker(Protocol):
    """An extension's check of signed tickets. `issuers` names those that a listener or path accepts."""

    def is_signed(self, ticket: str) -> bool:
        """Return True if the ticket has the form of a signed one, valid or not."""

    def steps(self, issuers: Sequence[str], ticket: str, realm: str) -> Steps:
        """Check the ticket, and return a grant for the name in it. Raises SessionRefused."""

    def realms(self, issuers: Sequence[str], ticket: str) -> Sequence[str]:
        """Return the realms to which the ticket claims to be limited, if any. This does not verify the ticket."""

    def roles(self, issuers: Sequence[str], authid: str, realm: str) -> Mapping[bytes, str]:
        """Return the digest and role of each login that a ticket for this authid could get now (`digests.py`)."""

    def fingerprints(self, issuers: Sequence[str], digest: bytes) -> tuple[bytes, ...]:
        """Return the fingerprints of the keys that can verify a ticket for the login with this digest."""

    def refresh_keys(self, issuers: Sequence[str], digest: bytes) -> bool:
        """Start to look for newer keys for that login, unless that was just done. Return True during the search."""

    def preview(self, settings: Any) -> Checker:
        """Return a checker for other settings of the node. It has no keys, so only its `roles` may be called."""


@attrs.define(eq=False, repr=False)
class CheckerSlot:
    """A node's `Checker`. The listeners exist before the extension that fills it."""

    checker: Checker | None = None


@attrs.frozen(eq=False, repr=False)
class SignedTickets:
    """The signed tickets that one listener or path accepts."""

    _slot: CheckerSlot
    _issuers: Sequence[str]
    _is_only_source: bool  # there are no principals and no authenticator

    def takes(self, ticket: str) -> bool:
        checker = self._slot.checker
        return checker is not None and (self._is_only_source or checker.is_signed(ticket))

    def steps(self, ticket: str, realm: str) -> Steps:
        assert self._slot.checker is not None, "`takes` returned True"
        return self._slot.checker.steps(self._issuers, ticket, realm)

    def realms(self, ticket: str) -> Sequence[str]:
        checker = self._slot.checker
        return checker.realms(self._issuers, ticket) if checker is not None and self.takes(ticket) else ()

    def roles(self, authid: str, realm: str) -> Mapping[bytes, str]:
        checker = self._slot.checker
        return {} if checker is None else checker.roles(self._issuers, authid, realm)

    def fingerprints(self, digest: bytes) -> tuple[bytes, ...]:
        checker = self._slot.checker
        return () if checker is None else checker.fingerprints(self._issuers, digest)

    def refresh_keys(self, digest: bytes) -> bool:
        checker = self._slot.checker
        return checker is not None and checker.refresh_keys(self._issuers, digest)
