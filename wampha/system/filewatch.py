"""Poll files for changes, for deployments that cannot send a signal (a Kubernetes ConfigMap or Secret).

Each poll calls `stat` in a separate thread, so a hanging file system blocks nothing else. A change counts only when two
polls in a row see the same result, so a file is not read while it is being written.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any, Final

import attrs

from wampha.base.clock import Cancellable, Clock, ThreadPool

SETTLE_S: Final = 1.0

# Path -> values that change with the file's content or permissions; None if `stat` fails. Symbolic links are followed,
# because Kubernetes updates a file by changing the target of its link.
Fingerprints = dict[Path, tuple[int, ...] | None]


@attrs.define(eq=False, repr=False, slots=False, kw_only=True)
class FileWatch:
    """A poller that calls `changed()` once when any of its files has changed and then stayed the same for a second."""

    _files: Callable[[], Iterable[Path]]  # returns the paths to watch, which may change
    _changed: Callable[[], Any]
    _every_s: float
    _clock: Clock
    _threads: ThreadPool
    _known: Fingerprints = attrs.Factory(dict)  # taken before the files were last read; may lack some files
    _unconfirmed: Fingerprints | None = None  # result of the previous poll, if it differed from `_known`
    _next: Cancellable | None = None
    _stopped: bool = False

    def start(self) -> None:
        """Start polling. The first poll compares each file with its fingerprint in the constructor's `known`.

        A file that has no entry there counts as unchanged.
        """
        self._poll()

    def stop(self) -> None:
        """Stop polling, and ignore the result of a poll in progress."""
        self._stopped = True
        if self._next is not None:
            self._next.cancel()
            self._next = None

    def report_again(self) -> None:
        """Treat all existing files as changed, so that a later poll calls `changed` again, to retry a reload."""
        self._known = dict.fromkeys(self._known)

    def fingerprints(self, files: Iterable[Path]) -> Fingerprints:
        """Return values for each file that change when the file does. Runs in a thread; may be overridden."""
        return stat_fingerprints(files)

    def _poll(self) -> None:
        self._next = None
        files = tuple(self._files())
        if not self._threads.run(lambda: self.fingerprints(files), self._compare):
            self._poll_later(self._every_s)  # the thread pool is full

    def _compare(self, current: Fingerprints) -> None:
        if self._stopped:
            return
        # A newly listed file is not a change: it was read together with the setting that names it.
        if all(self._known.get(file, fingerprint) == fingerprint for file, fingerprint in current.items()):
            self._known = current
            self._unconfirmed = None
        elif current != self._unconfirmed:
            self._unconfirmed = current
            self._poll_later(SETTLE_S)
            return
        else:
            self._known = current
            self._unconfirmed = None
            self._changed()
        self._poll_later(self._every_s)

    def _poll_later(self, delay_s: float) -> None:
        self._next = self._clock.call_later(delay_s, self._poll)


def stat_fingerprints(files: Iterable[Path]) -> Fingerprints:
    return {file: _fingerprint(file) for file in files}


def _fingerprint(file: Path) -> tuple[int, ...] | None:
    try:
        found = os.stat(file)
    except OSError:
        return None
    return found.st_ino, found.st_size, found.st_mtime_ns, found.st_mode, found.st_uid, found.st_gid
