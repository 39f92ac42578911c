"""What authenticators and authorizers are told of a client's connection: `TransportDetails` of Autobahn|Python.

Crossbar sends the same, and so do programs expect it that were written for it.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from autobahn.twisted.util import create_transport_details

from wampha.transport.forwarded_client import ForwardedClient


def connection_details(
    transport: Any,
    *,
    framing: str,
    serializer: str,
    subprotocol: str,
    headers: Mapping[str, str] | None,
    cookie: str | None,
    client: ForwardedClient | None = None,
) -> dict[str, Any]:
    """Those of a connected transport; `headers`: of the client's request, with names in lower case.

    `client`: as a proxy has told, which then has shown its own certificate, if any.
    """
    details: dict[str, Any] = create_transport_details(transport, is_server=True).marshal()
    if client is not None and client.encrypted is not None:
        details |= {"is_secure": client.encrypted, "peer_cert": None}
    details |= {
        "channel_framing": framing,
        "channel_serializer": serializer,
        "websocket_protocol": subprotocol,
        "websocket_extensions_in_use": [],
        "http_headers_received": None if headers is None else dict(headers),
        "http_headers_sent": None if headers is None else {},
        "http_cbtid": cookie,
        # Their names until 2022, which many programs use.
        "client_cert": details["peer_cert"],
        "cbtid": cookie,
        "protocol": subprotocol,
        "type": framing,
    }
    return details
