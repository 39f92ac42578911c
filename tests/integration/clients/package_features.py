"""Check each feature in the guide's table, and print its name: `package_features.py asyncio|twisted PLAN`."""

from __future__ import annotations

import asyncio
import json
import math
import ssl
import sys
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import suppress
from datetime import date
from importlib import import_module
from itertools import count
from pathlib import Path
from typing import Any

import txaio

from wampha_client import Call, Event, Result, WampError

NAME, PLAN = sys.argv[1], json.loads(sys.argv[2])
URLS = PLAN["urls"]
Client = import_module(f"wampha_client.{NAME}").Client
getattr(txaio, f"use_{NAME}")()
errors: list[Any] = []
clients: list[Any] = []
checks: dict[str, Callable[[Any, Any], Awaitable[None]]] = {}


def feature(name: str) -> Callable[[Any], object]:
    return lambda check: checks.setdefault(name, check)


def create(*urls: str, **options: Any) -> Any:
    clients.append(client := Client(urls, realm="realm1", on_error=errors.append, **options))
    client.start()
    return client


def user(node: int, authid: str, **options: Any) -> Any:
    return create(URLS[node], authid=authid, ticket="secret", **options)


async def until(condition: Callable[[], object]) -> None:
    while not condition():
        await txaio.sleep(0.01)


async def error_of(request: Awaitable[Any]) -> WampError:
    try:
        await request
    except WampError as error:
        return error
    raise AssertionError("the request succeeded")


async def follow(client: Any, topic: str, **options: Any) -> Callable[[object], Awaitable[list[Event]]]:
    events: list[Event] = []

    async def up_to(last: object) -> list[Event]:
        await until(lambda: events and events[-1].args[0] == last)
        return events

    await client.subscribe(topic, events.append, **options).ready()
    return up_to


def firsts(events: list[Event]) -> list[Any]:
    return [event.args[0] for event in events]


async def collect(parts: AsyncIterator[Any], into: list[Any]) -> list[Any]:
    async for part in parts:
        into.append(part)
    return into


@feature("binary values")
async def _(ann: Any, bob: Any) -> None:
    await bob.register(f"{NAME}.bytes", lambda call: Result(call.args, call.kwargs)).ready()
    kwargs = {"deep": [{"long": bytes(200_000)}], "text": '"\0', "half": "\ud83d"}
    echo = await ann.call(f"{NAME}.bytes", b"\xff", bytearray(b"\xff"), memoryview(b"\xff"), kwargs=kwargs)
    assert echo == Result([b"\xff"] * 3, kwargs)
    await ann.publish(f"kept.{NAME}.bytes", b"\xff")
    await (await follow(ann, f"kept.{NAME}.bytes", rewind=1))(b"\xff")


@feature("errors with data")
async def _(ann: Any, bob: Any) -> None:
    def bid(call: Call) -> None:
        raise WampError("py.too_low", "Bid more.", kwargs={"top": 9})

    await bob.register(f"{NAME}.bid", bid).ready()
    error = await error_of(ann.call(f"{NAME}.bid"))
    assert (error.uri, error.args, error.kwargs) == ("py.too_low", ("Bid more.",), {"top": 9})


@feature("errors for bad options and values")
async def _(ann: Any, bob: Any) -> None:
    def is_refused(function: Callable[..., object], *args: Any, **options: Any) -> bool:
        with suppress(TypeError, ValueError):
            function(*args, **options)
            return False
        return True

    for options in ({"eligible_authid": "ann"}, {"eligible": ["1"]}, {"exclude": 1}, {"timeout": 1}):
        assert is_refused(ann.publish, "py.bad", **options), options
    for value in ({1}, date.min, object()):
        assert is_refused(ann.publish, "py.bad", {"value": value}), value
    assert is_refused(ann.register, "py.bad", print, concurrency=0)
    assert is_refused(ann.subscribe, "py.bad", print, rewind=1, get_retained=True)
    for options in ({"ticket": "a", "secret": "b"}, {"private_key": "00"}, {"authmethods": ["cookie"]}):
        assert is_refused(create, URLS[0], **options), options
    url = URLS[0].replace("//", "//ann:hidden@")
    assert "hidden" not in repr(await create(url).ready())
    lost = create(f"{url}/absent?key=hidden")
    await until(lambda: lost.error)
    assert "404" in str(lost.error) and "hidden" not in str(lost.error)


@feature("receiver lists")
async def _(ann: Any, bob: Any) -> None:
    topic, entries = f"{NAME}.lists", {"": (await bob.ready()).id, "_authid": "bob", "_authrole": "user"}
    bobs, eves = await follow(bob, topic), await follow(user(2, "eve"), topic)
    for kind in ("eligible", "exclude"):
        for suffix, entry in entries.items():
            await ann.publish(topic, kind, **{kind + suffix: {entry}})
    await ann.publish(topic, "nobody", eligible_authid=[])
    await ann.publish(topic, "all")
    assert firsts(await bobs("all")) == ["eligible"] * 3 + ["all"]
    assert firsts(await eves("all")) == ["exclude"] * 3 + ["all"]


@feature("excluding the publisher")
async def _(ann: Any, bob: Any) -> None:
    own = await follow(ann, f"{NAME}.own")
    await ann.publish(f"{NAME}.own", 1, exclude_me=True)
    await ann.publish(f"{NAME}.own", 2)
    assert firsts(await own(2)) == [2]


@feature("retained events")
async def _(ann: Any, bob: Any) -> None:
    for topic in (f"{NAME}.lamp", f"kept.{NAME}.lamp"):
        await ann.publish(topic, "on", retain=True)
        without, *others = [await follow(ann, topic, get_retained=each) for each in (False, True, True)]
        await bob.publish(topic, "off")
        assert firsts(await without("off")) == ["off"]
        for each in others:
            assert [(*event.args, event.retained) for event in await each("off")] == [("on", True), ("off", False)]
    position, epoch = (await without("off"))[0].cursor
    start = {"cursor": (position, epoch[:-16] + "0" * 16), "on_missed": lambda: None}  # as after a restart
    await (await follow(bob, topic, get_retained=True, **start))("on")


@feature("earlier events")
async def _(ann: Any, bob: Any) -> None:
    topic, numbers = f"kept.{NAME}.past", list(range(13))  # more than two pages
    for each in [ann.publish(topic, number) for number in numbers]:
        await each
    events = await (await follow(ann, topic, rewind=12))(12)
    assert firsts(events) == numbers[1:]
    assert firsts(await (await follow(ann, topic, rewind=50))(12)) == numbers
    assert firsts(await (await follow(ann, topic, cursor=events[9].cursor))(12)) == [11, 12]


@feature("scrolling back")
async def _(ann: Any, bob: Any) -> None:
    room = ann.subscribe(f"kept.{NAME}.past", lambda _: None, rewind=2)  # the events of the previous check
    await room.ready()
    assert [firsts(await room.earlier(7)) for _ in range(3)] == [list(range(4, 11)), list(range(4)), []]


@feature("a refused or revoked subscription")
async def _(ann: Any, bob: Any) -> None:
    refusals, session = [], (await ann.ready()).id
    ann.subscribe("no..uri", lambda _: None, on_refused=refusals.append)
    await until(lambda: refusals)
    assert ([each.uri for each in refusals], ann.session.id) == (["wamp.error.invalid_uri"], session)


@feature("reload after lost events")
async def _(ann: Any, bob: Any) -> None:
    async def reload() -> None:
        runs.append(1)
        if len(runs) == 1:
            await client.call("py.absent")

    client, topic, runs = user(0, "ann", heartbeat_s=1), f"{NAME}.state", []
    await client.publish(topic, "on", retain=True)
    events = await follow(client, topic, get_retained=True, on_missed=reload)
    await ann.call(
        "wamp.subscription.remove_subscriber", await ann.call("wamp.subscription.lookup", topic), client.session.id
    )
    await until(lambda: len(runs) > 1)
    assert (errors.pop().uri, firsts(await events("on"))[:2]) == ("wamp.error.no_such_procedure", ["on", "on"])


@feature("one event at a time")
async def _(ann: Any, bob: Any) -> None:
    async def handle(event: Event) -> None:
        steps.append(event.args[0])
        await txaio.sleep(0.02)
        if len(steps) == 1:
            raise ValueError("once")
        steps.append(-event.args[0])

    steps: list[int] = []
    ann.subscribe(f"kept.{NAME}.jobs", handle, sequential=True)
    for number in (1, 2):
        ann.publish(f"kept.{NAME}.jobs", number)
    await until(lambda: -2 in steps)
    assert (steps, str(errors.pop())) == ([1, 1, -1, 2, -2], "once")


@feature("presence")
async def _(ann: Any, bob: Any) -> None:
    room = ann.presence(f"room.{NAME}")
    bob.subscribe(f"room.{NAME}", print)
    await until(lambda: room.users == ("bob",))


@feature("progressive results")
async def _(ann: Any, bob: Any) -> None:
    async def numbers(call: Call) -> AsyncIterator[int]:
        end, pause_s = call.args
        try:
            for number in range(end) if end else count():
                if pause_s:
                    await txaio.sleep(pause_s)
                yield number
            if pause_s:
                raise WampError("py.broken")
        finally:
            stopped.append(1)

    procedure, stopped, before = f"{NAME}.count", [], []
    await bob.register(procedure, numbers).ready()
    assert await collect(ann.stream(procedure, 600, 0), []) == list(range(600))
    async for number in ann.stream(procedure, None, 0):
        if number == 2:
            break
    await until(lambda: len(stopped) == 2)
    assert (await error_of(collect(ann.stream(procedure, 25, 0.1, timeout_s=2), before))).uri == "py.broken"
    assert len(before) == 25
    assert "Call it with `stream`" in str(await error_of(ann.call(procedure, 1, 0)))


@feature("canceling")
async def _(ann: Any, bob: Any) -> None:
    async def wait(call: Call) -> None:
        started.append(call.procedure)
        try:
            await until(lambda: "release" in started)
        finally:
            ended.append(call.procedure)

    started: list[str] = []
    ended: list[str] = []
    firm, yielding = f"{NAME}.firm", f"{NAME}.yielding"
    bob.register(firm, wait)
    await bob.register(yielding, wait, cancelable=True).ready()
    calls = [ann.call(firm), ann.call(yielding)]
    await until(lambda: len(started) == 2)
    for call in calls:
        txaio.add_callbacks(call, None, lambda _: None)
        call.cancel()
    assert (await error_of(ann.call(yielding, timeout_s=1))).uri == "wamp.error.timeout"
    await until(lambda: ended.count(yielding) == started.count(yielding))
    assert firm not in ended
    started.append("release")
    await until(lambda: firm in ended)


@feature("finishing calls before leaving")
async def _(ann: Any, bob: Any) -> None:
    name, started = f"{NAME}.deployed", list[Call]()

    async def work(call: Call) -> Any:
        started.append(call)
        await until(lambda: len(started) > 1)
        await bob.publish(f"{name}.done")
        return await bob.call(f"{name}.version")

    await ann.register(f"{name}.version", lambda call: "old").ready()
    await bob.register(name, work).ready()
    running = ann.call(name)
    await until(lambda: started)
    drained = bob.drain()
    assert "draining" in str(await error_of(bob.register(f"{name}.late", work).ready()))
    while await ann.call("wamp.registration.lookup", name):
        await txaio.sleep(0.01)
    waiting = ann.call(name)
    started *= 2
    await drained
    assert (await running, bob.state) == ("old", "closed")
    (successor := user(2, "bob")).register(name, lambda call: "new")
    assert await waiting == "new"

    endless = txaio.create_future()
    await successor.register(f"{name}.endless", lambda call: started.clear() or endless, cancelable=True).ready()
    running = ann.call(f"{name}.endless")
    await until(lambda: not started)
    await successor.drain(timeout_s=0.1)
    assert (await error_of(running)).uri == "wamp.error.canceled"
    assert "1 unfinished" in str(errors.pop())


@feature("serving while the only instance drains")
async def _(ann: Any, bob: Any) -> None:
    short, poll = f"{NAME}.short", f"{NAME}.poll"
    polls: list[Any] = []

    def wait(call: Call) -> Any:
        polls.append(txaio.create_future())
        return polls[-1]

    await bob.register(short, lambda call: "old").ready()
    await bob.register(poll, wait).ready()
    abandoned = ann.call(poll)
    await until(lambda: polls)
    txaio.add_callbacks(abandoned, None, lambda _: None)
    abandoned.cancel()
    drained = bob.drain(timeout_s=math.inf)
    for _ in range(5):
        await txaio.sleep(0.1)
        assert await ann.call(short, timeout_s=5) == "old"
    txaio.resolve(polls.pop(), None)
    await drained

    # A short limit leaves no time for new calls. They wait for the successor, and are not cut off.
    hurried = user(1, "bob")
    await hurried.register(poll, wait).ready()
    running = ann.call(poll)
    await until(lambda: polls)
    drained = hurried.drain(timeout_s=1.9)
    while await ann.call("wamp.registration.lookup", poll):
        await txaio.sleep(0.01)
    txaio.resolve(polls.pop(), "finished")
    assert await running == "finished"
    await drained


@feature("concurrency limit")
async def _(ann: Any, bob: Any) -> None:
    refusals: list[WampError] = []
    await bob.register(f"{NAME}.one", lambda call: until(lambda: refusals), concurrency=1).ready()
    first = ann.call(f"{NAME}.one")
    refusals.append(await error_of(ann.call(f"{NAME}.one")))
    assert (await first, refusals[0].uri) == (None, "crossbar.error.max_concurrency_reached")


@feature("the sender's role")
async def _(ann: Any, bob: Any) -> None:
    eve, told = user(2, "eve"), await follow(ann, f"told.{NAME}")
    await ann.register(f"{NAME}.who", lambda call: [call.caller, call.caller_role], disclose_caller=True).ready()
    assert await eve.call(f"{NAME}.who") == ["eve", "staff"]
    await eve.publish(f"told.{NAME}", 1)
    assert [(event.publisher, event.publisher_role) for event in await told(1)] == [("eve", "staff")]


@feature("login at another node after a refusal")
async def _(ann: Any, bob: Any) -> None:
    assert (await create(*URLS, authid="roamer", ticket="secret").ready()).url == URLS[1]
    assert errors.pop().message.startswith(URLS[0])
    refused = create(URLS[0], f"{URLS[1]}/absent", authid="roamer", ticket="secret")
    assert (await error_of(refused.ready())).uri == errors.pop().uri == "wamp.error.authentication_failed"


@feature("login by WAMP-CRA")
async def _(ann: Any, bob: Any) -> None:
    for authid in ("plain", "salted"):
        assert (await create(URLS[0], authid=authid, secret="secret").ready()).authid == authid


@feature("login by WAMP-SCRAM with PBKDF2")
async def _(ann: Any, bob: Any) -> None:
    await create(URLS[1], authid="pbkdf2", password="secret").ready()
    assert await error_of(create(URLS[1], authid="impostor", password="secret").ready()) is errors[0]
    assert "has not proved" in str(errors.pop())


@feature("login by WAMP-SCRAM with Argon2id")
async def _(ann: Any, bob: Any) -> None:
    await create(URLS[1], authid="argon2", password="secret").ready()


@feature("login by cryptosign")
async def _(ann: Any, bob: Any) -> None:
    assert (await create(URLS[2], private_key=PLAN["key"]).ready()).authid == "signer"


@feature("login by client certificate")
async def _(ann: Any, bob: Any) -> None:
    authority, certificate, key = (Path(PLAN["certificates"], name) for name in ("ca.pem", "device.pem", "device.key"))
    if NAME == "asyncio":
        tls: Any = ssl.create_default_context(cafile=authority)
        tls.load_cert_chain(certificate, key)
    else:
        from twisted.internet.ssl import Certificate, PrivateCertificate, optionsForClientTLS

        own = PrivateCertificate.loadPEM(certificate.read_bytes() + key.read_bytes())
        tls = lambda host: optionsForClientTLS(host, Certificate.loadPEM(authority.read_bytes()), own)  # noqa: E731
    assert (await create(PLAN["tls_url"], authmethods=["tls"], tls=tls).ready()).authid == "device"
    if NAME == "twisted":
        await create(PLAN["tls_url"], tls="no function").close()
        assert isinstance(errors.pop(), TypeError)


@feature("long messages on a slow link")
async def _(ann: Any, bob: Any) -> None:
    long = "x" * 50_000  # 2.5 s in each direction
    await ann.register(f"{NAME}.echo", lambda call: call.args[0]).ready()
    for _ in range(3):  # a busy machine can silence a node
        with suppress(WampError):
            assert await create(PLAN["slow_url"], heartbeat_s=0.5).call(f"{NAME}.echo", long) == long
            return
    raise AssertionError("the call never finished")


async def main(reactor: Any = None) -> None:
    for name, check in checks.items():
        print(name, flush=True)
        await check(user(0, "ann"), user(1, "bob"))
        while clients:
            await clients.pop().close()
        assert not errors, errors


if NAME == "asyncio":
    asyncio.run(main())
else:
    from twisted.internet.task import react

    react(main)
