"""The careless clients. Each has a valid login, and stays within its permissions or is refused.

A client that achieves nothing disturbs nobody. So each case also states what its own client must see.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass
from typing import Any, Final

from tests.endurance.sharing.backends import FORGED, PRIVATE, QUESTION_S, TENANT, Backends
from tests.endurance.sharing.checklist import CARELESS_DEVICE, CARELESS_USER, DEVICE, KEPT_SESSIONS, REALM
from tests.endurance.sharing.client import NOT_KEPT, PATIENCE_S, Doors, Failed, Session, spawn
from tests.endurance.sharing.ordinary import CALL_S
from tests.support import wampclient as wamp

PASSED: Final = "passed"
_APP_ERROR: Final = "app.error"
_FORBIDDEN: Final = "wamp.error.not_authorized"
_NO_LOGIN: Final = "wamp.error.authentication_failed"
_TIMEOUT: Final = "wamp.error.timeout"
_TOO_LARGE: Final = "wamp.error.payload_size_exceeded"
_UNAVAILABLE: Final = "wamp.error.unavailable"
_PICTURE: Final = "x" * 1_000_000
_DOCUMENT: Final = "x" * 60_000
_PICTURE_S: Final = 0.3
_SLOW_S: Final = 1.0
_RATE: Final = 18  # messages per second, within the checklist's limit
_numbers: Final = itertools.count(100_000)  # of the careless user's rooms and topics


class Visit:
    """One careless client's sessions and requests. It lasts for about `seconds`, and counts grow with that."""

    def __init__(self, doors: Doors, backends: Backends, seconds: float) -> None:
        self.doors: Final = doors
        self.backends: Final = backends
        self.seconds: Final = seconds
        self.outcomes: Final[Counter[str]] = Counter()  # `PASSED` or an error -> requests
        self.harms: Final[list[str]] = []  # those that the ordinary users cannot see
        self._earlier_calls: Final = backends.calls_from(CARELESS_USER)
        self._sessions: Final[list[Session]] = []
        self._requests: Final[list[asyncio.Task[None]]] = []

    async def join(self, name: str = CARELESS_USER, realm: str = REALM) -> Session:
        self._sessions.append(await self.doors.join(name, realm))
        return self._sessions[-1]

    async def join_many(self, count: int, name: str = CARELESS_USER, realm: str = REALM) -> list[Session]:
        return [await self.join(name, realm) for _ in range(count)]

    def start(self, request: Awaitable[Any]) -> asyncio.Task[None]:
        self._requests.append(spawn(self.attempt(request)))
        return self._requests[-1]

    async def attempt(self, request: Awaitable[Any]) -> None:
        try:
            await request
            self.outcomes[PASSED] += 1
        except Failed as error:
            self.outcomes[str(error)] += 1

    async def at_once(self, requests: Iterable[Awaitable[Any]]) -> None:
        await asyncio.gather(*map(self.start, requests))

    async def steadily(self, request: Callable[[], Awaitable[Any]], per_s: float = _RATE) -> None:
        """Start requests at a steady rate, without waiting for their answers."""
        for _ in range(round(per_s * self.seconds)):
            self.start(request())
            await asyncio.sleep(1 / per_s)

    async def repeatedly(self, request: Callable[[], Awaitable[Any]]) -> None:
        """Start each request after the answer to the previous one."""
        deadline = time.monotonic() + self.seconds
        while time.monotonic() < deadline:
            await self.attempt(request())
            await asyncio.sleep(0.01)

    async def expect(self, what: str, has_happened: Callable[[], bool]) -> None:
        """Wait for an effect of the client's requests. Without it, the case has proved nothing."""
        deadline = time.monotonic() + PATIENCE_S
        while not has_happened():
            if time.monotonic() > deadline:
                self.harms.append(f"the careless client has not caused {what}")
                return
            await asyncio.sleep(0.05)

    async def expect_outcomes(self, *outcomes: str) -> None:
        await self.expect(f"all of {outcomes}", lambda: all(self.outcomes[each] for each in outcomes))

    async def expect_calls(self, count: int) -> None:
        """Wait until so many of the client's calls have reached a backend."""
        total = self._earlier_calls + count
        await self.expect(f"{count} calls of a backend", lambda: self.backends.calls_from(CARELESS_USER) >= total)

    async def run(self, careless: Careless) -> None:
        """Let the client act, for at least a second, and check its outcomes. Then end its requests and connections."""
        try:
            await asyncio.gather(careless.act(self), asyncio.sleep(1))
            await self.expect_outcomes(*careless.sees)
            for outcome in self.outcomes.keys() - {*careless.sees, *careless.may_see}:
                self.harms.append(f"the careless client got {outcome} {self.outcomes[outcome]} times")
        finally:
            for request in self._requests:
                request.cancel()
            for session in self._sessions:
                session.abort()


# ---- calls


async def upload(visit: Visit) -> None:
    """Send 60 pictures at once to a backend that blocks."""
    session = await visit.join()
    await visit.at_once(session.call("api.picture", _PICTURE_S, 0, _PICTURE) for _ in range(round(6 * visit.seconds)))


async def pending_calls(visit: Visit) -> None:
    """Send 280 pictures to a handler that takes long."""
    session = await visit.join()
    for _ in range(round(10 * visit.seconds)):
        visit.start(session.call("api.convert", 25, 0, _PICTURE))
    await visit.steadily(lambda: session.call("api.convert", 25, 0, _PICTURE))
    await visit.expect_calls(2)


async def slow_calls(visit: Visit) -> None:
    """Ask for over twice the work that the backend's eight slots can do."""
    session = await visit.join()
    await visit.steadily(lambda: session.call("api.work", _SLOW_S))


async def many_sessions(visit: Visit) -> None:
    """Send slow calls with pictures from 100 sessions."""
    for session in await visit.join_many(round(10 * visit.seconds)):
        for _ in range(2):
            visit.start(session.call("api.work", _SLOW_S, 0, _PICTURE))
    await asyncio.sleep(visit.seconds)


async def bad_arguments(visit: Visit) -> None:
    session = await visit.join()
    await visit.steadily(lambda: session.call("api.work", "soon"))


async def short_timeouts(visit: Visit) -> None:
    session = await visit.join()
    await visit.steadily(lambda: session.call("api.work", _SLOW_S, timeout=10))
    await visit.expect_calls(2)


async def calls_and_closes(visit: Visit) -> None:
    """Send 2,000 calls on each of five connections, and close them."""
    for session in await visit.join_many(5):
        for request in range(1, 2001):
            await session.send([wamp.CALL, request, {}, "api.work", [CALL_S]])
        session.close()
    await asyncio.sleep(visit.seconds)
    await visit.expect_calls(20)


async def unread_results(visit: Visit) -> None:
    session = await visit.join()
    await visit.attempt(session.call("api.work", 0))
    session.stop_reading()
    await visit.steadily(lambda: session.call("api.work", 0, len(_PICTURE)), per_s=5)
    await visit.expect_calls(5)


async def wrong_password(visit: Visit) -> None:
    """Log in under the name of a user with a hashed password. That user must still get in."""
    await visit.steadily(lambda: visit.doors.join("backend", password="wrong"), per_s=15)
    try:
        await visit.join("backend")
    except Failed as error:
        visit.harms.append(f"the user with that name cannot log in: {error}")


# ---- rooms


async def many_rooms(visit: Visit) -> None:
    """Open three pages with 300 rooms each."""
    for session in await visit.join_many(3):
        for _ in range(300):
            visit.start(session.subscribe(f"room.{next(_numbers)}"))
    await asyncio.sleep(visit.seconds)


async def many_subscriptions(visit: Visit) -> None:
    session = await visit.join()
    await visit.attempt(session.subscribe(f"user.{CARELESS_USER}.inbox"))

    async def subscribe_to_all() -> None:
        for request in range(2, round(5000 * visit.seconds)):
            await session.send([wamp.SUBSCRIBE, request, {}, f"user.{CARELESS_USER}.{request}"])
            await asyncio.sleep(0)

    visit.start(subscribe_to_all())
    await asyncio.sleep(visit.seconds)
    await visit.expect("100 subscriptions", lambda: session.received[wamp.SUBSCRIBED] >= 100)


async def busy_room(visit: Visit) -> None:
    """Send over 50 MB to one room, in large messages. Then send small ones, in case those were refused."""
    topic = f"room.{next(_numbers)}"
    sessions = await visit.join_many(4)
    for text in (_DOCUMENT, "x" * 3000):
        count = round(22 * visit.seconds) if text is _DOCUMENT else round(5 * visit.seconds)
        await visit.at_once(session.publish(topic, text) for session in sessions for _ in range(count))


async def rewinds(visit: Visit) -> None:
    """Fetch the last 500 events again and again."""
    topic = f"user.{CARELESS_USER}.feed"
    backend = await visit.join("worker")
    text = "x" * 100
    await asyncio.gather(*(backend.publish(topic, text) for _ in range(500)))
    session = await visit.join()
    subscription = await session.subscribe(topic)

    async def rewind() -> None:
        events = await session.rewind(subscription, limit=500)
        if events.count(text) != 500:
            raise Failed("too few events")

    await visit.repeatedly(rewind)


# ---- jobs


async def forged_job(visit: Visit) -> None:
    """Call a queue's procedure directly."""
    session = await visit.join()
    await visit.attempt(session.call("mail.send", {"id": 1, "details": {"publisher_authid": "ann"}}, FORGED))
    if FORGED in visit.backends.mails:
        visit.harms.append("the worker has run a job that no queue has sent")


async def failing_jobs(visit: Visit) -> None:
    """Publish more failing jobs than the queue can store."""
    sessions = await visit.join_many(4)
    earlier_failures = visit.backends.failed_mails

    async def publish(session: Session) -> None:
        for _ in range(round(30 * visit.seconds)):
            await visit.attempt(session.publish("jobs.mail", PRIVATE, _DOCUMENT))

    await asyncio.gather(*map(publish, sessions))
    await visit.expect("a failed job", lambda: visit.backends.failed_mails > earlier_failures)


async def backlog(visit: Visit) -> None:
    """Let 600 large jobs wait, and then start a worker that takes all at once."""
    count = round(60 * visit.seconds)
    publisher = await visit.join("worker")
    for first in range(0, count, 20):
        await visit.at_once(publisher.publish("jobs.bulk", first + each, _DOCUMENT) for each in range(20))
    finished = set()

    async def run(_: object, number: int, __: str) -> None:
        await asyncio.sleep(_SLOW_S)
        finished.add(number)

    worker = await visit.join("worker")
    await worker.register("bulk.run", run, concurrency=count)
    deadline = time.monotonic() + PATIENCE_S
    while len(finished) < count and not worker.ended.is_set() and time.monotonic() < deadline:
        await asyncio.sleep(0.1)
    if worker.ended.is_set():
        visit.harms.append("the worker was disconnected")
    if len(finished) < count:
        visit.harms.append(f"only {len(finished)} of {count} jobs have run")
    await asyncio.sleep(0.5)  # for the last results


# ---- devices


async def retained_topics(visit: Visit) -> None:
    """Try to retain more topics than the realm can store, the last ones small. The checklist allows only one topic."""
    sessions = await visit.join_many(3, CARELESS_DEVICE)
    await visit.attempt(sessions[0].publish(f"device.{CARELESS_DEVICE}.state", "on", retain=True))
    for size in (60_000, 1000):
        await visit.at_once(
            session.publish(f"device.{CARELESS_DEVICE}.{next(_numbers)}", "x" * size, retain=True)
            for session in sessions
            for _ in range(round(6 * visit.seconds))
        )
    await asyncio.sleep(visit.seconds / 3)


async def random_client_ids(visit: Visit) -> None:
    """Leave more kept MQTT sessions than the realm can store. Another device must still get one."""
    for _ in range(round(KEPT_SESSIONS * visit.seconds / 45)):
        await visit.at_once(visit.doors.keep_mqtt_session(CARELESS_DEVICE, f"id{next(_numbers)}") for _ in range(5))
    if visit.outcomes.total() > KEPT_SESSIONS:  # only at the full size
        await visit.expect_outcomes(NOT_KEPT)
    try:
        await visit.doors.keep_mqtt_session(DEVICE, DEVICE)
    except Failed as error:
        visit.harms.append(f"another device: {error}")


# ---- tenants


async def tenant_purge(visit: Visit) -> None:
    """Let the tenant's authorizer check 1,000 subscriptions again."""
    authorizer = visit.backends.tenant_authorizer
    sessions = await visit.join_many(round(visit.seconds), realm=TENANT)
    await visit.at_once(session.subscribe(f"room.{number}") for session in sessions for number in range(100))
    backend = await visit.join("worker", TENANT)
    authorizer.question_s = QUESTION_S
    earlier_questions = authorizer.questions[CARELESS_USER]
    visit.start(backend.call("wampha.authorizer.purge", CARELESS_USER, True))
    await asyncio.sleep(visit.seconds)
    await visit.expect("ten checks", lambda: authorizer.questions[CARELESS_USER] >= earlier_questions + 10)
    authorizer.question_s = 0


async def tenant_deletes(visit: Visit) -> None:
    """Delete from a history twice a second. Each deletion rewrites the voters' journals."""
    backend = await visit.join("worker", TENANT)
    subscription = await backend.subscribe("chat.quiet")

    async def delete() -> None:
        text = f"mistake {next(_numbers)}"
        publication = await backend.publish("chat.quiet", text)
        await backend.ask(wamp.CALL, {}, "wampha.history.delete", ["chat.quiet", {"publication": publication}])
        if text in await backend.rewind(subscription):
            raise Failed("nothing was deleted")

    await visit.steadily(delete, per_s=2)


async def tenant_history(visit: Visit) -> None:
    """Fill a history, until it drops another topic's old message."""
    reader = await visit.join("worker", TENANT)
    subscription = await reader.subscribe("chat.quiet")
    await reader.publish("chat.quiet", "an old message")
    was_kept = "an old message" in await reader.rewind(subscription)
    await _fill(visit, 40, lambda session: session.publish("chat.busy", _DOCUMENT))
    if not was_kept or "an old message" in await reader.rewind(subscription):
        visit.harms.append("the careless client has displaced no message")


async def tenant_retained(visit: Visit) -> None:
    await _fill(visit, 150, lambda session: session.publish(f"state.{next(_numbers)}", _DOCUMENT, retain=True))


async def tenant_jobs(visit: Visit) -> None:
    """Fill a queue. Then ten other tenants get a failed job each, which must not hide the full queue."""

    def fail(*_: object) -> None:
        raise Failed("no address")

    await _fill(visit, 40, lambda session: session.publish("jobs.mail", _DOCUMENT))
    for number in range(10):
        backend = await visit.join("worker", f"tenants.shop{number}")
        await backend.register("mail.send", fail)
        await backend.publish("jobs.mail", "nobody")
    await asyncio.sleep(2)


async def _fill(visit: Visit, count: int, publish: Callable[[Session], Awaitable[int]]) -> None:
    """Fill a tenant's store. Another user publishes first and last, so that neither is the right guess."""
    bystander = await visit.join("worker", TENANT)
    await publish(bystander)
    session = await visit.join(realm=TENANT)
    for _ in range(count):
        await visit.attempt(publish(session))
    with contextlib.suppress(Failed):
        await publish(bystander)


@dataclass(frozen=True)
class Careless:
    """A careless client, and what to expect of it."""

    act: Callable[[Visit], Awaitable[None]]
    sees: tuple[str, ...] = (PASSED,)  # each of these outcomes must occur
    may_see: tuple[str, ...] = ()  # these depend on the size or the machine's load; any other is a violation
    call_s: float = CALL_S  # the time that a backend spends on each of its requests, but at least on an ordinary one
    fills: str = ""  # the kind of the tenant's store that it fills


CARELESS: Final = {
    each.act.__name__.replace("_", "-"): each
    for each in (
        Careless(upload, call_s=_PICTURE_S),
        Careless(pending_calls, sees=(), may_see=(PASSED, _UNAVAILABLE)),
        Careless(slow_calls, may_see=(_UNAVAILABLE,), call_s=_SLOW_S),
        Careless(many_sessions, call_s=_SLOW_S),
        Careless(bad_arguments, sees=(_APP_ERROR,)),
        Careless(short_timeouts, sees=(_TIMEOUT,), call_s=_SLOW_S),  # a handler keeps its slot after the timeout
        Careless(calls_and_closes, sees=()),
        Careless(unread_results, may_see=("disconnected",)),  # as a slow client
        Careless(wrong_password, sees=(_NO_LOGIN,)),
        Careless(many_rooms),
        Careless(many_subscriptions),
        Careless(rewinds),
        Careless(forged_job, sees=(_FORBIDDEN,)),
        Careless(random_client_ids, may_see=(NOT_KEPT,)),
        Careless(tenant_purge),
        Careless(tenant_deletes),
        Careless(tenant_history, fills="history"),
        Careless(tenant_retained, sees=(PASSED, _UNAVAILABLE), fills="retained"),
        Careless(tenant_jobs, sees=(PASSED, _UNAVAILABLE), fills="jobs"),
        Careless(backlog),
        Careless(busy_room, sees=(_TOO_LARGE, PASSED)),  # a harm by one of the last three would outlast its case
        Careless(retained_topics, sees=(PASSED, _FORBIDDEN)),
        Careless(failing_jobs, may_see=(_UNAVAILABLE,)),
    )
}
