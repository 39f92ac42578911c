"""What is wrong with the archives whose files are served."""

from __future__ import annotations

import os
from collections.abc import Iterator

from wampha.config.paths import ArchivePath
from wampha.names.urls import shown_url
from wampha.zip_archive import ArchiveError, ZipArchive


def flaws(settings: ArchivePath) -> Iterator[tuple[str, str]]:
    """What keeps the path from answering, with the key that it is about."""
    place = settings.archive
    if settings.origin is not None and not os.path.exists(place):
        yield (
            "archive",
            f"{place} is not there; the node fetches it from {shown_url(settings.origin)} when it starts",
        )
        return
    try:
        archive = ZipArchive(place, settings.folder, settings.sha256)
    except ArchiveError as error:
        yield error.key, f"{place} {error}; until that is mended, requests are answered by 503"
        return
    if archive.left_out:
        yield "archive", f"{place} {archive.unreadable}"
