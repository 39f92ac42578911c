"""The case `rooms`: the time until a user's rooms are ready on three nodes, if an authorizer decides about each."""

import asyncio
import itertools
import secrets
import sys
import time
from collections.abc import Sequence
from typing import Any, Final

import jwt

from bench.rig.command import Report
from bench.rig.errors import BenchError
from bench.rig.process import running
from bench.rig.routers import REPOSITORY, Wampha
from tests.support.nodes import ALL_RIGHTS, REALM
from tests.support.signing import signing_key

GOALS_S: Final = {300: 1.0, 3000: 10.0}  # rooms -> the time until all are ready
DECISION_S: Final = 0.03
TOKEN_S: Final = 40
# "at login" subscribes before the connection exists, as after a reconnect. Otherwise, the packages' requests alternate.
_WAYS: Final = ("at login", "when connected")
_AUTHORIZER: Final = "rooms.authorize"


def measure(rounds: int, report: Report) -> None:
    """Report the seconds that each round took, by number of rooms and way."""
    secret, roles = secrets.token_hex(32), [ALL_RIGHTS, {"name": "member", "authorizer": _AUTHORIZER}]
    nodes = Wampha(log="text").cluster(roles=roles, history=[{"uri": "room.*", "ordered": True}])
    for node in nodes:
        node.configure(tokens={"users": {"issuer": "app", "audience": "app", "role": "member", "secret": secret}})
        node.settings["listeners"][0]["auth"]["ticket"] = {"tokens": ["users"]}
    with running(nodes):
        samples = asyncio.run(_measure(nodes[0].url, nodes[1].url, secret, rounds))
    for (count, way), took in samples.items():
        report.add(f"{count:,} rooms, s", took, case=way, goal=GOALS_S[count])


async def _measure(backend_url: str, user_url: str, secret: str, rounds: int) -> dict[tuple[int, str], list[float]]:
    sys.path.insert(0, str(REPOSITORY / "clients/python/src"))
    from wampha_client.asyncio import Client  # noqa: PLC0415 - it is not installed

    def token() -> str:
        claims = {"iss": "app", "aud": "app", "sub": "ann", "exp": int(time.time()) + TOKEN_S}
        return jwt.encode(claims, signing_key(secret))

    samples: dict[tuple[int, str], list[float]] = {}
    async with Client([backend_url], realm=REALM) as backend:
        await backend.register(_AUTHORIZER, lambda _: asyncio.sleep(DECISION_S, True)).ready()
        for number, (_, count, way) in enumerate(itertools.product(range(rounds), GOALS_S, _WAYS)):
            topics = [f"room.{number}.{each}" for each in range(count)]  # new ones, which all need the log
            await backend.publish(topics[-1], "hello")
            user = Client([user_url], realm=REALM, token=token, timeout_s=3 * TOKEN_S)
            samples.setdefault((count, way), []).append(await _open(user, topics, way))
    return samples


async def _open(user: Any, topics: Sequence[str], way: str) -> float:
    events: list[object] = []
    states: list[str] = []
    user.on_state(states.append)
    async with user:
        if way != _WAYS[0]:
            await user.ready()
        began = time.monotonic()
        await asyncio.gather(*[user.subscribe(topic, events.append, rewind=20).ready() for topic in topics])
        if len(events) != 1 or states != ["connected"]:
            raise BenchError(f"The user got {len(events)} events instead of one, and had the states {states}.")
        return time.monotonic() - began
