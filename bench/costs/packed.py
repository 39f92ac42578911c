"""The case `--packed` of `pair.py`: the memory, starts and publications of large stores."""

import json
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack
from itertools import count, islice
from pathlib import Path
from typing import Any, Final, NamedTuple

from bench.costs import stored
from bench.peers.nats import HISTORY, NODES, nats_group, wampha_group
from bench.peers.stored_load import STORED, STORED_MAX, Load, WampClient
from bench.rig.command import Report
from bench.rig.errors import BenchError
from bench.rig.process import Server, new_directory, running
from bench.rig.routers import REPOSITORY, Wampha, leader_last
from bench.rig.timed import LIMIT_S
from tests.support.journals import append_publications
from tests.support.nodes import REALM
from tests.support.rawclients import raw_frame
from tests.support.wampclient import PUBLISH
from wampha.base.metrics import Counters
from wampha.ledger.disk.backup_file import snapshot_frames
from wampha.ledger.disk.journal_file import COMMAND, FILE, HEADS, Frame, pack
from wampha.ledger.disk.stored_data import persistent_part
from wampha.state import commands
from wampha.state.commands import EventToStore, ExtendedEventToStore, ExtendedHistorySpec, KeptEvent
from wampha.state.inbox_requests import Close, Filter, InboxLimits, Listen, Open, Save
from wampha.state.machine import Machine

RELEASE: Final = "0.14.0"  # the last one that packs no events
_PAYLOAD: Final = b'["%s"]' % (b"x" * 96)
_GIB: Final = 1 << 30
_OWNER: Final = commands.Incarnation("a", 1)
_BURST: Final = 100  # requests in one command
_ROOMS: Final = {"uri": "room.*", "limit": 1_000_000, "bytes_max": _GIB}
_SETTLED_CPU_S: Final = 0.03  # in a second; the dispatcher has then read all jobs
_LOADS: Final = (Load("burst", STORED, 20_000, None), Load("1,000 a second", STORED, 1000, 1000))


class _Store(NamedTuple):
    """A kind of stored data."""

    realm: dict[str, Any]  # its settings
    request: Callable[[KeptEvent, bytes], EventToStore]  # gets an event and a key
    bytes_max: int  # the goal for one event
    topic: str = "room.r{}"


def _keyed(spec: ExtendedHistorySpec) -> Callable[[KeptEvent, bytes], EventToStore]:
    return lambda event, key: ExtendedEventToStore(REALM, event, False, (spec,), key)


_PLAIN_SPECS: Final = (commands.HistorySpec("prefix", "room.", 1_000_000, _GIB),)
_STORES: Final = {
    "plain": _Store({"history": [_ROOMS]}, lambda event, _: EventToStore(REALM, event, False, _PLAIN_SPECS), 195),
    "ordered, with keys": _Store(
        {"history": [_ROOMS | {"ordered": True}]},
        _keyed(ExtendedHistorySpec("prefix", "room.", 1_000_000, _GIB, True)),
        255,
    ),
    "jobs with keys": _Store(
        {"queues": [{"name": "mail", "uri": "jobs.mail", "call": "send", "bytes_max": _GIB}]},
        _keyed(ExtendedHistorySpec(commands.JOBS, "mail", 1 << 40, _GIB)),
        255,
        "jobs.mail",
    ),
    "MQTT queues": _Store({}, lambda event, _: commands.Posted(REALM, event, False, ()), 255),
}


# ---- starts


def _offline_devices(devices: int, now_ms: int) -> Iterator[Any]:
    limits = InboxLimits(50_000, 16 << 20, _GIB, True)
    for number in range(devices):
        name = f"d{number}"
        yield Open(REALM, name, 0, 1, ("", "guest", "none", False), 86_400, False, limits)
        yield Listen(REALM, name, 1, (Filter(f"room.r{number}"),))
        yield Close(REALM, name, 1, now_ms)


def _event(number: int, topic: str) -> KeptEvent:
    return KeptEvent(2**51 + number, topic, int(time.time() * 1000), 2**51, False, b"", b"", 0, 1, _PAYLOAD)


def _journal_with(requests: Iterable[Any], later: Iterable[commands.Command] = ()) -> Path:
    """Return a data directory whose journal has a snapshot with the effect of `requests`, and then `later` commands."""
    machine = Machine(Counters())
    now_ms = int(time.time() * 1000)
    machine.execute(1, commands.Up(_OWNER, (), "", "", commands.VERSION))
    number = 0
    for number, request in enumerate(requests, 1):
        machine.execute(1 + number, commands.InboxStoreBatch(_OWNER, number, 1, 1, (request,)))
        machine.take_changes()
    (directory := new_directory() / "data").mkdir(mode=0o700)
    with (directory / FILE).open("wb") as file:
        file.write(HEADS[1])
        file.writelines(snapshot_frames(persistent_part(machine.tables), 1 + number, now_ms))
        file.writelines(pack(Frame(COMMAND, now_ms, commands.encode(command))) for command in later)
    return directory


def _batches(requests: Iterable[Any], size: int) -> Iterator[commands.Command]:
    remaining = iter(requests)
    while batch := tuple(islice(remaining, size)):
        yield commands.InboxStoreBatch(_OWNER, 1, 1, 1, batch)


def _filling(store: _Store, events: int) -> Iterator[Any]:
    """Yield the requests that store this many events, a hundred for each topic."""
    topics = max(1, events // 100)
    if not store.realm:
        yield from _offline_devices(topics, int(time.time() * 1000))
    for number in range(events):
        yield store.request(_event(number, store.topic.format(number % topics)), number.to_bytes(16))


class _Start(NamedTuple):
    cpu_s: float
    megabytes: float
    longest_ms: float


def _start(checkout: Path, store: _Store, data: Path | None) -> _Start:
    """Start a standalone node with a copy of the data, and measure it once it is idle."""
    node = Wampha(checkout, mqtt=not store.realm).node(**store.realm)
    if not store.realm:
        node.settings["listeners"][0]["mqtt"] = {"realm": REALM, "durable_sessions": True, "queues_bytes_max": _GIB}
    node.configure(node={"data_dir": str(node.directory / "data")})
    if data:
        shutil.copytree(data, node.directory / "data")
    times = node.directory / "iterations"
    node.prefix[:] = [sys.executable, "-P", str(REPOSITORY / "tests" / "chaos" / "timed_twistd.py"), str(times)]
    with running([node]):
        wait_until_idle(node)
        longest_s = max(map(float, times.read_text().split()), default=0.002)
        measured = _Start(stored.whole_cpu_s(node), node.rss_kib() * 1024 / 10**6, 1000 * longest_s)
    if data and (node.directory / "data" / FILE).stat().st_size < (data / FILE).stat().st_size / 3:
        raise BenchError(f"The node has deleted its stored events:\n{node.log_tail()}")
    shutil.rmtree(node.directory)
    return measured


def wait_until_idle(node: Server) -> None:
    while True:
        before = node.cpu_s()
        time.sleep(1)
        if node.cpu_s() - before < _SETTLED_CPU_S:
            return


def _take_turns(checkout: Path, store: _Store, data: Path, pairs: int) -> tuple[list[_Start], list[_Start]]:
    rounds = [(_start(REPOSITORY, store, data), _start(checkout, store, data)) for _ in range(pairs)]
    return [ours for ours, _ in rounds], [theirs for _, theirs in rounds]


def _compare_starts(checkout: Path, pairs: int, events: int, report: Report) -> None:
    peer = checkout.resolve().name

    def add(name: str, field: str, sides: Sequence[list[_Start]], case: str, goal: float | None) -> None:
        ours, theirs = ([getattr(each, field) for each in side] for side in sides)
        report.add(name, ours, peer, theirs, case=case, goal=goal)

    _start(checkout, _STORES["plain"], None)  # it compiles the release's bytecode
    for case, store in _STORES.items():
        data = _journal_with(_filling(store, events))
        empty_mb = _start(REPOSITORY, store, None).megabytes
        sides = _take_turns(checkout, store, data, pairs)
        each_event = [(each.megabytes - empty_mb) * 10**6 / events for each in sides[0]]
        report.add("memory of an event, bytes", each_event, case=case, goal=store.bytes_max)
        add(f"a node with {events:,} events, MB", "megabytes", sides, case, 0.55)
        add("its start: CPU, s", "cpu_s", sides, case, 1.0)
        report.add("its longest iteration, ms", [each.longest_ms for each in sides[0]], case=case, goal=1000 * LIMIT_S)
        if case == "plain":
            append_publications(data, REALM, _ROOMS | {"limit": events}, len(_PAYLOAD))
            add("its start from a used journal: CPU, s", "cpu_s", _take_turns(checkout, store, data, pairs), case, 0.6)
        shutil.rmtree(data)


# ---- loading without a node


def _tenants(realms: int) -> Iterator[EventToStore]:
    """Yield one to five events for the history of each realm."""
    for realm in range(realms):
        for number in range(1 + realm % 5):
            yield EventToStore(f"tenant{realm}", _event(number, f"room.r{number % 2}"), False, _PLAIN_SPECS)


def _chat(numbers: range) -> Iterator[EventToStore]:
    """Yield messages with keys. The rooms keep 100 each, and all together as many as `numbers` has."""
    spec = ExtendedHistorySpec("prefix", "room.", len(numbers), _GIB, True, 100)
    rooms = max(1, len(numbers) // 100)
    for number in numbers:
        yield _keyed(spec)(_event(number, f"room.r{number % rooms}"), number.to_bytes(16))


def _used_chat(messages: int, burst: int) -> Path:
    return _journal_with(_chat(range(messages)), _batches(_chat(range(messages, 2 * messages)), burst))


def _finished_jobs(jobs: int) -> Iterator[commands.Command]:
    """Yield the commands that follow an empty snapshot, if each job is stored and finished alone."""
    for number, batch in enumerate(_batches(_filling(_STORES["jobs with keys"], jobs), 1)):
        yield batch
        row = (2 + 2 * number, 0, _event(number, "").publication, "")
        yield commands.MoveJobs(_OWNER, REALM, "mail", commands.JOBS, commands.JOB_KEYS, (row,))


def _acknowledged(messages: int) -> Path:
    """Return a directory whose offline devices have returned, and have acknowledged 20 messages at a time."""
    devices = max(1, messages // 100)
    ends = range(19 * devices + 1, messages, 20 * devices)  # the serials that the first device acknowledges
    saves = (Save(REALM, f"d{number}", 1, end + number, b"") for end in ends for number in range(devices))
    return _journal_with(_filling(_STORES["MQTT queues"], messages), _batches(saves, _BURST))


class _Loaded(NamedTuple):
    cpu_s: float
    megabytes: float


def _load(checkout: Path, data: Path) -> _Loaded:
    command = [sys.executable, "-P", str(Path(__file__).with_name("journal_loader.py")), str(data / FILE)]
    environment = {**os.environ, "PYTHONPATH": str(checkout.resolve())}
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    if done.returncode:
        raise BenchError(f"Loading a journal with {checkout} failed: {done.stderr}")
    cpu_s, size = map(float, done.stdout.split())
    return _Loaded(cpu_s, size / 10**6)


def _compare_loading(checkout: Path, pairs: int, scale: float, report: Report) -> None:
    realms = max(1, round(10_000 * scale))
    messages = max(1, round(50_000 * scale))
    journals = {
        f"{realms:,} tiny histories": _journal_with(_tenants(realms)),
        "a chat's used journal": _used_chat(messages, 1),
        "the same, from bursts": _used_chat(messages, _BURST),
        "finished jobs": _journal_with((), _finished_jobs(messages)),
        "acknowledged MQTT queues": _acknowledged(messages),
    }
    for case, data in journals.items():
        rounds = [(_load(REPOSITORY, data), _load(checkout, data)) for _ in range(2 * pairs + 1)]
        for name, field, goal in (("loading: CPU, s", "cpu_s", 1.0), ("loading: memory, MB", "megabytes", 1.05)):
            ours = [getattr(each, field) for each, _ in rounds]
            theirs = [getattr(each, field) for _, each in rounds]
            report.add(name, ours, checkout.resolve().name, theirs, case=case, goal=goal)
        shutil.rmtree(data)


# ---- publications


class _KeyedPublisher(WampClient):
    """A client that gives each publication a new key."""

    _keys: Final = count()

    def publication(self, number: int, topic: str, value: list[Any]) -> bytes:
        options = {"acknowledge": True, "_key": str(next(self._keys))}
        return raw_frame(json.dumps([PUBLISH, number + 1, options, topic, value], separators=(",", ":")).encode())


def _compare_publications(checkout: Path, pairs: int, scale: float, report: Report, *, has_keys: bool) -> None:
    """Measure three nodes of each version and of NATS, with a full history in memory."""
    with ExitStack() as stack:
        groups = []
        for version in (REPOSITORY, checkout):
            nodes = Wampha(version, monitored=True).cluster(NODES, history=[HISTORY | {"ordered": has_keys}])
            group = wampha_group(stack, [node.configure(node={"data_dir": None}) for node in nodes], jobs=False)
            if has_keys:
                group = group._replace(publisher=_KeyedPublisher(leader_last(nodes)[0]))
                stack.enter_context(group.publisher.socket)
            groups.append(group)
        groups.append(nats_group(stack, NODES))
        for group in groups:
            group.measure(Load("filling", STORED, max(1, int(STORED_MAX * min(1, scale))), None))
        case = "ordered, with keys" if has_keys else "plain"
        for load in _LOADS:
            sides = stored.take_turns(groups, load._replace(events=max(1, int(load.events * scale))), 3 * pairs)
            ours, theirs, nats = ([each.cpu_us for each in side] for side in sides)
            goal = 1.05 if load.rate else 1.15
            report.add(f"{load.name}: CPU, µs", ours, checkout.resolve().name, theirs, case=case, goal=goal)
            report.add(f"{load.name}, beside NATS: CPU, µs", ours, "NATS", nats, case=case)


def compare(checkout: Path, pairs: int, scale: float, report: Report) -> None:
    """Measure stores of `scale` million events with 100 bytes. The versions take turns."""
    _compare_starts(checkout, pairs, round(1_000_000 * scale), report)
    _compare_loading(checkout, pairs, scale, report)
    stored.compare_restarts(checkout, pairs, scale, report, goal=1.0)
    for has_keys in (False, True):
        _compare_publications(checkout, pairs, scale, report, has_keys=has_keys)
