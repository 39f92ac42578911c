"""Remove deleted and expired events from the segments' files, in small steps (protocol rule 662)."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from itertools import islice
from typing import Final

from wampha.ledger.disk.segment_directory import SegmentDirectory
from wampha.state.segments import Hidden, Segment, Segments

_STEP_FILES: Final = 4  # more would delay the journal's syncs


class Cleaning:
    """Removes deleted events from the files, one file in each step. The steps run in the thread of the journal."""

    def __init__(
        self,
        directory: SegmentDirectory,
        histories: Iterable[Segments],
        erased: int,
        on_unreadable: Callable[[bytes], None],
    ) -> None:
        """`erased` is the mark of the last deletion that the journal's file has, and that this pass will complete."""
        self.erased: Final = erased
        self.has_ended = False
        self.has_failed = False
        self.examined: Final[list[bytes]] = []  # the files that this pass may have written again
        self._has_skipped = False  # an unreadable file may return with its events, so the next pass tries again
        self._directory: Final = directory
        self._histories: Final = [(each.rows.copy(), each.hidden) for each in histories]
        self._on_unreadable: Final = on_unreadable
        self._steps: Final = self._cleaning()

    def step(self) -> None:
        """Clean some files. Raises OSError, which ends the pass."""
        try:
            self.has_ended = len(list(islice(self._steps, _STEP_FILES))) < _STEP_FILES
        except BaseException:
            self.has_failed = True
            self.has_ended = True
            raise

    def _cleaning(self) -> Iterator[None]:
        cleaned = self._directory.cleaned()
        for rows, hidden in self._histories:
            remaining = Hidden((each for each in hidden.deleted.items() if each not in cleaned), hidden.expired)
            yield from self._clean_history(rows, remaining)
        deletions = {each for _, hidden in self._histories for each in hidden.deleted.items()}
        if deletions != cleaned and not self._has_skipped:
            self._directory.note_cleaned(deletions)

    def _clean_history(self, rows: list[Segment], hidden: Hidden) -> Iterator[None]:
        for segment in rows:
            if concerning := hidden.within(segment):
                self.examined.append(segment.name)
                if not self._directory.clean(segment.name, concerning):
                    self._has_skipped = True
                    self._on_unreadable(segment.name)
                yield
