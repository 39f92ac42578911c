"""Fetching an archive from the web, in a thread of its own: bounded, checked, and put in its place as a whole."""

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
from wampha.zip_archive import ArchiveError, ZipArchive

_DOWNLOAD_BYTES_MAX: Final = 1024 * MIB  # more is no web page, and might fill the disk
_DOWNLOAD_S: Final = 900.0  # for all of it
_SILENCE_S: Final = 30.0
_CHUNK_BYTES: Final = 64 * 1024


class _Redirects(HTTPRedirectHandler):
    """Follows a server to other web addresses, but not from an encrypted one to one that is not."""

    def redirect_request(self, req: Request, fp: Any, *given: Any) -> Request | None:
        """What to ask next; raises URLError."""
        request = super().redirect_request(req, fp, *given)
        if request is not None and request.type != "https" and (request.type != "http" or req.type == "https"):
            fp.close()
            raise URLError(f"it sends us to an address without encryption, {shown_url(request.full_url)}")
        return request


def fetch(url: str, place: Path, digests: Collection[str]) -> None:
    """Put the archive at `url` at its place, if nobody else has done so meanwhile; raises ArchiveError."""
    try:
        with _part_of(place) as file:
            if file is None:
                return
            with build_opener(_Redirects).open(url, timeout=_SILENCE_S) as answer:
                _copy(answer, file)
            ZipArchive(file.name, digests=digests)
            os.chmod(file.name, 0o644)
            os.replace(file.name, place)
    except ArchiveError as error:
        raise ArchiveError(f"is not there, and what {shown_url(url)} sends {error}") from None
    except (OSError, HTTPException, ValueError) as error:
        reason = shown_error(_reason(error), url)
        raise ArchiveError(f"is not there, and cannot be fetched from {shown_url(url)}: {reason}") from None


@contextmanager
def _part_of(place: Path) -> Iterator[IO[bytes] | None]:
    """The file beside the archive that takes its place once it is whole; None if another worker was quicker.

    All write the same one, which is locked: so one of them fetches. What a process has left that was killed is used by
    the next one.
    """
    part = str(place.with_name(f".{place.name}.part"))
    while not os.path.exists(place):
        with open(part, "r+b", opener=_open) as file:
            with suppress(OSError):  # some network file systems have no locks: then each of them writes the same bytes
                fcntl.flock(file, fcntl.LOCK_EX)
            if not _is_at(part, file):  # who had it is done, or has given up
                continue
            try:
                yield None if os.path.exists(place) else file
            finally:
                with suppress(FileNotFoundError):
                    os.unlink(part)
            return
    yield None


def _open(path: str, flags: int) -> int:
    return os.open(path, flags | os.O_CREAT | os.O_NOFOLLOW, 0o600)


def _is_at(path: str, file: IO[bytes]) -> bool:
    try:
        return os.path.samestat(os.stat(path), os.fstat(file.fileno()))
    except FileNotFoundError:
        return False


def _copy(answer: Any, file: IO[bytes]) -> None:
    until, size = time.monotonic() + _DOWNLOAD_S, 0
    announced = answer.headers.get("Content-Length", "")
    whole = int(announced) if announced.isdecimal() else None
    # What has come, and not a whole chunk: that may never come from a server which sends a byte now and then.
    while size != whole and (data := answer.read1(_CHUNK_BYTES)):
        size += len(data)
        if size > _DOWNLOAD_BYTES_MAX:
            raise ArchiveError(f"has more than {_DOWNLOAD_BYTES_MAX} bytes")
        if time.monotonic() > until:
            raise ArchiveError(f"has not come within {_DOWNLOAD_S:.0f} s")
        file.write(data)
    file.truncate()
    if whole is not None and size != whole:
        raise ArchiveError(f"has ended after {size} of {whole} bytes")


def _reason(error: Exception) -> str:
    if isinstance(error, HTTPError):
        error.close()
        return f"it answers with {error.code} {error.reason}"
    reason = error.reason if isinstance(error, URLError) else error
    return getattr(reason, "strerror", None) or str(reason) or type(reason).__name__
