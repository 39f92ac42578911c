"""Serving files from a ZIP archive, including odd, damaged and replaced archives."""

from __future__ import annotations

import errno
import gzip
import hashlib
import os
import random
import zlib
from collections.abc import Mapping
from contextlib import closing, suppress
from pathlib import Path
from typing import Any
from zipfile import ZIP_BZIP2, ZIP_DEFLATED, ZIP_STORED, ZipFile, ZipInfo

import pytest
from twisted.logger import capturedLogs

from tests.support.website import Website
from wampha.extensions.web.files import archive as served
from wampha.system import zip_archive
from wampha.system.zip_archive import ArchiveError, ZipArchive

TEXT = b"wampha " * 1000


def write(archive_path: Path, files: Mapping[str, bytes], method: int = ZIP_DEFLATED) -> Path:
    """Write an archive atomically, as a deployment does."""
    new = archive_path.with_suffix(".new")
    with ZipFile(new, "w", method) as archive:
        for name, content in files.items():
            archive.writestr(name, content)
    new.replace(archive_path)
    return archive_path


def site(archive: Path, **settings: Any) -> Website:
    return Website({"path": "/", "type": "archive", "archive": str(archive), **settings})


def bodies(website: Website, *paths: str) -> dict[str, bytes | int]:
    """Return each path's body, or its status if that is not 200."""
    answers = {path: website.ask(path) for path in paths}
    return {path: answer.body if answer.status == 200 else answer.status for path, answer in answers.items()}


def test_an_archive_is_served_like_a_directory(tmp_path: Path) -> None:
    files = {"index.html": b"home", "docs/index.html": b"docs", "app.JS": b"1", "a/b/c.txt": b"c", "none": b""}
    website = site(write(tmp_path / "a.zip", files))
    assert bodies(website, "/", "/docs/", "/a/b/c.txt", "/none", "/app.js", "/a/", "/docs/index.html/", "/x") == {
        **{"/": b"home", "/docs/": b"docs", "/a/b/c.txt": b"c", "/none": b""},
        **{"/app.js": 404, "/a/": 404, "/docs/index.html/": 404, "/x": 404},
    }
    moved = website.ask("/docs")
    assert (moved.status, moved.headers["location"]) == (301, "./docs/")
    script = website.ask("/app.JS", "HEAD")
    assert (script.headers["content-type"], script.headers["content-length"], script.body) == (
        "text/javascript; charset=utf-8",
        "1",
        b"",
    )
    assert website.ask("/", "POST").status == 405
    page = site(tmp_path / "a.zip", listing=True).ask("/a/").body.decode()
    assert '<li><a href="./b/">b/</a></li>' in page
    assert bodies(site(tmp_path / "a.zip", fallback="docs/index.html"), "/users/7") == {"/users/7": b"docs"}


def test_folder_and_index_select_the_root_and_its_default_file(tmp_path: Path) -> None:
    files = {"app-1.0/": b"", "app-1.0/lib/app.min.js": b"js", "app-1.0/app.min.jgz": gzip.compress(b"js"), "x": b"x"}
    settings = {"index": "lib/app.min.js", "content_types": {".min.js": "text/x-min", ".js": "text/x-js"}}
    website = site(write(tmp_path / "a.zip", files), folder="app-1.0/", **settings)
    assert bodies(website, "/", "/lib/app.min.js", "/x", "/app-1.0/lib/app.min.js") == {
        **{"/": b"js", "/lib/app.min.js": b"js"},
        **{"/x": 404, "/app-1.0/lib/app.min.js": 404},
    }
    assert website.ask("/").headers["content-type"] == "text/x-min"
    packed = website.ask("/app.min.jgz", accept_encoding="gzip")
    assert (gzip.decompress(packed.body), packed.headers["content-encoding"]) == (b"js", "gzip")


def test_names_from_different_zip_tools_are_normalized(tmp_path: Path) -> None:
    archive_path = write(
        tmp_path / "a.zip", {"css\\app.css": b"1", "./b.txt": b"2", "/c.txt": b"3", "naive": b"4", "\\d\\": b""}
    )
    # macOS writes UTF-8 names without setting the flag.
    archive_path.write_bytes(archive_path.read_bytes().replace(b"naive", "naï".encode() + b"v"))
    assert bodies(site(archive_path), "/css/app.css", "/b.txt", "/c.txt", "/na%C3%AFv", "/d") == {
        **{"/css/app.css": b"1", "/b.txt": b"2", "/c.txt": b"3", "/na%C3%AFv": b"4"},
        "/d": 301,
    }


def test_hidden_files_keys_and_links_are_not_served(tmp_path: Path) -> None:
    link = ZipInfo("link.txt")
    link.create_system, link.external_attr = 3, 0o120777 << 16
    hidden = (".env", ".git/config", "node.KEY", "../up.txt", "a/../../up.txt", "sub/.x", "nul\0")
    archive_path = write(tmp_path / "a.zip", {**dict.fromkeys(hidden, b"s"), ".well-known/x.txt": b"open"})
    with ZipFile(archive_path, "a") as archive:
        archive.writestr(link, "/etc/passwd")
    website = site(archive_path, listing=True)
    paths = (*(f"/{name}" for name in hidden[:-1]), "/%2e%2e/up.txt", "/..%2fup.txt", "/link.txt", "/a/%2E%2E/x")
    statuses = [website.ask(path).status for path in paths]
    assert statuses == [404, 404, 404, 400, 400, 404, 400, 400, 404, 404]  # 400: the path leaves its section
    assert bodies(website, "/.well-known/x.txt") == {"/.well-known/x.txt": b"open"}
    page = website.ask("/").body.decode()
    assert [line.split('"')[1] for line in page.splitlines() if "<li>" in line] == [
        "./.well-known/",
        "./a/",
        "./nul",
        "./sub/",
    ]


@pytest.mark.parametrize("method", [ZIP_STORED, ZIP_DEFLATED])
def test_range_and_conditional_requests(tmp_path: Path, method: int) -> None:
    content = random.Random(1).randbytes(300_000)
    browser = site(write(tmp_path / "a.zip", {"a.txt": content}, method)).connect()
    whole = browser.ask("/a.txt")
    assert (whole.body, whole.headers["accept-ranges"]) == (content, "bytes")
    part = browser.ask("/a.txt", range="bytes=150000-200000", accept_encoding="gzip")
    assert (part.status, part.body, part.headers["content-range"]) == (
        206,
        content[150000:200001],
        "bytes 150000-200000/300000",
    )
    assert browser.ask("/a.txt", range="bytes=-1").body == content[-1:]
    assert browser.ask("/a.txt", range="bytes=300000-").status == 416
    tag = whole.headers["etag"]
    assert browser.ask("/a.txt", if_none_match=tag).status == 304
    assert browser.ask("/a.txt", if_modified_since=whole.headers["last-modified"]).status == 304
    assert browser.ask("/a.txt", range="bytes=0-1", if_range='"other"').body == content


@pytest.mark.limit("_SKIPPED_MAX")
def test_a_large_file_is_unpacked_once_for_range_requests(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(served, "_SKIPPED_MAX", len(TEXT) - 1)
    made = []
    monkeypatch.setattr(served, "Unpacked", lambda *given: made.append(given[1]) or zip_archive.Unpacked(*given))
    website = site(write(tmp_path / "a.zip", {"a.txt": TEXT, "small.txt": b"small"}))
    assert website.ask("/a.txt").headers["accept-ranges"] == "bytes"
    for start in (5, 6000, 0):
        answer = website.ask("/a.txt", range=f"bytes={start}-{start + 1}")
        assert (answer.status, answer.body) == (206, TEXT[start : start + 2])
    assert website.ask("/small.txt", range="bytes=1-1").body == b"m"
    assert website.ask("/missing", range="bytes=1-1").status == 404
    assert website.ask("/a.txt").body == TEXT
    assert made == ["a.txt"]


def test_a_substitute_supports_ranges_and_is_not_cached(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(served, "_SKIPPED_MAX", 1)
    website = site(write(tmp_path / "a.zip", {"a.txt": TEXT}), fallback="a.txt", cache_s=600)
    answer = website.ask("/missing", range="bytes=5-6")
    assert (answer.status, answer.body, answer.headers["cache-control"]) == (206, TEXT[5:7], "no-cache")
    assert website.ask("/a.txt").headers["cache-control"] == "public, max-age=600"


@pytest.mark.limit("_UNPACKED_MAX")  # range requests for further compressed files get the whole file
def test_a_file_that_cannot_be_unpacked_is_sent_whole(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(served, "_SKIPPED_MAX", 1)
    monkeypatch.setattr(served, "_UNPACKED_MAX", len(TEXT))
    website = site(write(tmp_path / "a.zip", {"a.txt": TEXT, "b.txt": TEXT}))
    assert website.ask("/a.txt").status == 200
    assert [website.ask(f"/{name}.txt", range="bytes=5-6").status for name in "aba"] == [206, 200, 206]

    def full(*given: Any, **options: Any) -> None:
        raise OSError(errno.ENOSPC, "no room")

    monkeypatch.setattr("tempfile.TemporaryFile", full)
    website = site(write(tmp_path / "b.zip", {"a.txt": TEXT}))
    answers = [website.ask("/a.txt", range="bytes=5-6") for _ in range(2)]
    assert [(answer.status, answer.body) for answer in answers] == [(200, TEXT)] * 2


@pytest.mark.parametrize(
    ("accept_encoding", "packed"),
    [
        ("gzip", True),
        ("deflate, GZIP;q=0.5, br", True),
        ("br;q=1.0, gzip ; q=1", True),
        ("", False),
        ("gzip;q=0", False),
        ("identity, gzip ; q=0.00, br", False),
        ("x-gzip-like", False),
    ],
)
def test_a_compressed_file_is_sent_as_gzip_if_the_client_accepts_it(
    tmp_path: Path, accept_encoding: str, packed: bool
) -> None:
    browser = site(write(tmp_path / "a.zip", {"a.txt": TEXT})).connect()
    answer = browser.ask("/a.txt", accept_encoding=accept_encoding)
    assert answer.headers["vary"] == "Accept-Encoding"
    assert (answer.headers.get("content-encoding") == "gzip", len(answer.body) < 200) == (packed, packed)
    assert (gzip.decompress(answer.body) if packed else answer.body) == TEXT
    assert browser.ask("/a.txt", accept_encoding=accept_encoding, if_none_match=answer.headers["etag"]).status == 304
    other = browser.ask("/a.txt", accept_encoding="" if packed else "gzip")
    assert other.headers["etag"] != answer.headers["etag"]


def test_a_replaced_archive_is_served_while_old_downloads_finish(tmp_path: Path) -> None:
    archive_path = write(tmp_path / "a.zip", {"same.txt": b"same", "other.txt": b"old", "gone.txt": TEXT}, ZIP_STORED)
    website = site(archive_path)
    browser = website.connect()
    tags = {path: browser.ask(path).headers["etag"] for path in ("/same.txt", "/other.txt")}
    slow = website.connect()
    slow.send(b"GET /gone.txt HTTP/1.1\r\nHost: a\r\n\r\n")
    write(archive_path, {"same.txt": b"same", "other.txt": b"new"})
    assert [browser.ask(path, if_none_match=tag).status for path, tag in tags.items()] == [304, 200]
    assert bodies(website, "/other.txt", "/gone.txt") == {"/other.txt": b"new", "/gone.txt": 404}
    assert slow.answer().body == TEXT


def test_a_kubernetes_symlink_swap_is_detected(tmp_path: Path) -> None:
    for version in ("1", "2"):
        (tmp_path / version).mkdir()
        write(tmp_path / version / "a.zip", {"index.html": version.encode()})
    (tmp_path / "data").symlink_to("1")
    (tmp_path / "a.zip").symlink_to("data/a.zip")
    website = site(tmp_path / "a.zip")
    assert bodies(website, "/") == {"/": b"1"}
    (tmp_path / "new").symlink_to("2")
    (tmp_path / "new").replace(tmp_path / "data")
    assert bodies(website, "/") == {"/": b"2"}


def test_a_missing_archive_gives_503_until_it_appears(tmp_path: Path) -> None:
    archive_path = tmp_path / "a.zip"
    website = site(archive_path)
    with capturedLogs() as events:
        assert [website.ask("/").status for _ in range(3)] == [503] * 3
        archive_path.write_bytes(b"PK" * 100)  # like a half-copied file
        assert website.ask("/").body == b"The archive for this path cannot be read. See the node's log.\n"
        write(archive_path, {"index.html": b"home"})
        assert bodies(website, "/") == {"/": b"home"}
        archive_path.unlink()
        assert website.ask("/").status == 503
    messages = [event["log_format"].format(**event) for event in events]
    assert [line.replace(str(archive_path), "it") for line in messages] == [
        "it does not exist; requests get 503 until you fix this",
        "it is not a readable ZIP archive: File is not a zip file; requests get 503 until you fix this",
        "serving it at /",
        "it does not exist; requests get 503 until you fix this",
    ]


def test_only_an_archive_with_a_configured_digest_is_served(tmp_path: Path) -> None:
    archive_path = write(tmp_path / "a.zip", {"index.html": b"home"})
    digest = hashlib.sha256(archive_path.read_bytes()).hexdigest()
    assert bodies(site(archive_path, sha256=("0" * 64, digest)), "/") == {"/": b"home"}
    assert bodies(site(archive_path, sha256=("0" * 64,)), "/") == {"/": 503}


@pytest.mark.slow
def test_a_huge_file_is_inflated_only_as_fast_as_the_client_reads(tmp_path: Path) -> None:
    with (
        ZipFile(tmp_path / "a.zip", "w", ZIP_DEFLATED) as archive,
        archive.open("zeros", "w", force_zip64=True) as file,
    ):
        for _ in range(64):
            file.write(bytes(1 << 20))
    website = site(tmp_path / "a.zip")
    browser = website.connect()
    write_to = browser.write

    def full(data: bytes) -> None:
        write_to(data)
        if len(data) > 10_000:
            browser.full()

    browser.write = full  # type: ignore[method-assign]
    browser.send(b"GET /zeros HTTP/1.1\r\nHost: a\r\n\r\n")
    assert 60_000 < len(browser.taken()) < 70_000
    browser.lose()
    assert int(website.ask("/zeros", "HEAD").headers["content-length"]) == 64 << 20


def test_unsupported_files_are_skipped_and_reported(tmp_path: Path) -> None:
    archive_path = write(tmp_path / "a.zip", {"old.txt": TEXT}, ZIP_BZIP2)
    with ZipFile(archive_path, "a") as archive:
        archive.writestr("secret.txt", b"x")
        archive.writestr("open.txt", b"open")
    content = bytearray(archive_path.read_bytes())
    content[content.rindex(b"secret.txt") - 38] |= 1  # the flag of an encrypted file
    archive_path.write_bytes(content)
    assert bodies(site(archive_path), "/old.txt", "/secret.txt", "/open.txt") == {
        **{"/old.txt": 404, "/secret.txt": 404},
        "/open.txt": b"open",
    }
    assert ZipArchive(str(archive_path)).left_out == ["old.txt", "secret.txt"]


def test_a_damaged_file_aborts_the_connection(tmp_path: Path) -> None:
    archive_path = write(tmp_path / "a.zip", {"a.txt": TEXT})
    website = site(archive_path)
    assert website.ask("/a.txt").body == TEXT
    content = bytearray(archive_path.read_bytes())
    found = content.index(zlib.compress(TEXT, wbits=-15)[:8])
    for wrong in (found, found + 8):
        archive_path.write_bytes(content[:wrong] + b"\xff" + content[wrong + 1 :])
        with capturedLogs() as events:
            browser = website.connect()
            browser.send(b"GET /a.txt HTTP/1.1\r\nHost: a\r\n\r\n")
        assert browser.aborted
        assert events[-1]["log_format"].format(**events[-1]).endswith("the archive is damaged or was overwritten")
    archive_path.write_bytes(b"xxxx" + content[4:])
    assert bodies(website, "/a.txt") == {"/a.txt": 404}


@pytest.mark.limit("_LIST_BYTES_MAX")  # the archive is refused, with a log line
def test_an_oversized_file_list_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    archive_path = write(tmp_path / "a.zip", {f"{number}.txt": b"" for number in range(100)})
    monkeypatch.setattr(zip_archive, "_LIST_BYTES_MAX", 5000)
    with pytest.raises(ArchiveError, match="has a file list of 5190 bytes; the limit is 5000"):
        ZipArchive(str(archive_path))


@pytest.mark.parametrize("seed", range(4))
def test_random_damage_raises_only_the_expected_errors(tmp_path: Path, seed: int) -> None:
    """Also check that no file descriptor leaks."""
    rng = random.Random(seed)
    files = {f"{name}/{name}.txt": rng.randbytes(5) * rng.randrange(30) for name in "abc"}
    whole = write(tmp_path / "a.zip", files).read_bytes()
    archive_path = tmp_path / "b.zip"
    before = len(os.listdir("/proc/self/fd")) if os.path.isdir("/proc/self/fd") else 0
    refused = 0
    for _ in range(400):
        content = bytearray(whole)
        for _ in range(rng.randrange(1, 4)):
            content[rng.randrange(len(content))] = rng.choice((0, 1, 255, rng.randrange(256)))
        archive_path.write_bytes(content[: rng.choice((len(content), rng.randrange(len(content))))])
        try:
            archive = ZipArchive(str(archive_path), rng.choice(("", "a")))
        except ArchiveError as error:
            refused += 1
            assert str(error)
            continue
        for path in archive.files:
            try:
                file, size = archive.open(path, gzip=rng.random() < 0.5)
            except OSError:
                continue
            with closing(file), suppress(OSError):
                while size > 0 and (data := file.read(min(50, size))):
                    size -= len(data)
                assert size >= 0
        del archive
    assert 100 < refused < 400
    if before:
        assert len(os.listdir("/proc/self/fd")) <= before + 1


def test_the_digest_is_compared_before_the_list_is_read(tmp_path: Path) -> None:
    (tmp_path / "a.zip").write_text("no archive")
    with pytest.raises(ArchiveError, match="has an unexpected SHA-256"):
        ZipArchive(str(tmp_path / "a.zip"), digests=["0" * 64])


# an archive with longer or deeper names, or more directories, is not served, and the log says why
@pytest.mark.limit("_PATH_LENGTH_MAX", "_PATH_DEPTH_MAX", "_DIRECTORIES_MAX")
@pytest.mark.parametrize(
    ("names", "reason"),
    [
        (["a/" * 100 + "a"], "100 levels"),
        (["a" * 1025], "1024 characters"),
        ([f"{number}/" + "a/" * 98 + "a" for number in range(210)], "20000 directories"),
    ],
)
def test_names_that_would_fill_the_memory_are_refused(tmp_path: Path, names: list[str], reason: str) -> None:
    with pytest.raises(ArchiveError, match=reason):
        ZipArchive(str(write(tmp_path / "a.zip", dict.fromkeys(names, b""))))


def test_no_more_than_the_listed_size_is_unpacked(tmp_path: Path) -> None:
    archive = ZipArchive(str(write(tmp_path / "a.zip", {"a": bytes(100_000)})))
    archive.files["a"] = archive.files["a"]._replace(bytes=10, checksum=zlib.crc32(bytes(10)))
    file, _ = zip_archive.Unpacked(archive, "a").open()
    with closing(file):
        assert os.fstat(file._descriptor).st_size == 10  # type: ignore[attr-defined]


@pytest.mark.parametrize(("method", "gzipped"), [(ZIP_STORED, False), (ZIP_DEFLATED, True)])
@pytest.mark.parametrize("keeps_time", [False, True])
def test_a_transfer_ends_when_the_archive_is_overwritten_in_place(
    tmp_path: Path, method: int, gzipped: bool, keeps_time: bool
) -> None:
    archive_path = write(tmp_path / "a.zip", {"a": b"old" * 100}, method)
    other = write(tmp_path / "b.zip", {"a": b"new" * 100}, method).read_bytes()
    website, before = site(archive_path), archive_path.stat()
    assert website.ask("/a").body == b"old" * 100
    file, _ = ZipArchive(str(archive_path)).open("a", gzip=gzipped)
    with closing(file):
        assert file.read(10)
        while archive_path.stat().st_ctime_ns == before.st_ctime_ns:  # the clock of a file system is coarse
            archive_path.write_bytes(other)
        if keeps_time:
            os.utime(archive_path, ns=(before.st_atime_ns, before.st_mtime_ns))
        with pytest.raises(OSError, match="overwritten"):
            file.read(1000)
    assert website.ask("/a").body == b"new" * 100
