"""Build the extra session details of realms that describe sessions as Crossbar does (`session_details`)."""

from __future__ import annotations

import re
from collections.abc import Mapping
from functools import lru_cache
from typing import Any, Final

from wampha.auth.steps import Grant, LoginRequest, portable_authextra
from wampha.messages.model import Options, TextMap
from wampha.names.peer import ClientAddress
from wampha.names.workers import node_of, number_of
from wampha.state.commands import Incarnation
from wampha.state.session_table import SessionRow

_AUTHEXTRA: Final = "authextra"
_HEADERS: Final = "http_headers_received"
# Headers that may hold secrets. Login proxies use their own names, such as X-Api-Key and X-Forwarded-Access-Token.
_SECRET_HEADERS: Final = re.compile("auth|cookie|credential|jwt|key|oidc|passw|secret|session|token")
_HANDSHAKE_HEADERS: Final = ("accept-encoding", "cache-control", "connection", "pragma", "sec-", "upgrade")
# Programs show `x_cb_pid` to distinguish routers. Our value changes with each incarnation, and is above every real
# Linux process id, so that a `kill` cannot hit another program.
_ABOVE_PROCESS_IDS: Final = 2**22
_FAKE_PROCESS_IDS: Final = 2**30


def welcome_authextra(authextra: Options, incarnation: Incarnation, peer: ClientAddress) -> Options:
    """Add the node's identity and the client's address to WELCOME's `authextra`."""
    added = TextMap(_router(incarnation), x_cb_peer=peer.endpoint)
    return {**authextra, **added} if authextra else added


@lru_cache(maxsize=1)
def _router(incarnation: Incarnation) -> Options:
    return {
        "x_cb_node": node_of(incarnation.name),
        "x_cb_worker": f"worker{number_of(incarnation.name):03}",
        "x_cb_pid": _ABOVE_PROCESS_IDS + incarnation.id % _FAKE_PROCESS_IDS,
    }


def added_details(grant: Grant, request: LoginRequest) -> dict[str, Any]:
    """Return the extra details that the meta API shows for a new session: its `authextra` and HTTP headers, if any."""
    added = {
        _AUTHEXTRA: portable_authextra(grant.authextra),
        **connection_details(request.connection.connection_details()),
    }
    return {name: value for name, value in added.items() if value}


def connection_details(transport: Mapping[str, Any]) -> dict[str, Any]:
    """Return the session detail with the client's HTTP headers, without secret and WebSocket handshake headers.

    If no header is left, the detail's value is None, which erases the headers of an earlier connection.
    """
    headers = {
        name: value
        for name, value in (transport.get(_HEADERS) or {}).items()
        if not _SECRET_HEADERS.search(name) and not name.startswith(_HANDSHAKE_HEADERS)
    }
    return {_HEADERS: portable_authextra(headers) or None}


def session_details(member: SessionRow) -> dict[str, Any]:
    """Build the details for `wamp.session.get` and `on_join`, with all keys that programs for Crossbar expect."""
    details = member.details()
    transport = {**details["transport"], _HEADERS: details.pop(_HEADERS, {})}
    return {"realm": member.realm, _AUTHEXTRA: {}, **details, "transport": transport}
