"""pysyncobj as this ledger uses it: what is switched off, what is replaced, and guards for what a next version may
change."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import IO, Any, Final, Protocol

import msgpack  # type: ignore[import-untyped]  # it has no types
import pysyncobj.journal
import pysyncobj.pickle
import pysyncobj.syncobj
from pysyncobj.config import FAIL_REASON, SyncObjConf
from pysyncobj.node import Node
from pysyncobj.syncobj import SyncObj
from pysyncobj.version import VERSION

from wampha.errors import StartError
from wampha.ledger.frames import Forwarded, Placed, RaftBody
from wampha.ledger.pysyncobj_transport import LinkTransport, Peer
from wampha.ledger.replica import LEADER, GroupedOrigin, Origin, Proposer
from wampha.ledger.timing import Timing

REPAIRS: Final = frozenset({"known", "next", "answer-term", "tail", "recovering", "steps", "compaction", "elections"})


@dataclass(frozen=True)
class Options:
    """Repairs that are on, and sizes."""

    repairs: frozenset[str] = REPAIRS
    log_entries_max: int = 50_000  # then its older half goes; who needs that gets a snapshot
    log_bytes_max: int = 32 << 20  # likewise; kept events make entries of up to COMMAND_BYTES_MAX
    batch_bytes_max: int = 1 << 19  # of one append_entries; some thousand entries, which take some milliseconds


# Takes pickle out of pysyncobj: what it would pickle is written as MessagePack.
#
# The library calls the functions of its own module `pysyncobj.pickle` by name, so replacing them suffices; `journal`
# imports two of them. Replaced for the whole process, once, when this module is imported. Reading with
# `use_list=False` matters: the library needs log entries to be tuples.


def dumps(value: Any, protocol: int | None = None) -> bytes:
    """`value` as MessagePack; a set becomes a list and a Node its id, since nobody reads them back."""
    packed: bytes = msgpack.packb(value, default=_plain)
    return packed


def loads(data: bytes) -> Any:
    """The value; raises ValueError and nothing else, runs nothing."""
    try:
        return msgpack.unpackb(data, use_list=False)
    except (ValueError, RecursionError, msgpack.UnpackException) as error:
        raise ValueError(f"not MessagePack: {error}") from None


def dump(value: Any, file: IO[bytes], protocol: int | None = None) -> None:
    """Write `dumps(value)`."""
    file.write(dumps(value))


def load(file: IO[bytes]) -> Any:
    """`loads` of the rest of the file."""
    return loads(file.read())


def _plain(value: Any) -> Any:
    if isinstance(value, (set, frozenset)):
        return sorted(str(each) for each in value)
    if isinstance(value, Node):
        return value.id
    raise TypeError(f"nothing of type {type(value).__name__} belongs into a log or snapshot")


def _install() -> None:
    for name, function in {"dumps": dumps, "loads": loads, "dump": dump, "load": load}.items():
        setattr(pysyncobj.pickle, name, function)
    pysyncobj.journal.dumps = dumps
    pysyncobj.journal.loads = loads


_install()


# pysyncobj, with those of its methods replaced that have to be, and a check that all private names used are there.

LIBRARY_VERSION: Final = "0.3.17"
SENDING_MAX_S: Final = 0.01  # to one peer that catches up; it gets the rest of the log in the next turns
APPLIED_PER_TICK_MAX: Final = 2000  # entries; a node that catches up applies the rest in its next turns
QUEUED_MAX: Final = 10_000  # commands that wait for a leader
GROUP_BYTES_MAX: Final = 1 << 16  # of commands in one message to the leader: some hundreds, which take it a millisecond
NEVER_S: Final = 1e9
NOT_READY: Final = 1  # the library's serializer then takes a snapshot for not ready, and has nothing to send

METHODS: Final = (
    "__connectedToAnyone",
    "__callErrCallback",
    "__applyLogEntries",
    "__deleteEntriesTo",
    "__generateRaftTimeout",
    "__getEntries",
    "__onLeaderChanged",
    "__sendAppendEntries",
    "__setCurrentTerm",
    "__setState",
    "__tryLogCompaction",
    "_applyCommand",
    "_checkCommandsToApply",
)
FIELDS: Final = (
    "__commandsWaitingCommit",
    "__commandsWaitingReply",
    "__conf",
    "__connectedNodes",
    "__newAppendEntriesTime",
    "__otherNodes",
    "__raftCommitIndex",
    "__raftCurrentTerm",
    "__raftElectionDeadline",
    "__raftLastApplied",
    "__raftLeader",
    "__raftLog",
    "__raftMatchIndex",
    "__raftNextIndex",
    "__raftState",
    "__readonlyNodes",
    "__serializer",
)
SERIALIZER_FIELDS: Final = ("_Serializer__pid",)


def _mangled(name: str) -> str:
    return f"_SyncObj{name}" if name.startswith("__") else name


def check_library() -> None:
    """Raise StartError unless pysyncobj is exactly the version whose private names are used here."""
    missing = [name for name in METHODS if not callable(getattr(SyncObj, _mangled(name), None))]
    if VERSION != LIBRARY_VERSION or missing:
        raise StartError(
            f"pysyncobj {VERSION} is installed; the ledger needs exactly {LIBRARY_VERSION}"
            + (f" (missing: {', '.join(missing)})." if missing else ".")
        )


def settings(timing: Timing, options: Options) -> SyncObjConf:
    """The settings of the library; nothing in them is for users."""
    return SyncObjConf(
        autoTick=False,
        appendEntriesUseBatch=True,
        appendEntriesPeriod=timing.append_s - timing.tick_s / 2,  # it is due at the nearest tick, early or late
        appendEntriesBatchSizeBytes=options.batch_bytes_max,
        raftMinTimeout=timing.election_min_s,
        raftMaxTimeout=timing.election_max_s,
        leaderFallbackTimeout=NEVER_S,  # rule 17 instead
        connectionTimeout=timing.election_max_s,
        commandsQueueSize=QUEUED_MAX,
        commandsWaitLeader=True,
        logCompactionMinEntries=options.log_entries_max,
        logCompactionMinTime=NEVER_S,
        dynamicMembershipChange=False,
        fullDumpFile=None,
        journalFile=None,
        password=None,
    )


class Driver(Protocol):
    """Whom the library asks (`engine.Engine`)."""

    @property
    def campaigning(self) -> bool:
        """Whether a candidacy may begin now."""

    @property
    def holding(self) -> bool:
        """Whether commands wait."""

    @property
    def batching_term(self) -> int:
        """The term whose leader takes several commands in one message."""

    @property
    def may_truncate(self) -> bool:
        """Whether a follower's log may lose what stands behind the entries that came."""

    def has_repair(self, repair: str) -> bool:
        """Whether this one of `REPAIRS` is on."""

    def election_timeout(self) -> float:
        """Seconds until the next candidacy."""

    def apply(self, index: int, entry: bytes) -> Any:
        """Apply one entry of the log; never raises (D6)."""

    def seconds(self) -> float:
        """The clock that measures how long that takes."""

    def on_batch_applied(self, count: int, size: int, began: float) -> None:
        """So many entries, of so many bytes together, have been applied since then."""

    def send(self, peer: Peer, body: RaftBody) -> bool:
        """Send a message; False if the peer is not connected."""

    def trim(self) -> None:
        """Cut a log that has grown too long."""

    def lagging_peers(self) -> list[Peer]:
        """Who gets a snapshot, and no entries."""

    def send_heartbeats(self, lagging: list[Peer]) -> None:
        """The heartbeat for those, after that of the others."""


class Library(SyncObj):  # type: ignore[misc]  # pysyncobj has no types
    """The library with those of its methods replaced that have to be; each asks the engine."""

    _SyncObj__raftCommitIndex: int
    _SyncObj__raftLastApplied: int
    _SyncObj__newAppendEntriesTime: float
    _SyncObj__connectedNodes: set[Peer]

    def __init__(
        self, engine: Driver, conf: SyncObjConf, me: Peer | None, others: Iterable[Peer], transport: LinkTransport
    ) -> None:
        self._engine: Final = engine
        self._queue: Final[deque[tuple[bytes, Proposer]]] = deque()  # commands that wait for a leader, or the next tick
        # Number of the last command that a leader was sent. A leader may still hold commands of the node's former life,
        # so each life counts from its first microsecond.
        self._requests = int(pysyncobj.syncobj.monotonicTime() * 1e6)
        super().__init__(me, others, conf, transport=transport)
        missing = [field for field in FIELDS if not hasattr(self, _mangled(field))]
        missing += [field for field in SERIALIZER_FIELDS if not hasattr(self._SyncObj__serializer, field)]
        assert not missing, f"pysyncobj lacks {missing}"
        self._SyncObj__serializer._Serializer__pid = NOT_READY  # it never has a snapshot

    def _SyncObj__generateRaftTimeout(self) -> float:  # noqa: N802  # the library's name
        return self._engine.election_timeout()

    def _SyncObj__connectedToAnyone(self) -> bool:  # noqa: N802  # the library's name
        # The library asks this before it becomes a candidate, and nowhere else.
        if self._engine.has_repair("elections"):
            return self._engine.campaigning
        return bool(super()._SyncObj__connectedToAnyone())

    def _SyncObj__getEntries(  # noqa: N802  # the library's name
        self,
        fromIDx: int | None,  # noqa: N803  # the library's name
        count: int | None = None,
        maxSizeBytes: int | None = None,  # noqa: N803  # the library's name
    ) -> list[Any]:
        # Only a follower that is about to cut its log asks without a count.
        if count is None and maxSizeBytes is None and not self._engine.may_truncate:
            count = 1
        entries: list[Any] = super()._SyncObj__getEntries(fromIDx, count, maxSizeBytes)
        return entries

    def _applyCommand(self, command: bytes, callback: Proposer, commandType: None = None) -> None:  # noqa: N802, N803  # the library's names
        if len(self._queue) < QUEUED_MAX:
            self._queue.append((command, callback))
        else:
            self._SyncObj__callErrCallback(FAIL_REASON.QUEUE_FULL, callback)

    def _checkCommandsToApply(self) -> None:  # noqa: N802  # the library's name
        leader = self._SyncObj__raftLeader
        if leader is None or self._engine.holding or not self._queue:
            return
        queue = list(self._queue)
        self._queue.clear()
        if self._SyncObj__raftState == LEADER:
            self._append(queue)
        else:
            self._forward(leader, queue)

    def _append(self, queue: Iterable[tuple[bytes, Proposer]]) -> None:
        log, term, waiting = (
            self._SyncObj__raftLog,
            self._SyncObj__raftCurrentTerm,
            self._SyncObj__commandsWaitingCommit,
        )
        index = log[-1][1]
        forwarded: list[tuple[int, Origin]] = []
        for command, proposer in queue:
            index += 1
            log.add(command, index, term)
            if isinstance(proposer, Origin):
                forwarded.append((index, proposer))
            elif proposer is not None:
                waiting[index].append((term, proposer))
        if forwarded:
            self._answer(forwarded, term)

    def _answer(self, forwarded: Sequence[tuple[int, Origin]], term: int) -> None:
        """Say where these commands are: one message for those of a group that stand one behind the other."""
        index, (peer, request) = forwarded[0]
        count = 1
        for position, origin in forwarded[1:]:
            if type(origin) is GroupedOrigin and origin == (peer, request + count) and position == index + count:
                count += 1
                continue
            self._engine.send(peer, Placed(request, None, index, term, count))
            index, (peer, request), count = position, origin, 1
        self._engine.send(peer, Placed(request, None, index, term, count))

    def _forward(self, leader: Peer, queue: Iterable[tuple[bytes, Proposer]]) -> None:
        waiting, first = self._SyncObj__commandsWaitingReply, self._requests + 1
        own: list[bytes] = []
        for command, proposer in queue:
            if isinstance(proposer, Origin):
                self._SyncObj__callErrCallback(FAIL_REASON.NOT_LEADER, proposer)
            elif proposer is None:
                self._engine.send(leader, Forwarded(command, None))
            else:
                self._requests += 1
                waiting[self._requests] = proposer
                own.append(command)
        for group in self._groups(own):
            self._engine.send(leader, Forwarded(group[0], first, tuple(group[1:])))
            first += len(group)

    def _groups(self, commands: Sequence[bytes]) -> Iterator[Sequence[bytes]]:
        """What goes to the leader in one message: each alone, if it does not take more."""
        if self._engine.batching_term != self._SyncObj__raftCurrentTerm:
            yield from ([command] for command in commands)
            return
        group: list[bytes] = []
        size = 0
        for command in commands:
            size += len(command)
            if group and size > GROUP_BYTES_MAX:
                yield group
                group, size = [], len(command)
            group.append(command)
        if group:
            yield group

    def _SyncObj__tryLogCompaction(self) -> None:  # noqa: N802  # the library's name
        self._engine.trim()

    def _SyncObj__applyLogEntries(self) -> bool:  # noqa: N802  # the library's name
        applied = self._SyncObj__raftLastApplied
        count = min(self._SyncObj__raftCommitIndex - applied, APPLIED_PER_TICK_MAX)
        if count <= 0:
            return False
        apply, waiting = self._engine.apply, self._SyncObj__commandsWaitingCommit
        began, size = self._engine.seconds(), 0
        for command, index, term in self._SyncObj__getEntries(applied + 1, count):
            result = apply(index, command)
            size += len(command)
            self._SyncObj__raftLastApplied = index
            if index in waiting:
                for proposed_in, on_result in waiting.pop(index):
                    if proposed_in == term:
                        on_result(result, FAIL_REASON.SUCCESS)
                    else:
                        on_result(None, FAIL_REASON.DISCARDED)
        self._engine.on_batch_applied(count, size, began)
        return False

    def _SyncObj__sendAppendEntries(self) -> None:  # noqa: N802  # the library's name
        lagging = self._engine.lagging_peers() if self._engine.has_repair("compaction") else []
        connected = self._SyncObj__connectedNodes
        conf = self._SyncObj__conf
        period, conf.appendEntriesPeriod = conf.appendEntriesPeriod, SENDING_MAX_S
        self._SyncObj__connectedNodes = connected.difference(lagging)
        try:
            super()._SyncObj__sendAppendEntries()
        finally:
            self._SyncObj__connectedNodes = connected
            conf.appendEntriesPeriod = period
        self._SyncObj__newAppendEntriesTime += period - SENDING_MAX_S
        self._engine.send_heartbeats(lagging)
