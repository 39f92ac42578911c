"""The Autobahn clients of `failover.py`: with default settings, with Wampha's layer, and tuned by hand."""

from __future__ import annotations

import asyncio
import logging
from abc import abstractmethod
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final, NamedTuple

from autobahn.asyncio.component import Component
from autobahn.exception import Disconnected
from autobahn.wamp.exception import ApplicationError, Error
from autobahn.wamp.protocol import ApplicationSession
from autobahn.wamp.types import PublishOptions, RegisterOptions, SessionDetails

from bench.scenarios.failover_clients import ATTEMPT_S, CALL, PING_S, PINGS_MISSED, PLAIN, STORED, Client, work
from tests.support.nodes import REALM

# These three are the advice of docs/build/libraries.md.
_RECONNECT: Final = {"max_retries": -1, "max_retry_delay": 1}
_TEMPORARY: Final = ("wamp.error.authorization_failed", "wamp.error.unavailable", "wamp.error.procedure_already_exists")
_REPEAT_AFTER_S: Final = 1


class AutobahnClient(Client):
    """A program on Autobahn's `Component`. It subscribes and registers after each join, and sends only while joined."""

    errors = (Error, Disconnected, TimeoutError)
    catches_up = False
    attempt_s: float | None = None
    register_options: RegisterOptions | None = None

    @abstractmethod
    def _new_component(self) -> Component:
        """Return a component with this client's settings."""

    async def open(self) -> None:
        logging.getLogger("autobahn").setLevel(logging.CRITICAL)  # it logs each lost connection and canceled call
        self._joined = asyncio.Event()
        self._component = self._new_component()
        self._component.on("join", self._join)
        self._component.on("leave", self._leave)
        self._done = self._component.start(asyncio.get_running_loop())
        await self._joined.wait()

    async def _join(self, session: ApplicationSession, details: SessionDetails) -> None:
        self._session = session
        self._details = details
        await asyncio.gather(
            self._request(session.subscribe, self._on_event, f"{PLAIN}.{self.name}"),
            self._request(session.subscribe, self._on_event, f"{STORED}.{self.name}"),
            self._request(session.register, work, f"{CALL}.{self.name}", self.register_options),
        )
        self._joined.set()

    async def _request(self, request: Callable[..., Awaitable[object]], *args: Any) -> None:
        """Subscribe or register."""
        await request(*args)

    def _leave(self, _session: ApplicationSession, _details: object) -> None:
        self._joined.clear()

    async def send(self, kind: str, receiver: str, number: int) -> None:
        await self._joined.wait()
        uri = f"{kind}.{receiver}"
        if kind == PLAIN:
            self._session.publish(uri, kind, number)
            return
        if kind == CALL:
            answer = self._session.call(uri, number)
        else:
            answer = self._session.publish(uri, kind, number, options=PublishOptions(acknowledge=True))
        answer.add_done_callback(asyncio.Future.exception)  # or asyncio would log an error that follows the timeout
        await asyncio.wait_for(asyncio.shield(answer), self.attempt_s)

    async def close(self) -> None:
        self._component.stop()
        await self._done


class LoadBalancer(NamedTuple):
    """One address for all nodes."""

    address: str
    node_addresses: Mapping[str, str]  # name of a node -> its own address


class DefaultAutobahnClient(AutobahnClient):
    """Autobahn with a load balancer's URL, and without any other setting."""

    may_hang = True

    def __init__(
        self, name: str, addresses: Sequence[str], on_event: Callable[[str, int], None], *, balancer: LoadBalancer
    ) -> None:
        super().__init__(name, addresses, on_event)
        self._balancer: Final = balancer

    def _new_component(self) -> Component:
        return Component(transports=f"ws://{self._balancer.address}/ws", realm=REALM)

    async def open(self) -> None:
        """Connect until the load balancer chooses the node with the first address, where other clients start too.

        Each attempt has a new component, because Autobahn's retry delay grows with each connection.
        """
        await super().open()
        while self._balancer.node_addresses[self._details.authextra["x_cb_node"]] != self._addresses[0]:
            await self.close()
            await super().open()

    async def _request(self, request: Callable[..., Awaitable[object]], *args: Any) -> None:
        """Subscribe or register once. After a refusal, the program continues without those events or calls."""
        with suppress(ApplicationError):
            await request(*args)


class LayerClient(AutobahnClient):
    """Autobahn with Wampha's layer, and with the settings that docs/build/autobahn.md recommends."""

    def _new_component(self) -> Component:
        from wampha_client.autobahn import asyncio as layer  # noqa: PLC0415 - it is not installed

        transports = [{"url": f"ws://{address}/ws", **_RECONNECT} for address in self._addresses]
        return layer.Component(transports=transports, realm=REALM, heartbeat_s=PING_S)

    async def _request(self, request: Callable[..., Awaitable[object]], *args: Any) -> None:
        """Subscribe or register, and repeat that while its failure is temporary."""
        while True:
            try:
                await request(*args)
                return
            except ApplicationError as error:
                if error.error not in _TEMPORARY or error.kwargs.get("lasting"):
                    raise
            await asyncio.sleep(_REPEAT_AFTER_S)


class TunedAutobahnClient(AutobahnClient):
    """Autobahn with all URLs, pings, short retry delays, `force_reregister`, and a fix for requests that never end."""

    register_options = RegisterOptions(force_reregister=True)
    ping_s = PING_S
    ping_timeout_s = PING_S * PINGS_MISSED

    def _new_component(self) -> Component:
        pings = {"autoPingInterval": self.ping_s, "autoPingTimeout": self.ping_timeout_s}
        settings = {**_RECONNECT, "serializers": ["json"], "options": pings}
        transports = [{"url": f"ws://{address}/ws", **settings} for address in self._addresses]
        return Component(transports=transports, realm=REALM)

    def _leave(self, session: ApplicationSession, details: object) -> None:
        super()._leave(session, details)
        ApplicationSession.onDisconnect(session)  # fails the pending requests


class ImpatientAutobahnClient(TunedAutobahnClient):
    """Tuned Autobahn with the pings that the manual gives for `cluster.dead_after_s`."""

    ping_s = 1
    ping_timeout_s = 1


class CrossbarClient(TunedAutobahnClient):
    """Tuned Autobahn with a timeout, because a call over a dead router link may get no answer."""

    attempt_s = ATTEMPT_S
