"""Read and write the files in the subdirectory `segments` of `node.data_dir`. Every method blocks on the disk.

A file appears under its name only when it is whole and synced. The file `cleaned` lists the deletions whose events
have left all the others.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from io import BytesIO
from typing import IO, Final

import msgspec

from wampha.ledger.disk import segment_file
from wampha.ledger.disk.data_directory import DataDirectory
from wampha.ledger.disk.segment_file import UNREADABLE, SegmentFile
from wampha.limits import KIB
from wampha.state.segments import NAME_BYTES, Deleted, Hidden, SegmentEvents, SegmentQuery, decode_events
from wampha.state.stored_event import StoredEvent

SEGMENTS: Final = "segments"
_NEW: Final = f"{SEGMENTS}/new"
_CLEANED: Final = f"{SEGMENTS}/cleaned"
_CLEANED_HEAD: Final = b"wampha cleaned 1\n"
_NAME: Final = re.compile(f"[0-9a-f]{{{2 * NAME_BYTES}}}")
_ANSWER_BYTES: Final = 512 * KIB  # a search ends with the event that reaches this size

Deletion = tuple[Deleted, int]  # an item of `Hidden.deleted`


def path_of(name: bytes) -> str:
    """Return the path of a segment's file, relative to the data directory."""
    return f"{SEGMENTS}/{name.hex()}"


class SegmentDirectory:
    """The files of the segments in one data directory. Only one thread may write, but any may read."""

    def __init__(self, directory: DataDirectory) -> None:
        self._directory: Final = directory

    # ---- reading

    def exists(self) -> bool:
        return self._directory.exists(SEGMENTS)

    def names(self) -> set[bytes]:
        found = self._directory.names_in(SEGMENTS) if self.exists() else ()
        return {bytes.fromhex(name) for name in found if _NAME.fullmatch(name)}

    @contextmanager
    def opened(self, name: bytes, unwritten: bytes | None = None) -> Iterator[IO[bytes]]:
        """Open a segment's file. If the segment is `unwritten`, make its content from those events instead."""
        if unwritten is not None:
            yield BytesIO(segment_file.encode(name, decode_events(unwritten)))
            return
        with self._directory.open(path_of(name), "rb") as file:
            yield file

    def events(self, name: bytes, unwritten: bytes | None = None) -> list[StoredEvent]:
        """Return all events of a segment. Raises one of `UNREADABLE`."""
        with self.opened(name, unwritten) as file:
            return SegmentFile(name, file).events()

    def is_whole(self, name: bytes) -> bool:
        with suppress(*UNREADABLE), self.opened(name) as file:
            SegmentFile(name, file).check()
            return True
        return False

    def search(
        self, query: SegmentQuery, unwritten: Mapping[bytes, bytes], on_unreadable: Callable[[bytes], None]
    ) -> SegmentEvents | None:
        """Search the query's segments in turn, up to the first unreadable one. Return None if that gives nothing."""
        events: list[StoredEvent] = []
        size = 0
        for finished, name in enumerate(query.names):
            try:
                with self.opened(name, unwritten.get(name)) as file:
                    for stored in SegmentFile(name, file).search(query):
                        events.append(stored)
                        size += len(stored.event.data) + len(stored.event.details) + len(stored.event.lists)
                        if len(events) >= query.count_max or size >= _ANSWER_BYTES:
                            return SegmentEvents(events, finished)
            except UNREADABLE:
                on_unreadable(name)
                return SegmentEvents(events, finished) if events or finished else None
        return SegmentEvents(events, len(query.names))

    def cleaned(self) -> set[Deletion]:
        """Return the deletions that have left all files. An unreadable list only causes further work."""
        with suppress(OSError, ValueError), self._directory.open(_CLEANED, "rb") as file:
            if file.read(len(_CLEANED_HEAD)) == _CLEANED_HEAD:
                return msgspec.msgpack.decode(file.read(), type=set[Deletion])
        return set()

    # ---- writing; these raise OSError

    def write(self, name: bytes, events: list[StoredEvent]) -> None:
        self._store(path_of(name), segment_file.encode(name, events))

    def write_copy(self, name: bytes, data: bytes, hidden: Hidden | None) -> bool:
        """Store the content of another file, without the hidden events. Return False if that content is damaged."""
        try:
            copy = SegmentFile(name, BytesIO(data))
            copy.check()
            remaining = _without_hidden(copy, hidden)
        except UNREADABLE:
            return False
        self._store(path_of(name), data if remaining is None else segment_file.encode(name, remaining))
        return True

    def clean(self, name: bytes, hidden: Hidden) -> bool:
        """Remove the hidden events from a file. Return False if it is unreadable."""
        try:
            with self.opened(name) as file:
                remaining = _without_hidden(SegmentFile(name, file), hidden)
        except UNREADABLE:
            return False
        if remaining is not None:
            self.write(name, remaining)
        return True

    def note_cleaned(self, deletions: Collection[Deletion]) -> None:
        self._store(_CLEANED, _CLEANED_HEAD + msgspec.msgpack.encode(list(deletions)))

    def share(self, name: bytes) -> None:
        self._directory.share(path_of(name), _NEW)

    def remove(self, names: Iterable[bytes]) -> None:
        for path in (*map(path_of, names), _NEW):  # a killed process may have left the latter
            self._directory.remove(path)
        if self.exists():
            self._directory.sync_names_in(SEGMENTS)

    def sync_names(self) -> None:
        self._directory.sync_names_in(SEGMENTS)

    def remove_if_empty(self) -> None:
        if self.exists() and not self.names():
            self._directory.remove(_CLEANED)
            self._directory.remove_subdirectory(SEGMENTS)

    def _store(self, path: str, data: bytes) -> None:
        directory = self._directory
        if not self.exists():
            directory.make_subdirectory(SEGMENTS)
        directory.remove(_NEW)  # it may be a link to another worker's file
        try:
            with directory.open(_NEW, "wb") as file:
                file.write(data)
                directory.sync(file)
        except OSError:
            with suppress(OSError):  # the journal needs the space
                directory.remove(_NEW)
            raise
        directory.rename(_NEW, path)
        directory.sync_names_in(SEGMENTS)


def _without_hidden(file: SegmentFile, hidden: Hidden | None) -> list[StoredEvent] | None:
    """Return the visible events of a file, or None if it has no hidden one."""
    if hidden is None or not hidden.concerns(file.topics()):
        return None
    events = file.events()
    visible = hidden.visible(events)
    return visible if len(visible) < len(events) else None
