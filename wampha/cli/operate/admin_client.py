"""HTTP requests to a running node, through its monitoring port or its admin socket."""

from __future__ import annotations

import http.client
import socket
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from types import MappingProxyType
from typing import Any, Final, NamedTuple, cast
from urllib.parse import urlsplit

import click
import msgspec

from wampha.base.status import ClusterReport
from wampha.cli.client.forward_proxy import ForwardProxy, ProxyFailed, host_and_port, proxy_for
from wampha.cli.exit_status import CommandFailed, Exit
from wampha.cli.operate.operator_login import OperatorLogin
from wampha.names.urls import shown_url
from wampha.system.client_context import client_context
from wampha.transport.hosts import PROGRAM_HEADER

TIMEOUT_S: Final = 10.0  # a node itself waits up to 1 s for the other nodes
ANSWER_BYTES_MAX: Final = 32 * 1024 * 1024
_DEFAULT_PORTS: Final = {"http": 9180, "https": 443}
_REFUSALS: Final = (http.client.UNAUTHORIZED, http.client.FORBIDDEN, http.client.TOO_MANY_REQUESTS)


class NotListening(CommandFailed):
    """A request that failed because no process listens at its address."""


class _UnixConnection(http.client.HTTPConnection):
    def __init__(self, path: Path) -> None:
        super().__init__("localhost", timeout=TIMEOUT_S)
        self._path: Final = path

    def connect(self) -> None:
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(self.timeout)
        self.sock.connect(str(self._path))


def fetch_status(where: str | Path, login: OperatorLogin | None = None, path: str = "/status") -> ClusterReport:
    """Fetch the cluster's status, or the part at `path`, from the node at a URL or socket. Raises CommandFailed."""
    result = _send(where, "GET", path, login)
    name = where if isinstance(where, Path) else shown_url(where)
    failed = result.status in _REFUSALS or result.status >= http.client.INTERNAL_SERVER_ERROR
    if failed and result.headers["Server"] == "wampha":
        reason = result.body.decode(errors="replace").strip()
        raise CommandFailed(Exit.UNREACHABLE, f"the node at {name} returned HTTP {result.status}: {reason}")
    try:
        status: Any = msgspec.json.decode(result.body)
    except msgspec.DecodeError:
        status = None
    if result.status != http.client.OK or not isinstance(status, dict) or "nodes" not in status:
        raise CommandFailed(Exit.UNREACHABLE, f"{name} is not a wampha monitoring port; the default port is 9180")
    return cast("ClusterReport", status)


def _send(where: str | Path, method: str, request: str, login: OperatorLogin | None) -> _Response:
    """Send a request to a socket or URL. If the node asks for a login, log in and repeat the request."""
    if isinstance(where, Path):
        return _request(_UnixConnection(where), method, request, f"cannot reach a node at {where}", _SOCKET_ADVICE)
    login = login or OperatorLogin()
    if method == "GET" and not login.token and _parse_url(where)[0] == "http":
        result = _get_from_url(where, request)
    else:
        result = _send_directly(where, method, request, login)
    if result.status != http.client.UNAUTHORIZED:
        return result
    _log_in(where, login)
    return _send_directly(where, method, request, login)


def _parse_url(url: str) -> tuple[str, str, int]:
    """Return the scheme, host and port of a monitoring URL. Raises CommandFailed."""
    with suppress(ValueError):
        parts = urlsplit(url)
        if parts.scheme in _DEFAULT_PORTS and parts.hostname:
            return parts.scheme, parts.hostname, parts.port or _DEFAULT_PORTS[parts.scheme]
    raise CommandFailed(Exit.USAGE, f'"{shown_url(url)}" should be http://HOST:PORT or https://HOST:PORT')


def _log_in(url: str, login: OperatorLogin) -> None:
    """Log in at the monitoring URL, and store the token in `login`. Arrange a logout for the end of the command.

    Raises CommandFailed if the login fails, or if the password would go to another machine over plain HTTP.
    """
    from wampha.config.endpoints import is_loopback  # noqa: PLC0415 - slow

    scheme, host, _ = _parse_url(url)
    if scheme == "http" and not is_loopback(host):
        advice = "use https://, an SSH tunnel to 127.0.0.1, or the node's admin socket with -c FILE"
        raise CommandFailed(Exit.REFUSED, f"{shown_url(url)} needs a login, but HTTP exposes the password; {advice}")
    body = msgspec.json.encode(login.credentials())
    try:
        found = msgspec.json.decode(_text(_send_directly(url, "POST", "/login", login, body)), type=_LoggedIn)
    except msgspec.DecodeError:
        raise CommandFailed(Exit.FAILED, f"{shown_url(url)} answered the login with no token") from None

    def log_out() -> None:
        with suppress(CommandFailed):
            _send_directly(url, "POST", "/logout", login)

    if not login.token and (context := click.get_current_context(silent=True)):
        context.call_on_close(log_out)
    login.token = found.token
    login.is_confined = "confined_to" in found.operator


class _LoggedIn(msgspec.Struct):
    token: str
    operator: dict[str, Any] = {}


def _send_directly(url: str, method: str, request: str, login: OperatorLogin, body: bytes | None = None) -> _Response:
    """Send a request to a monitoring URL, with the token of `login` if it has one.

    Never use the HTTP proxy from the environment, because that proxy could read the password or token.
    """
    scheme, host, port = _parse_url(url)
    if scheme == "http":
        connection = http.client.HTTPConnection(host, port, timeout=TIMEOUT_S)
    else:
        try:
            context = client_context(cafile=login.ca)
        except OSError as error:
            raise CommandFailed(Exit.USAGE, f"--ca: cannot use {login.ca}: {error.strerror}") from None
        connection = http.client.HTTPSConnection(host, port, timeout=TIMEOUT_S, context=context)
    headers = {"Authorization": f"Bearer {login.token}"} if login.token else {}
    advice = _URL_ADVICE if scheme == "http" else "check --url, and --ca for a private certificate authority"
    failure = f"cannot reach a node at {shown_url(url)}"
    return _request(connection, method, request, failure, advice, headers=headers, body=body)


def _get_from_url(url: str, request: str) -> _Response:
    """Send a GET without a login to an http:// URL, through the forward proxy if the environment names one.

    If the proxy fails, try a direct connection.
    """
    _, host, port = _parse_url(url)
    try:
        proxy = proxy_for("http", host, port)
        if proxy is not None:
            return _get_through_proxy(proxy, url, host_and_port(host, port), request)
        failed = None
    except (ProxyFailed, CommandFailed) as failure:
        failed = failure
    try:  # connect directly: NO_PROXY may omit a host on the local network
        return _send_directly(url, "GET", request, OperatorLogin())
    except CommandFailed as direct:
        raise CommandFailed(direct.status, f"{failed}; without the proxy: {direct}") if failed else direct from None


def _get_through_proxy(proxy: ForwardProxy, url: str, target: str, request: str) -> _Response:
    connection_class = http.client.HTTPSConnection if proxy.encrypted else http.client.HTTPConnection
    connection = connection_class(proxy.host, proxy.port, timeout=TIMEOUT_S)
    failure = f"cannot reach {shown_url(url)} through {proxy}"
    result = _request(connection, "GET", f"http://{target}{request}", failure, _PROXY_ADVICE, headers=proxy.headers)
    if result.status not in (http.client.OK, http.client.NOT_FOUND, http.client.UNAUTHORIZED):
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
    "The node's log names its socket. Only root and the user who runs the node can open it"
)


def session_count(path: Path) -> int:
    """Return the number of sessions on the node with this admin socket, or 0 if the request fails."""
    try:
        status: Any = msgspec.json.decode(_request(_UnixConnection(path), "GET", "/status", "", "").body)
        return sum(int(node["sessions"]) for node in status["nodes"] if node["name"] == status["node"])
    except (CommandFailed, msgspec.DecodeError, KeyError, TypeError, ValueError):
        return 0


def fetch_list(
    where: str | Path,
    request: str,
    login: OperatorLogin | None = None,
    method: str = "GET",
    *,
    needs_login: bool = False,
) -> dict[str, Any]:
    """Fetch a list such as `/sessions` from a monitoring URL or an admin socket. Raises CommandFailed."""
    result = _send(where, method, request, login)
    name = where if isinstance(where, Path) else shown_url(where)
    is_served = result.status != http.client.NOT_FOUND or result.body.startswith((b"No node ", b"The queue "))
    if not is_served and isinstance(where, str) and not _has_operators(where, login):
        public = "`monitoring.show_clients: true` or " if method == "GET" and not needs_login else ""
        advice = f"use the node's monitoring port and set {public}`monitoring.auth`, or use -c FILE"
        raise CommandFailed(Exit.FAILED, f"{name} does not serve this list; {advice}")
    try:
        found: Any = msgspec.json.decode(_text(result))
    except msgspec.DecodeError:
        found = None
    if not isinstance(found, dict):
        raise CommandFailed(Exit.FAILED, f"the node at {name} sent a response that this version cannot read")
    return found


def _has_operators(url: str, login: OperatorLogin | None) -> bool:
    """Return True if the port has `monitoring.auth`. It then serves all lists."""
    try:
        described = msgspec.json.decode(_send(url, "GET", "/login", login).body)
    except (CommandFailed, msgspec.DecodeError):
        return False
    return isinstance(described, dict) and described.get("configured") is True


def admin_request(where: str | Path, request: str, login: OperatorLogin | None = None) -> str:
    """Send an action such as `/kill` to an admin socket or URL. Return the response's text, or raise CommandFailed."""
    result = _send(where, "POST", request, login)
    if isinstance(where, str) and result.body.startswith(b"This path does not exist"):
        advice = "add operators to its `monitoring.auth`, or use its admin socket with -c FILE"
        raise CommandFailed(Exit.FAILED, f"{shown_url(where)} is read-only; {advice}")
    return _text(result)


def _text(result: _Response) -> str:
    """Return the response's body as a string. Raises CommandFailed if the HTTP status is 400 or higher."""
    text = result.body.decode(errors="replace").strip()
    if result.status >= http.client.BAD_REQUEST:
        status = Exit.REFUSED if result.status in _REFUSALS else Exit.FAILED
        raise CommandFailed(status, text or f"the node returned HTTP {result.status}")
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
    body: bytes | None = None,
) -> _Response:
    """Send a request and close the connection. Return the response, whatever its HTTP status.

    If none arrives, raise CommandFailed. Its message begins with `failure` and, except after a timeout, ends with
    `advice`.
    """
    with closing(connection), _explained(failure, advice, TIMEOUT_S):
        kind = {"Content-Type": "application/json"} if body else {}
        connection.request(method, request, body, {**headers, **kind, PROGRAM_HEADER: "cli"})
        response = connection.getresponse()
        return _Response(response.status, response.headers, response.read(ANSWER_BYTES_MAX))


def open_stream(path: Path, request: str, timeout_s: float) -> http.client.HTTPResponse:
    """Send an action to an admin socket, and return the response before its body is read. Raises CommandFailed.

    `timeout_s` limits each wait for data. Closing the response closes the connection.
    """
    connection = _UnixConnection(path)
    connection.timeout = timeout_s
    with closing(connection), _explained(f"cannot reach a node at {path}", _SOCKET_ADVICE, timeout_s):
        connection.request("POST", request, None, {PROGRAM_HEADER: "cli"})
        response = http.client.HTTPResponse(connection.sock, method="POST")  # `getresponse` would close it too
        response.begin()
        return response


@contextmanager
def _explained(failure: str, advice: str, timeout_s: float) -> Iterator[None]:
    """Turn a failed request in the `with` block into CommandFailed."""
    try:
        yield
    except TimeoutError:
        raise CommandFailed(Exit.TIMEOUT, f"{failure}: no response within {timeout_s:g} s") from None
    except (OSError, UnicodeError) as error:  # UnicodeError means an invalid host name
        cause = getattr(error, "strerror", None) or str(error)
        kind = NotListening if isinstance(error, ConnectionRefusedError | FileNotFoundError) else CommandFailed
        raise kind(Exit.UNREACHABLE, f"{failure}: {cause[:1].lower()}{cause[1:]}; {advice}") from None
    except http.client.HTTPException as error:
        raise CommandFailed(Exit.UNREACHABLE, f"{failure}: the response is not HTTP ({error!r}); {advice}") from None
