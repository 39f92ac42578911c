"""What pysyncobj holds, under names of ours: term, log, and how far the others are. It decides nothing.

Only this file and `pysyncobj_adapter.py` know the library's private names.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any, Final, NamedTuple

from pysyncobj.config import FAIL_REASON
from pysyncobj.syncobj import SyncObj

from wampha.ledger.frames import Entry, Placed
from wampha.ledger.pysyncobj_transport import Peer

LEADER: Final = 2  # states of the library
FOLLOWER: Final = 0

ResultCallback = Callable[[Any, int], None]  # (what apply returned, result code of the library)


class Origin(NamedTuple):
    """Who has forwarded a command, and under which number. The library, too, makes an answer of it."""

    peer: Peer
    request: int


class GroupedOrigin(Origin):
    """It came with others, and may be answered with them."""

    __slots__ = ()


Proposer = ResultCallback | Origin | None  # of a command: this node, or the peer that has forwarded it


class Replica:
    """The library's state of one member."""

    def __init__(self, lib: SyncObj) -> None:
        self._lib: Final = lib

    # ---- term and leader

    @property
    def is_leader(self) -> bool:
        return bool(self._lib._SyncObj__raftState == LEADER)

    @property
    def leader(self) -> Peer | None:
        """The leader of the present term, if known; it may be gone."""
        peer: Peer | None = self._lib._SyncObj__raftLeader
        return peer

    @property
    def term(self) -> int:
        return int(self._lib._SyncObj__raftCurrentTerm)

    def enter_term(self, term: int, vote: str | None) -> None:
        """The present term is this one, and the vote in it was given to the peer of that id."""
        self._lib._SyncObj__setCurrentTerm(term, vote)

    def become_follower(self) -> None:
        """Be a follower, of a leader who is not known."""
        self._lib._SyncObj__setState(FOLLOWER)
        self._lib._SyncObj__raftLeader = None

    def lose_leader(self) -> None:
        """The leader is gone: what was forwarded to it is settled as unknown (D7)."""
        self._lib._SyncObj__onLeaderChanged()
        self._lib._SyncObj__raftLeader = None

    @property
    def election_deadline(self) -> float:
        """Until when a leader is waited for."""
        return float(self._lib._SyncObj__raftElectionDeadline)

    @election_deadline.setter
    def election_deadline(self, time: float) -> None:
        self._lib._SyncObj__raftElectionDeadline = time

    # ---- the log, which always has the last two entries that were applied

    @property
    def applied(self) -> int:
        return int(self._lib._SyncObj__raftLastApplied)

    @property
    def committed(self) -> int:
        return int(self._lib._SyncObj__raftCommitIndex)

    @property
    def log(self) -> Any:
        """Its entries, a sequence; never empty."""
        return self._lib._SyncObj__raftLog

    @property
    def log_begin(self) -> int:
        """Index of the first entry."""
        return int(self._lib._SyncObj__raftLog[0][1])

    @property
    def log_end(self) -> tuple[int, int]:
        """(term, index) of the last entry: the greater one is the more up to date (Raft section 5.4.1)."""
        entry = self._lib._SyncObj__raftLog[-1]
        return entry[2], entry[1]

    def is_fully_applied(self, term: int, index: int) -> bool:
        """Whether this is the present term, and the whole log, up to `index`, has been applied."""
        lib = self._lib
        return bool(
            lib._SyncObj__raftLastApplied == index == lib._SyncObj__raftLog[-1][1]
            and lib._SyncObj__raftCurrentTerm == term
        )

    def discard_before(self, index: int) -> None:
        """Forget the entries before this one."""
        self._lib._SyncObj__deleteEntriesTo(index)

    def commit(self) -> None:
        """As a leader, commit what a majority holds (Raft sections 5.3 and 5.4.2); the library would count who holds it
        for each single entry."""
        lib = self._lib
        if lib._SyncObj__raftState != LEADER:
            return
        match, log = lib._SyncObj__raftMatchIndex, lib._SyncObj__raftLog
        held = sorted([log[-1][1], *(match[peer] for peer in lib._SyncObj__otherNodes)])
        index = held[(len(held) - 1) // 2]  # so many, or more, is held by a majority
        if index > lib._SyncObj__raftCommitIndex and log[index - log[0][1]][2] == lib._SyncObj__raftCurrentTerm:
            lib._SyncObj__raftCommitIndex = index

    def replace(self, entries: Iterable[Entry], applied: int) -> None:
        """Put these entries in the place of the whole log; `applied` of them are."""
        log = self._lib._SyncObj__raftLog
        log.clear()
        for entry in entries:
            log.add(*entry)
        self._lib._SyncObj__raftLastApplied = applied
        self._lib._SyncObj__raftCommitIndex = max(applied, self.committed)

    # ---- the others

    @property
    def match_index(self) -> dict[Peer, int]:
        """As a leader: how much of the log each voter holds for certain."""
        match: dict[Peer, int] = self._lib._SyncObj__raftMatchIndex
        return match

    @property
    def next_index(self) -> dict[Peer, int]:
        """As a leader: the entry that each peer gets next."""
        indexes: dict[Peer, int] = self._lib._SyncObj__raftNextIndex
        return indexes

    def is_caught_up(self, peer: Peer) -> bool:
        """As a leader: whether the peer holds the whole log for certain, and gets what will stand behind it."""
        lib = self._lib
        end = lib._SyncObj__raftLog[-1][1]
        return bool(lib._SyncObj__raftMatchIndex[peer] == end == lib._SyncObj__raftNextIndex[peer] - 1)

    def receivers(self) -> list[Peer]:
        """To whom a leader sends append_entries, in the order in which the library does."""
        lib = self._lib
        connected = lib._SyncObj__connectedNodes
        return [peer for peer in lib._SyncObj__otherNodes | lib._SyncObj__readonlyNodes if peer in connected]

    @property
    def append_period_s(self) -> float:
        """How long after append_entries a leader sends the next ones in any case."""
        return float(self._lib._SyncObj__conf.appendEntriesPeriod)

    @property
    def append_due(self) -> float:
        """When a leader sends append_entries in any case."""
        return float(self._lib._SyncObj__newAppendEntriesTime)

    @append_due.setter
    def append_due(self, time: float) -> None:
        self._lib._SyncObj__newAppendEntriesTime = time

    def lagging_peers(self) -> list[Peer]:
        """The connected peers that need a snapshot, since the log no longer has what they lack; in a fixed order."""
        if not self.is_leader:
            return []
        next_index, first = self.next_index, self.log_begin
        lagging = [peer for peer in self._lib._SyncObj__connectedNodes if next_index[peer] <= first]
        return sorted(lagging, key=lambda peer: peer.name)

    def has_unsent(self) -> bool:
        """Whether a connected peer lacks entries that the log has and that were not sent to it."""
        next_index, first, end = self.next_index, self.log_begin, self.log_end[1]
        return any(first < next_index[peer] <= end for peer in self._lib._SyncObj__connectedNodes)

    def first_needed_index(self) -> int:
        """The first index that a leader's log must have for those who follow it."""
        if not self.is_leader:
            return self.applied
        next_index, first = self.next_index, self.log_begin
        indexes: list[int] = [
            next_index[peer] - 1 for peer in self._lib._SyncObj__connectedNodes if next_index[peer] > first
        ]
        return min([self.applied, *indexes])

    def send(self) -> None:
        """Send append_entries to all."""
        self._lib._SyncObj__sendAppendEntries()

    # ---- commands

    def append(self, command: bytes, on_result: Proposer) -> None:
        """Append a command once a leader is known; a peer that has sent it is answered under this number."""
        self._lib._applyCommand(command, on_result)

    def on_placed(self, placed: Placed) -> None:
        """The leader has answered about commands of ours: what the library does with such a message, and no more."""
        waiting, awaiting_commit = self._lib._SyncObj__commandsWaitingReply, self._lib._SyncObj__commandsWaitingCommit
        requests: Iterable[int] = range(placed.request, placed.request + placed.count)
        if placed.count > len(waiting):  # some were given up, or the peer says anything: a short way in any case
            requests = [request for request in waiting if request in requests]
        applied = self.applied
        for request in requests:
            on_result = waiting.pop(request, None)
            index = placed.index + request - placed.request
            if on_result is None:
                pass
            elif placed.error is not None:
                on_result(None, placed.error)
            elif index <= applied:  # a snapshot has jumped over it
                on_result(None, FAIL_REASON.UNKNOWN_OUTCOME)
            else:
                awaiting_commit[index].append((placed.term, on_result))

    def fail_pending_up_to(self, index: int, code: int) -> None:
        """Settle with this code what waits for the outcome of entries up to `index`."""
        waiting = self._lib._SyncObj__commandsWaitingCommit
        for position in sorted(position for position in waiting if position <= index):
            for _, on_result in waiting.pop(position):
                on_result(None, code)
