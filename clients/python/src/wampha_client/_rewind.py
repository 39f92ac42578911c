"""Find the first event of `rewind` in constant memory."""

from __future__ import annotations

from typing import Any, Final

from wampha_client._link import RawEvent

POSITION_MIN: Final = 1 << 52  # precedes all events
_KEPT_MAX: Final = 10_000  # events
_FULL_PAGES_MAX: Final = 64  # the limit for large events; a node cuts a page at 1 MiB by default
_WANTED_MAX: Final = (1 << 31) - 1  # an integer in every serializer


class Rewind:
    """A search backwards through an ordered history, which continues after a reconnect.

    A short search keeps all its events. A long one keeps only the oldest, and the subscription reads the rest forwards.
    """

    def __init__(self, count: int) -> None:
        self._count: Final = count
        self._kept_max = _KEPT_MAX
        self._full_pages: list[int] = []  # the numbers of events in the latest pages that the node has cut
        self.missing = count
        self.events: list[RawEvent] = []  # oldest first
        self.next_end = 0  # the position at which the next page ends; 0 before the first page
        self.kept_end = 0  # the position at which `events` end; 0 if they include the newest event
        self.wanted: int | None = None  # lets the node skip to its oldest events, if it has no more than this
        self.former_loss: str | None = None  # the node's name for the losses before a long search; None in a short one

    @property
    def must_become_long(self) -> bool:
        return self.former_loss is None and len(self.events) > self._kept_max

    def become_long(self, former_loss: str) -> None:
        """Start again, because the history may have dropped events between the pages so far and `former_loss`."""
        self.missing = self._count
        self.events = []
        self.next_end = 0
        self.wanted = min(self._count, _WANTED_MAX)
        self.former_loss = former_loss

    def add(self, page: dict[str, Any], asked_end: int) -> None:
        """Take the answer to a request for the events up to the position `asked_end`."""
        has_skipped = not page["missed"] and page["position"] < asked_end
        if has_skipped:
            self.events = []
            self.kept_end = page["position"]
            self.wanted = None
        if not page["events"]:
            self.missing = 0
            return
        self.missing -= len(page["events"])
        self.events[:0] = page["events"]
        self.next_end = self.events[0]["publication"] - 1
        if page["more"]:
            self._note_full_page(len(page["events"]))
        if self.former_loss is not None and len(self.events) > self._kept_max:
            del self.events[self._kept_max :]
            self.kept_end = self.events[-1]["publication"]

    def _note_full_page(self, count: int) -> None:
        """Keep fewer events if they are large."""
        self._full_pages.append(count)
        if len(self._full_pages) == _FULL_PAGES_MAX:
            self._kept_max = min(self._kept_max, sum(self._full_pages))
            self._full_pages = []
