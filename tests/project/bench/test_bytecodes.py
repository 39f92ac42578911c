"""The bytecode count of each operation, run as a client would cause it."""

from __future__ import annotations

import re
import subprocess
import sys

from bench.rig.routers import REPOSITORY


def _rows(*options: str) -> list[tuple[str, float, str]]:
    done = subprocess.run(
        [sys.executable, "-m", "bench.bytecodes", *options],
        cwd=REPOSITORY,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    rows = re.findall(r"^\| (\w.*?) \| ([\d,.]+) \|(.*)$", done.stdout, re.MULTILINE)
    return [(name, float(figure.replace(",", "")), rest) for name, figure, rest in rows]


def test_every_row_has_its_figure_and_its_parts() -> None:
    rows = _rows()
    figures = [figure for _, figure, _ in rows]
    assert len(rows) == 8
    assert all(300 < figure < 20_000 for figure in figures)
    assert figures[0] < figures[1], "a burst shares what a single event has alone"
    assert "replicated tables" in rows[4][2]


def test_mqtt_messages_cost_about_as_much_as_wamp_events() -> None:
    rows = {name: figure for name, figure, _ in _rows("--mqtt")}
    assert rows["MQTT: text in a burst"] < 1.5 * rows["an event in a burst"]


def test_times_include_a_row_for_the_system_calls() -> None:
    times = {name: figure for name, figure, _ in _rows("--times", "--rounds", "2")}
    assert len(times) == 9
    assert min(times["the system calls of an event by itself"], times["an event by itself"]) > 0


def test_a_stored_event_needs_few_frames_timers_and_writes() -> None:
    rows = {name: (figure, rest.split("|")) for name, figure, rest in _rows("--stored")}
    assert len(rows) == 6
    assert rows["a stored event in a burst"][0] < rows["a stored event by itself"][0] / 4
    frames, _, timers, _, writes = map(float, rows["a stored event by itself"][1][:5])
    assert frames < 9.5, "Forwarded, Placed and one Claim, and for each follower an Append, an Answer and a Ping"
    assert timers < 7, "the wait for the disks needs two for each voter, and the log needs none"
    assert writes < 14, "the wait for the disks adds a question and an answer for each other voter"
