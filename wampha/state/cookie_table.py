"""Stores the replicated login cookies, with which browsers log in again. Only a digest of each cookie is kept.

Time is counted in periods of PERIOD_S, which a log command ends, instead of by a wall clock (P11). So all nodes expire
a cookie at the same log entry, and a node that joins later knows each cookie's age.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

import msgspec

from wampha.state.commands import Identity

PERIOD_S: Final = 10.0
IDENTITY_COOKIES_MAX: Final = 32  # per identity; one more evicts the oldest, whose browser must log in again
# The realm of a binding starts with this. A binding is a row that names the authenticator behind a cookie.
BINDING: Final = "authenticator "


class Cookie(msgspec.Struct, frozen=True, array_like=True, gc=False):
    digest: bytes
    identity: Identity
    ends: int  # the cookie is dropped when `Cookies.period` reaches this
    void: bool = False  # the user logged out, so the cookie is no longer accepted


class Cookies:
    """The login cookies by digest, oldest first. A logout makes its cookie the newest."""

    __slots__ = ("_by_digest", "_by_identity", "bindings", "period")

    def __init__(self) -> None:
        self.period = 0  # the number of periods that have ended
        self.bindings = 0  # the number of rows that are bindings
        self._by_digest: Final[dict[bytes, Cookie]] = {}
        self._by_identity: Final[dict[tuple[str, str], dict[bytes, None]]] = {}  # (realm, name) -> digests

    def get(self, digest: bytes) -> Cookie | None:
        return self._by_digest.get(digest)

    def identity(self, digest: bytes) -> Identity | None:
        """Return the identity that the cookie with this digest logs in, or None if it is unknown or logged out."""
        cookie = self._by_digest.get(digest)
        return None if cookie is None or cookie.void else cookie.identity

    def of(self, realm: str, name: str) -> tuple[bytes, ...]:
        """Return the digests of the cookies for this realm and authid, oldest first, including logged-out ones."""
        return tuple(self._by_identity.get((realm, name), ()))

    def oldest(self) -> Cookie:
        return next(iter(self._by_digest.values()))

    def __iter__(self) -> Iterator[Cookie]:
        return iter(self._by_digest.values())

    def __len__(self) -> int:
        return len(self._by_digest)

    # ---- only for `apply_cookies.py`, and for restoring a snapshot or journal

    def end_periods(self, count: int) -> None:
        """Advance the expiry clock by `count` periods of `PERIOD_S`, and drop the cookies that expire."""
        self.period += count
        for cookie in [cookie for cookie in self if cookie.ends <= self.period]:
            self.drop(cookie.digest)

    def put(self, cookie: Cookie) -> None:
        """Add a cookie as the newest one, replacing any cookie with the same digest."""
        self.drop(cookie.digest)
        self._by_digest[cookie.digest] = cookie
        self.bindings += cookie.identity.realm.startswith(BINDING)
        self._by_identity.setdefault(_key(cookie.identity), {})[cookie.digest] = None

    def drop(self, digest: bytes) -> None:
        cookie = self._by_digest.pop(digest, None)
        if cookie is None:
            return
        self.bindings -= cookie.identity.realm.startswith(BINDING)
        key = _key(cookie.identity)
        digests = self._by_identity[key]
        del digests[digest]
        if not digests:
            del self._by_identity[key]


def _key(identity: Identity) -> tuple[str, str]:
    return identity.realm, identity.name
