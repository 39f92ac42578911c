"""The layer for AutobahnJS on real nodes, when a move fails or a node falls silent."""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import ExitStack
from typing import Any, Final

import pytest

from tests.integration.autobahn_js.scene import QUICK, Program, Scene
from tests.support.nodes import NodeProcess
from tests.support.ports import free_ports

pytestmark = pytest.mark.javascript

# The faults of faulty.js, in groups. Each group has a process, because some block its event loop.
GROUPS: Final = (("unreachable", "refused", "hanging"), ("lost",), ("blocked_before_hello",), ("blocked_after_hello",))
CROSSING_MAX: Final = 10  # events that cross the close, as in any drain; a hanging node makes the layer hold 150
SILENCE_S: Final = 10.0
LOST: Final = {style: {"reason": "lost", "error": "wamp.error.canceled"} for style in ("websocket", "rawsocket")}


@pytest.fixture(scope="module")
def reports(tmp_path_factory: pytest.TempPathFactory) -> dict[str, dict[str, Any]]:
    """Restart the publishers' node. Return the report for each fault, with the warnings of its process."""
    with ExitStack() as stack:
        scene = Scene(tmp_path_factory.mktemp("faults"), stack)
        plan: dict[str, Any] = {"urls": scene.urls, "closedUrl": f"ws://127.0.0.1:{free_ports(1)[0]}/ws"}
        programs = [Program(stack, "faulty.js", prefix=faults[0], faults=faults, **plan) for faults in GROUPS]
        scene.restart("a")
        found = {}
        for program in programs:
            answer = program.ask("finish")
            for fault, report in answer["reports"].items():
                found[fault] = {**report, "warnings": answer["warnings"]}
        scene.cluster.check_logs()
        print(found)
        return found


@pytest.mark.parametrize("fault", ["unreachable", "refused", "hanging", "blocked_before_hello"])
def test_a_session_that_stays_gets_the_ordinary_drain_behind_its_held_messages(
    reports: dict[str, dict[str, Any]], fault: str
) -> None:
    report = reports[fault]
    assert (report["sessions"], report["pending"], report["disordered"], report["warnings"]) == (2, 0, 0, [])
    assert report["sent"] - report["heard"] <= CROSSING_MAX


def test_a_session_that_is_lost_on_its_way_reconnects_and_reports_its_loss(reports: dict[str, dict[str, Any]]) -> None:
    report = reports["lost"]
    assert (report["sessions"], report["pending"], report["disordered"]) == (2, 0, 0)
    assert report["sent"] - report["heard"] <= 1 or "may be lost" in report["warnings"][0]


def test_a_move_outlasts_an_event_loop_that_blocks_before_welcome(reports: dict[str, dict[str, Any]]) -> None:
    report = reports["blocked_after_hello"]
    assert (report["sessions"], report["pending"], report["heard"]) == (1, 0, report["sent"])


def idle_sessions(stack: ExitStack, node: NodeProcess) -> Program:
    node.launch().wait_until_serving()
    styles = {"websocket": {"url": node.url, "serializer": "json"}, "rawsocket": {"port": node.port}}
    return Program(stack, "idle.js", styles=styles, options=QUICK, hasCall=True)


@pytest.mark.alone
def test_a_silent_node_is_left_and_its_calls_fail(fresh_node: Callable[..., NodeProcess]) -> None:
    node = fresh_node()
    with ExitStack() as stack:
        program = idle_sessions(stack, node)
        node.pause()
        stack.callback(node.resume)
        began = time.monotonic()
        assert program.ask("ends") == LOST
        assert time.monotonic() - began < SILENCE_S


def test_a_crash_ends_the_connections_and_their_calls(fresh_node: Callable[..., NodeProcess]) -> None:
    node = fresh_node()
    with ExitStack() as stack:
        program = idle_sessions(stack, node)
        node.kill()
        assert program.ask("ends") == LOST
