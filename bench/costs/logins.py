"""Measure login times, and check if a refusal's timing reveals valid authids.

The first table shows the time from connecting to WELCOME for each method, with and without 2,000 connections that never
log in.

The second table shows the time from HELLO to ABORT for wrong credentials, with a known and an unknown authid. The times
must not reveal which authids exist. The two are tried in pairs, in alternating order, and compared within each pair.

`--tokens` instead compares logins with tokens and with a fixed ticket in plain text. Its
rates are per second of the node's processor time, connection included, so the client's speed does not matter.
"""

import json
import statistics
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from typing import Any

import jwt
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from bench.costs.pair import interval
from bench.rig.command import Report, new_parser, run_benchmark
from bench.rig.errors import BenchError
from bench.rig.process import Server, running
from bench.rig.routers import Wampha
from tests.support.nodes import REALM
from tests.support.provider import Provider
from tests.support.rawclients import RawClient
from tests.support.signing import signing_key
from tests.support.wampclient import ABORT, AUTHENTICATE, CHALLENGE, HELLO, ROLES, WELCOME, Connection, connect
from wampha.cli.client.authentication import Login
from wampha.cli.client.target import Credentials
from wampha.cli.configure.hash import hash_cra_password, hash_scram_password, hash_ticket

IDLE = 2000
BEGINNINGS = (b"", b"GET /ws HTTP/1.1\r\nHost: x\r\n", b"\x7f\xf1\0", b"\x7f\xf1\0\0")  # sent by idle connections
JOE, NOBODY = "joe", "eva"
RIGHT, WRONG = b"1" * 32, b"2" * 32
METHODS = ("ticket", "wampcra", "wamp-scram", "cryptosign")
BACKEND = "backend"
ROUNDS = 10


def auth() -> dict[str, Any]:
    """Return authentication settings that accept the user joe by each method."""
    password, salt, role = RIGHT.decode(), b"s" * 16, {"role": "anonymous"}
    key = Ed25519PrivateKey.from_private_bytes(RIGHT).public_key().public_bytes_raw().hex()
    return {
        "ticket": {"principals": {JOE: {**hash_ticket(password, salt), **role}}},
        "wampcra": {"users": {JOE: {**hash_cra_password(password, salt), **role}}},
        "scram": {"principals": {JOE: {**hash_scram_password(password, salt), **role}}},
        "cryptosign": {"principals": {JOE: {"authorized_keys": [key], **role}}},
    }


class Candidate:
    """A client that logs in by one method. Its own computation of credentials is excluded from the times."""

    def __init__(self, method: str, authid: str, secret: bytes) -> None:
        self._credentials = Credentials(method, authid, ticket=secret.decode(), secret=secret.decode(), key=secret)

    def log_in(self, connection: Connection) -> tuple[int, float]:
        """Return the router's final reply, and the seconds that its replies took."""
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
    """Return the median seconds from connecting to WELCOME, without the client's own computation."""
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
    """Return the seconds until the router rejects wrong credentials."""
    with connect(port, "rawsocket") as connection:
        code, took = Candidate(method, authid, WRONG).log_in(connection)
    if code != ABORT:
        raise BenchError(f"{authid} was let in by {method} with a wrong proof")
    return took


def differences(port: int, method: str, pairs: int) -> tuple[float, list[float]]:
    """Return the median refusal time, and for each pair the extra time that the known authid took."""
    known, longer = [], []
    for number in range(pairs):
        order = (JOE, NOBODY) if number % 2 else (NOBODY, JOE)
        took = {authid: refusal(port, method, authid) for authid in order}
        known.append(took[JOE])
        longer.append(took[JOE] - took[NOBODY])
    return statistics.median(known), longer


@contextmanager
def crowd(port: int) -> Iterator[None]:
    """Open connections that never log in."""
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


def issuers() -> tuple[dict[str, Any], dict[str, str]]:
    """Return a section `tokens`, and a ticket of each kind to compare, starting with the fixed one."""
    claims: dict[str, Any] = {"aud": "wampha", "sub": "ann", "exp": time.time() + 86400}
    keys = {"HS256": {"secret": RIGHT.decode()}}
    tickets = {"fixed ticket": RIGHT.decode(), "HS256": jwt.encode({**claims, "iss": "HS256"}, signing_key(RIGHT))}
    for algorithm in ("ES256", "RS256"):
        provider = Provider(algorithm=algorithm)
        keys[algorithm] = {"public_keys": json.dumps(provider.jwks())}
        tickets[algorithm] = provider.token(iss=algorithm, **claims)
    tickets["RS256, 200 groups"] = provider.token(iss="RS256", groups=["g" * 36] * 200, **claims)
    common = {"audience": "wampha", "role": "anonymous"}
    return {name: {"issuer": name, "authid_prefix": name, **common, **key} for name, key in keys.items()}, tickets


def compare_tokens(node: Server, tickets: dict[str, str], times: int, report: Report) -> None:
    """Measure the kinds of tickets in turn."""
    spent: dict[str, list[float]] = {kind: [] for kind in tickets}
    for _ in range(ROUNDS):
        for kind, ticket in tickets.items():
            began = node.cpu_s()
            for _ in range(times):
                with connect(node.port, "rawsocket") as connection:
                    if Candidate("ticket", BACKEND, ticket.encode()).log_in(connection)[0] != WELCOME:
                        raise BenchError(f"no WELCOME for {kind}")
            spent[kind].append(node.cpu_s() - began)
    fixed_s = spent.pop("fixed ticket")
    for kind, rounds in spent.items():
        report.add(f"{kind}, ratio", [fixed / own for fixed, own in zip(fixed_s, rounds, strict=True)])


def run(argv: Sequence[str], report: Report) -> int:
    """Start a node, and measure."""
    parser = new_parser(__doc__)
    parser.add_argument("--times", type=int, default=300, help="logins per method")
    parser.add_argument("--pairs", type=int, default=2000, help="pairs of refusals per method")
    parser.add_argument("--tokens", action="store_true", help="compare tokens with a fixed ticket")
    wanted = parser.parse_args(argv)
    node = Wampha().node()
    methods = node.settings["listeners"][0]["auth"]
    if wanted.tokens:
        tokens, tickets = issuers()
        methods["ticket"] = {
            "tokens": list(tokens),
            "principals": {BACKEND: {"ticket": RIGHT.decode(), "role": "anonymous"}},
        }
        with running([node.configure(tokens=tokens)]):
            compare_tokens(node, tickets, wanted.times, report)
    else:
        methods.update(auth())
        patient = {"opening_timeout_s": 300.0, "hello_timeout_s": 300.0}
        with running([node.configure(limits={"identity_failures_max": 0, "address_failures_max": 0, **patient})]):
            measure(node.port, wanted.times, wanted.pairs)
    return 0


if __name__ == "__main__":
    run_benchmark(run)
