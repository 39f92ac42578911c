"""A plain WAMP client on asyncio. It repeats nothing and never reconnects, so it hides no loss."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import itertools
import ssl
from collections import Counter
from collections.abc import Callable, Coroutine
from typing import Any, Final

import msgspec
from websockets.asyncio.client import ClientConnection, connect
from websockets.exceptions import ConnectionClosed

from tests.endurance.cluster import FeatureCluster
from tests.endurance.sharing.checklist import MQTT_PORT, PASSWORD, REALM, WAMP_PORT
from tests.support import mqtt
from tests.support import wampclient as wamp

PATIENCE_S: Final = 40.0  # longer than the checklist's timeout of calls
NOT_KEPT: Final = "the session is not kept"
_ROLES: Final = {
    "caller": {},
    "callee": {"features": {"shared_registration": True}},
    "publisher": {},
    "subscriber": {"features": {"subscription_revocation": True}},
}
_ANSWERS: Final = (wamp.RESULT, wamp.PUBLISHED, wamp.SUBSCRIBED, wamp.UNSUBSCRIBED, wamp.REGISTERED)
_tasks: Final[set[asyncio.Task[Any]]] = set()  # asyncio does not keep a task alive

Message = list[Any]


class Failed(Exception):
    """A request got an error, or no answer. A handler raises it to answer with an error."""


def spawn(work: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
    task = asyncio.create_task(work)
    _tasks.add(task)
    task.add_done_callback(_tasks.discard)
    return task


class Doors:
    """The nodes' listeners. Clients take the nodes in turn."""

    def __init__(self, cluster: FeatureCluster) -> None:
        self._addresses: Final = itertools.cycle(cluster.addresses.values())
        self._tls: Final = ssl.create_default_context(cafile=cluster.folder / "ca.pem")

    async def join(self, name: str, realm: str = REALM, password: str = PASSWORD) -> Session:
        try:
            socket = await connect(
                f"wss://{next(self._addresses)}:{WAMP_PORT}/ws",
                ssl=self._tls,
                subprotocols=["wamp.2.json"],
                compression=None,
                ping_interval=None,
                max_size=None,
                proxy=None,
                open_timeout=PATIENCE_S,
            )
        except OSError as error:
            raise Failed(repr(error)) from None
        session = Session(socket)
        await session.log_in(name, realm, password)
        return session

    async def keep_mqtt_session(self, name: str, client_id: str) -> None:
        """Open a kept MQTT session, and disconnect. Raise `Failed` unless the node will keep it."""
        reader, writer = await asyncio.open_connection(next(self._addresses), MQTT_PORT, ssl=self._tls)
        with contextlib.closing(writer):
            writer.write(
                mqtt.connect_packet(client_id, clean=False, username=name, password=PASSWORD, session_expiry=600)
            )
            try:
                head, length = await reader.readexactly(2)
            except asyncio.IncompleteReadError:  # a full node closes without CONNACK
                raise Failed(NOT_KEPT) from None
            reply = mqtt.parse(5, head, await reader.readexactly(length))
        if reply.reason:
            raise Failed(NOT_KEPT)


class Session:
    """One connection, with its requests."""

    def __init__(self, socket: ClientConnection) -> None:
        self._awaited: Final[dict[int, asyncio.Future[Message]]] = {}  # request id -> its answer
        self._handlers: Final[dict[int, Callable[..., Any]]] = {}  # registration id -> handler
        self._socket: Final = socket
        self._sending: Final = asyncio.Lock()
        self._ids: Final = itertools.count(1)
        self.events: Final[list[Any]] = []  # the first argument of each
        self.received: Final[Counter[int]] = Counter()  # message type -> messages
        self.callers: Final[Counter[str]] = Counter()  # disclosed authid -> invocations
        self.ended: Final = asyncio.Event()

    async def log_in(self, name: str, realm: str, password: str) -> None:
        await self.send([wamp.HELLO, realm, {"roles": _ROLES, "authmethods": ["ticket"], "authid": name}])
        answer = await self._receive()
        if answer[0] == wamp.CHALLENGE:
            await self.send([wamp.AUTHENTICATE, password, {}])
            answer = await self._receive()
        if answer[0] != wamp.WELCOME:
            self.abort()
            raise Failed(answer[2])
        spawn(self._read())

    def abort(self) -> None:
        self._socket.transport.abort()

    def close(self) -> None:
        """Close the connection after all that was sent."""
        self._socket.transport.close()

    def stop_reading(self) -> None:
        self._socket.transport.pause_reading()

    async def send(self, message: Message) -> None:
        """Send a message once the socket has room. A burst of large ones must not block this loop's other clients."""
        try:
            async with self._sending:
                await self._socket.send(msgspec.json.encode(message), text=True)
        except ConnectionClosed:
            raise Failed("disconnected") from None

    async def ask(self, code: int, *fields: Any) -> Message:
        request = next(self._ids)
        answer = self._awaited[request] = asyncio.get_running_loop().create_future()
        try:
            async with asyncio.timeout(PATIENCE_S):
                await self.send([code, request, *fields])
                message = await answer
        except TimeoutError:
            raise Failed("no answer") from None
        finally:
            del self._awaited[request]
        if message[0] == wamp.ERROR:
            raise Failed(message[4])
        return message

    async def call(self, procedure: str, *args: Any, **options: Any) -> Any:
        result = await self.ask(wamp.CALL, options, procedure, args)
        return result[3][0]

    async def publish(self, topic: str, *args: Any, **options: Any) -> int:
        published = await self.ask(wamp.PUBLISH, {"acknowledge": True, "exclude_me": False, **options}, topic, args)
        return int(published[2])

    async def subscribe(self, topic: str) -> int:
        subscribed = await self.ask(wamp.SUBSCRIBE, {}, topic)
        return int(subscribed[2])

    async def rewind(self, subscription: int, **options: Any) -> str:
        """Return the answer with the last events of a subscription's history, as a string to search in."""
        keywords = {"subscription": subscription, "rewind": True, **options}
        return str(await self.ask(wamp.CALL, {}, "wampha.history.resume", [], keywords))

    async def register(self, procedure: str, handler: Callable[..., Any], **options: Any) -> None:
        registered = await self.ask(wamp.REGISTER, {"invoke": "roundrobin", **options}, procedure)
        self._handlers[registered[2]] = handler

    async def _receive(self) -> Message:
        try:
            return list(msgspec.json.decode(await self._socket.recv(decode=False)))
        except ConnectionClosed:
            raise Failed("disconnected") from None

    async def _read(self) -> None:
        with contextlib.suppress(Failed):
            while True:
                self._dispatch(await self._receive())
                await asyncio.sleep(0)  # a blocking handler runs before the next message is read
        self.ended.set()
        for request in self._awaited:
            self._settle(request, [wamp.ERROR, 0, request, {}, "disconnected"])

    def _dispatch(self, message: Message) -> None:
        self.received[message[0]] += 1
        if message[0] == wamp.EVENT:
            self.events.append(message[4][0])
        elif message[0] == wamp.INVOCATION:
            self.callers[message[3].get("caller_authid", "")] += 1
            spawn(self._serve(message))
        elif message[0] == wamp.ERROR:
            self._settle(message[2], message)
        elif message[0] in _ANSWERS:
            self._settle(message[1], message)

    def _settle(self, request: int, message: Message) -> None:
        answer = self._awaited.get(request)
        if answer is not None and not answer.done():
            answer.set_result(message)

    async def _serve(self, invocation: Message) -> None:
        _, request, registration, _, args, *_ = invocation
        while registration not in self._handlers:  # `register` has its answer, but has not continued yet
            await asyncio.sleep(0)
        try:
            result = self._handlers[registration](*args)
            if inspect.isawaitable(result):
                result = await result
            answer = [wamp.YIELD, request, {}, [result]]
        except Failed as error:
            answer = [wamp.ERROR, wamp.INVOCATION, request, {}, "app.error", [str(error)]]
        with contextlib.suppress(Failed):
            await self.send(answer)
