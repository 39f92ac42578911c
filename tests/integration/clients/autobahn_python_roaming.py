"""Autobahn|Python Components that fail over to the next node when their session ends.

    python autobahn_python_roaming.py CLIENTS PORT...

Each client subscribes to a shared topic, registers a procedure that the next client calls, publishes numbers and
queries the router about itself. Every second client authenticates. The script prints `ready` when all have a session,
and runs until standard input ends. It then prints one JSON object per session (see `rolling_restart.py`).
"""

from __future__ import annotations

import json
import sys
import time
from collections import Counter
from typing import Any, Final

from autobahn.exception import Disconnected
from autobahn.twisted.component import Component
from autobahn.twisted.util import sleep
from autobahn.wamp.exception import ApplicationError, TransportLost
from autobahn.wamp.types import PublishOptions
from twisted.internet import defer, task, threads

TOPIC: Final = "test.shared"
PERIOD_S: Final = 0.25
CLOSE_S: Final = 1.0
WAYS: Final = (("websocket", "cbor"), ("rawsocket", "msgpack"), ("websocket", "json"), ("rawsocket", "cbor"))
PROOFS: Final[tuple[dict[str, Any], ...]] = (
    {},
    {"ticket": {"authid": "joe", "ticket": "joe's ticket"}},
    {"anonymous": {}},
    {"wampcra": {"authid": "eva", "secret": "eva's secret"}},
)
# Errors that a callee causes while it fails over to another node.
GOING: Final = ("wamp.error.canceled", "wamp.error.no_such_procedure", "wamp.error.unavailable")


def place(port: int, transport: str, serializer: str) -> dict[str, Any]:
    """Return Autobahn's transport settings for a node, with fast, repeated retries."""
    scheme, which = ("ws", {"serializers": [serializer]}) if transport == "websocket" else ("rs", {})
    return {
        "type": transport,
        "url": f"{scheme}://127.0.0.1:{port}/ws" if which else f"{scheme}://127.0.0.1:{port}",
        "endpoint": {"type": "tcp", "host": "127.0.0.1", "port": port},
        **(which or {"serializer": serializer}),
        "max_retries": -1,
        "initial_retry_delay": 0.1,
        "max_retry_delay": 0.5,
    }


class Client:
    """A Component and the records of its sessions."""

    def __init__(self, number: int, clients: int, ports: list[int]) -> None:
        first = number % len(ports)
        places = [place(port, *WAYS[number % len(WAYS)]) for port in ports[first:] + ports[:first]]
        self.lives: Final[list[dict[str, Any]]] = []
        self.ready: Final[defer.Deferred[None]] = defer.Deferred()
        self.component: Final = Component(transports=places, authentication=PROOFS[number % len(PROOFS)])
        self.component.on("join", lambda session, _: defer.ensureDeferred(self._live(session)))
        # The next session may start before the previous connection ends.
        self._of: Final[dict[Any, dict[str, Any]]] = {}
        self.component.on("leave", lambda session, details: self._ended(self._of.get(session), details.reason))
        self.component.on("disconnect", lambda session, *_, **__: self._ended(self._of.get(session), "lost"))
        self._number: Final = number
        self._callee: Final = f"test.procedure{(number + 1) % clients}"
        self._stopping = False

    def stop(self) -> Any:
        """End the current session and stop reconnecting."""
        self._stopping = True
        self._ended(self.lives[-1] if self.lives else None, "stopped")
        return self.component.stop()

    async def _live(self, session: Any) -> None:
        life: dict[str, Any] = {
            "client": self._number,
            "ordinal": len(self.lives),
            "node": str(session._transport.transport.getPeer().port),
            "began": 0.0,
            "ended": 0.0,
            "goodbye": "",
            "at_the_end": False,
            "heard": [],
            "acknowledged": [],
            "answers": Counter(),
            "problems": [],
        }
        self.lives.append(life)
        self._of[session] = life
        try:
            await session.subscribe(lambda *number: life["heard"].append(number), TOPIC)
            await session.register(lambda *payload: list(payload), f"test.procedure{self._number}")
        except Exception as error:
            self._wrong(life, f"it could not settle: {error!r}")
            return
        life["began"] = time.monotonic()
        if not self.ready.called:
            self.ready.callback(None)
        work = task.LoopingCall.withCount(lambda _: self._work(session, life, work))
        work.count = 0
        work.start(PERIOD_S)

    def _work(self, session: Any, life: dict[str, Any], work: Any) -> None:
        if life["ended"]:
            work.stop()
            return
        work.count += 1
        number = [self._number, life["ordinal"], work.count]
        for ask in (self._publish, self._call, self._look):
            defer.ensureDeferred(self._guarded(ask, session, life, number))

    async def _guarded(self, ask: Any, session: Any, life: dict[str, Any], number: list[int]) -> None:
        try:
            await ask(session, life, number)
        except (TransportLost, Disconnected):  # the session has ended, but was not notified yet
            return
        except Exception as error:
            self._wrong(life, f"{ask.__name__[1:]} {number} failed: {error!r}")

    async def _publish(self, session: Any, life: dict[str, Any], number: list[int]) -> None:
        await session.publish(TOPIC, *number, options=PublishOptions(acknowledge=True, exclude_me=False))
        life["acknowledged"].append((time.monotonic(), number[-1]))

    async def _call(self, session: Any, life: dict[str, Any], number: list[int]) -> None:
        try:
            answer = await session.call(self._callee, *number)
        except ApplicationError as error:
            if error.error not in GOING:
                raise
            life["answers"][error.error] += 1
        else:
            assert answer == number, answer
            life["answers"]["result"] += 1

    async def _look(self, session: Any, life: dict[str, Any], _: list[int]) -> None:
        try:
            found = await session.call("wamp.session.get", session._session_id)
        except ApplicationError as error:
            if error.error == ApplicationError.CANCELED:
                await sleep(CLOSE_S)  # G8e allows this error only at the session's end, which `_wrong` then sees
            raise
        assert found["session"] == session._session_id, found
        life["answers"]["wamp.session.get"] += 1

    def _wrong(self, life: dict[str, Any], what: str) -> None:
        """Record a problem, unless the session has ended: its pending requests then fail without an answer."""
        if not life["ended"]:
            life["problems"].append(what)

    def _ended(self, life: dict[str, Any] | None, reason: str) -> None:
        if life is not None and not life["ended"]:
            life.update(ended=time.monotonic(), goodbye=reason, at_the_end=self._stopping)


async def roam(reactor: Any, clients: str, *ports: str) -> None:
    """Run the clients until standard input ends, then print their sessions."""
    crowd = [Client(number, int(clients), list(map(int, ports))) for number in range(int(clients))]
    done = [client.component.start(reactor) for client in crowd]
    await defer.gatherResults([client.ready for client in crowd])
    print("ready", flush=True)
    await threads.deferToThread(sys.stdin.read)
    for client in crowd:
        client.stop()
    await defer.DeferredList(done, consumeErrors=True)
    for client in crowd:
        for life in client.lives:
            print(json.dumps(life))


if __name__ == "__main__":
    task.react(lambda reactor: defer.ensureDeferred(roam(reactor, *sys.argv[1:])))
