"""Fuzz the consensus data: control link frames, log entries and snapshots."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from tests.unit.ledger.sample_frames import EACH
from wampha.base.metrics import Counters
from wampha.ledger.frames import BadFrameError, decode, encode
from wampha.state import commands as log_codec
from wampha.state.commands import (
    FAILED_JOBS,
    JOB_KEYS,
    JOBS,
    VERSION,
    AddRegistration,
    AddRoute,
    Command,
    DeclareOrdered,
    Delete,
    Down,
    DropSegments,
    EventToStore,
    Expire,
    ExpireSegments,
    ExtendedEventToStore,
    ExtendedHistorySpec,
    ExtendedStoreBatch,
    HistorySpec,
    Incarnation,
    KeptEvent,
    Lead,
    Leave,
    MoveJobs,
    RemoveRoute,
    Spill,
    StoreBatch,
    UnreadableError,
    Up,
)
from wampha.state.machine import Machine, SnapshotRestore

_A, _B = Incarnation("a", 1), Incarnation("b", 2)
_FOUNDED: Final = (Lead(1, "a"), Up(_A, (), "127.0.0.1:1", "0", VERSION), Up(_B, (), "127.0.0.1:2", "0", VERSION))
_COUNTERS: Final = Counters()
_LENGTH: Final = 2  # bytes in each record's length prefix


def control(data: bytes) -> bool:
    """Fuzz a control link frame. It must be rejected, or decode to something that can be encoded again."""
    try:
        frame = decode(data)
    except BadFrameError as error:
        assert str(error)
        return False
    assert decode(encode(frame)) == frame
    return True


def control_seeds() -> list[bytes]:
    return [encode(frame) for frame in EACH]


def records(data: bytes) -> Iterator[bytes]:
    """Yield the length-prefixed records of an input. The last one may be truncated."""
    at = 0
    while at + _LENGTH <= len(data):
        end = at + _LENGTH + int.from_bytes(data[at : at + _LENGTH], "big")
        yield data[at + _LENGTH : end]
        at = end


def recorded(pieces: Sequence[bytes]) -> bytes:
    return b"".join(len(piece).to_bytes(_LENGTH, "big") + piece for piece in pieces)


def _founded() -> Machine:
    machine = Machine(_COUNTERS)
    for index, command in enumerate(_FOUNDED, 1):
        machine.execute(index, command)
    return machine


_DIGEST: Final = _founded().digest()


def commands(data: bytes) -> bool:
    """Fuzz log entries. Each is applied or rejected, and the resulting state must survive a snapshot round trip."""
    machine = _founded()
    for index, entry in enumerate(records(data), len(_FOUNDED) + 1):
        machine.apply(index, entry)
    machine.take_changes()
    digest = machine.digest()
    if digest == _DIGEST:
        return False
    copy = Machine(_COUNTERS)
    copy.restore(machine.snapshot())
    assert copy.digest() == digest
    return True


def _some() -> list[Command]:
    event = KeptEvent(1, "a.topic", 10, 5, False, b"", b"", 1, 1, b"[1]")
    spec = HistorySpec("prefix", "a.", 10, 1000)
    ordered = ExtendedEventToStore(
        "realm1", event, False, (ExtendedHistorySpec("prefix", "a.", 10, 1000, True, 1),), b"key"
    )
    job = ExtendedEventToStore("realm1", event, False, (ExtendedHistorySpec(JOBS, "queue", 1000, 1000),), b"job")
    return [
        AddRoute(_A, 1, "realm1", "exact", "a.topic"),
        AddRoute(_B, 1, "realm1", "wildcard", "a..b"),
        AddRegistration(_A, 2, "realm1", "exact", "a.procedure", "roundrobin", 5, 0, 0, False, False, 0, None),
        StoreBatch(_A, 3, 1, 1, (EventToStore("realm1", event, True, (spec,)),)),
        DeclareOrdered(_A, 1, (b"history",), "epoch"),
        ExtendedStoreBatch(_B, 1, 1, 1, (ordered, ordered, Expire("realm1", "prefix", "a.", 11, 1))),
        ExtendedStoreBatch(_B, 2, 1, 1, (job,)),
        MoveJobs(_A, "realm1", "queue", JOBS, FAILED_JOBS, ((10, 0, 1, "error"),)),
        MoveJobs(_A, "realm1", "queue", FAILED_JOBS, JOBS, ((11, 0, 1, ""),)),
        MoveJobs(_A, "realm1", "queue", JOBS, JOB_KEYS, ((12, 0, 1, ""),)),
        RemoveRoute(_B, 2, "realm1", "wildcard", "a..b"),
        Up(Incarnation("b", 7), (2,), "127.0.0.1:2", "0", VERSION),
        Lead(2, "b"),
        Down(_B, 2),
        Leave(_A),
    ]


def commands_seeds() -> list[bytes]:
    entries = [log_codec.encode(command) for command in _some()]
    of_segments = [log_codec.encode(command) for command in _with_segments()]
    return [recorded(entries), *(recorded([entry]) for entry in entries), recorded(of_segments)]


def _with_segments() -> list[Command]:
    """Return commands that leave a history with a partly expired segment and a deletion."""
    history = ("realm1", "prefix", "a.")
    specs = (HistorySpec("prefix", "a.", 10, 10_000),)
    events = (KeptEvent(number, "a.topic", number, 5, False, b"", b"", 1, 1, b"[1]") for number in range(1, 6))
    commands: list[Command] = [
        StoreBatch(_A, 1, 1, 1, tuple(EventToStore("realm1", event, False, specs) for event in events)),
        Spill(_A, *history, 1, 1, 1000, 1 << 24, 0),
        Spill(_A, *history, 2, 3, 10_000, 1 << 24, 0),
    ]
    name = _after(commands).tables.kept.all_segments()[history].rows[0].name
    changes = (DropSegments(_A, *history, name, name), ExpireSegments(_A, *history, 3, 1000))
    return [*commands, *changes, Delete(_A, "realm1", "exact", "a.topic", 1, 4)]


def _after(commands: Sequence[Command]) -> Machine:
    machine = _founded()
    for index, command in enumerate(commands, len(_FOUNDED) + 1):
        machine.execute(index, command)
    return machine


def pieces(data: bytes) -> bool:
    """Fuzz snapshot pieces. They must be rejected, or restore tables that can apply further entries."""
    machine = Machine(_COUNTERS)
    restoring = SnapshotRestore(machine)
    try:
        for piece in records(data):
            restoring.add(piece)
        restoring.install()
    except UnreadableError as error:
        assert str(error)
        return False
    tables = machine.tables
    index = max((*tables.up.values(), *tables._places), default=0) + 1  # ids are log indexes
    for command in _some():
        machine.execute(index, command)
        index += 1
    machine.take_changes()
    machine.digest()
    return True


def pieces_seeds() -> list[bytes]:
    machine = _founded()
    seeds = [recorded(machine.snapshot())]
    for index, command in enumerate(_some()[:5], len(_FOUNDED) + 1):
        machine.execute(index, command)
        seeds.append(recorded(machine.snapshot()))
    return [*seeds, recorded(_after(_with_segments()).snapshot())]
