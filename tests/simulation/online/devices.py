"""Devices that leave a retained "offline", and then publish a retained "online" at each login."""

from __future__ import annotations

from contextlib import suppress

from tests.simulation.online.cluster import HOME, ORDERED, PREFIX, OnlineCluster
from tests.simulation.online.connections import (
    Connection,
    LostError,
    MqttConnection,
    WampConnection,
    retained_message,
)

KINDS = ("wamp", "wamp", "resumable", "resumable", "mqtt 3.1.1", "mqtt 5", "mqtt with a fixed id")
_PAUSES_S = (0, 0, 0.001, 0.003, 0.01, 0.03, 0.1)  # most are as short as a repeat
_RETRY_S = 0.3


class Device:
    def __init__(self, world: OnlineCluster, number: int) -> None:
        chance = world.chance
        self.kind = chance.choice(KINDS)
        self.topic = f"{chance.choice((PREFIX, PREFIX, ORDERED))}d{number}"
        self._world = world
        self._is_cleared = self.kind.startswith("mqtt") and chance.random() < 0.3  # its will deletes the state
        self._connection: Connection | None = None
        self._forgotten: list[Connection] = []  # the router still takes them for alive
        self._logins = 0

    def __repr__(self) -> str:
        return f"{self.topic} ({self.kind})"

    @property
    def is_online(self) -> bool:
        return self._connection is not None and self._connection.is_open

    async def play(self) -> None:
        """Reconnect, and do something else just as an old connection ends."""
        chance = self._world.chance
        if not self.is_online:
            await self.log_in()
        for _ in range(chance.choice((1, 1, 2))):
            await self.log_in()
        await self._world.sleep(chance.uniform(0, 0.4))
        self._note("an old connection ends")
        if self._forgotten:
            self._forgotten.pop(0).abort()
        await self._world.sleep(chance.choice(_PAUSES_S))
        actions = (self._stay, self._stay, self.log_in, self._die, self._leave, self._be_killed, self._be_updated)
        action = self._move if self.kind == "resumable" and chance.random() < 0.6 else chance.choice(actions)
        self._note(action.__name__)
        if self.is_online:
            with suppress(LostError):
                await action()
        await self._world.sleep(chance.choice(_PAUSES_S))
        while self._forgotten:
            self._forgotten.pop().abort()

    def _note(self, text: str) -> None:
        self._world.note(f"{self}: {text}")

    async def log_in(self) -> None:
        if self._connection is not None:
            self._forgotten.append(self._connection)
            self._connection = None
        while True:
            with suppress(LostError):
                connection = await self._connect(self._world.chance.choice(self._world.names))
                await connection.publish(self.topic, "online")
                self._note(f"is online at {connection.node} as {connection.session}")
                self._connection = connection
                return
            await self._world.sleep(_RETRY_S)

    async def _connect(self, node: str) -> Connection:
        self._logins += 1
        if self.kind.startswith("mqtt"):
            client_id = self.topic if self.kind == "mqtt with a fixed id" else f"{self.topic}-{self._logins}"
            will = retained_message(self.topic, "" if self._is_cleared else "offline")
            client = MqttConnection(self._world, node)
            await client.connect(client_id, 4 if self.kind == "mqtt 3.1.1" else 5, will=will)
            return client
        session = WampConnection(self._world, node)
        await session.join(resumable=self.kind == "resumable")
        await session.call("wamp.session.add_testament", self.topic, ["offline"], {}, {"retain": True})
        return session

    async def _stay(self) -> None:
        """Do nothing, so that only the router can correct the state."""

    async def _die(self) -> None:
        assert self._connection is not None
        self._connection.abort()

    async def _leave(self) -> None:
        assert self._connection is not None
        await self._connection.leave(self.topic)

    async def _be_killed(self) -> None:
        assert self._connection is not None
        if self._connection.session:
            operator = await self._other_session()
            with suppress(LostError):
                await operator.call("wamp.session.kill", self._connection.session)
            operator.abort()
        await self._die()

    async def _be_updated(self) -> None:
        """Let a hub write to the topic. That must not hide the device's death."""
        hub = await self._other_session()
        try:
            await hub.publish(self.topic, "updating")
        finally:
            await self._die()

    async def _other_session(self) -> WampConnection:
        session = WampConnection(self._world, HOME)
        await session.join()
        return session

    async def _move(self) -> None:
        """Resume the session at another node. It keeps its testament, and publishes nothing."""
        former = self._connection
        assert isinstance(former, WampConnection)
        self._connection = moved = WampConnection(self._world, self._world.chance.choice(self._world.names))
        try:
            await moved.resume(former)
        finally:
            former.abort()
        if moved.welcome["x_gap"].get("node_lost"):  # that has published its testament
            moved.abort()
        self._world.counts["moves"] += moved.node != former.node
