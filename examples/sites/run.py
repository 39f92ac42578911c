"""Run an office and two ships, with lines that you can cut: `make sites`. README.md in this directory explains it."""

from __future__ import annotations

import asyncio
import itertools
import os
import sys
from contextlib import AsyncExitStack, suppress
from pathlib import Path
from typing import Final

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from examples.sites.line import Line
from wampha.testing import Cluster, ClusterError

sys.path.insert(0, str(Path(__file__).parents[2] / "clients/python/src"))  # an application installs the package instead

from wampha_client import Event, WampError
from wampha_client.asyncio import Client

SHIPS: Final = ("ship1", "ship2")
REALM: Final = "realm1"
LOG_EVERY_S: Final = 3.0
HELP: Final = "Type cut, mend, order or call, and a ship's name, such as: cut ship1. Ctrl-C stops everything."


def say(text: str) -> None:
    print(text, flush=True)


async def start_site(stack: AsyncExitStack, name: str, file: str, **variables: str) -> tuple[str, Client]:
    """Start a site of one node, with free ports and temporary data. Return its URL, and a client there."""
    os.environ.update(variables)
    arguments = (Path(__file__).with_name(file), "--nodes", "1", "--isolated")
    site = await asyncio.to_thread(Cluster, *arguments)
    stack.push_async_callback(asyncio.to_thread, site.close)  # the lines must keep running meanwhile
    say(f"{name}: clients at {site.urls[0]}, dashboard at {site.nodes['node1']['dashboard']}")
    return site.urls[0], await stack.enter_async_context(Client(site.urls, realm=REALM))


async def run_ship(name: str, ship: Client) -> None:
    """Write the log, take orders, and answer calls. This program knows nothing of the hub."""
    ship.register("engine.speed", lambda _: "12 knots")
    ship.subscribe("orders.", lambda event: say(f"{name} got order {event.args[0]}"), match="prefix")
    for number in itertools.count(1):
        await ship.publish("log.entry", number)
        await asyncio.sleep(LOG_EVERY_S)


class Office:
    """The program at the hub."""

    def __init__(self, client: Client) -> None:
        self._client: Final = client
        self._orders: Final = itertools.count(1)

    async def watch(self) -> None:
        await self._client.subscribe("log.", self._on_entry, match="prefix").ready()
        for name in SHIPS:
            await self._client.subscribe(f"wampha.uplink.{name}.state", self._on_state).ready()

    def _on_entry(self, event: Event) -> None:
        say(f"office got {event.topic} {event.args[0]}")

    def _on_state(self, event: Event) -> None:
        say(f"office sees that the line of {event.topic.split('.')[2]} is {event.args[0]}")

    async def order(self, name: str) -> None:
        number = next(self._orders)
        await self._client.publish(f"orders.{name}.course", number)
        say(f"office sent order {number} to {name}")

    async def call(self, name: str) -> None:
        try:
            speed = await self._client.call(f"engine.{name}.speed", timeout_s=3)
        except WampError as error:
            say(f"office cannot call {name}: {error.uri}")
        else:
            say(f"office called {name}: {speed}")


async def follow_commands(office: Office, lines: dict[str, Line]) -> None:
    """Carry out the user's commands until the input ends."""
    commands = asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(commands), sys.stdin)
    say(HELP)
    async for command in commands:
        match command.decode(errors="replace").split():
            case ["cut", name] if name in SHIPS:
                lines[name].cut()
            case ["mend", name] if name in SHIPS:
                lines[name].mend()
            case ["order", name] if name in SHIPS:
                await office.order(name)
            case ["call", name] if name in SHIPS:
                await office.call(name)
            case _:
                say(HELP)


async def main() -> None:
    keys = {name: Ed25519PrivateKey.generate() for name in SHIPS}  # as by `wampha keygen cryptosign`
    lines: dict[str, Line] = {}
    async with AsyncExitStack() as stack:
        variables = {f"{name.upper()}_PUBLIC_KEY": keys[name].public_key().public_bytes_raw().hex() for name in SHIPS}
        hub_url, hub = await start_site(stack, "office", "hub.yaml", **variables)
        office = Office(hub)
        await office.watch()
        for name in SHIPS:
            lines[name] = Line(hub_url)
            url = await lines[name].open()
            private_key = keys[name].private_bytes_raw().hex()
            _, ship = await start_site(stack, name, "ship.yaml", SHIP=name, HUB_URL=url, SHIP_KEY=private_key)
            stack.callback(asyncio.create_task(run_ship(name, ship)).cancel)
        await follow_commands(office, lines)


if __name__ == "__main__":
    with suppress(KeyboardInterrupt):
        try:
            asyncio.run(main())
        except ClusterError as error:
            sys.exit(str(error))
