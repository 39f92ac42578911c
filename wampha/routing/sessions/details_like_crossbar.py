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
from wampha.state.session_updates import Transport

_AUTHEXTRA: Final = "authextra"
_HEADERS: Final = "http_headers_received"
# Headers that may hold secrets. Login proxies use their own names, such as X-Api-Key and X-Forwarded-Access-Token.
_SECRET_HEADERS: Final = re.compile("auth|cookie|credential|jwt|key|oidc|passw|secret|session|token")
_HANDSHAKE_HEADERS: Final = ("accept-encoding", "cache-control", "connection", "pragma", "sec-", "upgrade")
_FRAMINGS: Final = ("websocket", "rawsocket")  # Autobahn|Python cannot parse our other types as `channel_framing`
_SERIALIZERS: Final = ("json", "msgpack", "cbor")
_NOT_RESUMABLE: Final = {"resumed": False, "resumable": False, "resume_token": None}
# Programs show `x_cb_pid` to distinguish routers. Our value changes with each incarnation, and is above every real
# Linux process id, so that a `kill` cannot hit another program.
_ABOVE_PROCESS_IDS: Final = 2**22
_FAKE_PROCESS_IDS: Final = 2**30


def welcome_authextra(authextra: Options, incarnation: Incarnation, peer: ClientAddress) -> Options:
    """Add the node's identity and the client's address to WELCOME's `authextra`."""
    added = TextMap(_router(incarnation), x_cb_peer=peer.endpoint)
    return {**authextra, **added} if authextra else added


@lru_cache(maxsize=64)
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


def session_details(member: SessionRow, *, may_resume: bool) -> dict[str, Any]:
    """Build the details for `wamp.session.get` and `on_join`, with each of Crossbar's keys that follows from the row.

    Every node must give the same answer, so this omits whatever only the session's own node knows.
    docs/reference/meta-api.md lists those keys. `may_resume` is True if the realm has resumable sessions.
    """
    details = member.details()
    transport = {**details["transport"], **_derived_transport(member.transport), _HEADERS: details.pop(_HEADERS, {})}
    authextra = details.get(_AUTHEXTRA, {})
    if isinstance(authextra, dict):  # `modify_details` can store any value
        authextra = {**authextra, **_router(member.owner), "x_cb_peer": member.transport.peer}
    return {
        "realm": member.realm,
        "serializer": _serializer(member.transport),
        **({} if may_resume else _NOT_RESUMABLE),
        **details,
        _AUTHEXTRA: authextra,
        "transport": transport,
    }


def _serializer(transport: Transport) -> str | None:
    """Return the WAMP serializer, if any. An MQTT client's `protocol` is its version, which Autobahn|Python rejects."""
    return transport.protocol if transport.protocol in _SERIALIZERS else None


def _derived_transport(transport: Transport) -> dict[str, Any]:
    """Return the keys of Autobahn's `TransportDetails` that follow from the type and serializer of a transport."""
    is_wamp_socket = transport.type in _FRAMINGS
    return {
        "channel_framing": transport.type if is_wamp_socket else "null",
        "channel_serializer": _serializer(transport),
        "websocket_protocol": f"wamp.2.{transport.protocol}" if is_wamp_socket else None,
        "is_server": True,
        "own": None,  # as in Crossbar
    }
