"""A setting that several kinds of path share, or that a path can override, has its effect in each place."""

from __future__ import annotations

import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from twisted.internet.defer import Deferred

from tests.simulation.file_site import LISTENER, FileSite
from tests.support.wampclient import AnsweredError, ConnectionEndedError, Session
from wampha.extensions.web.child.programs import Program, Programs
from wampha.system.threads import Threads

PAGE = b"<!DOCTYPE html><title>A page</title>"
FILES = {"app.html": PAGE, "about": PAGE, "data.own": b"data", "app.js.gz": b"packed"}
ORIGIN = "Origin: https://app.example"
UPGRADE = (
    "Upgrade: websocket",
    "Connection: Upgrade",
    "Sec-WebSocket-Version: 13",
    "Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==",
    "Sec-WebSocket-Protocol: wamp.2.json",
)

Start = Callable[..., FileSite]


def with_paths(common: dict[str, Any], settings: dict[str, Any]) -> FileSite:
    """Return a node whose path `/plain` has only the common settings, and whose path `/own` has both kinds."""
    paths = [{"path": "plain", **common}, {"path": "own", **common, **settings}]
    return FileSite(listeners=[{**LISTENER, "paths": paths}])


# ---- files


def run_without_a_thread(pool: Threads, work: Callable[[], Any], done: Callable[[Any], None]) -> bool:
    pool._reactor.callLater(0, done, work())
    return True


@pytest.fixture(params=["static", "archive"])
def with_files(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Start:
    """Return a function that starts a node which serves `FILES`. A simulated node has no threads to read them."""
    monkeypatch.setattr(Threads, "run", run_without_a_thread)
    folder = tmp_path / "web"
    folder.mkdir()
    for name, content in FILES.items():
        (folder / name).write_bytes(content)
    if request.param == "static":
        source = {"directory": str(folder)}
    else:
        source = {"archive": shutil.make_archive(str(folder), "zip", folder)}
    return lambda **settings: with_paths({"type": request.param, **source}, settings)


def test_the_fallback_replaces_only_missing_files(with_files: Start) -> None:
    with with_files(fallback="app.html") as site:
        assert site.http("GET /plain/missing").status == 404
        assert site.http("GET /own/missing").body == PAGE
        assert site.http("GET /own/data.own").body == b"data"


def test_a_directory_is_listed_only_on_request(with_files: Start) -> None:
    with with_files(listing=True) as site:
        assert site.http("GET /plain/").status == 404
        assert b"data.own" in site.http("GET /own/").body


@pytest.mark.parametrize(
    ("settings", "file", "header", "plain", "own"),
    [
        ({"cache_s": 60}, "app.html", "cache-control", "no-cache", "public, max-age=60"),
        ({"guess_types": True}, "about", "content-type", "application/octet-stream", "text/html"),
        ({"content_types": {".own": "a/own"}}, "data.own", "content-type", "application/octet-stream", "a/own"),
        ({"gzip_encoding": False}, "app.js.gz", "content-encoding", "gzip", ""),
    ],
    ids=["cache_s", "guess_types", "content_types", "gzip_encoding"],
)
def test_a_setting_changes_a_files_header(
    with_files: Start, *, settings: dict[str, Any], file: str, header: str, plain: str, own: str
) -> None:
    with with_files(**settings) as site:
        responses = [site.http(f"GET /{path}/{file}") for path in ("plain", "own")]
        assert [each.status for each in responses] == [200, 200]
        assert [each.headers.get(header, "").partition(";")[0] for each in responses] == [plain, own]


def check_cross_origin(start: Start, file: str) -> None:
    with start(cross_origin=True) as site:
        assert "access-control-allow-origin" not in site.http(f"GET /plain{file}", ORIGIN).headers
        headers = site.http(f"GET /own{file}", ORIGIN).headers
        assert headers["access-control-allow-origin"] == "*"
        assert "access-control-allow-credentials" not in headers
    with start(cross_origin=True, cross_origin_credentials=True) as site:
        headers = site.http(f"GET /own{file}", ORIGIN).headers
        assert headers["access-control-allow-origin"] == "https://app.example"
        assert headers["access-control-allow-credentials"] == "true"


def test_other_origins_read_a_file_only_on_request(with_files: Start) -> None:
    check_cross_origin(with_files, "/app.html")


def test_other_origins_read_a_json_document_only_on_request() -> None:
    check_cross_origin(lambda **settings: with_paths({"type": "json", "value": 1}, settings), "")


# ---- programs


@pytest.fixture(
    params=[{"type": "wsgi", "module": "site"}, {"type": "resource", "class": "site.Page"}], ids=["wsgi", "resource"]
)
def with_programs(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Start:
    """Return a function that starts a node whose programs never answer. A simulated node starts no process."""
    monkeypatch.setattr(Programs, "start", lambda _: None)
    monkeypatch.setattr(Program, "connect", lambda *_: Deferred())
    return lambda **settings: with_paths({**request.param, "timeout_s": 3}, settings)


def test_each_program_has_its_own_timeout(with_programs: Start) -> None:
    with with_programs(timeout_s=1) as site:
        for path, timeout_s in (("plain", 3), ("own", 1)):
            began = site.timeline.time
            assert site.http(f"GET /{path}").status == 504
            assert site.timeline.time - began == pytest.approx(timeout_s, abs=0.5)


def test_each_program_has_its_own_limit_for_bodies(with_programs: Start) -> None:
    with with_programs(body_bytes_max=1024) as site:
        assert [site.http(f"POST /{path}", body=bytes(1500)).status for path in ("plain", "own")] == [504, 413]


def test_each_program_has_its_own_limit_for_requests(with_programs: Start) -> None:
    with with_programs(requests_max=1) as site:
        for path, status in (("plain", 504), ("own", 503)):
            site.line().sendall(f"GET /{path} HTTP/1.1\r\nHost: v0\r\n\r\n".encode())
            assert site.http(f"GET /{path}").status == status


# ---- long-poll


@pytest.fixture(params=["listener", "path"])
def with_longpoll(request: pytest.FixtureRequest) -> Start:
    """Return a function that starts a node with the defaults on port 8080, and with its arguments on port 8081."""

    def start(**settings: Any) -> FileSite:
        path = {"path": "lp", "type": "longpoll"}
        own = {"paths": [path | settings]} if request.param == "path" else {"paths": [path], **settings}
        return FileSite(listeners=[{**LISTENER, "paths": [path]}, {**LISTENER, "endpoint": "tcp:8081", **own}])

    return start


def statuses_of_opening(site: FileSite, *headers: str, size: int = 0) -> list[int]:
    body = b'{"protocols": ["wamp.2.json"]}'.ljust(size)
    return [site.http("POST /lp/open", *headers, body=body, port=port).status for port in (8080, 8081)]


def test_only_the_listed_origins_may_poll(with_longpoll: Start) -> None:
    with with_longpoll(origins=["https://app.example"]) as site:
        assert statuses_of_opening(site, ORIGIN) == [403, 200]


def test_long_poll_has_its_own_limit_for_messages(with_longpoll: Start) -> None:
    with with_longpoll(limits={"message_bytes_max": 512}) as site:
        assert statuses_of_opening(site, size=500) == [200, 200]
        assert statuses_of_opening(site, size=600) == [200, 413]


# ---- WebSocket


@pytest.fixture(params=["listener", "path"])
def with_websocket(request: pytest.FixtureRequest) -> Start:
    """Return a function that starts a node with the defaults on port 8080, and with its arguments on port 8081."""

    def start(**settings: Any) -> FileSite:
        if request.param == "path":
            settings = {"paths": [{"path": "/", "type": "websocket", **settings}]}
        return FileSite(listeners=[LISTENER, {**LISTENER, "endpoint": "tcp:8081", **settings}])

    return start


def test_only_the_listed_origins_may_connect(with_websocket: Start) -> None:
    with with_websocket(origins=["https://app.example"]) as site:
        assert site.http("GET /ws", *UPGRADE, ORIGIN, port=8081).status == 101
        assert site.http("GET /ws", *UPGRADE, "Origin: https://other.example", port=8081).status >= 400


def test_a_connection_has_its_own_login(with_websocket: Start) -> None:
    with with_websocket(auth={"anonymous": {"role": "user", "authid": "guest"}}) as site:
        names = [Session(port, connected=site.line(port=port)).welcome["authid"] for port in (8080, 8081)]
        assert [name == "guest" for name in names] == [False, True]


def test_compression_is_accepted_only_on_request(with_websocket: Start) -> None:
    offer = "Sec-WebSocket-Extensions: permessage-deflate"
    with with_websocket(compression=True) as site:
        responses = [site.http("GET /ws", *UPGRADE, offer, port=port) for port in (8080, 8081)]
        assert ["sec-websocket-extensions" in each.headers for each in responses] == [False, True]


def test_a_plain_request_gets_the_configured_status(with_websocket: Start) -> None:
    with with_websocket(get_status=200) as site:
        assert [site.http("GET /ws", port=port).status for port in (8080, 8081)] == [426, 200]


def test_a_connection_has_its_own_limit_for_messages(with_websocket: Start) -> None:
    with with_websocket(limits={"message_bytes_max": 4096}) as site:
        Session(8080, connected=site.line()).publish("a", ["x" * 5000])
        limited = Session(8081, connected=site.line(port=8081))
        limited.publish("a", ["x" * 3000])
        with pytest.raises((AnsweredError, ConnectionEndedError)):
            limited.publish("a", ["x" * 5000])


@pytest.mark.parametrize(("interval_s", "timeout_s"), [(1, 4), (4, 4), (4, 1)])
def test_a_connection_has_its_own_heartbeat(with_websocket: Start, interval_s: int, timeout_s: int) -> None:
    limits = {"ping_interval_s": interval_s, "ping_timeout_s": timeout_s, "busy_timeout_s": 0}
    with with_websocket(limits=limits) as site:
        plain = site.line()
        own = site.line(port=8081)
        for line in (plain, own):
            Session(0, connected=line)  # a blocking client answers no ping while the test does not read
        began = site.timeline.time
        assert site.run(10, lambda: own.is_closed)
        assert site.timeline.time - began == pytest.approx(interval_s + timeout_s, abs=1.3)
        assert not plain.is_closed
