"""Clients of the Python package. tests/chaos/followers.py describes the plan and the records."""

from __future__ import annotations

import asyncio
import json
import os
import socket
import sys
import threading
import time
from collections.abc import AsyncIterator, Callable
from importlib import import_module
from itertools import count, islice
from pathlib import Path
from typing import Any, Final

import txaio

sys.path.insert(0, str(Path(__file__).parents[3] / "clients/python/src"))

PLAN: Final = json.loads(sys.argv[1])
Client: Final = import_module(f"wampha_client.{PLAN['library']}").Client
getattr(txaio, f"use_{PLAN['library']}")()


def recorder(name: str) -> Callable[..., object]:
    file = os.open(f"{PLAN['directory']}/{name}.jsonl", os.O_WRONLY | os.O_CREAT | os.O_APPEND)
    return lambda *record: os.write(file, f"{json.dumps(record)}\n".encode())


class Follower:
    """A client, with its records."""

    def __init__(self, name: str, urls: list[str]) -> None:
        self._name: Final = name
        self._numbers: Final = count()
        record = self._record = recorder(name)
        login: dict[str, Any] = {} if PLAN.get("anonymous") else {"authid": PLAN["library"], "ticket": "secret"}
        if "token_port" in PLAN:
            login = {"token": self._token}
        options = {name: PLAN[name] for name in ("realm", "heartbeat_s", "movable") if name in PLAN}
        client = self._client = Client(urls, on_error=self._error, **options, **login)
        client.on_state(lambda state: record("joined", time.time()) if state == "connected" else record("state", state))
        client.start()
        for topic, match in PLAN["feeds"]:
            self._follow(topic, match, recorder(f"{name}@{topic}"))
        if "presence" in PLAN:
            client.presence(PLAN["presence"], lambda users, change: record("users", users, change.joined, change.left))
        if PLAN.get("registers"):
            client.register(f"test.{name}", self._answer, cancelable=True)

    async def _download(self) -> AsyncIterator[str]:
        while True:
            yield "x" * 300_000

    async def _answer(self, call: Any) -> str | AsyncIterator[str]:
        if call.args == ["download"]:
            return self._download()
        if call.args == ["hang"]:
            try:
                await txaio.create_future()
            finally:
                self._record("interrupted")
        return self._name

    async def _token(self) -> str:
        self._record("token")
        with socket.create_connection(("127.0.0.1", PLAN["token_port"])) as provider:
            provider.sendall(PLAN["library"].encode())
            return provider.recv(1 << 16, socket.MSG_WAITALL).decode()

    def _follow(self, topic: str, match: str, record: Callable[..., object]) -> None:
        subscription = self._client.subscribe(
            topic,
            lambda event: record("event", event.topic, *event.args, *event.cursor or (None, None)),
            match=match,
            on_missed=None if PLAN.get("omits_on_missed") else lambda: record("missed", time.time()),
            cursor=(PLAN["cursor"]["position"], PLAN["cursor"]["epoch"]) if "cursor" in PLAN else None,
            rewind=PLAN.get("rewind", 0),
        )
        txaio.add_callbacks(subscription.ready(), lambda _: record("live"), lambda _: None)

    def publish(self, topic: str, events: int) -> None:
        for number in islice(self._numbers, events):
            self._record("sent", number, topic, time.time())
            stored = self._client.publish(topic, self._name, number)
            txaio.add_callbacks(stored, lambda id_, n=number: self._record("acknowledged", n, id_), self._failed)

    def call(self, procedure: str, repeatable: bool, timeout_s: float | None = None) -> None:
        answer = self._client.call(procedure, self._name, repeatable=repeatable, timeout_s=timeout_s)
        txaio.add_callbacks(answer, lambda result: self._record("result", result), self._failed)

    def close(self) -> None:
        self._client.close()

    def show_session(self) -> None:
        self._record("session", self._client.session.id, self._client.session.url)

    def _failed(self, failure: Any) -> None:
        self._error(failure.value)

    def _error(self, error: Exception) -> None:
        self._record("error", getattr(error, "uri", None), str(error), getattr(error, "may_have_run", None))


def start(call_from_thread: Callable[..., object]) -> None:
    """Connect the clients, and pass them the commands from standard input."""
    followers = [Follower(each["name"], each["urls"]) for each in PLAN["clients"]]

    def obey() -> None:
        for action, *arguments in map(json.loads, sys.stdin):
            for follower in followers:
                call_from_thread(getattr(follower, action), *arguments)
        os._exit(0)

    threading.Thread(target=obey).start()


if PLAN["library"] == "asyncio":
    asyncio.set_event_loop(loop := asyncio.new_event_loop())
    loop.call_soon(start, loop.call_soon_threadsafe)
    loop.run_forever()
else:
    from twisted.internet import reactor

    start(reactor.callFromThread)
    reactor.run(installSignalHandlers=False)
