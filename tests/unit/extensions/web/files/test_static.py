"""Serving a directory: content types, caching, ranges and hidden files."""

from __future__ import annotations

import errno
import gzip
import io
import os
import socket
from collections.abc import Callable
from pathlib import Path
from typing import Any
from zipfile import ZIP_DEFLATED, ZipFile

import pytest
from twisted.logger import capturedLogs

from tests.support.website import Website, write_files
from wampha.config.private_files import PrivateFiles
from wampha.extensions.web.files import public as files
from wampha.extensions.web.files import static


def site(folder: Path, **settings: Any) -> Website:
    return Website({"path": "/", "type": "static", "directory": str(folder), **settings})


@pytest.fixture(params=["static", "archive"])
def section(request: pytest.FixtureRequest, tmp_path: Path) -> dict[str, Any]:
    """Return a path of each type, with the same files."""
    packed = gzip.compress(b"code")
    contents = {
        "a.txt": b"abcdefghij",
        "empty.txt": b"",
        "shop/index.html": b"shop",
        "upload": b"GIF89a<script>run()</script>",
        "big.bin": bytes(range(251)) * 999,
    }
    contents |= {"about": b"\n<!DOCTYPE html><p>", "lib": b"run()", "a.js.gz": packed, "a.tar.gz": packed}
    (tmp_path / "shop").mkdir()
    with ZipFile(tmp_path / "a.zip", "w", ZIP_DEFLATED) as archive:
        for name, content in contents.items():
            archive.writestr(name, content)
            (tmp_path / name).write_bytes(content)
    place = {"directory": str(tmp_path)} if request.param == "static" else {"archive": str(tmp_path / "a.zip")}
    return {"path": "/", "type": request.param, **place}


class HeldPool:
    """A thread pool whose tasks wait for `release`."""

    def __init__(self) -> None:
        self.tasks: list[tuple[Callable[[], Any], Callable[[Any], None]]] = []

    def run(self, work: Callable[[], Any], done: Callable[[Any], None]) -> bool:
        self.tasks.append((work, done))
        return True

    def step(self) -> None:
        work, done = self.tasks.pop(0)
        done(work())


class SlowWebsite(Website):
    def __init__(self, *paths: dict[str, Any]) -> None:
        self.pools: list[HeldPool] = []
        super().__init__(*paths)
        self.release()

    def new_thread_pool(self) -> Any:
        self.pools.append(HeldPool())
        return self.pools[-1]

    def release(self, first: int = 0) -> None:
        """Run the tasks of all pools from number `first` on."""
        self.bench.turn()
        for pool in self.pools[first:]:
            while pool.tasks:
                pool.step()

    def get(self, path: str) -> Any:
        browser = self.connect()
        browser.send(f"GET {path} HTTP/1.1\r\nHost: a\r\n\r\n".encode())
        return browser


@pytest.mark.limit("_DISK_TASKS_MAX")  # further tasks wait; HTTP 503 if the disk hangs
def test_a_hanging_disk_stops_only_its_path(section: dict[str, Any], tmp_path: Path) -> None:
    website = SlowWebsite(section, {"path": "/other", "type": "static", "directory": str(tmp_path)})
    waiting = [website.get("/a.txt") for _ in range(40)]
    assert len(website.pools[0].tasks) == 32
    website.bench.pass_time(11)
    assert website.ask("/a.txt").body == b"The disk for this path does not respond. Try again later.\n"
    other = website.get("/other/a.txt")
    website.release(first=-1)
    assert other.answer().body == b"abcdefghij"
    assert not any(browser.taken() for browser in waiting)
    waiting.pop(0).lose()
    waiting.pop().lose()
    website.release()
    waiting.append(website.get("/a.txt"))
    website.release()
    assert {browser.answer().body for browser in waiting} == {b"abcdefghij"}
    assert sum(iter(website.descriptors.take, False)) == website.descriptors.clients_max


def test_the_event_loop_does_not_wait_for_the_disk(section: dict[str, Any], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(static, "_NO_WAIT", None)
    website = SlowWebsite({**section, "listing": True})
    with monkeypatch.context() as disk:
        for name in ("stat", "lstat", "fstat", "pread", "scandir"):
            disk.delattr(os, name)
        browsers = [website.get(path) for path in ("/big.bin", "/about", "/")]
    while website.pools[0].tasks:
        work, done = website.pools[0].tasks.pop(0)
        result = work()
        with monkeypatch.context() as disk:
            for name in ("stat", "lstat", "fstat", "pread", "scandir"):
                disk.delattr(os, name)
            done(result)
    answers = [browser.answer() for browser in browsers]
    assert [answer.status for answer in answers] == [200] * 3
    assert answers[0].body == bytes(range(251)) * 999


def test_a_small_file_needs_one_task_and_keeps_no_descriptor(tmp_path: Path) -> None:
    website = SlowWebsite({"path": "/", "type": "static", "directory": str(write_files(tmp_path, a__txt="a"))})
    browser = website.get("/a.txt")
    work, done = website.pools[0].tasks.pop()
    found = work()
    assert isinstance(found.opened.file, io.BytesIO)
    done(found)
    assert not website.pools[0].tasks
    assert browser.answer().body == b"a"


def test_a_file_stays_open_until_its_thread_has_read(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    opened: list[io.FileIO] = []
    monkeypatch.setattr(files, "open", lambda *given: opened.append(io.FileIO(*given)) or opened[-1], raising=False)
    write_files(tmp_path, a__txt="a" * 100_000)
    website = SlowWebsite({"path": "/", "type": "static", "directory": str(tmp_path)})
    browser = website.get("/a.txt")
    website.pools[0].step()
    browser.lose()
    assert not opened[0].closed
    website.release()
    assert all(each.closed for each in opened)


def test_a_false_precondition_gets_412(section: dict[str, Any]) -> None:
    browser = Website(section).connect()
    first = browser.ask("/a.txt").headers
    tag, old = first["etag"], "Sun, 06 Nov 1994 08:49:37 GMT"
    for status, conditions in (
        (412, {"if_match": '"other"'}),
        (412, {"if_match": f"W/{tag}"}),
        (412, {"if_unmodified_since": old, "if_none_match": tag}),
        (206, {"if_match": f'"other", {tag}', "if_unmodified_since": old}),
        (206, {"if_match": "*"}),
        (206, {"if_unmodified_since": first["last-modified"]}),
        (206, {"if_unmodified_since": "yesterday"}),
    ):
        assert browser.ask("/a.txt", range="bytes=1-", **conditions).status == status, conditions


def test_head_and_an_empty_file_ignore_a_range(section: dict[str, Any]) -> None:
    website = Website(section)
    head = website.ask("/a.txt", "HEAD", range="bytes=0-1")
    assert (head.status, head.headers["content-length"]) == (200, "10")
    assert [website.ask("/empty.txt", range=f"bytes={each}").status for each in ("-5", "-0", "0-")] == [200, 416, 416]


def test_the_redirect_to_a_directory_keeps_the_query(section: dict[str, Any]) -> None:
    assert Website(section).ask("/shop?a=%2F/b?c").headers["location"] == "./shop/?a=%2F/b?c"


def test_cors_headers_are_on_all_responses(section: dict[str, Any]) -> None:
    page = {"origin": "https://page.example", "access_control_request_headers": "x-own"}
    requests = [("/a.txt", "GET"), ("/shop", "GET"), ("/missing", "GET"), ("/a.txt", "PUT"), ("/a.txt", "OPTIONS")]
    for settings, origin, credentials in (
        ({}, None, None),
        ({"cross_origin": True}, "*", None),
        ({"cross_origin": True, "cross_origin_credentials": True}, page["origin"], "true"),
    ):
        website = Website(section | settings)
        answers = [website.ask(path, method, b"", **page) for path, method in requests]
        assert [answer.status for answer in answers] == [200, 301, 404, 405, 200 if origin else 405]
        assert {answer.headers.get("access-control-allow-origin") for answer in answers} == {origin}
        assert {answer.headers.get("access-control-allow-credentials") for answer in answers} == {credentials}
    assert "Content-Range, ETag" in answers[0].headers["access-control-expose-headers"]
    assert answers[-1].headers["access-control-allow-headers"] == "x-own"
    assert website.ask("/a.txt").headers["vary"].startswith("Origin")
    assert "access-control-allow-credentials" not in website.ask("/a.txt", origin="null").headers


def test_compressed_scripts_and_files_without_an_extension_work_in_a_browser(section: dict[str, Any]) -> None:
    def described(path: str, **settings: Any) -> tuple[str, bool]:
        headers = Website(section | settings).ask(path).headers
        return headers["content-type"].partition(";")[0], "x-content-type-options" in headers

    binary = "application/octet-stream"
    assert described("/about", guess_types=True) == ("text/html", True)
    assert described("/lib", guess_types=True) == (binary, False)
    assert described("/upload", guess_types=True) == (binary, False), "a binary file never becomes a page"
    assert described("/about") == described("/lib") == (binary, True), "an upload never becomes a page by default"
    assert described("/about", guess_types=True, content_types={"": binary}) == described("/a.tar.gz") == (binary, True)
    assert described("/a.js.gz") == ("text/javascript", True)
    script = Website(section).ask("/a.js.gz", accept_encoding="gzip")
    assert (script.headers["content-encoding"], gzip.decompress(script.body)) == ("gzip", b"code")
    assert "content-encoding" not in Website(section).ask("/a.tar.gz").headers
    assert "content-encoding" not in Website(section | {"gzip_encoding": False}).ask("/a.js.gz").headers
    assert described("/a.js.gz", gzip_encoding=False) == (binary, True)
    assert "content-encoding" not in Website(section | {"content_types": {".gz": binary}}).ask("/a.js.gz").headers


def test_a_file_has_its_content_type_and_a_directory_its_index(tmp_path: Path) -> None:
    write_files(tmp_path, index__html="<p>ä</p>", app__js="1", photo__JPG="2", data__bin="3", model__glb="4")
    write_files(tmp_path / "docs", index__html="docs") if (tmp_path / "docs").mkdir() is None else None
    browser = site(tmp_path, content_types={".glb": "model/gltf-binary"}).connect()
    types = {name: browser.ask(f"/{name}").headers["content-type"] for name in ("", "app.js", "photo.JPG", "data.bin")}
    assert types == {
        "": "text/html; charset=utf-8",
        "app.js": "text/javascript; charset=utf-8",
        "photo.JPG": "image/jpeg",
        "data.bin": "application/octet-stream",
    }
    assert browser.ask("/model.glb").headers["content-type"] == "model/gltf-binary"
    assert browser.ask("/").body.decode() == "<p>ä</p>"
    moved = browser.ask("/docs")
    assert (moved.status, moved.headers["location"]) == (301, "./docs/")
    assert browser.ask("/docs/").body == b"docs"
    head = browser.ask("/docs/", "HEAD")
    assert (head.status, head.headers["content-length"], head.body) == (200, "4", b"")
    refused = browser.ask("/", "DELETE")
    assert (refused.status, refused.headers["allow"]) == (405, "GET, HEAD")


def test_a_cached_file_gets_304(tmp_path: Path) -> None:
    write_files(tmp_path, a__css="a { color: red }")
    browser = site(tmp_path).connect()
    first = browser.ask("/a.css")
    assert first.headers["cache-control"] == "no-cache"
    for known in (
        {"if_none_match": f'"x", W/{first.headers["etag"]}'},
        {"if_modified_since": first.headers["last-modified"]},
    ):
        again = browser.ask("/a.css", **known)
        assert (again.status, again.body, again.headers["etag"]) == (304, b"", first.headers["etag"])
    os.utime(tmp_path / "a.css", (2e9, 2e9))
    assert browser.ask("/a.css", if_none_match=first.headers["etag"]).status == 200
    assert site(tmp_path, cache_s=60).ask("/a.css").headers["cache-control"] == "public, max-age=60"


@pytest.mark.parametrize(
    ("asked", "status", "body", "told"),
    [
        ("bytes=2-4", 206, b"cde", "bytes 2-4/10"),
        ("bytes=7-", 206, b"hij", "bytes 7-9/10"),
        ("bytes=-3", 206, b"hij", "bytes 7-9/10"),
        ("bytes=-30", 206, b"abcdefghij", "bytes 0-9/10"),
        ("bytes=8-99", 206, b"ij", "bytes 8-9/10"),
        ("bytes=10-", 416, b"", "bytes */10"),
        ("bytes=4-2", 200, b"abcdefghij", None),
        ("bytes=0-1,3-4", 200, b"abcdefghij", None),
        ("lines=1-2", 200, b"abcdefghij", None),
    ],
)
def test_range_requests(tmp_path: Path, asked: str, status: int, body: bytes, told: str | None) -> None:
    write_files(tmp_path, a__txt="abcdefghij")
    answer = site(tmp_path).ask("/a.txt", range=asked)
    assert (answer.status, answer.body, answer.headers.get("content-range")) == (status, body, told)


@pytest.mark.parametrize("date", ["", "yesterday", "\xe9", "Sun, 99 Foo 1994 08:49:37 GMT"])
def test_an_invalid_date_is_ignored(tmp_path: Path, date: str) -> None:
    write_files(tmp_path, a__txt="a")
    assert site(tmp_path).ask("/a.txt", if_modified_since=date).body == b"a"


def test_if_range_prevents_mixing_two_versions(tmp_path: Path) -> None:
    write_files(tmp_path, a__txt="abcdefghij")
    browser = site(tmp_path).connect()
    tag = browser.ask("/a.txt").headers["etag"]
    assert browser.ask("/a.txt", range="bytes=0-1", if_range=tag).body == b"ab"
    assert browser.ask("/a.txt", range="bytes=0-1", if_range='"other"').body == b"abcdefghij"


def test_hidden_and_private_files_are_not_served(tmp_path: Path) -> None:
    """Each of these files exists, but gets the same response as a missing file."""
    root, beside = tmp_path / "www", tmp_path / "beside"
    for folder in (root, beside, root / ".git", root / ".well-known", root / "sub"):
        folder.mkdir()
    write_files(root, __env="s", config__yaml="s", node__key="s", CERT__PEM="s", open__txt="open")
    write_files(root / ".git", config="s")
    write_files(root / ".well-known", security__txt="contact")
    write_files(beside, secret__txt="s")
    (root / "link.txt").symlink_to(beside / "secret.txt")
    (root / "out").symlink_to(beside)
    (root / "dots").symlink_to(root / ".git")
    os.link(root / "config.yaml", root / "copy.txt")  # the same file under another name
    (root / "sub" / "fine").symlink_to(root / "open.txt")
    os.mkfifo(root / "pipe")
    with socket.socket(socket.AF_UNIX) as listening:
        listening.bind(str(root / "node.sock"))
        website = site(root, listing=True)
        website.private = PrivateFiles.named([root / "config.yaml"])
        browser = website.connect()
        hidden = (
            "/.env", "/config.yaml", "/copy.txt", "/node.key", "/CERT.PEM", "/.git/config", "/%2Egit/config",
            "/dots/config", "/link.txt", "/out/secret.txt", "/sub/../.env", "//etc/passwd", "/pipe", "/node.sock",
            "/a" * 200, "/" * 200, "/open.txt%00", "/open.txt/", "/%ff", f"/{beside}/secret.txt",
        )  # fmt: skip
        answers = {path: browser.ask(path) for path in hidden}
        assert {path for path, answer in answers.items() if answer.status != 404} == set()
        assert {answer.body for answer in answers.values()} == {b"File not found.\n"}
        above = ("/../beside/secret.txt", "/%2e%2e/beside/secret.txt", "/..%2fbeside%2fsecret.txt", "/sub/../../beside")
        assert {website.ask(path).status for path in above} == {400}
        listed = browser.ask("/").body.decode()
    assert [line.split('"')[1] for line in listed.splitlines() if "<li>" in line] == [
        "./.well-known/",
        "./open.txt",
        "./sub/",
    ]
    assert browser.ask("/open.txt").body == browser.ask("/sub/fine").body == b"open"
    assert browser.ask("/.well-known/security.txt").body == b"contact"


def test_an_unchanged_file_is_checked_once_per_second(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    checked = []
    monkeypatch.setattr(files.PrivateFilter, "hides", lambda _, path, __: checked.append(path))
    website = site(write_files(tmp_path, a__txt="a"))
    for expected in (1, 2):
        assert [website.ask("/a.txt").body for _ in range(3)] == [b"a"] * 3
        assert len(checked) == expected
        website.bench.clock.advance(1)


def test_a_change_between_two_requests_shows_at_once(tmp_path: Path) -> None:
    website = site(tmp_path)
    for content in ("one", "two", "longer", ""):
        write_files(tmp_path, a__txt=content)
        assert website.ask("/a.txt").body == content.encode()
    write_files(tmp_path, a__txt="wampha backup 1\n")
    assert website.ask("/a.txt").status == 404


@pytest.mark.parametrize("link", [os.symlink, os.link])
def test_a_file_that_becomes_a_link_to_a_secret_is_private_at_once(tmp_path: Path, link: Any) -> None:
    website = site(write_files(tmp_path, a__txt="public", config__yaml="secret"))
    website.private = PrivateFiles.named([tmp_path / "config.yaml"])
    assert website.ask("/a.txt").body == b"public"
    (tmp_path / "a.txt").unlink()
    link(tmp_path / "config.yaml", tmp_path / "a.txt")
    assert website.ask("/a.txt").status == 404


@pytest.mark.parametrize(("target", "status"), [("config.yaml", 404), ("b.txt", 200)])
@pytest.mark.parametrize("link", [os.symlink, os.link])
def test_a_file_that_is_replaced_after_its_check_is_checked_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, link: Any, target: str, status: int
) -> None:
    website = site(write_files(tmp_path, a__txt="former", b__txt="public", config__yaml="secret"))
    website.private = PrivateFiles.named([tmp_path / "config.yaml"])

    def replace_and_open(source: files.PublicFiles, entry: files.Entry, *, gzip: bool) -> files.OpenFile:
        monkeypatch.undo()
        (tmp_path / "a.txt").unlink()
        link(tmp_path / target, tmp_path / "a.txt")
        return source.open(entry, gzip=gzip)

    monkeypatch.setattr(files.PublicFiles, "open", replace_and_open)
    answer = website.ask("/a.txt")
    assert (answer.status, answer.body == b"public") == (status, status == 200)


@pytest.mark.parametrize("leaves_link", [False, True])
def test_an_unchanged_file_is_followed_when_its_directory_moves(tmp_path: Path, leaves_link: bool) -> None:
    for name, content in (("first", "public"), ("private", "secret")):
        (tmp_path / name).mkdir()
        write_files(tmp_path / name, a__txt=content)
    current = tmp_path / "current"
    current.symlink_to("first")
    website = site(current)
    assert website.ask("/a.txt").body == b"public"
    (tmp_path / "first").rename(tmp_path / "second")
    current.unlink()
    current.symlink_to("second")
    if leaves_link:
        (tmp_path / "first").symlink_to("private")
    assert website.ask("/a.txt").body == b"public"


def test_a_reload_makes_a_file_private_at_once(tmp_path: Path) -> None:
    website = site(write_files(tmp_path, a__txt="a"))
    assert website.ask("/a.txt").status == 200
    website.private = PrivateFiles.named([tmp_path / "a.txt"])
    assert website.ask("/a.txt").status == 404


def test_listings_are_optional_and_escape_names(tmp_path: Path) -> None:
    (tmp_path / "<img src=x onerror=alert(1)>").write_text("")
    answer = site(tmp_path).ask("/")
    assert (answer.status, answer.headers["cache-control"]) == (404, "no-store")  # there may be a file soon
    page = site(tmp_path, listing=True).ask("/").body.decode()
    assert (
        '<li><a href="./%3Cimg%20src%3Dx%20onerror%3Dalert%281%29%3E">&lt;img src=x onerror=alert(1)&gt;</a></li>'
        in page
    )
    assert "<img" not in page


def test_a_name_in_another_encoding_is_listed_and_found(tmp_path: Path) -> None:
    (tmp_path / os.fsdecode(b"caf\xe9")).write_text("latin-1")
    browser = site(tmp_path, listing=True).connect()
    assert b'<li><a href="./caf%E9">caf?</a></li>' in browser.ask("/").body
    assert browser.ask("/caf%E9").body == b"latin-1"
    assert browser.ask("/caf%E8").status == 404


def test_a_read_error_aborts_the_connection_and_frees_the_descriptor(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    class Broken(io.FileIO):
        def read(self, *_: Any) -> bytes:
            raise OSError(errno.EIO, "Input/output error")

    write_files(tmp_path, a__txt="a")
    website = site(tmp_path)
    with monkeypatch.context() as disk, capturedLogs() as events:
        disk.setattr(files, "open", Broken, raising=False)
        disk.setattr(os, "pread", Broken.read)
        browser = website.connect()
        browser.send(b"GET /a.txt HTTP/1.1\r\nHost: a\r\n\r\n")
    assert browser.aborted and not browser.taken()
    assert [event["log_format"].format(**event) for event in events] == [
        f"cannot read {tmp_path}/a.txt: Input/output error"
    ]
    browser.lose()
    free = 0
    while website.descriptors.take():
        free += 1
    fresh = site(tmp_path).descriptors
    assert all(fresh.take() for _ in range(free)) and not fresh.take()


@pytest.mark.limit("_LISTED_MAX")
def test_the_length_of_a_listing_is_limited(tmp_path: Path) -> None:
    for number in range(1005):
        (tmp_path / str(number)).touch()
    assert site(tmp_path, listing=True).ask("/").body.count(b"<li>") == 1000


def test_the_fallback_file_serves_a_single_page_application(tmp_path: Path) -> None:
    write_files(tmp_path, index__html="app", real__txt="real")
    browser = site(tmp_path, fallback="index.html").connect()
    assert [browser.ask(path).body for path in ("/users/7", "/real.txt", "/.env")] == [b"app", b"real", b"app"]


def test_a_substitute_is_revalidated_until_the_missing_file_appears(tmp_path: Path) -> None:
    write_files(tmp_path, index__html="app")
    browser = site(tmp_path, fallback="index.html", cache_s=600).connect()
    for path in ("/", "/index.html"):
        assert browser.ask(path).headers["cache-control"] == "public, max-age=600"
    substitute = browser.ask("/new.js")
    assert (substitute.body, substitute.headers["cache-control"]) == (b"app", "no-cache")
    assert "last-modified" not in substitute.headers
    again = browser.ask("/new.js", if_none_match=substitute.headers["etag"])
    assert (again.status, again.headers["cache-control"]) == (304, "no-cache")
    write_files(tmp_path, new__js="script")
    real = browser.ask("/new.js", if_none_match=substitute.headers["etag"])
    assert (real.body, real.headers["cache-control"]) == (b"script", "public, max-age=600")


def test_a_client_that_does_not_read_pauses_the_file_and_times_out(tmp_path: Path) -> None:
    (tmp_path / "big").write_bytes(bytes(1_000_000))
    website = site(tmp_path)
    browser = website.connect()
    write = browser.write

    def full(data: bytes) -> None:
        write(data)
        if len(data) > 10_000:
            browser.full()

    browser.write = full  # type: ignore[method-assign]
    browser.send(b"GET /big HTTP/1.1\r\nHost: a\r\n\r\n")
    assert 60_000 < len(browser.taken()) < 70_000
    browser.drained()
    assert 60_000 < len(browser.taken()) < 70_000
    assert not browser.aborted
    website.bench.pass_time(70)
    assert browser.aborted
    assert website.bench.counted["web_requests_timed_out"] == 1
    browser.lose()
    assert website.descriptors.take()


def test_more_files_than_the_process_may_open_are_refused(tmp_path: Path) -> None:
    write_files(tmp_path, a__txt="a")
    website = site(tmp_path)
    browser = website.connect()
    while website.descriptors.take():
        pass
    assert browser.ask("/a.txt").status == 503
    assert website.bench.counted["web_requests_refused"] == 1
    website.descriptors.give_back()
    assert [browser.ask("/a.txt").status for _ in range(3)] == [200, 200, 200]
