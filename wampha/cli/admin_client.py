"""HTTP requests to a running node, through its monitoring port or its admin socket."""

from __future__ import annotations

import http.client
import socket
from collections.abc import Mapping
from pathlib import Path
from types import MappingProxyType
from typing import Any, Final, NamedTuple
from urllib.parse import urlsplit

import msgspec

from wampha.cli.exit_status import CommandFailed, Exit
from wampha.cli.forward_proxy import ForwardProxy, ProxyFailed, host_and_port, proxy_for
from wampha.names.urls import shown_url
from wampha.observe.hosts import PROGRAM_HEADER

TIMEOUT_S: Final = 10.0  # a node itself waits up to 1 s for the other nodes
ANSWER_BYTES_MAX: Final = 32 * 1024 * 1024


class _UnixConnection(http.client.HTTPConnection):
    def __init__(self, path: Path) -> None:
        super().__init__("localhost", timeout=TIMEOUT_S)
        self._path: Final = path

    def connect(self) -> None:
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(self.timeout)
        self.sock.connect(str(self._path))


def fetch_status(where: str | Path) -> dict[str, Any]:
    """Fetch the cluster's status from the node at a URL or Unix socket. Raises CommandFailed."""
    result = _get(where, "/status")
    try:
        status: Any = msgspec.json.decode(result.body)
    except msgspec.DecodeError:
        status = None
    if result.status != http.client.OK or not isinstance(status, dict) or "nodes" not in status:
        raise CommandFailed(Exit.UNREACHABLE, f"{where} is not a wampha monitoring port; the default port is 9180")
    return status


def _get(where: str | Path, request: str) -> _Response:
    if isinstance(where, Path):
        return _request(_UnixConnection(where), "GET", request, f"cannot reach a node at {where}", _SOCKET_ADVICE)
    return _get_from_url(where, request)


def _get_from_url(url: str, request: str) -> _Response:
    try:
        parts = urlsplit(url)
        host, port = parts.hostname, parts.port or 9180
    except ValueError:
        host, port, parts = None, 0, urlsplit("")
    if parts.scheme != "http" or not host:
        raise CommandFailed(Exit.USAGE, f'"{shown_url(url)}" should be http://HOST:PORT')
    try:
        proxy = proxy_for("http", host, port)
        if proxy is not None:
            return _get_through_proxy(proxy, url, host_and_port(host, port), request)
        failed = None
    except (ProxyFailed, CommandFailed) as failure:
        failed = failure
    try:  # connect directly: NO_PROXY may omit a host on the local network
        connection = http.client.HTTPConnection(host, port, timeout=TIMEOUT_S)
        return _request(connection, "GET", request, f"cannot reach a node at {shown_url(url)}", _URL_ADVICE)
    except CommandFailed as direct:
        raise CommandFailed(direct.status, f"{failed}; without the proxy: {direct}") if failed else direct from None


def _get_through_proxy(proxy: ForwardProxy, url: str, target: str, request: str) -> _Response:
    connection_class = http.client.HTTPSConnection if proxy.encrypted else http.client.HTTPConnection
    connection = connection_class(proxy.host, proxy.port, timeout=TIMEOUT_S)
    failure = f"cannot reach {shown_url(url)} through {proxy}"
    result = _request(connection, "GET", f"http://{target}{request}", failure, _PROXY_ADVICE, headers=proxy.headers)
    if result.status not in (http.client.OK, http.client.NOT_FOUND):
        challenge, location = (
            ", ".join(result.headers.get_all(name, [])) for name in ("proxy-authenticate", "location")
        )
        problem = proxy.problem(result.status, target, challenge, location)
        raise CommandFailed(Exit.UNREACHABLE, f"cannot reach a node at {shown_url(url)}: {problem}")
    return result


_PROXY_ADVICE: Final = "check that environment variable, or add the host to NO_PROXY"
_URL_ADVICE: Final = (
    "start the node, or set --url to its monitoring.endpoint (`wampha start` has one only with --monitoring)"
)
_SOCKET_ADVICE: Final = (
    "start the node, or select it with -c FILE (its configuration) or --socket PATH (admin.sock in its node.run_dir). "
    "Only the user who runs the node can open the socket"
)


def session_count(path: Path) -> int:
    """Return the number of sessions on the node with this admin socket, or 0 if the request fails."""
    try:
        status: Any = msgspec.json.decode(_request(_UnixConnection(path), "GET", "/status", "", "").body)
        return sum(int(node["sessions"]) for node in status["nodes"] if node["name"] == status["node"])
    except (CommandFailed, msgspec.DecodeError, KeyError, TypeError, ValueError):
        return 0


def fetch_list(where: str | Path, request: str) -> dict[str, Any]:
    """Fetch a list such as `/sessions` from a monitoring URL or an admin socket. Raises CommandFailed."""
    result = _get(where, request)
    name = where if isinstance(where, Path) else shown_url(where)
    if result.status == http.client.NOT_FOUND and isinstance(where, str):
        advice = "use the node's monitoring port and set `monitoring.show_clients: true`, or use -c FILE instead"
        raise CommandFailed(Exit.FAILED, f"{name} does not serve this list; {advice}")
    try:
        found: Any = msgspec.json.decode(_text(result))
    except msgspec.DecodeError:
        found = None
    if not isinstance(found, dict):
        raise CommandFailed(Exit.FAILED, f"the node at {name} sent a response that this version cannot read")
    return found


def admin_request(path: Path, request: str) -> str:
    """Send a request such as `/drain` to the admin socket and return the response's text. Raises CommandFailed."""
    return _text(_request(_UnixConnection(path), "POST", request, f"cannot reach a node at {path}", _SOCKET_ADVICE))


def _text(result: _Response) -> str:
    """Return the response's body. Raises CommandFailed for an error status."""
    text = result.body.decode(errors="replace").strip()
    if result.status >= http.client.BAD_REQUEST:
        raise CommandFailed(Exit.FAILED, text or f"the node returned HTTP {result.status}")
    return text


class _Response(NamedTuple):
    status: int
    headers: http.client.HTTPMessage
    body: bytes


def _request(
    connection: http.client.HTTPConnection,
    method: str,
    request: str,
    failure: str,
    advice: str,
    *,
    headers: Mapping[str, str] = MappingProxyType({}),
) -> _Response:
    """Send a request and close the connection. Raise CommandFailed if no HTTP response arrives; return any status."""
    try:
        connection.request(method, request, headers={**headers, PROGRAM_HEADER: "cli"})
        response = connection.getresponse()
        return _Response(response.status, response.headers, response.read(ANSWER_BYTES_MAX))
    except TimeoutError:
        raise CommandFailed(Exit.TIMEOUT, f"{failure}: no response within {TIMEOUT_S:g} s") from None
    except (OSError, UnicodeError) as error:  # UnicodeError means an invalid host name
        cause = getattr(error, "strerror", None) or str(error)
        raise CommandFailed(Exit.UNREACHABLE, f"{failure}: {cause[:1].lower()}{cause[1:]}; {advice}") from None
    except http.client.HTTPException as error:
        raise CommandFailed(Exit.UNREACHABLE, f"{failure}: the response is not HTTP ({error!r}); {advice}") from None
    finally:
        connection.close()
