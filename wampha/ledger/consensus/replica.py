"""Access pysyncobj's private state under readable names: the term, the log, and the progress of the followers.

Only this module and `pysyncobj_adapter.py` use the library's private names.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from operator import attrgetter
from typing import Any, Final, NamedTuple

from pysyncobj.config import FAIL_REASON
from pysyncobj.syncobj import SyncObj

from wampha.ledger.consensus.pysyncobj_transport import Peer
from wampha.ledger.frames import Entry, Placed

LEADER: Final = 2  # pysyncobj's codes for Raft states
FOLLOWER: Final = 0

ResultCallback = Callable[[Any, int], None]  # takes the result of applying a command, and pysyncobj's result code


class Origin(NamedTuple):
    """The peer that forwarded a command, and its request number. pysyncobj accepts this tuple as a callback."""

    peer: Peer
    request: int


class GroupedOrigin(Origin):
    """The origin of a command that arrived in a batch, and may be answered in a batch."""

    __slots__ = ()


Proposer = ResultCallback | Origin | None  # the recipient of a command's result


def alias(path: str) -> Any:
    """Return a read-only property for the attribute at the dotted `path`. Unlike a method, it runs no Python code."""
    return property(attrgetter(path))


class Log(list[Entry]):
    """The log, with the methods of pysyncobj's `MemoryJournal`. That class runs Python code for every read."""

    def add(self, command: bytes, index: int, term: int) -> None:
        self.append((command, index, term))

    def deleteEntriesFrom(self, offset: int) -> None:  # noqa: N802  # the library's name
        del self[offset:]

    def _keep_nothing(self, *_: object) -> None:
        """Do nothing: the library calls this for what a log on disk would store."""

    setCurrentTerm = setRaftCommitIndex = onOneSecondTimer = _destroy = _keep_nothing  # noqa: N815  # the library's names


class Replica:
    """A view of the Raft state inside pysyncobj's `SyncObj`."""

    is_leader: bool = alias("_lib.leads")
    leader: Peer | None = alias("_lib._SyncObj__raftLeader")  # of the current term, if known; it may have died since
    term: int = alias("_lib._SyncObj__raftCurrentTerm")
    applied: int = alias("_lib._SyncObj__raftLastApplied")
    committed: int = alias("_lib._SyncObj__raftCommitIndex")
    append_period_s: float = alias("_lib._SyncObj__conf.appendEntriesPeriod")  # the leader's heartbeat interval

    def __init__(self, lib: SyncObj) -> None:
        self._lib: Final = lib
        self.log: Final[Log] = lib._SyncObj__raftLog  # never empty
        self.match_index: Final[dict[Peer, int]] = lib._SyncObj__raftMatchIndex  # peer -> the last index that it has
        self.next_index: Final[dict[Peer, int]] = lib._SyncObj__raftNextIndex  # peer -> the next index to send to it
        self.receivers: Final[set[Peer]] = lib._SyncObj__connectedNodes  # the connected voters and observers

    # ---- term and leader

    def enter_term(self, term: int, vote: str | None) -> None:
        """Set the current term, and the id of the peer that this node has voted for in it."""
        self._lib._SyncObj__setCurrentTerm(term, vote)

    @property
    def is_follower(self) -> bool:
        return bool(self._lib._SyncObj__raftState == FOLLOWER)

    @property
    def is_voter(self) -> bool:
        return self._lib._SyncObj__selfNode is not None

    def become_follower(self) -> None:
        self._lib._SyncObj__setState(FOLLOWER)
        self._lib._SyncObj__raftLeader = None

    def lose_leader(self) -> None:
        """Forget the leader. Forwarded commands that it has not answered get the outcome UNKNOWN (defect D7)."""
        self._lib._SyncObj__onLeaderChanged()
        self._lib._SyncObj__raftLeader = None

    @property
    def election_deadline(self) -> float:
        return float(self._lib._SyncObj__raftElectionDeadline)

    @election_deadline.setter
    def election_deadline(self, time: float) -> None:
        self._lib._SyncObj__raftElectionDeadline = time

    # ---- the log, which always includes the last two applied entries

    @property
    def log_begin(self) -> int:
        return self.log[0][1]

    @property
    def log_end(self) -> tuple[int, int]:
        """(term, index) of the last entry in the log."""
        entry = self.log[-1]
        return entry[2], entry[1]

    def is_fully_applied(self, term: int, index: int) -> bool:
        """Return True if `term` is the current term, the log ends at `index`, and all of the log is applied."""
        lib = self._lib
        return bool(
            lib._SyncObj__raftLastApplied == index == lib._SyncObj__raftLog[-1][1]
            and lib._SyncObj__raftCurrentTerm == term
        )

    def discard_before(self, index: int) -> None:
        del self.log[: max(0, index - self.log_begin)]

    def commit(self, index: int) -> None:
        """Raise the commit index to `index`, which must be in the log."""
        if index > self._lib._SyncObj__raftCommitIndex:  # noqa: PLR1730 - faster than max()
            self._lib._SyncObj__raftCommitIndex = index

    def committed_with(self, match_index: Mapping[Peer, int]) -> int:
        """Return this leader's commit index if its peers have the log up to these indexes (Raft 5.3 and 5.4.2)."""
        lib = self._lib
        log = self.log
        matched = sorted([log[-1][1], *map(match_index.__getitem__, lib._SyncObj__otherNodes)])
        index = matched[(len(matched) - 1) // 2]  # a majority has at least this index
        committed: int = lib._SyncObj__raftCommitIndex
        return index if index > committed and log[index - log[0][1]][2] == lib._SyncObj__raftCurrentTerm else committed

    def majority_has(self, index: int) -> bool:
        """Return True if a majority of the voters is known to have this leader's log up to `index`."""
        others = self._lib._SyncObj__otherNodes
        return 2 * (1 + sum(self.match_index[peer] >= index for peer in others)) > 1 + len(others)

    def set_voters(self, me: Peer | None, others: set[Peer], now: float) -> None:
        """Count these voters from now on, and treat all other connected peers as observers. `me` is None on one."""
        lib = self._lib
        lib._SyncObj__selfNode = me
        lib._SyncObj__otherNodes = others
        lib._SyncObj__readonlyNodes = lib._SyncObj__connectedNodes - others
        for peer in others:
            self.match_index.setdefault(peer, 0)
            self.next_index.setdefault(peer, self.log_end[1] + 1)
            lib._SyncObj__lastResponseTime.setdefault(peer, now)

    def replace(self, entries: Iterable[Entry], applied: int) -> None:
        """Replace the whole log with `entries`, and mark it as applied up to the index `applied`."""
        self.log[:] = entries
        self._lib._SyncObj__raftLastApplied = applied
        self._lib._SyncObj__raftCommitIndex = max(applied, self.committed)

    # ---- the leader's view of its peers

    def forget_response(self, observer: Peer) -> None:
        """Delete the time of an observer's last response. The library records it, but reads only those of voters."""
        self._lib._SyncObj__lastResponseTime.pop(observer, None)

    def is_caught_up(self, peer: Peer) -> bool:
        """Return True if the peer has acknowledged the whole log, and no entry is due to be sent to it again."""
        lib = self._lib
        end = lib._SyncObj__raftLog[-1][1]
        return bool(lib._SyncObj__raftMatchIndex[peer] == end == lib._SyncObj__raftNextIndex[peer] - 1)

    @property
    def append_due(self) -> float:
        """The time at which the leader's next heartbeat is due."""
        return float(self._lib._SyncObj__newAppendEntriesTime)

    @append_due.setter
    def append_due(self, time: float) -> None:
        self._lib._SyncObj__newAppendEntriesTime = time

    def lagging_peers(self) -> list[Peer]:
        """Return this leader's connected peers that need a snapshot, because the log lacks their next entries."""
        next_index = self.next_index
        first = self.log[0][1]
        if not next_index or min(next_index.values()) > first:
            return []
        return sorted((peer for peer in self.receivers if next_index[peer] <= first), key=lambda peer: peer.name)

    def first_needed_index(self) -> int:
        """Return the oldest log index that this node, or a connected peer that needs no snapshot, still needs."""
        if not self.is_leader:
            return self.applied
        next_index = self.next_index
        first = self.log_begin
        return min([self.applied, *(next_index[peer] - 1 for peer in self.receivers if next_index[peer] > first)])

    def send(self) -> None:
        """Send AppendEntries to all connected peers."""
        self._lib._SyncObj__sendAppendEntries()

    # ---- commands

    def append(self, command: bytes, on_result: Proposer) -> None:
        """Queue a command for the log, even without a leader. A full queue reports an error to `on_result` at once."""
        self._lib._applyCommand(command, on_result)

    def on_placed(self, placed: Placed) -> None:
        """Note the log positions that the leader gave to this node's forwarded commands, or report their failure."""
        waiting = self._lib._SyncObj__commandsWaitingReply
        awaiting_commit = self._lib._SyncObj__commandsWaitingCommit
        requests: Iterable[int] = range(placed.request, placed.request + placed.count)
        if placed.count > len(waiting):  # some were abandoned, or the count is bogus: keep the loop short
            requests = [request for request in waiting if request in requests]
        applied = self.applied
        for request in requests:
            on_result = waiting.pop(request, None)
            index = placed.index + request - placed.request
            if on_result is None:
                pass
            elif placed.error is not None:
                on_result(None, placed.error)
            elif index <= applied:  # already applied, for example by a snapshot, so the result is lost
                on_result(None, FAIL_REASON.UNKNOWN_OUTCOME)
            else:
                awaiting_commit[index].append((placed.term, on_result))

    def uncommitted(self) -> set[ResultCallback]:
        """Return the callbacks of this node's commands that got a log position in this term and are not applied yet."""
        waiting = self._lib._SyncObj__commandsWaitingCommit
        current = self.term
        return {on_result for callbacks in waiting.values() for term, on_result in callbacks if term == current}

    def fail_pending_up_to(self, index: int, code: int) -> None:
        """Report the error `code` to all proposals that wait for the result of an entry up to `index`."""
        waiting = self._lib._SyncObj__commandsWaitingCommit
        for position in sorted(position for position in waiting if position <= index):
            for _, on_result in waiting.pop(position):
                on_result(None, code)
