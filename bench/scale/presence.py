"""Measure presence with 10,000 users on one topic while a node dies.

Three nodes run on loopback. Every user subscribes to the topic and watches it. The leader is then killed. One in
thirty of its users never returns, and the others reconnect at once to the other two nodes.

The exit status is 1 if a watcher sees a leave of a user that returns, or if a list is wrong in the end.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Sequence
from functools import lru_cache
from typing import Any, Final, NamedTuple

import msgspec

from bench.rig.command import Report, new_parser, run_benchmark
from bench.rig.process import Server, cpu_s, running
from bench.rig.routers import Wampha, leader_last
from tests.chaos.mass import GREETING
from tests.support.nodes import ALL_RIGHTS, REALM
from tests.support.rawclients import RAW_PING, RAW_PONG, raw_frame
from tests.support.wampclient import AUTHENTICATE, CHALLENGE, EVENT, HELLO, ROLES, SUBSCRIBE, SUBSCRIBED, WELCOME

TOPIC: Final = "room.lobby"
_TICKET: Final = "known to this benchmark only"
_GONE: Final = "gone"  # starts the names of the users that never return
_WAIT_S: Final = 90.0
_AT_ONCE: Final = 500  # clients that connect together before the kill


class Change(NamedTuple):
    """A presence event in numbers, since 10,000 copies of the list would not fit into memory."""

    reset: bool
    more: bool
    staying: int  # added users that fail over or stay connected; negative for leaves
    gone: int


@lru_cache(maxsize=1000)  # most watchers get the same bytes
def _change(message: bytes) -> Change:
    (event,) = msgspec.json.decode(message)[4]
    gone = [sum(name.startswith(_GONE) for name in event[key]) for key in ("joined", "left")]
    staying = len(event["joined"]) - gone[0] - (len(event["left"]) - gone[1])
    return Change(event["reset"], event["more"], staying, gone[0] - gone[1])


class User:
    """A client that is on the topic and watches it. It keeps its counts when it reconnects."""

    def __init__(self, name: str) -> None:
        self.name: Final = name
        self.staying = self.gone = self.false_leaves = self.bytes = self.events = 0
        self.subscribed_at = self.listed_at = self.changed_at = 0.0
        self._next = (0, 0)

    async def attach(self, ports: Sequence[int]) -> None:
        """Connect until the client has a list."""
        for attempt in range(1000):
            connection = _Connection(self)
            try:
                await asyncio.get_running_loop().create_connection(
                    lambda made=connection: made,  # type: ignore[misc]
                    "127.0.0.1",
                    ports[attempt % len(ports)],
                )
            except OSError:
                connection.listed.set_result(False)
            if await connection.listed:
                self.listed_at = time.monotonic()
                return
            await asyncio.sleep(0.5)

    def apply(self, change: Change) -> None:
        staying, gone = (0, 0) if change.reset else self._next
        self._next = (staying + change.staying, gone + change.gone)
        self.events += 1
        if not change.more:
            self.false_leaves += max(0, self.staying - self._next[0])
            (self.staying, self.gone), self.changed_at = self._next, time.monotonic()


class _Connection(asyncio.Protocol):
    """A session over RawSocket and JSON."""

    def __init__(self, user: User) -> None:
        self.listed: Final[asyncio.Future[bool]] = asyncio.get_running_loop().create_future()
        self._user: Final = user
        self._buffer: Final = bytearray()
        self._is_greeted = False
        self._write: Callable[[bytes], None]

    def connection_made(self, transport: Any) -> None:
        self._write = transport.write
        self._write(GREETING)

    def connection_lost(self, exc: Exception | None) -> None:
        if not self.listed.done():
            self.listed.set_result(False)

    def data_received(self, data: bytes) -> None:
        buffer = self._buffer
        buffer += data
        self._user.bytes += len(data)
        if not self._is_greeted and len(buffer) >= len(GREETING):
            del buffer[: len(GREETING)]
            self._is_greeted = True
            self._send(HELLO, REALM, {"roles": ROLES, "authmethods": ["ticket"], "authid": self._user.name})
        while len(buffer) >= 4 and len(buffer) >= (size := 4 + int.from_bytes(buffer[1:4])):
            kind, message = buffer[0], bytes(buffer[4:size])
            del buffer[:size]
            if kind == RAW_PING:
                self._write(raw_frame(message, RAW_PONG))
            else:
                self._receive(int(message[1 : message.index(b",")]), message)

    def _receive(self, code: int, message: bytes) -> None:
        if code == EVENT:
            self._user.apply(change := _change(message))
            if not change.more and not self.listed.done():
                self.listed.set_result(True)
        elif code == CHALLENGE:
            self._send(AUTHENTICATE, _TICKET, {})
        elif code == WELCOME:
            self._send(SUBSCRIBE, 1, {}, TOPIC)
            self._send(SUBSCRIBE, 2, {}, f"wampha.presence.{TOPIC}")
        elif code == SUBSCRIBED:
            self._user.subscribed_at = time.monotonic()

    def _send(self, *message: Any) -> None:
        self._write(raw_frame(msgspec.json.encode(message)))


async def _until(holds: Callable[[], bool]) -> bool:
    deadline = time.monotonic() + _WAIT_S
    while not holds() and time.monotonic() < deadline:
        await asyncio.sleep(0.2)
    return holds()


async def _trial(cluster: Sequence[Server], users: Sequence[User]) -> dict[str, Any]:
    *survivors, victim = leader_last(cluster)
    ports = [victim.port, *(node.port for node in survivors)]
    for first in range(0, len(users), _AT_ONCE):
        await asyncio.gather(*(users[n].attach([ports[n % 3]]) for n in range(len(users))[first : first + _AT_ONCE]))
    assert await _until(lambda: all(each.staying + each.gone == len(users) for each in users)), "no complete lists"
    staying = [each for each in users if not each.name.startswith(_GONE)]
    moving = [each for each in users[::3] if not each.name.startswith(_GONE)]
    for each in users:
        each.bytes = each.events = 0
    pids = [node.pid for node in survivors]
    before_s, killed_at = cpu_s(pids), time.monotonic()
    victim.kill()
    await asyncio.gather(*(each.attach(ports[1:][:: 1 - n % 2 * 2]) for n, each in enumerate(moving)))
    await _until(lambda: not any(each.gone for each in staying))
    await asyncio.sleep(1)
    used_s, statuses = cpu_s(pids) - before_s, [node.status() for node in survivors]
    connected = set(staying) - set(moving)
    return {
        "false leaves": sum(each.false_leaves for each in staying),
        "wrong lists in the end": sum((each.staying, each.gone) != (len(staying), 0) for each in staying),
        "until all users have a list again, s": max(each.listed_at for each in moving) - killed_at,
        "until all lists are right, s": max(each.changed_at for each in staying) - killed_at,
        "events for a connected watcher": max(each.events for each in connected),
        "data for a watcher that fails over, kB": sum(each.bytes for each in moving) / len(moving) / 1000,
        "CPU time of both other nodes, s": used_s,
        "their longest iteration by the clock, ms": 1000 * max(each["turns"]["longest_s"] for each in statuses),
    }


def measure(count: int, **cluster_settings: Any) -> dict[str, Any]:
    """Run the trial in a new cluster, and return its figures."""
    users = [User(f"{'user' if number % 90 else _GONE}{number:05}") for number in range(count)]
    role = {"name": "user", "permissions": [{"uri": TOPIC, "allow": {"subscribe": True, "presence": True}}]}
    principals = {each.name: {"ticket": _TICKET, "role": "user"} for each in users}
    cluster = Wampha(log="text").cluster(roles=[ALL_RIGHTS, role], presence=[{"uri": TOPIC}])
    for node in cluster:
        (listener,) = node.configure(cluster=cluster_settings).settings["listeners"]
        listener["endpoint"] = f"tcp:{node.port}:interface=127.0.0.1"  # with the default backlog
        listener["auth"]["ticket"] = {"principals": principals}
    with running(cluster):
        return asyncio.run(_trial(cluster, users))


def run(argv: Sequence[str], report: Report) -> int:
    parser = new_parser(__doc__)
    parser.add_argument("--users", type=int, default=10_000)
    parser.add_argument("--election-timeout-s", type=float, default=0.5, help="raise it on a busy machine")
    given = parser.parse_args(argv)
    result = measure(given.users, election_timeout_s=given.election_timeout_s)
    for name, value in result.items():
        report.add(name, [value])
    return int(bool(result["false leaves"] or result["wrong lists in the end"]))


if __name__ == "__main__":
    run_benchmark(run)
