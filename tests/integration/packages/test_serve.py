"""The packages' `serve` runs until a signal, and then drains."""

from __future__ import annotations

import asyncio
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

import pytest

from tests.integration.programs import answer
from tests.support.commands import environment
from tests.support.nodes import START_S, NodeProcess, eventually
from tests.support.releases import ROOT
from tests.support.wampclient import CALL, RESULT, Session
from wampha_client import WampError
from wampha_client.asyncio import Client

# Each program has two clients. The procedure `served.wait` returns when the test closes the standard input.
PYTHON: Final = """
import asyncio, os, signal, sys
from wampha_client.{} import Client

signal.signal(signal.SIGINT, signal.default_int_handler)  # a shell's background job ignores it
busy, idle = (Client([sys.argv[1]], realm="realm1") for _ in range(2))
busy.register("served.wait", lambda call: in_thread(sys.stdin.read))
busy.register("served.busy", lambda call: 1)
idle.register("served.idle", lambda call: 1)
"""
ASYNCIO: Final = """
in_thread = asyncio.to_thread

def terminate_child(call):
    if not os.fork():
        signal.raise_signal(signal.SIGTERM)
        os._exit(0)
    return os.waitstatus_to_exitcode(os.wait()[1])

async def main():
    async with busy:
        busy.register("served.fork", terminate_child)
        await asyncio.gather(idle.serve(), busy.serve())
    print("drained")

asyncio.run(main())
"""
TWISTED: Final = """
from twisted.internet import defer, task
from twisted.internet.threads import deferToThread as in_thread

async def main(reactor):
    await defer.gatherResults([idle.serve(), busy.serve()])
    print("drained")

task.react(main)
"""
JAVASCRIPT: Final = """
import { text } from "node:stream/consumers";
import { Client } from "./clients/js/dist/node.js";
const [busy, idle] = [1, 2].map(() => new Client({ urls: [process.argv[1]], realm: "realm1" }));
busy.register("served.wait", () => text(process.stdin));
busy.register("served.busy", () => 1);
idle.register("served.idle", () => 1);
await Promise.all([idle.serve(), busy.serve()]);
console.log(process.listenerCount("SIGTERM") ? "still listening" : "drained");
"""
COMMANDS: Final = {
    "asyncio": [sys.executable, "-c", PYTHON.format("asyncio") + ASYNCIO],
    "twisted": [sys.executable, "-c", PYTHON.format("twisted") + TWISTED],
    "javascript": ["node", "--input-type=module", "-e", JAVASCRIPT],
}


@contextmanager
def backend(library: str, node: NodeProcess) -> Iterator[subprocess.Popen[str]]:
    variables = environment(PYTHONPATH=str(ROOT / "clients/python/src"))
    command = [*COMMANDS[library], node.url]
    with subprocess.Popen(
        command, cwd=ROOT, env=variables, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as process:
        try:
            yield process
        finally:
            process.kill()


def signal_during_a_call(session: Session, process: subprocess.Popen[str], number: int) -> None:
    answer(session, "served.idle")
    answer(session, "served.busy")
    session.start(CALL, {}, "served.wait")
    answer(session, "served.busy")
    process.send_signal(number)
    eventually(lambda: not session.call("wamp.registration.lookup", ["served.idle"])[0][0], START_S, "the drain")


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
@pytest.mark.parametrize("library", COMMANDS)
def test_a_signal_drains_all_clients_despite_a_further_sigterm(node: NodeProcess, library: str, number: int) -> None:
    with node.session(realm="realm1") as session, backend(library, node) as process:
        signal_during_a_call(session, process, number)
        process.terminate()
        assert process.communicate("finished", START_S)[0] == "drained\n"
        assert session.next(RESULT, START_S)[3] == ["finished"]
        assert process.returncode == 0


@pytest.mark.parametrize("library", ["asyncio", "javascript"])
def test_a_second_ctrl_c_interrupts_the_drain(node: NodeProcess, library: str) -> None:
    with node.session(realm="realm1") as session, backend(library, node) as process:
        signal_during_a_call(session, process, signal.SIGINT)
        process.send_signal(signal.SIGINT)
        assert process.communicate(timeout=START_S)[0] == ""
        assert process.returncode == -signal.SIGINT


def test_sigterm_ends_a_forked_child(node: NodeProcess) -> None:
    with node.session(realm="realm1") as session, backend("asyncio", node):
        assert answer(session, "served.fork") == -signal.SIGTERM


def test_a_refusal_ends_each_run_and_restores_the_signal_handler(node: NodeProcess) -> None:
    handler = signal.getsignal(signal.SIGTERM)
    errors: list[BaseException] = []
    client = Client([node.url], realm="unknown", on_error=errors.append)
    for _ in range(2):
        with pytest.raises(WampError, match="realm"):
            asyncio.run(client.serve())
    assert len(errors) == 2
    assert signal.getsignal(signal.SIGTERM) is handler


def test_canceling_closes_the_client_and_it_stays_closed_in_its_block(node: NodeProcess) -> None:
    async def check() -> None:
        async with Client([node.url], realm="realm1") as client:
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(client.serve(), 0.01)
            assert client.state == "closed"
            await asyncio.wait_for(client.serve(), START_S)

    asyncio.run(check())
