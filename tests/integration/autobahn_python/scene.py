"""Start this directory's programs beside real nodes, and check their reports."""

from __future__ import annotations

import json
import os
import select
import subprocess
import sys
import time
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final

from tests.integration.autobahn_js import scene
from tests.integration.logins import AUTH
from tests.support.nodes import START_S, eventually
from tests.support.releases import ROOT

HERE: Final = Path(__file__).parent
STYLES: Final = ("twisted-component", "twisted-runner", "asyncio-component", "asyncio-runner")
ENVIRONMENT: Final = {"PYTHONPATH": str(ROOT / "clients/python/src"), "PYTHONUNBUFFERED": "1"}
Report = dict[str, Any]


class Scene(scene.Scene):
    """The cluster of the tests for AutobahnJS, with the further logins of Autobahn|Python."""

    def _configure(self) -> None:
        super()._configure()
        scram = {"principals": {"anna": {**AUTH["scram"]["principals"]["anna"], "role": "user"}}}
        for node in self.cluster:
            plain, secure = node.settings["listeners"]
            plain["auth"]["scram"] = scram
            secure["auth"]["cryptosign"] = plain["auth"]["cryptosign"]
            secure["tls"]["client_certificate"] = "optional"

    @property
    def rawsocket_urls(self) -> list[str]:
        return [f"rs://127.0.0.1:{node.port}" for node in self.cluster]


class Program:
    """A program that answers each command with a line of JSON; see library.py."""

    def __init__(self, stack: ExitStack, name: str, style: str, python: str = sys.executable, **plan: Any) -> None:
        """Start the program. The first `ask` or `wait` awaits its start, so that several can start at once."""
        self.name: Final = f"{name} {style} {plan}"
        command = [python, str(HERE / name), json.dumps({"style": style, **plan})]
        pipes: dict[str, Any] = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "bufsize": 0}
        self._process: Final = stack.enter_context(subprocess.Popen(command, env=os.environ | ENVIRONMENT, **pipes))
        stack.callback(self._process.kill)
        self._is_working = True

    def tell(self, command: str) -> None:
        self.wait()
        self._process.stdin.write(f"{command}\n".encode())
        self._is_working = True

    def wait(self) -> Any:
        """Return the answer to the latest command, unless that was read."""
        if not self._is_working:
            return None
        self._is_working = False
        line = b""
        while not line.endswith(b"\n"):
            assert select.select([self._process.stdout], [], [], 2 * START_S)[0], f"{self.name} hangs"
            part = self._process.stdout.read(65536)
            assert part, f"{self.name} has ended"
            line += part
        return json.loads(line)

    def ask(self, command: str) -> Any:
        self.tell(command)
        return self.wait()


def ask_all(programs: list[Program], command: str) -> list[Any]:
    for program in programs:
        program.tell(command)
    return [program.wait() for program in programs]


def check_unharmed(programs: list[Program], moves_min: int) -> list[Report]:
    """End the load of busy programs. Check that none has noticed anything, and return their reports."""
    reports = ask_all(programs, "finish")
    for program, report in zip(programs, reports, strict=True):
        harm = {name: report[name] for name in ("leaves", "failed", "testaments", "pending") if report[name]}
        assert harm == {}, (program.name, report["log"])
        assert report["events"] == report["published"], program.name
        assert report["ran"] == report["published"], program.name
        assert sorted(report["answered"]) == report["ran"], program.name
        assert report["moves"] >= moves_min, program.name
        assert len(report["log"]) == report["moves"], program.name
    return reports


def restart_all(place: Scene) -> None:
    for name in "abc":
        place.restart(name)


def restart_and_rebalance(place: Scene, programs: list[Program], urls: list[str]) -> None:
    """Check that busy programs notice neither a rolling restart nor the rebalance behind it."""
    ask_all(programs, "queue")
    ask_all(programs, "press")
    restart_all(place)
    ask_all(programs, "ease")
    moves = sum(report["moves"] for report in ask_all(programs, "report"))
    place.rebalance(*urls)
    reports = check_unharmed(programs, moves_min=2)
    assert sum(report["moves"] for report in reports) > moves
    assert all(report["dequeued"] == [0, 1, 2] for report in reports)
    assert any(report["repeats"] for report in reports)


def compare_transcripts(stack: ExitStack, place: Scene, plans: list[dict[str, Any]]) -> None:
    """Check that each plan has one transcript: without the layer, with it, and with it after a rolling restart."""
    plain = [Program(stack, "transcript.py", **plan, plain=True) for plan in plans]
    layered = [Program(stack, "transcript.py", **plan) for plan in plans]
    expected = ask_all(plain, "check")
    for transcript in expected:
        assert {"'passthru' 'sealed'", "'progress' [0, 1, 2]", "'kill' 'app.killed'"} <= set(transcript)
    assert ask_all(layered, "check") == expected
    ask_all(layered, "prepare")
    restart_all(place)
    assert min(ask_all(layered, "moves")) >= 4  # each session has moved
    assert ask_all(layered, "check") == expected


def fail_moves(stack: ExitStack, place: Scene, style: str, faults: list[str]) -> dict[str, Report]:
    """Stop a node under a frontend for each fault, and a plain one. Check that none fares worse, and return reports."""
    common = {"style": style, "backend_urls": [place.urls[2]]}
    programs = {"plain": Program(stack, "busy.py", urls=place.urls[:1], plain=True, **common)}
    programs["no other node"] = Program(stack, "busy.py", urls=place.urls[:1], **common)
    for fault in faults:
        programs[fault] = Program(stack, "busy.py", urls=place.urls[:2], fault=fault, **common)
    ask_all(list(programs.values()), "press")
    place.cluster["a"].stop()
    reports = dict(zip(programs, ask_all(list(programs.values()), "finish"), strict=True))
    assert len(reports["plain"]["leaves"]) == 1
    for fault, report in reports.items():
        assert len(report["leaves"]) <= 1, fault
        assert report["testaments"] == [], fault
        assert report["pending"] == 0 or fault == "plain", fault
        assert report["ran"] == sorted(set(report["ran"])), fault
        assert set(report["answered"]) <= set(report["ran"]), fault
        assert report["events"] == sorted(set(report["events"])), fault
        assert all(
            uri.startswith("wamp.") or "TransportLost" in uri or "Disconnected" in uri for uri in report["failed"]
        ), fault
    return reports


def check_drained(reports: dict[str, Report], fault: str) -> None:
    """Check that the frontend with this fault has ended as the plain one, and has got each event until then."""
    report = reports[fault]
    assert [reason for _, reason in report["leaves"]] == [reason for _, reason in reports["plain"]["leaves"]], fault
    (count,) = report["events_at_leaves"]  # a component then joins again, at its second URL
    assert report["events"][:count] == report["published"][:count], fault


def leave_silent_node(stack: ExitStack, place: Scene, plans: list[dict[str, Any]]) -> None:
    """Freeze the node of each plan's frontend. Check that these leave it in time, unlike one without a heartbeat."""
    common = {"backend_urls": place.urls[2:], "reconnects": True}
    watching = [Program(stack, "busy.py", heartbeat_s=2, **plan, **common) for plan in plans]
    patient = Program(stack, "busy.py", "twisted-component", urls=place.urls, heartbeat_s=None, **common)
    ask_all([*watching, patient], "report")
    silent_at = time.time()
    place.cluster["a"].pause()
    for program in watching:
        eventually(lambda program=program: len(program.ask("report")["joins"]) == 3, START_S, program.name, poll_s=0.5)
    for report in ask_all(watching, "finish"):
        ((left_at, reason),) = report["leaves"]
        assert left_at - silent_at < 10
        assert (reason, report["pending"], set(report["failed"])) == ("wamp.close.transport_lost", 0, {reason})
    assert patient.ask("report")["leaves"] == []
    place.cluster["a"].kill()
