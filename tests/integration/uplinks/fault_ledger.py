"""The record of one stream of stored events in the random run, and the gaps that the sites report."""

from __future__ import annotations

from itertools import pairwise
from typing import Any, Final

from tests.integration.uplinks.fault_clients import Publisher
from tests.integration.uplinks.streams import GAP_TOPIC, Stream
from tests.support.sites import Sites


class Ledger:
    """All that one stream's receiver has ever stored, in order."""

    def __init__(self, stream: Stream) -> None:
        self.arrived: dict[tuple[int, int], None] = {}  # position and number
        self.excused: Final[set[int]] = set()  # the numbers that G25 allows to be lost in the current fault
        self.in_gaps: Final[set[int]] = set()  # the numbers that were lost so, with a report
        self.repeated = 0  # the events that a restored hub has got again
        self.stream: Final = stream
        self.publisher: Final = Publisher(stream)
        self.read_until: int | None = None  # a position that is still in the receiver's history

    @property
    def is_export(self) -> bool:
        return self.stream.receiver is self.stream.sites.hub

    @property
    def numbers(self) -> list[int]:
        return [number for _, number in self.arrived]

    @property
    def newest(self) -> int:
        return next(reversed(self.arrived), (0, 0))[1]

    def read(self) -> bool:
        """Add the receiver's new events. Return True if it had any."""
        events = self.stream.stored(self.read_until)
        self.arrived.update(dict.fromkeys(events))
        if events:
            self.read_until = events[-1][0]
            with self.stream.receiver.session() as session:
                session.publish("synced", retain=True)  # or a kill could still undo the last of these events
        return bool(events)

    def has_passed(self, number: int) -> bool:
        self.read()
        return self.newest > number

    def excuse_until(self, number: int) -> None:
        """Allow the loss of the events up to this one that have not arrived."""
        self.excused.update(range(self.newest + 1, number + 1))

    def go_back(self, number: int) -> set[int]:
        """Forget the arrivals after this event, so that they are due again. Return their numbers."""
        undone = {each for each in self.numbers if each > number}
        self.arrived = {event: None for event in self.arrived if event[1] <= number}
        return undone

    def missing(self) -> set[int]:
        """Return the acknowledged events that later ones have passed, outside the earlier gaps."""
        newest = self.newest
        passed = {each for each in self.publisher.acknowledged.copy() if each < newest}
        return passed - set(self.numbers) - self.in_gaps

    def figures(self) -> dict[str, int]:
        numbers = self.numbers
        return {
            "acknowledged": len(self.publisher.acknowledged),
            "refused": len(self.publisher.refused),
            "in reported gaps": len(self.in_gaps),
            "again after a restore": self.repeated,
            "lost": len(self.missing()),
            "doubled": len(numbers) - len(set(numbers)),
            "reordered": sum(earlier > later for earlier, later in pairwise(dict.fromkeys(numbers))),
        }


class GapWatch:
    """A subscriber of the notices of gaps at each site. Only the latest notice is retained."""

    def __init__(self, sites: Sites) -> None:
        self._sessions: Final = [site.session() for site in sites.all]
        for session in self._sessions:
            session.subscribe(GAP_TOPIC)

    def notices(self, ledger: Ledger) -> list[list[dict[str, Any]]]:
        """Return each site's notices about a stream's pattern."""
        subject = ("export" if ledger.is_export else "import", ledger.stream.topic.removesuffix("n") + "*")
        found = []
        for session in self._sessions:
            session.synchronize()
            notices = [event[5] for event in session.inbox]
            found.append([each for each in notices if (each["direction"], each["pattern"]) == subject])
        return found

    def close(self) -> None:
        for session in self._sessions:
            session.close()
