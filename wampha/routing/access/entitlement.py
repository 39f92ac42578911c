"""Subscriptions and registrations that depend on a permission, and end with it."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from wampha.errors import NotAuthorized, WampError
from wampha.routing.access.permissions import Permissions
from wampha.routing.sessions.session import Session


class Entitlement(NamedTuple):
    """A subscription or registration."""

    session: Session
    action: str  # "subscribe" or "register"
    match: str
    uri: str
    take: Callable[[WampError], None]  # take it away and tell the session, unless it has given it up meanwhile


def may_serve(session: Session, procedure: str) -> bool:
    """Return False if the role's permissions forbid the procedure, even if its registration is not revoked yet."""
    try:
        if isinstance(session.permissions, Permissions):  # an authorizer decides about whole registrations only
            session.permissions.require("register", procedure)
    except NotAuthorized:
        return False
    return True
