"""Downloading an archive from a local server. Only a complete, verified archive is kept."""

from __future__ import annotations

import hashlib
import io
import threading
import time
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, Final
from zipfile import ZipFile

import pytest

from wampha.extensions.web.files import download
from wampha.extensions.web.files.download import fetch
from wampha.system.zip_archive import ArchiveError


def _archive() -> bytes:
    content = io.BytesIO()
    with ZipFile(content, "w") as archive:
        archive.writestr("index.html", "home")
    return content.getvalue()


GOOD: Final = _archive()


class Origin(BaseHTTPRequestHandler):
    """Serves one valid archive and several faulty responses."""

    asked: Final[list[str]] = []
    release: Final = threading.Event()  # /slow.zip waits for this
    disconnected: Final = threading.Event()  # set when the client of /dripping.zip disconnects

    def do_GET(self) -> None:
        self.asked.append(self.path)
        path = self.path.partition("?")[0]
        if path == "/dripping.zip":
            self._drip()
            return
        if path == "/slow.zip":
            self.release.wait(10)
            path = "/good.zip"
        if path == "/moved.zip":
            self.send_response(302)
            self.send_header("Location", "/good.zip")
        elif path == "/away.zip":
            self.send_response(302)
            self.send_header("Location", "ftp://127.0.0.1/good.zip")
        else:
            self.send_response(200 if path != "/gone.zip" else 404)
        body = {"/good.zip": GOOD, "/half.zip": GOOD[:50], "/page.zip": b"<html>Please log in</html>"}.get(path, b"")
        self.send_header("Content-Length", str(len(GOOD) if path == "/half.zip" else len(body)))
        self.end_headers()
        self.wfile.write(body)

    def _drip(self) -> None:
        """Send bytes slowly until the client disconnects."""
        self.send_response(200)
        self.end_headers()
        for _ in range(500):
            self.wfile.write(b"x")
            if self.disconnected.wait(0.01):
                return
        self.asked.append("all of it has come")

    def log_message(self, *_: Any) -> None:
        pass


@pytest.fixture
def origin(monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    Origin.asked.clear()
    with ThreadingHTTPServer(("127.0.0.1", 0), Origin) as server:
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()
        thread.join()


def test_an_archive_is_downloaded_once_and_redirects_are_followed(tmp_path: Path, origin: str) -> None:
    place = tmp_path / "app.zip"
    fetchers = [threading.Thread(target=fetch, args=(f"{origin}/moved.zip", place, ())) for _ in range(3)]
    for each in fetchers:
        each.start()
    for each in fetchers:
        each.join()
    assert place.read_bytes() == GOOD
    assert Origin.asked == ["/moved.zip", "/good.zip"]
    assert [file.name for file in tmp_path.iterdir()] == ["app.zip"]


def test_a_partial_file_of_a_killed_process_is_overwritten(tmp_path: Path, origin: str) -> None:
    place = tmp_path / "app.zip"
    (tmp_path / ".app.zip.part").write_bytes(b"x" * 2 * len(GOOD))
    fetch(f"{origin}/good.zip", place, ())
    assert place.read_bytes() == GOOD
    assert list(tmp_path.iterdir()) == [place]


def test_a_very_slow_download_times_out(tmp_path: Path, origin: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(download, "_DOWNLOAD_S", 0.1)
    Origin.disconnected.clear()
    with pytest.raises(ArchiveError, match="did not finish within"):
        fetch(f"{origin}/dripping.zip", tmp_path / "app.zip", ())
    Origin.disconnected.set()
    assert Origin.asked == ["/dripping.zip"]


def test_downloads_into_one_directory_do_not_block_each_other(tmp_path: Path, origin: str) -> None:
    slow, place = tmp_path / "slow.zip", tmp_path / "app.zip"
    fetcher = threading.Thread(target=fetch, args=(f"{origin}/slow.zip", slow, ()))
    Origin.release.clear()
    fetcher.start()
    while not Origin.asked:
        time.sleep(0.01)
    fetch(f"{origin}/good.zip", place, ())
    assert [place.exists(), slow.exists()] == [True, False]
    Origin.release.set()
    fetcher.join()
    assert slow.read_bytes() == GOOD


@pytest.mark.limit("_DOWNLOAD_BYTES_MAX")  # the archive is refused, with a log line
@pytest.mark.parametrize(
    ("path", "message"),
    [
        ("gone.zip?token=secret", " and cannot be downloaded from ORIGIN/gone.zip: the server answered 404 Not Found"),
        ("half.zip", f", and the download from ORIGIN/half.zip ended after 50 of {len(GOOD)} bytes"),
        ("page.zip", ", and the download from ORIGIN/page.zip is not a readable ZIP archive: File is not a zip file"),
        ("good.zip", ", and the download from ORIGIN/good.zip has an unexpected SHA-256: DIGEST"),
        ("large.zip", ", and the download from ORIGIN/good.zip is larger than 10 bytes"),
        ("away.zip", " and cannot be downloaded from ORIGIN/away.zip: the server redirects to the unencrypted URL "
         "ftp://127.0.0.1/good.zip"),
    ],
)  # fmt: skip
def test_a_failed_or_invalid_download_is_deleted(
    tmp_path: Path, origin: str, path: str, message: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    if path == "large.zip":
        monkeypatch.setattr(download, "_DOWNLOAD_BYTES_MAX", 10)
        path = "good.zip"
    with pytest.raises(ArchiveError) as caught:
        fetch(f"{origin}/{path}", tmp_path / "app.zip", () if path == "page.zip" else ("0" * 64,))
    digest = hashlib.sha256(GOOD).hexdigest()
    assert str(caught.value).replace(origin, "ORIGIN").replace(digest, "DIGEST") == f"does not exist{message}"
    assert list(tmp_path.iterdir()) == []


def test_a_missing_server_or_directory_is_reported(tmp_path: Path, origin: str) -> None:
    with pytest.raises(ArchiveError, match=r"cannot be downloaded from .*: No such file or directory"):
        fetch(f"{origin}/good.zip", tmp_path / "gone" / "app.zip", ())
