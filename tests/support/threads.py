"""Thread pools for tests, without threads."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any


class InlineThreads:
    """A `ThreadPool` that runs each task at once. While `hangs` is set, it queues them, as behind a hanging disk."""

    def __init__(self) -> None:
        self.hangs = False
        self._queued: list[tuple[Callable[[], Any], Callable[[Any], None]]] = []

    def run(self, work: Callable[[], Any], done: Callable[[Any], None]) -> bool:
        self._queued.append((work, done))
        if not self.hangs:
            self.resume()
        return True

    def resume(self) -> None:
        self.hangs = False
        while self._queued:
            work, done = self._queued.pop(0)
            done(work())


class ManualThreads:
    """A thread pool that runs its jobs when the test says so."""

    def __init__(self, room: bool = True) -> None:
        self.room = room
        self.jobs: list[tuple[Callable[[], Any], Callable[[Any], None]]] = []

    def run(self, work: Callable[[], Any], done: Callable[[Any], None]) -> bool:
        self.jobs.append((work, done))
        return self.room

    def work(self) -> None:
        for work, done in self.jobs:
            done(work())
