"""Autobahn|Python Components that subscribe and register with decorators, and call in `on_join`.

    python autobahn_python_decorators.py TIMES PORT...

Such a program cannot wait for SUBSCRIBED or REGISTERED. It calls a backend at the first port, which publishes to the
program's topic and calls the program's procedure. Each run has a new connection and new URIs, and takes the next port.
The last line of the output counts the outcomes.
"""

from __future__ import annotations

import json
import sys
import uuid
from collections import Counter
from typing import Any

from autobahn.twisted.component import Component
from autobahn.wamp.exception import ApplicationError
from twisted.internet import defer, task


def component_at(port: str) -> Any:
    return Component(transports=[{"url": f"ws://127.0.0.1:{port}/ws", "max_retries": 0}], realm="realm1")


async def start_backend(reactor: Any, port: str, procedure: str) -> tuple[Any, Any]:
    """Start the backend. Return its session, and a Deferred that fires when it has left."""
    component, joined = component_at(port), defer.Deferred[Any]()
    component.on_join(lambda session, _: joined.callback(session))
    done = component.start(reactor)
    session = await joined

    def start_job(prefix: str) -> Any:
        session.publish(f"{prefix}.progress", "started")
        return session.call(f"{prefix}.add", 2, 3)

    await session.register(start_job, procedure)
    return session, done


async def run(reactor: Any, port: str, start_job: str) -> str:
    """Run the program once, and describe what it saw."""
    component, prefix = component_at(port), f"com.example.n{uuid.uuid4().hex}"
    seen: list[str] = []

    @component.subscribe(f"{prefix}.progress")  # type: ignore[untyped-decorator]  # Autobahn has no types here
    def on_progress(text: str) -> None:
        seen.append(text)

    @component.register(f"{prefix}.add")  # type: ignore[untyped-decorator]  # Autobahn has no types here
    def add(one: int, two: int) -> int:
        return one + two

    @component.on_join  # type: ignore[untyped-decorator]  # Autobahn has no types here
    async def on_join(session: Any, _: Any) -> None:
        try:
            seen.append(f"sum {await session.call(start_job, prefix)}")
        except ApplicationError as error:
            seen.append(error.error)
        session.leave()

    await component.start(reactor)
    return ", ".join(seen)


async def main(reactor: Any, times: str, *ports: str) -> None:
    start_job = f"com.example.n{uuid.uuid4().hex}.start_job"
    backend, done = await start_backend(reactor, ports[0], start_job)
    outcomes = [await run(reactor, ports[number % len(ports)], start_job) for number in range(int(times))]
    backend.leave()
    await done
    print(json.dumps(Counter(outcomes)))


if __name__ == "__main__":
    task.react(lambda reactor: defer.ensureDeferred(main(reactor, *sys.argv[1:])))
