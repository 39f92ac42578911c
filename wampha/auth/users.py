"""Decide whether two logins are the same user (docs/reference/permissions.md, "The same user")."""

from __future__ import annotations

import enum
from typing import Final, NamedTuple

from wampha.auth import anonymous, cookie
from wampha.auth.dynamic import DYNAMIC
from wampha.auth.steps import Grant
from wampha.state.session_table import NAME_KIND, SessionRow

_UNDECIDED: Final = (DYNAMIC, cookie.METHOD)  # these providers give several kinds of names


class Name(enum.StrEnum):
    """A kind of authid. The values are stored in the replicated session table."""

    VERIFIED = "verified"  # the router has checked it, or an authenticator has assigned it
    UNVERIFIED = "claimed"  # the client chose it
    NONE = "none"  # a random or shared name of an anonymous client


class User(NamedTuple):
    """The identity behind a session."""

    authid: str
    role: str
    kind: Name
    is_anonymous: bool

    @staticmethod
    def of(grant: Grant) -> User:
        is_anonymous = grant.authmethod == anonymous.METHOD
        if is_anonymous and (grant.authprovider != DYNAMIC or _proved_name(grant) == anonymous.UNNAMED):
            return User(grant.authid, grant.authrole, Name.NONE, is_anonymous)
        return User(grant.authid, grant.authrole, Name.VERIFIED if grant.verified else Name.UNVERIFIED, is_anonymous)

    @staticmethod
    def of_holder(row: SessionRow) -> User:
        """Return the user of a key's holder."""
        stored = next((each for each in Name if each == row.more.get(NAME_KIND)), None)
        kind = stored or _implied(row.authmethod, row.authprovider) or Name.VERIFIED
        return User(row.authid, row.authrole, kind, row.authmethod == anonymous.METHOD)

    def is_same(self, other: User) -> bool:
        """Return True if each of the two may get what is meant for the other."""
        return (
            self.kind is other.kind
            and (self.kind is Name.NONE or self.authid == other.authid)
            and (self.kind is Name.VERIFIED or self.role == other.role)
        )

    def may_replace(self, holder: User) -> bool:
        """Return True if this user may end the holder's session by taking its key.

        Other users may do so only where a refusal would lock out a client whose login has changed.
        """
        if self.is_same(holder):
            return True
        if holder.kind is not Name.VERIFIED:
            return self.authid == holder.authid or (holder.kind is Name.NONE and self.role == holder.role)
        # Some authenticators invent a name for each anonymous login.
        return self.is_anonymous and holder.is_anonymous and self.kind is Name.VERIFIED and self.role == holder.role


def kind_to_store(grant: Grant) -> Name | None:
    """Return the kind of the login's name, or None if the session table already shows it."""
    user = User.of(grant)
    return None if user.kind is _implied(grant.authmethod, grant.authprovider) else user.kind


def _implied(method: str, provider: str) -> Name | None:
    if provider in _UNDECIDED:
        return None
    return Name.NONE if method == anonymous.METHOD else Name.VERIFIED


def _proved_name(grant: Grant) -> str:
    return "" if grant.proved is None else grant.proved.name
