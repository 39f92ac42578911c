"""Autobahn|Python programs with the layer, while real nodes stop. test_matrix.py has the other combinations."""

from __future__ import annotations

import os
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

from tests.integration.autobahn_python.scene import (
    ENVIRONMENT,
    HERE,
    Program,
    Scene,
    check_drained,
    compare_transcripts,
    fail_moves,
    leave_silent_node,
    restart_and_rebalance,
)
from tests.support.nodes import START_S, eventually


def test_a_program_sees_the_same_with_and_without_the_layer_and_after_moves(stack: ExitStack, place: Scene) -> None:
    plans = [
        {"style": "twisted-component", "urls": place.urls},
        {"style": "asyncio-runner", "urls": place.rawsocket_urls, "serializer": "json"},
    ]
    compare_transcripts(stack, place, plans)


def test_busy_programs_notice_no_rolling_restart_and_no_rebalance(stack: ExitStack, place: Scene) -> None:
    balancer, _ = place.start_balancer()
    programs = [
        Program(stack, "busy.py", "twisted-component", urls=[balancer], tls={"ca": place.client_tls["ca"]}),
        Program(stack, "busy.py", "twisted-runner", urls=place.tls_urls, tls=place.client_tls, reconnects=True),
        Program(stack, "busy.py", "asyncio-component", urls=place.urls, heartbeat_s=2),
    ]
    restart_and_rebalance(place, programs, [balancer, *place.urls, *place.tls_urls])


def test_a_failed_move_ends_like_the_drain_of_plain_autobahn(stack: ExitStack, place: Scene) -> None:
    reports = fail_moves(stack, place, "twisted-component", ["wrong token", "lost WELCOME"])
    for fault in ("no other node", "wrong token"):
        check_drained(reports, fault)
    assert len(reports["lost WELCOME"]["leaves"]) == 1


def test_only_a_program_with_a_heartbeat_leaves_a_silent_node(stack: ExitStack, place: Scene) -> None:
    leave_silent_node(stack, place, [{"style": "asyncio-component", "urls": place.urls}])


def test_a_runner_that_runs_the_event_loop_leaves_at_sigterm_after_a_move(
    stack: ExitStack, place: Scene, tmp_path: Path
) -> None:
    programs = {}
    for framework in ("twisted", "asyncio"):
        output = tmp_path / framework
        command = [sys.executable, str(HERE / "textbook.py"), f"wampha_client.autobahn.{framework}", *place.urls]
        file = stack.enter_context(output.open("w"))
        programs[output] = stack.enter_context(subprocess.Popen(command, stdout=file, env=os.environ | ENVIRONMENT))
        stack.callback(programs[output].kill)
    for output in programs:
        eventually(lambda output=output: "STEP joined" in output.read_text(), START_S, "a session")
    place.cluster["a"].stop()
    for output, process in programs.items():
        process.terminate()
        assert process.wait(START_S) == 0
        steps = [line.partition("STEP ")[2] for line in output.read_text().splitlines() if "STEP" in line]
        assert steps == ["joined", "left wamp.close.normal"]
