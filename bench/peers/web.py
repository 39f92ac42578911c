"""Compare the CPU time of static files and WSGI requests with Crossbar.io and 0.15.0.

A figure counts all processes of a server, so it includes Wampha's process for the WSGI program.
"""

from __future__ import annotations

import json
import random
import time
from collections.abc import Sequence
from contextlib import ExitStack, closing
from http import HTTPStatus
from http.client import HTTPConnection
from pathlib import Path
from typing import Final, NamedTuple

from bench.costs.starts import release_checkout
from bench.rig.command import Report, compared, new_parser, run_benchmark
from bench.rig.errors import BenchError
from bench.rig.process import Server, cpu_s, new_directory, on_cpu, pinning, running
from bench.rig.routers import Crossbar, Wampha

RELEASE: Final = "0.15.0"
_TIMEOUT_S: Final = 30.0
_CLIENTS: Final = (1, 8)
_FILES: Final = {"index.html": 2_000, "assets/js/app.js": 30_000}  # name -> bytes
_APPLICATION: Final = """
def application(environ, start_response):
    body = environ["wsgi.input"].read() or b"x" * int(environ["QUERY_STRING"])
    if environ["PATH_INFO"] == "/parts":
        start_response("200 OK", [("Content-Type", "text/html")])
        return [body] * 4
    start_response("200 OK", [("Content-Type", "text/html"), ("Content-Length", str(len(body)))])
    return [body]
"""
_HEADERS: Final = {  # as a browser sends them
    "User-Agent": "Mozilla/5.0 (X11; Linux x86_64; rv:140.0) Gecko/20100101 Firefox/140.0",
    "Accept": "*/*",
    "Accept-Language": "en-US,en;q=0.5",
    "Accept-Encoding": "gzip, deflate, br",
    "Referer": "http://example.com/",
    "Cookie": "session=0123456789abcdef",
}


class Case(NamedTuple):
    """A request, and the body of its response."""

    title: str
    path: str
    expected: bytes
    posted: bytes | None = None


def content(size: int) -> bytes:
    return random.Random(size).randbytes(size)


_CASES: Final = [
    *(Case(f"static file of {size // 1000} kB", f"/files/{name}", content(size)) for name, size in _FILES.items()),
    Case("WSGI, GET of 2 kB", "/app/page?2000", b"x" * 2000),
    Case("WSGI, POST of 5 kB", "/app/echo", content(5000), content(5000)),
    Case("WSGI, GET in four parts", "/app/parts?500", b"x" * 2000),
]


def write_site() -> Path:
    """Return a new directory with the application, and with the static files in `www`."""
    site = new_directory()
    (site / "bench_site.py").write_text(_APPLICATION)
    for name, size in _FILES.items():
        file = site / "www" / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_bytes(content(size))
    return site


def wampha_server(product: Wampha, site: Path) -> Server:
    node = product.node()
    node.settings["listeners"][0]["paths"] = [
        {"path": "/files", "type": "static", "directory": str(site / "www")},
        {"path": "/app", "type": "wsgi", "file": str(site / "bench_site.py")},
    ]
    return node


def crossbar_server(product: Crossbar, site: Path) -> Server:
    peer = product.node()
    file = peer.directory / "config.json"
    settings = json.loads(file.read_text())
    (worker,) = settings["workers"]
    worker["options"] = {"pythonpath": [str(site)]}
    paths = {
        "files": {"type": "static", "directory": str(site / "www")},
        "app": {"type": "wsgi", "module": "bench_site", "object": "application"},
    }
    worker["transports"][0]["web"] = {"paths": paths}
    file.write_text(json.dumps(settings))
    return peer


def ask_all(clients: Sequence[HTTPConnection], case: Case) -> None:
    """Send the request on each connection, and then read all responses. Raises BenchError for a wrong one."""
    for client in clients:
        client.request("GET" if case.posted is None else "POST", case.path, case.posted, _HEADERS)
    for client in clients:
        response = client.getresponse()
        body = response.read()
        if response.status != HTTPStatus.OK or body != case.expected:
            raise BenchError(f"{case.path} on port {client.port} gave status {response.status} and {body[:200]!r}.")


def measure(server: Server, case: Case, client_count: int, seconds: float) -> float:
    """Return the CPU time of all the server's processes for one request, in microseconds."""
    with ExitStack() as stack, on_cpu(pinning()[1]):
        clients = [
            stack.enter_context(closing(HTTPConnection("127.0.0.1", server.port, timeout=_TIMEOUT_S)))
            for _ in range(client_count)
        ]
        ask_all(clients, case)
        pids = server.pids()
        before_s = cpu_s(pids)
        ends_at = time.monotonic() + seconds
        requests = 0
        while not requests or time.monotonic() < ends_at:
            ask_all(clients, case)
            requests += client_count
        return (cpu_s(pids) - before_s) / requests * 1e6


def run(argv: Sequence[str], report: Report) -> int:
    parser = new_parser(__doc__)
    parser.add_argument("other", type=Path, nargs="?", help=f"another checkout, instead of {RELEASE}")
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--seconds", type=float, default=0.3, help="duration of one measurement")
    options = parser.parse_args(argv)
    site = write_site()
    crossbar = Crossbar()
    report.software.append(crossbar.version())
    other = Wampha(options.other or release_checkout(RELEASE))
    servers = [wampha_server(Wampha(), site), crossbar_server(crossbar, site), wampha_server(other, site)]
    with running(servers, pinned=True):
        for case in _CASES:
            for count in _CLIENTS:
                rounds = [
                    [measure(server, case, count, options.seconds) for server in servers] for _ in range(options.rounds)
                ]
                ours, theirs, earlier = zip(*rounds, strict=True)
                figure = report.add(f"{case.title}, {count} at a time, µs", ours, "Crossbar.io", theirs)
                figure.peers.append(compared("other checkout" if options.other else RELEASE, ours, earlier))
    return 0


if __name__ == "__main__":
    run_benchmark(run)
