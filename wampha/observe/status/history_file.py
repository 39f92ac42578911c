"""Stores the dashboard's charts and past problems in `node.data_dir`, so that they survive a restart of all nodes."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from threading import Thread
from typing import Final

import msgspec

from wampha.observe.status.timeline import Timeline
from wampha.system.logger import Logger
from wampha.system.supported import sync_data
from wampha.system.threads import END_S

_NAME: Final = "status-history"
_HEADER: Final = b"wampha status history 1\n"  # MessagePack follows


class HistoryFile:
    """The file with the dashboard's charts and past problems. It is read at startup, and written in a thread.

    Read and write errors only lose that data, so they never stop the node.
    """

    _log = Logger(namespace="wampha.observe")

    def __init__(self, directory: Path) -> None:
        self._path: Final = directory / _NAME
        self._writer: Thread | None = None

    def read(self) -> Timeline:
        try:
            return msgspec.msgpack.decode(self._path.read_bytes().removeprefix(_HEADER), type=Timeline)
        except FileNotFoundError:
            pass
        except (OSError, ValueError, RecursionError) as error:
            self._log.warn(
                "cannot read {path}, so the dashboard starts without its history: {error}", path=self._path, error=error
            )
        return Timeline()

    def write(self, timeline: Timeline) -> None:
        """Replace the file's content with `timeline`, in a new thread.

        Do nothing if the previous write is still running, as on a disk that hangs.
        """
        if self._writer is None or not self._writer.is_alive():
            writer = Thread(target=self._replace, args=(_HEADER + msgspec.msgpack.encode(timeline),), daemon=True)
            with suppress(RuntimeError):  # the process may not start another thread
                writer.start()
                self._writer = writer

    def wait(self) -> None:
        """Block until the current write ends, but at most for a quarter of `END_S`. Call this only at shutdown."""
        if self._writer is not None:
            self._writer.join(END_S / 4)

    def _replace(self, content: bytes) -> None:
        temporary = self._path.with_suffix(".new")
        with suppress(OSError):  # the journal is in the same directory, and it reports a full or read-only disk
            with temporary.open("wb") as file:
                file.write(content)
                file.flush()
                sync_data(file.fileno())
            temporary.replace(self._path)
