"""The load generator detects a router's faults, and accepts everything that a correct router may send."""

import importlib.util
import os
import shutil
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

import pytest

from bench.rig import load
from bench.rig.errors import BenchError

# Test directories are not packages, so load the helper by its path.
_spec = importlib.util.spec_from_file_location("bench_fake_router", Path(__file__).with_name("fake_router.py"))
assert _spec and _spec.loader
fake_router = importlib.util.module_from_spec(_spec)
sys.modules["bench_fake_router"] = fake_router
_spec.loader.exec_module(fake_router)

pytestmark = pytest.mark.skipif(shutil.which(os.environ.get("CC", "cc")) is None, reason="needs a C compiler")

TRANSPORTS = ["ws/json", "ws/msgpack", "rawsocket/json", "rawsocket/msgpack"]
LOST_S = 2.0  # the wait for a lost message; a busy machine may delay the others by a second
Message = list[Any]


@pytest.fixture(scope="module")
def program(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return load.build(tmp_path_factory.mktemp("load"))


def run(
    program: Path, port: int, *, transport: str = "rawsocket/msgpack", mode: str = "pubsub", **options: float | Path
) -> load.Reading:
    limits = {"window": 8, "warmup": 0, "seconds": 60, "operations": 150, "drain": 20, **options}
    return load.run(program, mode=mode, transport=transport, port=port, pids=[os.getpid()], cpu=None, options=limits)


@pytest.mark.parametrize("transport", TRANSPORTS)
@pytest.mark.parametrize("mode", ["pubsub", "rpc"])
@pytest.mark.parametrize("piece", [1, 1 << 20])
def test_ids_of_every_length_and_frames_in_any_pieces_are_read(
    program: Path, transport: str, mode: str, piece: int
) -> None:
    with fake_router.FakeRouter(transport, piece=piece) as router:
        reading = run(program, router.port, transport=transport, mode=mode)
    assert reading.faults() == ""
    assert reading.operations >= 150


def test_what_was_subscribed_is_unsubscribed_and_only_both_together_count(program: Path) -> None:
    with fake_router.FakeRouter("ws/json") as router:
        reading = run(program, router.port, transport="ws/json", mode="churn", sessions=1, operations=50)
    assert reading.faults() == ""
    assert reading.operations == router.unsubscribed >= 50


@pytest.mark.parametrize("transport", TRANSPORTS)
@pytest.mark.parametrize("payload", [1000, 70_000])
def test_large_payloads_are_verified_whole(program: Path, transport: str, payload: int) -> None:
    with fake_router.FakeRouter(transport) as router:
        reading = run(program, router.port, transport=transport, payload=payload, operations=10)
    assert reading.faults() == ""
    assert reading.operations >= 10


def at(chosen: int, change: Callable[[Message], Iterable[Message]]) -> Callable[[int, Message], Iterable[Message]]:
    return lambda number, message: change(message) if number == chosen else [message]


def swap(first: int) -> Callable[[int, Message], Iterable[Message]]:
    held: list[Message] = []

    def mischief(number: int, message: Message) -> Iterable[Message]:
        if number == first:
            held.append(message)
            return []
        return [message, held.pop()] if held else [message]

    return mischief


def with_payload(change: Callable[[str], str]) -> Callable[[Message], list[Message]]:
    return lambda message: [[*message[:4], [change(message[4][0])]]]


@pytest.mark.parametrize(
    ("mischief", "faults"),
    [
        (at(20, lambda message: []), "1 lost"),
        (at(20, lambda message: [message, message]), "1 duplicated"),
        (swap(20), "1 reordered"),
        (at(20, with_payload(lambda text: text[:-1] + "!")), "1 lost, 1 damaged"),
        (at(20, with_payload(lambda text: "!" + text[1:])), "1 lost, 1 damaged"),
        (at(20, with_payload(lambda text: text + "!")), "1 lost, 1 damaged"),
        (at(20, lambda message: [[36, 5, *message[2:]]]), "1 lost, 1 damaged"),
    ],
    ids=["lost", "duplicated", "reordered", "end", "beginning", "longer", "another subscription"],
)
@pytest.mark.parametrize("transport", ["ws/json", "rawsocket/msgpack"])
def test_each_fault_of_a_router_is_named(
    program: Path, transport: str, mischief: Callable[[int, Message], Iterable[Message]], faults: str
) -> None:
    with fake_router.FakeRouter(transport, mischief) as router:
        reading = run(program, router.port, transport=transport, payload=40, drain=LOST_S)
    assert reading.faults() == faults


class ManyFaults:
    """Of every 20 messages, drops one, duplicates one, damages one and swaps two. Counts the injected faults."""

    def __init__(self) -> None:
        self.done = dict.fromkeys(load.FAULT_KINDS, 0)
        self._held: list[Message] = []

    def __call__(self, number: int, message: Message) -> Iterable[Message]:
        kind = number % 20
        if self._held:
            self.done["reordered"] += 1
            self.done["lost"] -= 1
            return [message, self._held.pop()]
        if kind in (5, 17):
            self.done["lost"] += 1
            self._held += [message] * (kind == 17)
            return []
        if kind == 10:
            self.done["duplicated"] += 1
            return [message, message]
        if kind == 15:
            self.done["damaged"] += 1
            self.done["lost"] += 1  # a damaged message also counts as lost
            return with_payload(lambda text: "?" * len(text))(message)
        return [message]


@pytest.mark.parametrize("transport", ["ws/json", "rawsocket/msgpack"])
def test_many_faults_are_counted_exactly_while_numbers_keep_to_a_schedule(program: Path, transport: str) -> None:
    mischief = ManyFaults()
    with fake_router.FakeRouter(transport, mischief) as router:
        reading = run(program, router.port, transport=transport, rate=500, acknowledge=1, drain=LOST_S)
    assert {kind: getattr(reading, kind) for kind in load.FAULT_KINDS} == mischief.done
    assert min(mischief.done.values()) >= 5


def test_the_backlog_of_a_slow_router_is_no_loss(program: Path) -> None:
    def slowly(number: int, message: Message) -> list[Message]:
        time.sleep(LOST_S / 100)
        return [message]

    with fake_router.FakeRouter("rawsocket/json", slowly) as router:
        reading = run(program, router.port, transport="rawsocket/json", window=150, operations=1, drain=LOST_S)
    assert reading.faults() == ""
    assert reading.seconds > LOST_S


def test_latency_counts_from_the_time_that_a_number_was_due(program: Path) -> None:
    """A router pause delays all messages that were due meanwhile, not only the one in progress."""

    def stand_still(message: Message) -> list[Message]:
        time.sleep(0.3)
        return [message]

    with fake_router.FakeRouter("rawsocket/json", at(100, stand_still)) as router:
        reading = run(program, router.port, transport="rawsocket/json", rate=400, operations=400)
    assert reading.faults() == ""
    assert reading.operations >= 150
    assert reading.latency_ms[1] > 250  # a generator that waited would see one late message, under 1 %


def test_a_late_load_source_is_not_taken_for_a_slow_router(program: Path) -> None:
    """The generator itself was paused, and its results show that."""
    has_begun, is_paused = threading.Event(), threading.Event()

    def hold(message: Message) -> list[Message]:
        has_begun.set()
        is_paused.wait(60)
        return [message]

    with fake_router.FakeRouter("rawsocket/json", at(5, hold)) as router:
        command = [program, "--mode", "pubsub", "--transport", "rawsocket/json", "--to", f"127.0.0.1:{router.port}"]
        options = ["--rate", "200", "--seconds", "60", "--operations", "200", "--warmup", "0", "--drain", "20"]
        with subprocess.Popen([*command, *options], stdout=subprocess.PIPE, text=True) as running:
            assert has_begun.wait(60)
            running.send_signal(signal.SIGSTOP)
            is_paused.set()
            time.sleep(0.3)
            running.send_signal(signal.SIGCONT)
            assert running.stdout
            reading = load.parse(running.stdout.read())
    assert reading.faults() == ""
    assert reading.late_ms > 200


def test_a_router_that_hangs_up_ends_the_run_with_a_reason(program: Path) -> None:
    def abort(message: Message) -> list[Message]:
        return [[3, {}, "wamp.error.no_such_realm"]]

    with fake_router.FakeRouter("ws/json", at(20, abort)) as router:
        reading = run(program, router.port, transport="ws/json")
    assert "the router ended a session: [3, {}, 'wamp.error.no_such_realm']" in reading.faults()


def test_a_run_ends_by_time_when_nothing_else_ends_it(program: Path) -> None:
    with fake_router.FakeRouter("rawsocket/json") as router:
        reading = run(program, router.port, transport="rawsocket/json", seconds=0.2, operations=1 << 30)
    assert reading.faults() == ""
    assert reading.seconds >= 0.2


@pytest.mark.parametrize(
    ("to", "sentence"),
    [
        ("10.0.0.1:80", "only loopback addresses"),
        ("localhost:80", "not an IPv4 address"),
        ("127.0.0.1:0", "not an IPv4"),
    ],
)
def test_only_loopback_addresses_are_accepted(program: Path, to: str, sentence: str) -> None:
    refused = subprocess.run([program, "--to", to], capture_output=True, text=True, check=False)
    assert refused.returncode == 2
    assert sentence in refused.stderr


def test_a_missing_compiler_is_told_in_a_sentence(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CC", "no-such-compiler")
    with pytest.raises(BenchError, match="no C compiler 'no-such-compiler': install one"):
        load.build(tmp_path)


@pytest.mark.parametrize(("transport", "encoded"), [("ws/json", b"7"), ("rawsocket/msgpack", b"\x07")])
def test_a_changed_attachment_is_a_fault(program: Path, tmp_path: Path, transport: str, encoded: bytes) -> None:
    file = tmp_path / "attachment"
    file.write_bytes(encoded)
    mischief = at(20, lambda message: [[*message[:4], [message[4][0], 8]]])
    with fake_router.FakeRouter(transport, mischief) as router:
        reading = run(program, router.port, transport=transport, attachment=file, drain=LOST_S)
    assert reading.faults() == "1 lost, 1 damaged"
