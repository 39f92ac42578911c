"""Run docker-compose.yml with `docker compose`, and check that clients keep working while nodes die and restart.

Then `docker compose down` and `up` must keep the retained events.

    python -m tests.helm.compose [--engine FOLDER]

It uses this machine's `docker`. With --engine it builds a Docker engine and substitute images from Debian packages in
FOLDER (needs root and 3 GB, and takes minutes the first time). Grafana is left out, because Debian does not package it.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, Final

from tests.helm.engine import ROOT, STAND_INS, Engine
from tests.support.nodes import error_lines, eventually, serves
from tests.support.wampclient import EVENT, ConnectionEndedError, Session
from tests.support.web import ask

NODES: Final = ("node-0", "node-1", "node-2")
SERVICES: Final = (*NODES, "balancer", "prometheus")
BALANCER, PROMETHEUS = 8080, 9090
PAGES: Final = {"node-0": 9181, "node-1": 9182, "node-2": 9183}
PATIENCE_S: Final = 90.0
PAUSE_MAX_S: Final = 5.0  # longest gap between answered calls for a client whose node died
EVERY_S: Final = 0.05
Docker = Callable[..., str]


class Caller:
    """A client that calls continuously through the load balancer, and reconnects when its node dies."""

    def __init__(self) -> None:
        self.answered = 0
        self.sessions = 0
        self.longest_s = 0.0
        self._over: Final = threading.Event()

    def run(self) -> None:
        """Make calls until `stop` is called."""
        last: float | None = None
        while not self._over.is_set():
            with contextlib.suppress(OSError, ConnectionEndedError), Session(BALANCER, "rawsocket") as session:
                self.sessions += 1
                while not self._over.wait(EVERY_S):
                    session.call("wampha.cluster.nodes")
                    now = time.monotonic()
                    self.longest_s = max(self.longest_s, now - (last or now))
                    last = now
                    self.answered += 1
            self._over.wait(EVERY_S)

    def stop(self) -> None:
        self._over.set()


def play(docker: Docker, inside: Callable[[], Any], tell: Callable[[str], None]) -> None:
    """Run all steps. Raise AssertionError if the behaviour differs from the documentation."""
    docker("compose", "up", "--build", "--wait", *SERVICES)
    tell("docker compose up --build --wait")
    with inside():
        for name in NODES:
            eventually(lambda name=name: _is_ready(name), PATIENCE_S, "a node is ready")
        eventually(lambda: _up() == 3, PATIENCE_S, "Prometheus sees three nodes")
        tell(f"three nodes are ready; Prometheus sees them, and has {len(_alerts())} alerts")
        with calling(6) as callers:
            for name in ("node-1", _leader()):
                _lose(name, docker)
                tell(f"{name} is killed, clients go on; it is started again and ready")
        assert all(caller.answered > 100 for caller in callers), [caller.answered for caller in callers]
        worst = max(caller.longest_s for caller in callers)
        again = sum(caller.sessions - 1 for caller in callers)
        answered = sum(caller.answered for caller in callers)
        tell(f"{answered} calls answered; {again} times a client came back, after {worst:.1f} s at most")
        assert again > 0 and worst < PAUSE_MAX_S
    _check_logs(docker)


def down_and_up(docker: Docker, inside: Callable[[], Any], tell: Callable[[str], None]) -> None:
    """Remove all containers and create new ones. A retained event must survive."""
    with inside(), _session() as session:
        session.publish("test.kept", ["before"], retain=True)
    docker("compose", "down")
    docker("compose", "up", "--wait", *SERVICES)
    with inside(), _session() as session:
        session.subscribe("test.kept", get_retained=True)
        assert session.next(EVENT)[4] == ["before"]
    tell("docker compose down, docker compose up: the retained event is there")
    _check_logs(docker)


def _session() -> Session:
    eventually(lambda: all(map(_is_ready, NODES)) and serves(BALANCER), PATIENCE_S, "a session through the balancer")
    return Session(BALANCER)


def _check_logs(docker: Docker) -> None:
    for name in NODES:
        errors = error_lines(docker("compose", "logs", "--no-log-prefix", name))
        assert errors == [], (name, errors)


@contextlib.contextmanager
def calling(count: int) -> Iterator[list[Caller]]:
    """Keep `count` clients calling during the block."""
    callers = [Caller() for _ in range(count)]
    threads = [threading.Thread(target=caller.run) for caller in callers]
    for thread in threads:
        thread.start()
    try:
        yield callers
    finally:
        for caller in callers:
            caller.stop()
        for thread in threads:
            thread.join()


def _lose(name: str, docker: Docker) -> None:
    time.sleep(2)
    docker("compose", "kill", name)
    eventually(lambda: _up() == 2, PATIENCE_S, "Prometheus misses a node")
    time.sleep(3)
    docker("compose", "start", name)
    eventually(lambda: _is_ready(name), PATIENCE_S, f"{name} is ready again")
    eventually(lambda: _up() == 3, PATIENCE_S, "Prometheus sees it again")


def _is_ready(name: str) -> bool:
    with contextlib.suppress(OSError):
        return ask(PAGES[name], "/readyz").status == 200
    return False


def _leader() -> str:
    name: str = ask(PAGES["node-0"], "/status").json["leader"]
    return name


def _up() -> float:
    """Return the number of nodes that Prometheus reaches, or 0 while it starts."""
    with contextlib.suppress(OSError):
        answer = ask(PROMETHEUS, "/api/v1/query?query=sum(up)")
        if answer.status == 200:
            return sum(float(each["value"][1]) for each in answer.json["data"]["result"])
    return 0


def _alerts() -> list[Any]:
    return [rule for group in ask(PROMETHEUS, "/api/v1/rules").json["data"]["groups"] for rule in group["rules"]]


def local(*arguments: str) -> str:
    """Run this machine's `docker`."""
    ran = subprocess.run(["docker", *arguments], cwd=ROOT, capture_output=True, text=True, check=False)
    assert ran.returncode == 0, f"docker {' '.join(arguments)}:\n{ran.stdout}{ran.stderr[-4000:]}"
    return ran.stdout


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--engine", type=Path, help="make and use an engine of its own in this folder")
    folder = parser.parse_args().engine
    began = time.monotonic()

    def tell(line: str) -> None:
        print(f"{time.monotonic() - began:6.1f} {line}", flush=True)

    with contextlib.ExitStack() as stack:
        docker, inside = local, contextlib.nullcontext
        if folder is not None:
            folder.mkdir(parents=True, exist_ok=True)
            engine = stack.enter_context(Engine(folder.resolve()))
            for tag in STAND_INS:
                engine.stand_in(tag)
            docker, inside = engine.docker, engine.host.inside
        versions = [docker("version", "--format", "{{json .Server.Version}}"), docker("compose", "version", "--short")]
        tell(f"Docker {json.loads(versions[0])}, compose {versions[1].strip()}")
        stack.callback(docker, "compose", "down", "--volumes")
        play(docker, inside, tell)
        down_and_up(docker, inside, tell)
    return 0


if __name__ == "__main__":
    sys.exit(main())
