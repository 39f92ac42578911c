"""What everybody may know of a session where a realm tells of sessions as Crossbar does (`session_details`)."""

from __future__ import annotations

import re
from collections.abc import Mapping
from functools import lru_cache
from typing import Any, Final

from wampha.auth.steps import Grant, LoginRequest, bounded
from wampha.messages.model import Options, TextMap
from wampha.names.workers import node_of, number_of
from wampha.state.commands import Owner
from wampha.state.session_table import SessionRow

_AUTHEXTRA: Final = "authextra"
_HEADERS: Final = "http_headers_received"
# Proxies and gateways that log users in have names of their own, such as X-Api-Key and X-Forwarded-Access-Token.
_OF_SECRETS: Final = re.compile("auth|cookie|credential|jwt|key|oidc|passw|secret|session|token")
_OF_THE_HANDSHAKE: Final = ("accept-encoding", "cache-control", "connection", "pragma", "sec-", "upgrade")
# Programs show the process id to tell routers apart. What is told instead is above any that Linux gives, so that nobody
# ends a process of another program by it, and differs from one start to the next.
_ABOVE_PROCESS_IDS: Final = 2**22
_STARTS: Final = 2**30


def welcoming(authextra: Options, owner: Owner, peer: str) -> Options:
    """`authextra` of WELCOME, which says who has answered; `peer`: see `Client.describe`."""
    added = TextMap(_router(owner), x_cb_peer=peer.partition(" ")[0])
    return {**authextra, **added} if authextra else added


@lru_cache(maxsize=1)
def _router(owner: Owner) -> Options:
    return {
        "x_cb_node": node_of(owner.name),
        "x_cb_worker": f"worker{number_of(owner.name):03}",
        "x_cb_pid": _ABOVE_PROCESS_IDS + owner.incarnation % _STARTS,
    }


def added_details(grant: Grant, claim: LoginRequest) -> dict[str, Any]:
    """What goes through the log beside what is told in any realm."""
    added = {_AUTHEXTRA: bounded(grant.authextra), **connection_details(claim.transport())}
    return {name: value for name, value in added.items() if value}


def connection_details(transport: Mapping[str, Any]) -> dict[str, Any]:
    """Return the added details that describe the connection; None removes those of an earlier connection."""
    of_the_client = {
        name: value
        for name, value in (transport.get(_HEADERS) or {}).items()
        if not _OF_SECRETS.search(name) and not name.startswith(_OF_THE_HANDSHAKE)
    }
    return {_HEADERS: bounded(of_the_client) or None}


def told(member: SessionRow) -> dict[str, Any]:
    """What `wamp.session.get` and `on_join` tell: programs made for Crossbar take it for granted that all is there."""
    details = member.details()
    transport = {**details["transport"], _HEADERS: details.pop(_HEADERS, {})}
    return {"realm": member.realm, _AUTHEXTRA: {}, **details, "transport": transport}
