"""Keep the positions in ordered histories valid across a crash of all nodes (protocol rules 594, 595).

A journal has each acknowledged event, but neither the epoch nor the losses of the histories. A running node keeps those
in a *run seal*. After a crash, that file and the journal together give a seal as of a clean stop (`seal.py`).

* The journal may lack entries whose positions clients have seen. So the run seal has a *ceiling* for the log's indexes,
  and the next log begins above it.
* The file has the name of the journal's next version. So each rewrite removes it, and so does the start of any release.
"""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from typing import Final, NamedTuple

import msgspec

from wampha.ledger.disk.data_directory import DataDirectory
from wampha.ledger.disk.journal_writer import JournalWriter
from wampha.ledger.disk.seal import SEAL_FILE, HistoryLosses, LogEnd, Seal, losses_after, losses_without_erased_names
from wampha.ledger.disk.voter_files import INCOMPLETE
from wampha.state.event_table import EventTable, crash_note
from wampha.state.losses import Losses
from wampha.state.stored_event import position_at

_HEAD: Final = b"wampha run seal 1\n"  # a line with a hash follows, and then the seal in MessagePack
_RESERVE: Final = 1 << 20  # log entries up to the ceiling; a node raises it when half are used
_RECORDS_MAX: Final = 50_000  # of lost events, which take about 10 ms; more are merged into each history's floor
_INDEX_MAX: Final = 1 << 39  # crashes may use up only half of all positions


class RunSeal(msgspec.Struct, frozen=True):
    """The facts about ordered histories that a running node's journal omits. The file has the names of these fields."""

    generation: int | None  # of the journal
    voters: list[str]
    ceiling: int  # a log index
    epochs: list[str]  # as in `Seal`
    since: dict[bytes, int]  # as in `Ordering`
    floor: int  # as in `Ordering`
    losses: list[HistoryLosses]  # they include all that precede the journal's commands

    def encode(self) -> bytes:
        data = msgspec.msgpack.encode(self)
        return _HEAD + _checksum(data) + data

    def after_crash(self, kept: EventTable, stored: int) -> Seal:
        """Return the seal for the tables of a journal that ends at the log index `stored`."""
        epoch = self.epochs[0]
        # The digest differs from that of a clean stop, whose founder would not record the crash.
        facts = ("crash", self.generation, epoch, self.since, self.voters)
        end = LogEnd(hashlib.sha256(msgspec.msgpack.encode(facts)).digest(), stored, max(stored, self.ceiling))
        epochs = [crash_note(epoch, stored), *self.epochs]  # a full list must lose the epoch before its note
        floor = max(self.floor, kept.ordering.floor)
        return Seal(end, len(self.voters), stored, epochs, self.since, floor, self._losses_with_replayed(kept))

    def _losses_with_replayed(self, kept: EventTable) -> list[HistoryLosses]:
        """Return the sealed losses, together with those that the journal's commands have caused."""
        found = {(each.realm, each.pattern): each.as_losses() for each in self.losses}
        for realm, archive in kept.archives.items():
            for pattern, history in archive.histories.items():
                replayed = history.losses
                if replayed is None:
                    continue
                losses = found.setdefault((realm, pattern), Losses(replayed.bytes_max, self.floor, self.floor))
                losses.raise_floor(replayed.floor)
                for loss in replayed.by_topic.values():
                    losses.add(loss.topic, loss.position)
        for losses in found.values():
            losses.raise_floor(kept.ordering.floor)  # the replay may have forgotten a history's losses
        return [losses_after(0, realm, pattern, losses) for (realm, pattern), losses in found.items()]


class _Sealed(NamedTuple):
    """The facts whose change outdates a run seal."""

    epoch: str
    since: dict[bytes, int]
    voters: list[str]


class RunSealer:
    """Keeps the run seal on the disk up to date."""

    def __init__(self, writer: JournalWriter) -> None:
        self._writer: Final = writer
        self._sealed: _Sealed | None = None  # None if there is no file
        self._ceiling = 0

    def update(self, kept: EventTable, generation: int | None, voters: Sequence[str], applied: int) -> None:
        """Queue a new run seal if the last one is outdated. The journal must have all changes of `kept`."""
        ordering = kept.ordering
        if not (ordering.since and ordering.acknowledges_on_disk) or applied > _INDEX_MAX:
            self.withdraw()
            return
        facts = _Sealed(ordering.epoch, ordering.since, sorted(voters))
        if facts == self._sealed and applied < self._ceiling - _RESERVE // 2:
            return
        self._sealed = facts
        self._ceiling = applied + _RESERVE
        merged_up_to = position_at(applied) if _count_records(kept) > _RECORDS_MAX else 0
        losses, floor = losses_without_erased_names(kept, merged_up_to)
        seal = RunSeal(generation, facts.voters, self._ceiling, kept.epochs(), ordering.since, floor, losses)
        self._writer.seal_run(seal.encode())

    def withdraw(self) -> None:
        if self._sealed is not None:
            self._sealed = None
            self._writer.seal_run(b"")


def _count_records(kept: EventTable) -> int:
    histories = (history for archive in kept.archives.values() for history in archive.histories.values())
    return sum(len(history.losses.by_topic) for history in histories if history.losses)


def read_run_seal(directory: DataDirectory) -> RunSeal | None:
    """Return the last run's seal if it is whole, and no write of that run has failed. Raises OSError."""
    if not directory.exists(SEAL_FILE) or directory.exists(INCOMPLETE):
        return None
    with directory.open(SEAL_FILE, "rb") as file:
        if file.read(len(_HEAD)) != _HEAD:
            return None
        checksum = file.readline()
        data = file.read()
    if checksum != _checksum(data):
        return None
    return msgspec.msgpack.decode(data, type=RunSeal)


def _checksum(data: bytes) -> bytes:
    return hashlib.sha256(data).hexdigest().encode() + b"\n"
