"""Clients of the Python and JavaScript packages. Both follow the same kind of plan; see `packages.mjs`."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Mapping, Sequence
from dataclasses import asdict, dataclass, field
from typing import TYPE_CHECKING, Any, Final

from tests.chaos.nodes import CLIENT_PORT
from tests.endurance.load import TOKEN_S, Load

if TYPE_CHECKING:
    from wampha_client import Call, Event

_WORK_S: Final = 0.02
_POLL_S: Final = 0.1  # a move changes no state
_TIMEOUT_S: Final = 40


@dataclass
class Plan:
    """A client that logs in with a token. Each event and call has the arguments `sender` and `number`."""

    name: str
    node: str = ""  # if set, it uses only this node, so that no node is ever without clients
    subscribes: Sequence[str] = ()  # prefixes, which end with a dot, or topics
    publishes: Sequence[str] = ()
    calls: Mapping[str, bool] = field(default_factory=dict)  # procedure -> it is repeatable
    registers: Mapping[str, Mapping[str, Any]] = field(default_factory=dict)  # procedure -> options
    watches: str = ""  # a topic with presence
    period_s: float = 0.25  # between its publications and calls

    def options(self, load: Load) -> dict[str, Any]:
        nodes = [self.node] if self.node else load.route()
        urls = [f"ws://{load.addresses[node]}:{CLIENT_PORT}/ws" for node in nodes]
        return {"urls": urls, "realm": load.realm, "heartbeat_s": load.patience_s / 3, "timeout_s": _TIMEOUT_S}

    def announce(self, load: Load, *, steady: bool = True) -> None:
        load.record(self.name, "client", detail=steady)
        for uri in (*self.subscribes, *self.registers):
            load.record(self.name, "wants", uri)


def javascript(load: Load, plan: Plan) -> None:
    plan.announce(load)
    load.javascript.append({**asdict(plan), **plan.options(load)})


class Python:
    """A running client of the Python package."""

    def __init__(
        self, load: Load, plan: Plan, *, steady: bool = True, token_s: float = TOKEN_S, **options: Any
    ) -> None:
        """`options` are passed to the package's `Client`."""
        from wampha_client.asyncio import Client  # binds Autobahn to asyncio, which only the load's process may do

        self.name: Final = plan.name
        self._load: Final = load
        self._plan: Final = plan
        self._is_up = False
        self._session: object = None  # the last recorded one
        plan.announce(load, steady=steady)
        defaults = {"token": lambda: load.token(plan.name, token_s), "on_error": self._error, **plan.options(load)}
        self.client: Final = Client(**(defaults | options))
        self.client.on_state(self._state_changed)
        for uri in plan.subscribes:
            self._subscribe(uri)
        for uri, how in plan.registers.items():
            load.task(self.name, self._attach(uri, self.client.register(uri, self._serve, **how)))
        if plan.watches:
            load.task(self.name, self._watch(plan.watches))
        if plan.publishes or plan.calls:
            load.task(self.name, self._send())
        load.task(self.name, self._follow_moves())
        self.client.start()

    def publish(self, topic: str, number: int, *more: Any, **options: Any) -> asyncio.Future[bool]:
        """Publish and record an event. The future is true if the router has acknowledged it."""
        self._load.record(self.name, "sent", topic, self.name, number)
        answer = self.client.publish(topic, self.name, number, *more, **options)
        return asyncio.ensure_future(self._record_answer(topic, number, answer))

    def call(self, procedure: str, number: int, **options: Any) -> asyncio.Future[bool]:
        self._load.record(self.name, "sent", procedure, self.name, number)
        answer = self.client.call(procedure, self.name, number, **options)
        return asyncio.ensure_future(self._record_answer(procedure, number, answer))

    async def _record_answer(self, uri: str, number: int, answer: Awaitable[Any]) -> bool:
        from wampha_client import WampError

        try:
            self._load.record(self.name, "done", uri, self.name, number, detail=await answer)
        except WampError as error:
            detail = {"error": error.uri, "message": error.message, "may_have_run": error.may_have_run}
            self._load.record(self.name, "failed", uri, self.name, number, detail=detail)
            return False
        return True

    async def _send(self) -> None:
        async for number in self._load.ticks(self._plan.period_s):
            if self._plan.node and not self._is_up:
                continue
            for topic in self._plan.publishes:
                self.publish(topic, number)
            for procedure, repeatable in self._plan.calls.items():
                self.call(procedure, number, repeatable=repeatable)

    def _subscribe(self, uri: str) -> None:
        def got(event: Event) -> None:
            sender, number, *_ = event.args if len(event.args) > 1 else event.args[0]  # MQTT has one argument
            self._load.record(self.name, "got", event.topic, sender, number, detail=event.cursor)

        def missed() -> None:
            self._load.record(self.name, "missed", uri)
            self._load.record(self.name, "attached", uri)

        subscription = self.client.subscribe(uri, got, match="prefix" if uri[-1] == "." else "exact", on_missed=missed)
        self._load.task(self.name, self._attach(uri, subscription))

    async def _attach(self, uri: str, attachment: Any) -> None:
        await attachment.ready()
        self._load.record(self.name, "attached", uri)

    async def _serve(self, call: Call) -> int:
        self._load.record(self.name, "got", call.procedure, *call.args)
        await asyncio.sleep(_WORK_S)
        return int(call.args[1])

    async def _watch(self, topic: str) -> None:
        presence = self.client.presence(topic, lambda users, _: self._load.record(self.name, "list", detail=users))
        await presence.ready()
        async for _ in self._load.ticks(1):
            if self._is_up:
                self._load.record(self.name, "list", detail=presence.users)

    async def _follow_moves(self) -> None:
        while self.client.state != "closed":
            self._record_session("moved")
            await asyncio.sleep(_POLL_S)

    def _record_session(self, what: str) -> None:
        session = self.client.session
        if session is not None and session is not self._session:
            self._session = session
            self._load.record(self.name, what, str(session.node))

    def _state_changed(self, state: str) -> None:
        if state == "connected":
            self._record_session("up")
        elif self._is_up:
            self._record_session("moved")
            self._load.record(self.name, "down", detail=str(self.client.error))
        self._is_up = state == "connected"

    def _error(self, error: BaseException) -> None:
        self._load.record(self.name, "error", detail=repr(error))
