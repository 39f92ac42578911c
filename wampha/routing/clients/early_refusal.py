"""Refuse a forbidden request by its header, before the node spends time on its large payload."""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace

from wampha.errors import WampError
from wampha.messages.model import Call, InvalidPayload, Publish
from wampha.names.uri import UriRules
from wampha.routing.sessions.relays import check_own_or_unreserved
from wampha.routing.sessions.session import Session


def early_refusal(session: Session, header: Any, uris: UriRules) -> InvalidPayload | None:
    """Return the refusal with which the broker or dealer would answer this header, if that is certain.

    This asks no authorizer. A later part of a progressive call needs no permission.
    """
    permissions = session.permissions.fixed
    if permissions is None:
        return None
    try:
        if type(header) is Publish:
            uris.check(header.topic)
            check_own_or_unreserved(session, header.topic)
            permissions.require("publish", header.topic)
        elif type(header) is Call and header.request not in session.calls:
            uris.check(header.procedure)
            permissions.require("call", header.procedure)
    except WampError as error:
        # The refusal may have to wait, so it keeps only the options that it needs.
        options = {name: header.options[name] for name in ("acknowledge", "progress") if name in header.options}
        return InvalidPayload(replace(header, options=options), error.without_frames(), is_unread=True)
    return None
