"""A start applies a journal's consecutive batches together, with the result of applying each."""

from __future__ import annotations

import random
import tracemalloc
from collections.abc import Iterable
from io import BytesIO

import pytest

from tests.support.tiny_blocks import use_tiny_blocks
from tests.unit.state.commands import A, Log
from tests.unit.state.random_commands import FIRST_COMMANDS, REALM, RandomCommands
from wampha.base.metrics import Counters
from wampha.ledger.disk.journal_file import COMMAND, END, PIECE, Frame, FrameReader, pack
from wampha.ledger.disk.journal_replay import Replay
from wampha.ledger.disk.stored_data import Position, StoredData, persistent_part
from wampha.state import apply_jobs, snapshot
from wampha.state.commands import (
    FAILED_JOBS,
    JOB_KEYS,
    JOBS,
    Command,
    EndPeriod,
    EventToStore,
    ExtendedEventToStore,
    ExtendedHistorySpec,
    ExtendedStoreBatch,
    JobRow,
    KeptEvent,
    MoveJobs,
    StoreBatch,
    encode,
)
from wampha.state.machine import Machine
from wampha.state.tables import Tables


def journal_of(commands: Iterable[tuple[int, Command]]) -> BytesIO:
    frames = (Frame(COMMAND, 1, index.to_bytes(8) + encode(command)) for index, command in commands)
    empty_snapshot = (Frame(PIECE, 1, snapshot.encode(Tables())[0]), Frame(END, 1, bytes(16)))
    return BytesIO(b"".join(map(pack, (*empty_snapshot, *frames))))


def replayed(journal: BytesIO) -> StoredData:
    return Replay(Machine(Counters()), 2).load(FrameReader(journal))


@pytest.mark.parametrize("seed", range(8))
def test_a_replay_gives_the_tables_that_its_commands_gave_one_by_one(seed: int) -> None:
    log = Log()
    for command in FIRST_COMMANDS:
        log(command)
    source = RandomCommands(seed, with_segments=seed >= 4)
    commands = []
    for _ in range(200):
        command = source.next(log.machine.tables)
        log(command)
        commands.append((log.index, command))
    loaded = replayed(journal_of(commands))
    assert loaded.position == Position(0, log.index)
    tables = (loaded.tables, log.machine.tables)
    ours, expected = (snapshot.encode(persistent_part(each))[1:] for each in tables)
    assert ours == expected
    ours, expected = (each.kept.archives[REALM].histories.keys() for each in tables)  # also the empty ones
    assert ours == expected


@pytest.mark.parametrize("seed", range(8))
def test_a_replay_of_alternating_histories_keeps_their_order_and_keys(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    use_tiny_blocks(monkeypatch)
    chance = random.Random(seed)
    rooms = ExtendedHistorySpec("prefix", "room.", 12, 1 << 20, True, 5)
    fewer_rooms = ExtendedHistorySpec("prefix", "room.", 6, 2000, True)
    users = ExtendedHistorySpec("prefix", "user.", 8, 1 << 20, True)
    queue = ExtendedHistorySpec(JOBS, "mail", 1 << 40, 9000)
    choices = [(rooms,), (users,), (queue,), (rooms, users), (fewer_rooms,)]
    log = Log()
    for command in FIRST_COMMANDS:
        log(command)
    commands = []
    for number in range(1, 400):
        event = KeptEvent(number, chance.choice("abc"), 0, 1, False, b"", b"", 0, 1, b"")
        (specs,) = chance.choices(choices, weights=[20, 20, 5, 1, 1])
        request = ExtendedEventToStore(chance.choice("rs"), event, False, specs, b"%d" % chance.randrange(150))
        commands.append((log.index + 1, ExtendedStoreBatch(A, number, 9, 1 << 20, (request,))))
        log(commands[-1][1])
        if number % 50 == 0:
            assert histories_of(replayed(journal_of(commands)).tables) == histories_of(log.machine.tables)


@pytest.mark.parametrize("seed", range(8))
def test_a_replay_of_finished_jobs_refuses_the_same_keys_and_jobs(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    use_tiny_blocks(monkeypatch)
    monkeypatch.setattr(apply_jobs, "KEYS_MAX", 15)
    chance = random.Random(seed)
    mail = ExtendedHistorySpec(JOBS, "mail", 1 << 40, 12_000)
    post = ExtendedHistorySpec(JOBS, "post", 1 << 40, 20_000 if seed % 2 else 1 << 20)
    keys = [b"%d" % number for number in range(60 if seed < 4 else 6000)]
    log = Log()
    for command in FIRST_COMMANDS:
        log(command)
    commands: list[tuple[int, Command]] = []
    rows: list[JobRow] = []
    for number in range(1, 400):
        event = KeptEvent(number, "a", 0, 1, False, b"", b"", 0, 1, bytes(chance.randrange(300)))
        realm = chance.choice("rs")
        (specs,) = chance.choices([(mail,), (post,), (mail, post)], weights=[30, 30, 1])
        request = ExtendedEventToStore(realm, event, False, specs, chance.choice((b"", *chance.sample(keys, 3))))
        commands.append((log.index + 1, ExtendedStoreBatch(A, number, 9, 1 << 20, (request,))))
        log(commands[-1][1])
        rows.append((log.index, 0, number, ""))
        if chance.random() < 0.3:
            (target,) = chance.choices((JOB_KEYS, FAILED_JOBS), weights=[50, 1])
            jobs = tuple(chance.choices(rows[-80:], k=40))
            commands.append((log.index + 1, MoveJobs(A, realm, specs[0].topic, JOBS, target, jobs)))
            log(commands[-1][1])
        if number % 50 == 0:
            loaded = replayed(journal_of(commands)).tables
            assert (
                snapshot.encode(persistent_part(loaded))[1:] == snapshot.encode(persistent_part(log.machine.tables))[1:]
            )


def test_a_replay_finishes_waiting_and_failed_jobs_in_their_own_histories() -> None:
    mail = ExtendedHistorySpec(JOBS, "mail", 1 << 40, 1 << 20)
    events = [KeptEvent(number, "a", 0, 1, False, b"", b"", 0, 1, b"") for number in (7, 8)]
    requests = tuple(ExtendedEventToStore("r", event, False, (mail,), b"") for event in events)
    commands = (
        ExtendedStoreBatch(A, 1, 9, 1 << 20, requests),
        MoveJobs(A, "r", "mail", JOBS, FAILED_JOBS, ((1, 0, 7, ""),)),
        MoveJobs(A, "r", "mail", JOBS, JOB_KEYS, ((1, 1, 8, ""),)),
        MoveJobs(A, "r", "mail", FAILED_JOBS, JOB_KEYS, ((2, 0, 7, ""),)),
    )
    assert replayed(journal_of(enumerate(commands[:-1], 1))).tables.kept.archives
    assert not replayed(journal_of(enumerate(commands, 1))).tables.kept.archives


def test_a_replay_records_the_version_of_a_command_that_finishes_jobs() -> None:
    together = replayed(journal_of([(1, MoveJobs(A, "r", "mail", JOBS, JOB_KEYS, ()))]))
    alone = replayed(journal_of([(1, MoveJobs(A, "r", "mail", JOBS, FAILED_JOBS, ()))]))
    assert together.tables.newest == alone.tables.newest


@pytest.mark.parametrize("target", [JOB_KEYS, FAILED_JOBS])
def test_a_moved_job_counts_as_the_last_change_but_a_cookie_does_not(target: str) -> None:
    replay = Replay(Machine(Counters()), 2)
    replay.load(FrameReader(journal_of([(5, MoveJobs(A, "r", "mail", JOBS, target, ())), (6, EndPeriod(A, 1))])))
    assert replay.last_change() == 5


def histories_of(tables: Tables) -> dict[object, object]:
    return {
        (realm, pattern): (list(history.events), history.losses and list(history.losses.by_topic.values()))
        for realm in "rs"
        for pattern, history in tables.kept.archives[realm].histories.items()
    }


@pytest.mark.limit("_PENDING_BYTES_MAX")
def test_a_replay_keeps_only_a_few_replaced_events_in_memory() -> None:
    request = EventToStore(REALM, KeptEvent(1, "a", 0, 1, False, b"", b"", 0, 1, bytes(50_000)), True, ())
    journal = journal_of((number, StoreBatch(A, number, 9, 1 << 20, (request,))) for number in range(1, 200))
    tracemalloc.start()
    try:
        loaded = replayed(journal)
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert [each.index for each in loaded.tables.kept.archives[REALM].retained.of("a")] == [199]
    assert peak < 1_000_000
