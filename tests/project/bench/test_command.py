"""The benchmark command selects scenarios and leaves no router running."""

import os
import re
from collections.abc import Callable
from pathlib import Path

import pytest

from bench import __main__ as command
from bench.rig.command import Report
from bench.rig.errors import BenchError
from bench.rig.process import Peer, pinning, running
from bench.rig.routers import Wampha
from wampha.config.schema import Settings


def peer(script: str, accepts: Callable[[int], bool]) -> Peer:
    made = Peer("fake", accepts)
    made.command = ["sh", "-c", script]
    return made


def test_a_router_is_ended_with_its_workers_when_measuring_is_interrupted(tmp_path: Path) -> None:
    def interrupt(_: int) -> bool:
        pids.extend((tmp_path / "pids").read_text().split())
        raise KeyboardInterrupt

    pids: list[str] = []
    os.mkfifo(tmp_path / "pids")
    with pytest.raises(KeyboardInterrupt), running([peer(f"sleep 60 & echo $! $$ > {tmp_path}/pids; wait", interrupt)]):
        pass
    assert len(pids) == 2
    for pid in pids:
        state = Path(f"/proc/{pid}/stat")
        assert not state.exists() or " Z " in state.read_text()


def test_a_router_that_ends_at_its_start_is_told_with_the_end_of_its_log() -> None:
    expected = pytest.raises(BenchError, match="fake ended; the end of its log:\nport in use")
    with expected, running([peer("echo port in use; exit 3", lambda _: False)]):
        pass


def test_a_node_starts_a_new_interpreter_without_the_settings_of_tests() -> None:
    with running([Wampha().node()]) as (node,):
        assert b"\0wampha\0-c\0" in Path(f"/proc/{node.pid}/cmdline").read_bytes()
        assert b"\0PYTHONWARNINGS=\0" in b"\0" + Path(f"/proc/{node.pid}/environ").read_bytes()
    assert not node.running()


def test_an_unknown_case_or_transport_is_told_with_those_there_are() -> None:
    for arguments, sentence in (
        (["--cases", "p17"], "No case is called 'p17'; there are p16, "),
        (["--transports", "wss"], "No transport is called 'wss'; there are ws/json, rawsocket/msgpack"),
    ):
        with pytest.raises(BenchError, match=sentence):
            command.run(arguments, Report())


@pytest.mark.parametrize(("goal", "full", "short"), [(5, 0, 0), (1, 1, 0), (0, 1, 1)])
def test_a_short_run_fails_only_for_a_goal_of_zero(goal: int, full: int, short: int) -> None:
    (report := Report()).add("lost", [2], goal=goal)
    assert (report.status(), report.status(short=True)) == (full, short)


def test_the_configurations_for_wampha_are_valid() -> None:
    nodes = [Wampha().node(), *Wampha().cluster(2), *Wampha().cluster(7)]
    assert [len(each.settings["cluster"]["voters"]) for each in nodes[1:]] == [1] * 2 + [5] * 7
    for each in nodes:
        settings = Settings.model_validate_json(each.write().read_text())
        assert re.search(rf"^tcp:{each.port}:interface=127\.0\.0\.1", settings.listeners[0].endpoint)
    assert len({each.port for each in nodes}) == len(nodes)


def test_pinning_chooses_two_processors_or_none(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "sched_getaffinity", lambda pid: {3, 5, 4})
    assert pinning() == (3, 4)
    monkeypatch.setattr(os, "sched_getaffinity", lambda pid: {3})
    assert pinning() == (None, None)
