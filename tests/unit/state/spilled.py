"""A state machine whose ordered history has segments."""

from __future__ import annotations

from tests.unit.state.commands import A, Log
from tests.unit.state.random_commands import FIRST_COMMANDS, REALM
from wampha.state.commands import (
    ExtendedEventToStore,
    ExtendedHistorySpec,
    ExtendedStoreBatch,
    KeptEvent,
    Outcome,
    Spill,
)
from wampha.state.history import History
from wampha.state.segments import Segments, decode_events
from wampha.state.stored_event import StoredEvent

NAME = (REALM, "prefix", "h.")


class SpillingLog(Log):
    """The time of each event is its number."""

    def __init__(self) -> None:
        super().__init__()
        self.stored = 0
        for command in FIRST_COMMANDS:
            self(command)

    @property
    def history(self) -> History:
        return self.machine.tables.kept.history_named(NAME)

    @property
    def segments(self) -> Segments:
        return self.history.segments

    def store(self, *topics: str, data: bytes = b"", events_max: int = 10**6) -> None:
        spec = ExtendedHistorySpec("prefix", "h.", events_max, 1 << 30, True)
        numbered = enumerate(topics, self.stored + 1)
        events = (KeptEvent(number, topic, number, 1, False, b"", b"", 0, 1, data) for number, topic in numbered)
        requests = tuple(ExtendedEventToStore(REALM, event, False, (spec,), b"") for event in events)
        self.stored += len(topics)
        number = self.machine.tables.kept.handled_of(A).number + 1
        assert self(ExtendedStoreBatch(A, number, 9, 1 << 20, requests)) is Outcome.OK

    def next_spill(self, events_max: int, bytes_max: int = 1 << 30) -> Spill:
        return Spill(A, *NAME, self.history.events[0].event.publication, events_max, bytes_max, 1 << 30, 0)

    def add_segment(self, *topics: str, data: bytes = b"") -> None:
        self.store(*topics, data=data)
        assert self(self.next_spill(len(topics))) is Outcome.OK

    def events_on_disk(self) -> list[StoredEvent]:
        """Return the events of all segments, which must still be unwritten. Hidden ones are among them."""
        return [each for row in self.segments.rows for each in decode_events(self.segments.unwritten[row.name])]

    def visible(self) -> list[int]:
        return [each.event.time_ms for each in self.segments.hidden.visible(self.events_on_disk())]
