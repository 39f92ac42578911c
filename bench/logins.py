"""What it takes to log in, and what the time of a refusal tells: `python -m bench.logins`.

First table: from connecting to WELCOME, by each method, alone and beside 2,000 connections that never log in.
Second table: from HELLO to ABORT, for a wrong proof by somebody known and by somebody unknown. Nobody shall learn from
it who exists. The two are tried in turns, who begins alternates, and what counts is the difference within a pair.
"""

import argparse
import json
import resource
import statistics
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from bench.errors import BenchError, run_program
from bench.pair import interval
from bench.process import RouterProcess
from bench.routers import REALM, Wampha
from tests.support.rawclients import RawClient
from tests.support.wampclient import ABORT, HELLO, ROLES, WELCOME, Connection, connect
from wampha.cli.authentication import Login
from wampha.cli.hash import hash_cra_password, hash_scram_password, hash_ticket
from wampha.cli.target import Credentials

CHALLENGE, AUTHENTICATE = 4, 5
IDLE = 2000
BEGINNINGS = (b"", b"GET /ws HTTP/1.1\r\nHost: x\r\n", b"\x7f\xf1\0", b"\x7f\xf1\0\0")  # of those who never log in
JOE, NOBODY = "joe", "eva"
RIGHT, WRONG = b"1" * 32, b"2" * 32
METHODS = ("ticket", "wampcra", "wamp-scram", "cryptosign")


def auth() -> dict[str, Any]:
    """A listener that knows joe, by each method."""
    password, salt, role = RIGHT.decode(), b"s" * 16, {"role": "anonymous"}
    key = Ed25519PrivateKey.from_private_bytes(RIGHT).public_key().public_bytes_raw().hex()
    return {
        "ticket": {"principals": {JOE: {**hash_ticket(password, salt), **role}}},
        "wampcra": {"users": {JOE: {**hash_cra_password(password, salt), **role}}},
        "scram": {"principals": {JOE: {**hash_scram_password(password, salt), **role}}},
        "cryptosign": {"principals": {JOE: {"authorized_keys": [key], **role}}},
        "anonymous": {"role": "anonymous"},  # the bench looks so whether the router is there
    }


class Candidate:
    """Somebody who tries to log in by one method. What the proof costs the client is done before, or does not count."""

    def __init__(self, method: str, authid: str, secret: bytes) -> None:
        self._credentials = Credentials(method, authid, ticket=secret.decode(), secret=secret.decode(), key=secret)

    def log_in(self, connection: Connection) -> tuple[int, float]:
        """The router's last word, and the seconds that it took for its answers."""
        proof = Login(self._credentials)
        began = time.perf_counter()
        connection.send([HELLO, REALM, {"roles": ROLES, **proof.offer()}])
        code, method, extra = connection.receive()
        asked = time.perf_counter()
        if code != CHALLENGE:
            raise BenchError(f"no CHALLENGE but {[code, method, extra]}")
        answer = proof.answer(method, extra)
        proved = time.perf_counter()
        connection.send([AUTHENTICATE, *answer])
        return connection.receive()[0], time.perf_counter() - proved + asked - began


def logins(port: int, method: str, times: int) -> float:
    """The median of the seconds from connecting to WELCOME, without the client's own calculations."""
    took = []
    for _ in range(times):
        began = time.perf_counter()
        with connect(port, "rawsocket") as connection:
            connected = time.perf_counter() - began
            code, answered = Candidate(method, JOE, RIGHT).log_in(connection)
            if code != WELCOME:
                raise BenchError(f"joe was not let in by {method}")
            took.append(connected + answered)
    return statistics.median(took)


def refusal(port: int, method: str, authid: str) -> float:
    """The seconds until somebody with a wrong proof was refused."""
    with connect(port, "rawsocket") as connection:
        code, took = Candidate(method, authid, WRONG).log_in(connection)
    if code != ABORT:
        raise BenchError(f"{authid} was let in by {method} with a wrong proof")
    return took


def differences(port: int, method: str, pairs: int) -> tuple[float, list[float]]:
    """The median time of a refusal, and by how much that of somebody known was longer, in each pair."""
    known, longer = [], []
    for number in range(pairs):
        order = (JOE, NOBODY) if number % 2 else (NOBODY, JOE)
        took = {authid: refusal(port, method, authid) for authid in order}
        known.append(took[JOE])
        longer.append(took[JOE] - took[NOBODY])
    return statistics.median(known), longer


@contextmanager
def crowd(port: int) -> Iterator[None]:
    """So many connections that never log in."""
    with ExitStack() as stack:
        for number in range(IDLE):
            stack.enter_context(RawClient(port)).send(BEGINNINGS[number % len(BEGINNINGS)])
        yield


def measure(port: int, times: int, pairs: int) -> None:
    """Print both tables."""
    print(f"| login by | alone, ms | beside {IDLE:,} that never log in, ms |\n| --- | --- | --- |")
    alone = {method: logins(port, method, times) for method in METHODS}
    with crowd(port):
        for method in METHODS:
            print(f"| {method} | {alone[method] * 1e3:.2f} | {logins(port, method, times) * 1e3:.2f} |", flush=True)
    print("\n| refusal by | ms | longer for somebody known, us: median | 95 % interval |\n| --- | --- | --- | --- |")
    for method in METHODS:
        took, longer = differences(port, method, pairs)
        median, low, high = (value * 1e6 for value in interval(longer))
        print(f"| {method} | {took * 1e3:.2f} | {median:+.1f} | {low:+.1f} to {high:+.1f} |", flush=True)


def main(argv: Sequence[str]) -> int:
    """Start a node, and measure."""
    parser = argparse.ArgumentParser(prog="python -m bench.logins", description="What it takes to log in.")
    parser.add_argument("--times", type=int, default=300, help="logins by each method (default: %(default)s)")
    parser.add_argument("--pairs", type=int, default=2000, help="refusals by each method (default: %(default)s)")
    wanted = parser.parse_args(argv)
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    with tempfile.TemporaryDirectory() as folder:
        launch = Wampha(Path(sys.executable)).launch(Path(folder))
        file = Path(folder, "wampha.yaml")
        settings = json.loads(file.read_text())
        settings["listeners"][0]["auth"] = auth()
        patient = {"opening_timeout_s": 300.0, "hello_timeout_s": 300.0}
        settings["limits"] = {"identity_failures_max": 0, "address_failures_max": 0, **patient}
        file.write_text(json.dumps(settings))
        with RouterProcess(launch, None) as node:
            node.wait_until_ready()
            measure(launch.port, wanted.times, wanted.pairs)
    return 0


if __name__ == "__main__":
    run_program(main)
