"""Transfers far beyond the budget: nothing deadlocks, the node's memory stays limited, and each call has one answer."""

from __future__ import annotations

import re
import threading
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Final

import pytest

from tests.support.nodes import NodeProcess, client_settings
from tests.support.ports import free_ports
from tests.support.wampclient import CALL, ERROR, INVOCATION, RESULT, YIELD, Session
from wampha.limits import MIB

PIECE: Final = "x" * 500_000
PIECES: Final = 200
LIMITS: Final = {"message_bytes_max": MIB, "client_queue_bytes_max": 2 * MIB, "calls_bytes_max": 4 * MIB}
GROWTH_MAX: Final = 50 * MIB  # half of one transfer
WAIT_S: Final = 120


def upload_in_parts(caller: Session, callee: Session, pieces: int) -> None:
    def send() -> None:
        request = caller.start(CALL, {"progress": True}, "test.parts", [0, PIECE])
        for number in range(1, pieces):
            caller.connection.send([CALL, request, {"progress": number < pieces - 1}, "test.parts", [number, PIECE]])
        caller.answer(request, WAIT_S)

    callee.register("test.parts")
    caller.connection.socket.settimeout(WAIT_S)
    with ThreadPoolExecutor() as threads:
        sending = threads.submit(send)
        for number in range(pieces):
            invocation = callee.next(INVOCATION)
            assert invocation[4] == [number, PIECE]
            time.sleep(0.02)
        callee.connection.send([YIELD, invocation[1], {}])
        sending.result()


def time_out_at_a_slow_reader(caller: Session, callee: Session, pieces: int) -> None:
    def read() -> None:
        while not is_done.is_set():
            callee.next(INVOCATION)
            time.sleep(0.05)

    is_done = threading.Event()
    callee.register("test.slow")
    with ThreadPoolExecutor() as threads:
        threads.submit(read)
        try:
            outcomes = await_answers(caller, send_calls(caller, "test.slow", pieces, timeout=30))
        finally:
            is_done.set()
    assert outcomes.keys() == {"wamp.error.timeout", "wamp.error.unavailable"}


def call_each_other(first: Session, second: Session, pieces: int) -> None:
    """Let two blocking backends send all their calls before they read any."""

    def run(backend: Session, procedure: str) -> Counter[str]:
        requests = send_calls(backend, procedure, pieces)
        requests.append(backend.start(CALL, {}, procedure, ["last"]))
        return await_answers(backend, requests, serves=True)

    first.register("test.first")
    second.register("test.second")
    with ThreadPoolExecutor() as threads:
        outcomes = list(threads.map(run, (first, second), ("test.second", "test.first")))
    assert (outcomes[0] + outcomes[1]).keys() == {"result", "wamp.error.unavailable"}


def send_calls(caller: Session, procedure: str, count: int, **options: Any) -> list[int]:
    caller.connection.socket.settimeout(WAIT_S)
    return [caller.start(CALL, options, procedure, [PIECE]) for _ in range(count)]


def await_answers(session: Session, requests: list[int], *, serves: bool = False) -> Counter[str]:
    """Count the outcomes, and fail at a second answer. With `serves`, answer invocations up to the last one."""
    unanswered = set(requests)
    outcomes = Counter[str]()
    while unanswered or serves:
        message = session.connection.receive(WAIT_S)
        if message[0] == INVOCATION:
            session.connection.send([YIELD, message[1], {}])
            serves = message[4] != ["last"]
        else:
            unanswered.remove(message[2] if message[0] == ERROR else message[1])
            outcomes["result" if message[0] == RESULT else message[4]] += 1
    session.synchronize()
    assert not session.inbox
    return outcomes


def peak_bytes(node: NodeProcess) -> int:
    return 1024 * int(re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{node.pid}/status").read_text())[0])


@pytest.mark.parametrize("transfer", [upload_in_parts, time_out_at_a_slow_reader, call_each_other])
def test_a_transfer_stays_within_the_budget(tmp_path: Path, transfer: Callable[[Session, Session, int], None]) -> None:
    (port,) = free_ports(1)
    node = NodeProcess(tmp_path, "a", port, {**client_settings(port), "limits": LIMITS})
    with node.serving(), node.session("rawsocket", "msgpack") as first, node.session("rawsocket", "msgpack") as second:
        before = peak_bytes(node)
        transfer(first, second, PIECES)
        assert peak_bytes(node) - before < GROWTH_MAX
        assert node.status()["call_bytes"] == 0
