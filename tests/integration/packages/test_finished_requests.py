"""A package's finished requests leave no payload in the program, and only expiring keys in the router."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import pytest
from websockets.exceptions import ConnectionClosed
from websockets.sync.client import connect
from websockets.sync.server import ServerConnection, serve

from tests.support.nodes import ALL_RIGHTS, REALM, START_S, NodeProcess
from tests.support.ports import free_ports
from tests.support.releases import ROOT

PUBLISH: Final = 16
PYTHON: Final = """
import asyncio, sys, time
from wampha_client.asyncio import Client
async def main():
    async with Client([sys.argv[1]], realm="realm1", authid="web", ticket="secret") as client:
        await client.publish("jobs", "own", key="own")
        await client.publish("jobs", "patient", timeout_s=7200)
        await client.publish("jobs", "cut")
        asleep = client.publish("jobs", "cut asleep")
        time.time = lambda now=time.time: now() + 3600
        (result,) = await asyncio.gather(asleep, return_exceptions=True)
        print(result.kwargs["outcome"] if isinstance(result, Exception) else "published")
asyncio.run(main())
"""
JAVASCRIPT: Final = """
const { Client } = await import(process.argv[1]);
const client = new Client({ urls: [process.argv[2]], realm: "realm1", authid: "web", ticket: "secret" });
await client.publish("jobs", ["own"], { key: "own" });
await client.publish("jobs", ["patient"], { timeoutS: 7200 });
await client.publish("jobs", ["cut"]);
const asleep = client.publish("jobs", ["cut asleep"]);
const { now } = Date;
Date.now = () => now() + 3600e3;
await asleep.then(() => console.log("published"), (error) => console.log(error.kwargs.outcome));
await client.close();
"""
PUBLISHERS: Final = {
    "python": [sys.executable, "-c", PYTHON],
    "javascript": ["node", "--input-type=module", "-e", JAVASCRIPT, ROOT / "clients/js/dist/node.js"],
}


@pytest.fixture(scope="module")
def url(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    (port,) = free_ports(1)
    role = ALL_RIGHTS["name"]
    auth = {"anonymous": {"role": role}, "ticket": {"principals": {"web": {"ticket": "secret", "role": role}}}}
    settings = {
        "listeners": [{"endpoint": f"tcp:{port}:interface=127.0.0.1", "auth": auth}],
        "realms": [{"name": REALM, "roles": [ALL_RIGHTS], "queues": [{"name": "jobs", "uri": "jobs", "call": "work"}]}],
    }
    with NodeProcess(tmp_path_factory.mktemp("node"), "node", port, settings).serving():
        yield f"ws://127.0.0.1:{port}/ws"


def output_of(*command: Any) -> str:
    environment = os.environ | {"PYTHONPATH": str(ROOT / "clients/python/src")}
    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=2 * START_S, check=False)
    assert not done.returncode, done.stdout + done.stderr
    return done.stdout


@pytest.mark.parametrize("library", ["asyncio", "twisted"])
def test_the_python_package_frees_payloads_at_once(url: str, library: str) -> None:
    output_of(sys.executable, Path(__file__).with_name("payloads.py"), library, url)


@pytest.mark.parametrize("package", PUBLISHERS)
def test_a_job_whose_key_never_expires_is_repeated_after_a_long_sleep(url: str, package: str) -> None:
    """WELCOME names no lifetime if the realm gets its first queue only later."""
    outcome, seen = publish_jobs(url, package, hides_lifetime=True)
    assert outcome == "published"
    assert seen == [(job, False) for job in ("own", "patient", "cut", "cut", "cut asleep", "cut asleep")]


@pytest.mark.parametrize("package", PUBLISHERS)
def test_a_job_whose_key_may_have_expired_is_not_repeated(url: str, package: str) -> None:
    outcome, seen = publish_jobs(url, package)
    assert outcome == "unknown"
    assert seen == [("own", False), ("patient", False), ("cut", True), ("cut", True), ("cut asleep", True)]


def publish_jobs(url: str, package: str, *, hides_lifetime: bool = False) -> tuple[str, list[tuple[str, bool]]]:
    """Run a publisher. Return its last job's outcome, and a pair (job, its key expires) for each attempt."""
    seen: list[tuple[str, bool]] = []

    def relay(client: ServerConnection) -> None:
        """Forward each request and its one answer. Drop the connection at the first attempt of a job named "cut"."""
        with connect(url, subprotocols=["wamp.2.json"], proxy=None) as router, suppress(ConnectionClosed):
            for text in client:
                message = json.loads(text)
                if message[0] == PUBLISH:
                    (job,) = message[4]
                    seen.append((job, message[2].get("x_key_expires", False)))
                    if job.startswith("cut") and seen.count(seen[-1]) == 1:
                        return
                router.send(text)
                answer = router.recv(START_S)
                client.send(answer.replace("x_key_lifetime_s", "x_hidden") if hides_lifetime else answer)

    with serve(relay, "127.0.0.1", 0, subprotocols=["wamp.2.json"]) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        return output_of(*PUBLISHERS[package], f"ws://127.0.0.1:{server.socket.getsockname()[1]}").strip(), seen
