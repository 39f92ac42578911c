"""The backends that ordinary and careless users share. Each that blocks has a thread of its own."""

from __future__ import annotations

import asyncio
import contextlib
import threading
import time
from collections import Counter
from collections.abc import Callable, Coroutine, Iterator
from typing import Any, Final

from tests.endurance.sharing.checklist import REALM
from tests.endurance.sharing.client import Doors, Failed, Session, spawn

QUESTION_S: Final = 0.03  # an authorizer blocks for this long, as with a synchronous database driver
CONCURRENCY: Final = 4
FORGED: Final = "forged"  # a job that no queue has sent
PRIVATE: Final = "private-address"  # a job that fails with an error that quotes it
TENANT: Final = "tenants.zoo"


class EventLoop:
    """An event loop in a thread. Its sockets belong to the host on which it was created."""

    def __init__(self) -> None:
        self._runner: Final = asyncio.Runner(loop_factory=asyncio.new_event_loop)
        self._loop: Final = self._runner.get_loop()
        self._thread: Final = threading.Thread(target=self._loop.run_forever, daemon=True)
        self._thread.start()

    def run[Result](self, work: Coroutine[Any, Any, Result]) -> Result:
        return asyncio.run_coroutine_threadsafe(work, self._loop).result()

    async def run_for_other_loop[Result](self, work: Coroutine[Any, Any, Result]) -> Result:
        return await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(work, self._loop))

    def close(self) -> None:
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._runner.close()


class Authorizer:
    """An authorizer that lets each user into each room, until that user is removed from it."""

    def __init__(self, question_s: float) -> None:
        self.removed: Final[dict[str, str]] = {}  # topic -> user
        self.questions: Final[Counter[str]] = Counter()  # user -> answered questions
        self.question_s = question_s

    def __call__(self, session: dict[str, Any], topic: str, *_: object) -> dict[str, bool]:
        time.sleep(self.question_s)
        self.questions[session["authid"]] += 1
        is_member = topic.startswith("room.") and self.removed.get(topic) != session["authid"]
        return {"allow": is_member, "cache": is_member, "disclose": True}


class Backends:
    """All backends. One that is disconnected counts that, and reconnects."""

    def __init__(self, doors: Doors) -> None:
        self.authorizer: Final = Authorizer(QUESTION_S)
        self.tenant_authorizer: Final = Authorizer(0)
        self.mails: Final[set[str]] = set()  # the arguments of the finished jobs
        self.failed_mails = 0
        self.disconnections = 0
        self._sessions: Final[list[Session]] = []
        self._doors: Final = doors

    def calls_from(self, user: str) -> int:
        """Return the number of a user's calls that have reached a backend."""
        return sum(session.callers[user] for session in self._sessions)

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        with contextlib.ExitStack() as stack:
            loops = [stack.enter_context(contextlib.closing(EventLoop())) for _ in range(4)]
            asynchronous, pictures, authorizer, tenant_authorizer = loops
            for _ in range(2):
                asynchronous.run(self._start("api.work", _work, concurrency=CONCURRENCY))
            asynchronous.run(self._start("api.convert", _work))
            asynchronous.run(self._start("mail.send", self._send_mail, concurrency=CONCURRENCY))
            pictures.run(self._start("api.picture", _block))
            authorizer.run(self._start("rooms.authorize", self.authorizer, concurrency=2))
            tenant_authorizer.run(self._start("rooms.authorize", self.tenant_authorizer, TENANT))
            yield

    async def _start(self, procedure: str, handler: Callable[..., Any], realm: str = REALM, **options: Any) -> None:
        async def register() -> Session:
            session = await self._doors.join("worker", realm)
            self._sessions.append(session)
            await session.register(procedure, handler, **options)
            return session

        async def stay(session: Session) -> None:
            try:
                while True:
                    await session.ended.wait()
                    self.disconnections += 1
                    session = await register()
            finally:
                session.abort()

        spawn(stay(await register()))

    def _send_mail(self, _: object, address: str, *__: object) -> None:
        if address == PRIVATE:
            self.failed_mails += 1
            raise Failed(f"{address} is no address")
        self.mails.add(address)


async def _work(seconds: object, result_bytes: int = 0, _: str = "") -> dict[str, Any]:
    began = time.monotonic()
    if not isinstance(seconds, int | float):
        raise Failed("the duration must be a number")
    await asyncio.sleep(seconds)
    return {"began": began, "data": "x" * result_bytes}


def _block(seconds: float, *_: object) -> dict[str, Any]:
    began = time.monotonic()
    time.sleep(seconds)
    return {"began": began}
