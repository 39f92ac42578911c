"""Questions to a running node over HTTP: its monitoring port, or the socket by which its operator changes it."""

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
from wampha.cli.forward_proxy import ForwardProxy, ProxyFailed, proxy_for
from wampha.names.urls import shown_url
from wampha.observe.hosts import PROGRAM_HEADER

ANSWER_S: Final = 10.0  # a node waits one second for the others
ANSWER_BYTES_MAX: Final = 32 * 1024 * 1024


class _UnixConnection(http.client.HTTPConnection):
    """HTTP over a socket in the file system."""

    def __init__(self, path: Path) -> None:
        super().__init__("localhost", timeout=ANSWER_S)
        self._path: Final = path

    def connect(self) -> None:
        """Connect to the path."""
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(self.timeout)
        self.sock.connect(str(self._path))


def status_of(where: str | Path) -> dict[str, Any]:
    """The cluster as the node sees it that answers there: at a URL, or a socket. Raises CommandFailed."""
    if isinstance(where, Path):
        answer = _ask(_UnixConnection(where), "GET", "/status", f"no node at {where}", _NO_SOCKET)
    else:
        answer = _status_at(where)
    try:
        status: Any = msgspec.json.decode(answer.body)
    except msgspec.DecodeError:
        status = None
    if answer.status != http.client.OK or not isinstance(status, dict) or "nodes" not in status:
        raise CommandFailed(Exit.UNREACHABLE, f"what answers at {where} is no wampha node; its monitoring port is 9180")
    return status


def _status_at(url: str) -> _Answer:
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
            return _status_by(proxy, url, f"[{host}]:{port}" if ":" in host else f"{host}:{port}")
        failed = None
    except (ProxyFailed, CommandFailed) as failure:
        failed = failure
    try:  # not every host that is near stands in NO_PROXY
        connection = http.client.HTTPConnection(host, port, timeout=ANSWER_S)
        return _ask(connection, "GET", "/status", f"no node at {shown_url(url)}", _DEAD)
    except CommandFailed as directly:
        raise CommandFailed(directly.status, f"{failed}; and without it: {directly}") if failed else directly from None


def _status_by(proxy: ForwardProxy, url: str, place: str) -> _Answer:
    make = http.client.HTTPSConnection if proxy.encrypted else http.client.HTTPConnection
    nobody = f"{proxy} cannot be asked for {shown_url(url)}"
    answer = _ask(
        make(proxy.host, proxy.port, timeout=ANSWER_S),
        "GET",
        f"http://{place}/status",
        nobody,
        _NO_PROXY,
        headers=proxy.headers,
    )
    if answer.status not in (http.client.OK, http.client.NOT_FOUND):
        demand, location = (", ".join(answer.headers.get_all(name, [])) for name in ("proxy-authenticate", "location"))
        raise CommandFailed(
            Exit.UNREACHABLE, f"no node at {shown_url(url)}: {proxy.problem(answer.status, place, demand, location)}"
        )
    return answer


_NO_PROXY: Final = "see whether the variable is right, or name the host in NO_PROXY"
_DEAD: Final = "start it, or name another one by --url; a node listens at its monitoring.endpoint"
_NO_SOCKET: Final = (
    "start it, or say which one is meant: by -c FILE, its configuration, or by --socket PATH, the admin.sock in its "
    "node.run_dir; only the node's user may open that"
)


def sessions_at(path: Path) -> int:
    """How many sessions the node has whose socket this is; 0 if that cannot be learnt any more."""
    try:
        status: Any = msgspec.json.decode(_ask(_UnixConnection(path), "GET", "/status", "", "").body)
        return sum(int(node["sessions"]) for node in status["nodes"] if node["name"] == status["node"])
    except (CommandFailed, msgspec.DecodeError, KeyError, TypeError, ValueError):
        return 0


def listed(path: Path, request: str) -> dict[str, Any]:
    """What a node answers that is asked for a list by its socket, e.g. `/sessions`. Raises CommandFailed."""
    try:
        found: Any = msgspec.json.decode(told(path, request, "GET"))
    except msgspec.DecodeError:
        found = None
    if not isinstance(found, dict):
        raise CommandFailed(Exit.FAILED, f"the node at {path} answers in a form that this version does not know")
    return found


def told(path: Path, request: str, method: str = "POST") -> str:
    """What a node answers that is told something by its socket, e.g. `/drain`. Raises CommandFailed."""
    answer = _ask(_UnixConnection(path), method, request, f"no node at {path}", _NO_SOCKET)
    sentence = answer.body.decode(errors="replace").strip()
    if answer.status >= http.client.BAD_REQUEST:
        raise CommandFailed(Exit.FAILED, sentence or f"the node answered {answer.status}")
    return sentence


class _Answer(NamedTuple):
    status: int
    headers: http.client.HTTPMessage
    body: bytes


def _ask(
    connection: http.client.HTTPConnection,
    method: str,
    request: str,
    nobody: str,
    advice: str,
    *,
    headers: Mapping[str, str] = MappingProxyType({}),
) -> _Answer:
    try:
        connection.request(method, request, headers={**headers, PROGRAM_HEADER: "cli"})
        response = connection.getresponse()
        return _Answer(response.status, response.headers, response.read(ANSWER_BYTES_MAX))
    except TimeoutError:
        raise CommandFailed(Exit.TIMEOUT, f"{nobody} answers within {ANSWER_S:g} s") from None
    except (OSError, UnicodeError) as error:  # the latter for what cannot be the name of a host
        why = getattr(error, "strerror", None) or str(error)
        raise CommandFailed(Exit.UNREACHABLE, f"{nobody}: {why[:1].lower()}{why[1:]}; {advice}") from None
    except http.client.HTTPException as error:
        raise CommandFailed(Exit.UNREACHABLE, f"{nobody} that speaks HTTP: {error!r}; {advice}") from None
    finally:
        connection.close()
