"""Supervision of real child processes: restarts, output and cleanup."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from pytest_twisted import async_yield_fixture, inlineCallbacks
from twisted.internet import defer, reactor
from twisted.internet.task import deferLater
from twisted.logger import LogEvent, formatEvent, globalLogPublisher

from tests.support.core import FakeClock
from tests.unit.supervisor.waiting import TIMEOUT_S, alive, until
from wampha.supervisor import processes
from wampha.supervisor.child_process import Variables, hidden_variables
from wampha.supervisor.output import PERIOD_S, OutputLog
from wampha.supervisor.processes import ChildOwner, ChildProcess, ChildProcesses, State


@pytest.fixture
def log() -> Iterator[list[str]]:
    """Collect the formatted log lines."""
    lines: list[str] = []

    def observe(event: LogEvent) -> None:
        lines.append(formatEvent(event))

    globalLogPublisher.addObserver(observe)
    yield lines
    globalLogPublisher.removeObserver(observe)


class Owner(ChildOwner):
    def __init__(self, variables: Variables, stdin: str = "") -> None:
        self.variables, self.input, self.ends = variables, stdin, 0

    def environment(self) -> Variables:
        return self.variables

    def stdin(self, environment: Variables) -> str:
        return self.input

    def on_end(self) -> None:
        self.ends += 1


@async_yield_fixture()
async def children() -> AsyncIterator[ChildProcesses]:
    """Stop all children after the test. Otherwise they restart, and log errors during later tests."""
    children = ChildProcesses(reactor)
    yield children
    await children.stop()


def test_an_invalid_variable_or_argument_is_logged_as_a_failure(children: ChildProcesses, log: list[str]) -> None:
    for name, command, variable in (("one", "true", "A=B"), ("two", "tr\0ue", "A")):
        owner = Owner({variable: "c"})
        child = ChildProcess(children, name, [command], setting=f"components[{name}]", owner=owner)
        child.start()
        assert child.last_end.startswith("could not be started (")
        assert log[-1].startswith(f"{name} could not be started (") and f"check components[{name}]" in log[-1]
        child.stop()
        assert owner.ends == 1


@inlineCallbacks
def test_a_hanging_disk_is_a_failed_start_until_it_responds(
    children: ChildProcesses, log: list[str], monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setattr(processes, "PREPARE_S", 0.01)
    owner, prepared = Owner({}), defer.Deferred()
    owner.prepare = lambda: prepared
    child = ChildProcess(children, "it", ["sleep", "60"], setting="components[0]", owner=owner)
    child.start()
    yield until(lambda: owner.ends)
    assert "the disk of node.run_dir does not respond" in log[-1]
    prepared.callback(None)
    assert child.pid
    yield child.kill()


@inlineCallbacks
def test_output_is_logged_line_by_line(children: ChildProcesses, log: list[str], tmp_path: Path):
    script = r"printf '\033[31mred\033[0m\none\033[2Jtwo\n'; echo $GIVEN >&2; pwd; printf 'no end'; exec sleep 60"
    child = ChildProcess(
        children, "it", ["sh", "-c", script], setting="here", directory=str(tmp_path), owner=Owner({"GIVEN": "{x}"})
    )
    child.start()
    yield until(lambda: f"it: {tmp_path}" in log)
    assert {"it: red", "it: one\\x1b[2Jtwo", "it: {x}"} <= set(log)
    assert child.state is State.RUNNING
    yield children.stop()
    assert "it: no end" in log
    assert child.state is State.STOPPED


@inlineCallbacks
def test_a_child_gets_only_the_inherited_variables(
    children: ChildProcesses, log: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    program = tmp_path / "tell"  # found by the node's PATH, which it does not get
    program.write_text(f"#!{shutil.which('sh')}\necho secret=$SECRET known=$KNOWN given=$GIVEN\nexec /bin/sleep 60\n")
    program.chmod(0o700)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setenv("SECRET", "1")
    monkeypatch.setenv("KNOWN", "2")
    for name, inherited, expected in (("some", ["KNOWN"], "secret= known=2"), ("all", None, "secret=1 known=2")):
        variables = {**hidden_variables(inherited), "GIVEN": "3"}
        ChildProcess(children, name, ["tell"], setting="here", owner=Owner(variables)).start()
        yield until(lambda name=name, expected=expected: f"{name}: {expected} given=3" in log)


@inlineCallbacks
def test_a_child_gets_the_open_file_limit_that_the_node_started_with(
    children: ChildProcesses, log: list[str], monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setattr("wampha.supervisor.child_process.INITIAL_DESCRIPTORS", 123)
    command = ["sh", "-c", "echo $(ulimit -Sn) $(env | grep -c WAMPHA_LAUNCH); exec sleep 60"]
    ChildProcess(children, "it", command, setting="here").start()
    yield until(lambda: "it: 123 0" in log)


@pytest.mark.limit("PAUSE_MAX_S")
@inlineCallbacks
def test_a_failing_child_restarts_with_exponential_backoff(
    children: ChildProcesses, log: list[str], monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setattr(processes, "FIRST_PAUSE_S", 0.01)
    monkeypatch.setattr(processes, "PAUSE_MAX_S", 0.02)
    child = ChildProcess(
        children, "it", ["sh", "-c", "echo first; echo 'no module x' >&2; exit 3"], setting="components[it]"
    )
    child.start()
    yield until(lambda: child.restarts >= 3)
    yield children.stop()
    lines = [line for line in log if "and restarts in" in line]
    assert [line.partition("restarts in ")[2].partition(" s;")[0] for line in lines[:3]] == ["0.01", "0.02", "0.02"]
    assert "it ended with status 3 after" in lines[0]
    assert "no module x" in lines[0]
    assert lines[0].endswith("check components[it]")
    started = child.restarts
    yield deferLater(reactor, 0.2, lambda: None)
    assert child.restarts == started, "a stopped child does not restart"


@inlineCallbacks
def test_a_long_run_resets_the_backoff(children: ChildProcesses, log: list[str], monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(processes, "FIRST_PAUSE_S", 0.01)
    monkeypatch.setattr(processes, "STABLE_S", 0.0)
    child = ChildProcess(children, "it", ["true"], setting="here")
    child.start()
    yield until(lambda: child.restarts >= 2)
    yield children.stop()
    lines = [line for line in log if "and restarts in" in line]
    assert len(lines) >= 2, "only the second pause can have grown"
    assert all("it exited successfully" in line and "restarts in 0.01 s; it printed nothing" in line for line in lines)
    assert child.quick_exits == 0


@pytest.mark.parametrize(
    "command, directory, message",
    [
        (["no-such-program"], None, "cannot find the program 'no-such-program'"),
        (["/"], None, "cannot run '/': Permission denied"),
        (["true"], "/no/such", "cannot enter the directory '/no/such': No such file or directory"),
    ],
)
@inlineCallbacks
def test_a_failed_start_logs_the_reason(
    children: ChildProcesses, log: list[str], command: list[str], directory: str | None, message: str
):
    ChildProcess(children, "it", command, setting="here", directory=directory).start()
    yield until(lambda: any("and restarts in" in line for line in log))
    yield children.stop()
    assert message in next(line for line in log if "and restarts in" in line)


@inlineCallbacks
def test_stop_kills_descendants_that_ignore_sigterm(children: ChildProcesses, log: list[str]):
    script = "trap '' TERM; (trap '' TERM; echo pid $$ $(sh -c 'echo $PPID'); while :; do sleep 0.1; done) & wait; wait"
    child = ChildProcess(children, "it", ["sh", "-c", script], setting="here", stop_s=0.3)
    child.start()
    yield until(lambda: any(line.startswith("it: pid") for line in log))
    pids = [int(pid) for line in log if line.startswith("it: pid") for pid in line.split()[2:]]
    assert len(pids) == 2
    assert all(map(alive, pids))
    yield child.stop()
    yield until(lambda: not any(map(alive, pids)))
    yield children.stop()


@pytest.mark.slow
@pytest.mark.parametrize("restart", [False, True])
@pytest.mark.parametrize(("first_s", "second_s"), [(TIMEOUT_S, 0.05), (0.05, TIMEOUT_S)])
@inlineCallbacks
def test_the_earlier_stop_deadline_holds(
    children: ChildProcesses, log: list[str], first_s: float, second_s: float, restart: bool
):
    child = ChildProcess(children, "it", ["sh", "-c", "trap '' TERM; echo there; sleep 60"], setting="here")
    child.start()
    yield until(lambda: "it: there" in log)
    began = time.monotonic()
    child.stop(first_s)
    if restart:
        child.start()
    yield child.stop(second_s)
    yield children.stop()
    assert time.monotonic() - began < TIMEOUT_S / 2


@inlineCallbacks
def test_a_second_restart_does_not_interrupt_a_draining_child(children: ChildProcesses, log: list[str]):
    script = "trap 'trap - TERM; echo drains' TERM; trap 'exit 7' WINCH; echo there; while :; do sleep 0.02; done"
    child = ChildProcess(children, "it", ["sh", "-c", script], setting="here", stop_s=TIMEOUT_S)
    child.start()
    yield until(lambda: "it: there" in log)
    child.stop()
    child.start()
    yield until(lambda: "it: drains" in log)
    gone = child.stop()
    child.signal(signal.SIGWINCH)
    yield gone
    yield children.stop()
    assert child.last_end == "ended with status 7"


@inlineCallbacks
def test_the_stop_deadline_can_be_extended(children: ChildProcesses, log: list[str]):
    slow = "trap 'sleep 0.6; echo done; exit' TERM; echo there; while :; do sleep 0.02; done"
    child = ChildProcess(children, "it", ["sh", "-c", slow], setting="here", stop_s=0.3)
    child.start()
    yield until(lambda: "it: there" in log)
    child.set_stop_deadline(0.0)  # no effect, since it is not stopping yet
    gone = child.stop()
    child.set_stop_deadline(TIMEOUT_S)
    yield gone
    assert "it: done" in log
    yield children.stop()


@inlineCallbacks
def test_a_child_started_while_it_stops_restarts(children: ChildProcesses, log: list[str]):
    child = ChildProcess(children, "it", ["sleep", "60"], setting="here")
    child.start()
    first = child.pid
    gone = child.stop()
    child.start()
    yield gone
    assert child.state is State.RUNNING
    assert child.pid != first
    yield children.stop()


@pytest.mark.limit("PRINTED_LINES_MAX", "PRINTED_BYTES_MAX")
@inlineCallbacks
def test_endless_output_is_suppressed_and_throttled(
    children: ChildProcesses, log: list[str], monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setattr("wampha.supervisor.output.PRINTED_LINES_MAX", 10)
    monkeypatch.setattr("wampha.supervisor.output.PRINTED_BYTES_MAX", 100_000)
    child = ChildProcess(children, "it", ["yes", "line"], setting="here")
    child.start()
    yield until(lambda: log.count("it: line") == 10)
    yield deferLater(reactor, 0.3, lambda: None)
    yield children.stop()
    assert log.count("it: line") == 10
    left_out = next(line for line in log if "lines were not logged" in line)
    assert int(left_out.split()[1]) < 150_000 / len("line\n"), "reading was paused"


def test_each_period_has_its_own_limit_on_output(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("wampha.supervisor.output.PRINTED_BYTES_MAX", 8)
    clock = FakeClock()
    output = OutputLog("it", clock)
    pauses: list[float] = []
    output.add(1, b"line\n", pauses.append)
    clock.advance(PERIOD_S)
    output.add(1, b"line\n", pauses.append)
    assert pauses == []
    clock.advance(1)
    output.add(1, b"line\n", pauses.append)
    assert pauses == [PERIOD_S - 1]


def spare_pid(children: ChildProcesses) -> int | None:
    return children._spare.pid if children._spare else None


@inlineCallbacks
def test_a_spare_process_is_used_if_it_fits(children: ChildProcesses, log: list[str], monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(processes, "SPARE_S", 0.01)
    command = ("sh", "-c", "read word; echo $$ $word; exec sleep 60")
    children.keep_spare(command)
    yield until(lambda: spare_pid(children))
    spare = spare_pid(children)
    child = ChildProcess(children, "it", command, setting="here", owner=Owner({}, "hello\n"))
    child.start()
    yield until(lambda: f"it: {spare} hello" in log)
    assert child.pid == spare
    yield until(lambda: spare_pid(children) not in (None, spare))
    other = ChildProcess(children, "other", command, setting="here", owner=Owner({"LD_DEBUG": ""}, "you\n"))
    other.start()
    yield until(lambda: any(line.endswith(" you") for line in log))
    assert other.pid != spare_pid(children), "the spare would have ignored the variable"
    left = spare_pid(children)
    yield children.stop()
    assert not alive(left)


@inlineCallbacks
def test_stop_waits_for_the_spare_process(children: ChildProcesses, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(processes, "SPARE_S", 0.01)
    children.keep_spare(("sh", "-c", "setsid sleep 2 & echo; read word"))  # its output stays open for a while
    yield until(lambda: spare_pid(children))
    yield deferLater(reactor, 0.3, lambda: None)
    yield children.stop()
    assert spare_pid(children) is None


@pytest.mark.limit("LINE_BYTES_MAX")
@inlineCallbacks
def test_a_long_line_is_split(children: ChildProcesses, log: list[str], tmp_path: Path):
    script = f"printf '%020000d' 7; touch {tmp_path}/printed; exec sleep 60"
    ChildProcess(children, "it", ["sh", "-c", script], setting="here").start()
    yield until((tmp_path / "printed").exists)
    yield until(lambda: len([line for line in log if line.startswith("it: 0")]) >= 2)
    yield children.stop()
    pieces = [line.removeprefix("it: ") for line in log if line.startswith("it: ")]
    assert [len(piece) for piece in pieces] == [8192, 8192, 20000 - 2 * 8192]
    assert "".join(pieces) == "7".zfill(20000)


NODE = """
import sys
from twisted.internet import reactor
from wampha.supervisor.processes import ChildOwner, ChildProcess, ChildProcesses
children = ChildProcesses(reactor)
script = "echo $$ > {0}/$NAME.child; sleep 61 & echo $! > {0}/$NAME.grandchild; wait"
for name in ("each", "one"):
    owner = ChildOwner()
    owner.environment = lambda name=name: dict(NAME=name)
    values = dict(setting="here", owner=owner, exclusive=name == "one")
    ChildProcess(children, name, ["sh", "-c", script], **values).start()
# The guard learns of the children only when the reactor writes to its pipe, which happens between these two calls.
reactor.callLater(0, reactor.callLater, 0, print, "guarded", flush=True)
reactor.run()
"""


@pytest.mark.slow
def test_children_die_with_their_node(tmp_path: Path):
    """All children die after `kill -9`. Exclusive children also die if the node is only paused."""
    names = ["each.child", "each.grandchild", "one.child", "one.grandchild"]
    files = [tmp_path / name for name in names]
    command = [sys.executable, "-c", NODE.format(tmp_path)]
    # In this test's Unix session, the node would have a low priority, and could miss its heartbeats.
    with subprocess.Popen(command, stdout=subprocess.PIPE, start_new_session=True) as node, ExitStack() as stack:
        stack.callback(node.kill)  # if something fails
        assert node.stdout.readline() == b"guarded\n"
        wait_until(lambda: all(file.exists() and file.read_text().strip() for file in files))
        each, its, one, ones = pids = [int(file.read_text()) for file in files]
        time.sleep(1)
        assert all(map(alive, pids))
        node.send_signal(signal.SIGSTOP)
        wait_until(lambda: not alive(one) and not alive(ones))
        assert alive(each) and alive(its)
        node.kill()
    wait_until(lambda: not any(map(alive, pids)))


def wait_until(true: Callable[[], object]) -> None:
    end = time.monotonic() + TIMEOUT_S
    while not true():
        assert time.monotonic() < end, "timed out"
        time.sleep(0.02)


def test_the_command_does_not_run_if_the_node_is_already_dead(tmp_path: Path):
    launch = Path(processes.__file__).with_name("launch.py")
    wrong_parent = "1" if os.getpid() != 1 else "2"
    command = [sys.executable, "-I", "-S", str(launch), wrong_parent, ".", "touch", str(tmp_path / "it")]
    assert subprocess.run(command, check=False).returncode == 126
    assert not (tmp_path / "it").exists()
