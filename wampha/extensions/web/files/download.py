"""Download an archive, verify it, and move it into place atomically. Runs in a worker thread."""

from __future__ import annotations

import fcntl
import os
import time
from collections.abc import Collection, Iterator
from contextlib import contextmanager, suppress
from http.client import HTTPException
from pathlib import Path
from typing import IO, Any, Final
from urllib.error import HTTPError, URLError
from urllib.request import HTTPRedirectHandler, Request, build_opener

from wampha.limits import MIB
from wampha.names.urls import shown_error, shown_url
from wampha.system.zip_archive import ArchiveError, ZipArchive

_DOWNLOAD_BYTES_MAX: Final = 1024 * MIB  # far more than a website needs; protects the disk
_DOWNLOAD_S: Final = 900.0  # for the whole download
_SOCKET_TIMEOUT_S: Final = 30.0
_CHUNK_BYTES: Final = 64 * 1024


class _Redirects(HTTPRedirectHandler):
    """Follows redirects to HTTP and HTTPS, but never from HTTPS to HTTP."""

    def redirect_request(self, req: Request, fp: Any, *args: Any) -> Request | None:
        request = super().redirect_request(req, fp, *args)
        if request is not None and request.type != "https" and (request.type != "http" or req.type == "https"):
            fp.close()
            raise URLError(f"the server redirects to the unencrypted URL {shown_url(request.full_url)}")
        return request


def fetch(url: str, destination: Path, digests: Collection[str]) -> None:
    """Download and verify the ZIP at `url`, unless `destination` exists or appears meanwhile.

    Raises ArchiveError if that fails, takes more than 15 minutes, or exceeds 1 GiB.
    """
    try:
        with _locked_part_file(destination) as file:
            if file is None:
                return
            with build_opener(_Redirects).open(url, timeout=_SOCKET_TIMEOUT_S) as response:
                _copy(response, file)
            ZipArchive(file.name, digests=digests)
            os.fsync(file.fileno())
            os.chmod(file.name, 0o644)
            os.replace(file.name, destination)
    except ArchiveError as error:
        raise ArchiveError(f"does not exist, and the download from {shown_url(url)} {error}") from None
    except (OSError, HTTPException, ValueError) as error:
        reason = shown_error(_reason(error), url)
        raise ArchiveError(f"does not exist and cannot be downloaded from {shown_url(url)}: {reason}") from None


@contextmanager
def _locked_part_file(destination: Path) -> Iterator[IO[bytes] | None]:
    """Yield the locked temporary file for the download, or None if the archive exists by now.

    All workers lock the same file, so only one of them downloads. The file of a killed process is reused.
    """
    part = str(destination.with_name(f".{destination.name}.part"))
    while not os.path.exists(destination):
        with open(part, "r+b", opener=_open) as file:
            with suppress(OSError):  # some network file systems have no locks; all workers then write the same bytes
                fcntl.flock(file, fcntl.LOCK_EX)
            if not _is_same_file(part, file):  # the previous lock holder renamed or deleted it
                continue
            try:
                yield None if os.path.exists(destination) else file
            finally:
                with suppress(FileNotFoundError):
                    os.unlink(part)
            return
    yield None


def _open(path: str, flags: int) -> int:
    return os.open(path, flags | os.O_CREAT | os.O_NOFOLLOW, 0o600)


def _is_same_file(path: str, file: IO[bytes]) -> bool:
    try:
        return os.path.samestat(os.stat(path), os.fstat(file.fileno()))
    except FileNotFoundError:
        return False


def _copy(response: Any, file: IO[bytes]) -> None:
    deadline = time.monotonic() + _DOWNLOAD_S
    size = 0
    announced = response.headers.get("Content-Length", "")
    expected = int(announced) if announced.isdecimal() else None
    # `read1` returns what has arrived. `read` could pass the deadline if the server sends bytes very slowly.
    while size != expected and (data := response.read1(_CHUNK_BYTES)):
        size += len(data)
        if size > _DOWNLOAD_BYTES_MAX:
            raise ArchiveError(f"is larger than {_DOWNLOAD_BYTES_MAX} bytes")
        if time.monotonic() > deadline:
            raise ArchiveError(f"did not finish within {_DOWNLOAD_S:.0f} s")
        file.write(data)
    file.truncate()
    if expected is not None and size != expected:
        raise ArchiveError(f"ended after {size} of {expected} bytes")


def _reason(error: Exception) -> str:
    if isinstance(error, HTTPError):
        error.close()
        return f"the server answered {error.code} {error.reason}"
    reason = error.reason if isinstance(error, URLError) else error
    return getattr(reason, "strerror", None) or str(reason) or type(reason).__name__
