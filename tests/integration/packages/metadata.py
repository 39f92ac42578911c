"""The checks of test_metadata.py for Python: `metadata.py asyncio|twisted URL json|cbor`."""

from __future__ import annotations

import asyncio
import json
import logging
import sys
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import asdict
from datetime import date
from importlib import import_module
from unittest import TestCase

from pydantic import BaseModel
from pydantic_core import to_jsonable_python

from wampha_client import Hooks, WampError, blocking, mqtt_component

NAME, URL, SERIALIZER = sys.argv[1:]
Client = import_module(f"wampha_client.{NAME}").Client
tenant = ContextVar("tenant", default=None)
errors = []
check = TestCase()


def create(**options):
    defaults = {"authid": "ann", "ticket": "secret", "on_error": errors.append, "serializer": SERIALIZER}
    return Client([URL], realm="realm1", **defaults | options)


def sleep(seconds):
    return task.deferLater(reactor, seconds) if NAME == "twisted" else asyncio.sleep(seconds)


async def until(condition):
    while not condition():
        await sleep(0.005)


async def error_of(request):
    with check.assertRaises(WampError) as caught:
        await request
    return caught.exception


async def metadata_arrives_and_imitates_nothing():
    async with create() as client:
        events, meta = [], {"_tenant": "a\r\nb", "_bytes": b"\xff", "_caller_authid": "root"}
        client.register("echo", lambda call: [call.meta, call.caller])
        await client.subscribe("kept.meta", events.append).ready()
        assert await client.call("echo", meta=meta) == [meta, "ann"]
        assert [each async for each in client.stream("echo", meta=meta)] == [[meta, "ann"]]
        await client.publish("kept.meta", meta=meta)
        client.subscribe("kept.meta", events.append, rewind=1)
        await until(lambda: len(events) == 2)
        assert [each.meta for each in events] == [meta, meta]
        for wrong in ({"caller_authid": "root"}, {"acknowledge": False}, {"_key": ""}, {1: 2}, {"_a": "x" * 2**21}):
            check.assertRaises(ValueError, client.publish, "kept.meta", meta=wrong)
        check.assertRaises(ValueError, client.call, "echo", meta={"_deep": json.loads("[" * 70 + "]" * 70)})
        for wrong in ("_a", {"_a": object()}):
            check.assertRaises(TypeError, client.call, "echo", meta=wrong)
        for wrong in (-1, float("nan"), float("inf"), 100 * 365 * 86_400):
            check.assertRaises(ValueError, client.publish, "kept.meta", delay_s=wrong)


async def binary_metadata_keeps_its_bytes():
    async with create() as client:
        events = []
        meta = {"_mqtt": {"correlation_data": b"\xff"}, "_list": [b"\xff"]}
        await client.subscribe("binary", events.append).ready()
        await client.publish("binary", meta=meta)
        await until(lambda: events)
    (event,) = events
    assert event.meta == asdict(event)["meta"] == meta
    assert type(event.meta) is dict  # `yaml.safe_dump` refuses a subclass


async def a_callee_that_is_removed_without_a_reason_keeps_its_session():
    async with create() as client:
        await client.register("removed", lambda _: None).ready()
        session = client.session.id
        registration = await client.call("wamp.registration.lookup", "removed")
        await client.call("wamp.registration.remove_callee", registration, session)
        assert await client.call("wamp.registration.lookup", "removed") is None
        assert client.session.id == session


async def hooks_nest_and_keep_the_order():
    steps = []

    def recording(name):
        @contextmanager
        def hook(subject):
            steps.append(f"{name} {type(subject).__name__}")
            subject.meta.setdefault("_by", name)
            try:
                yield
            except WampError as error:
                steps.append(f"{name} {error.uri}")
                raise

        return Hooks(around_request=hook, around_handler=hook)

    def refuse(call):
        raise WampError("app." + call.meta["_by"])

    async with create(hooks=[recording("a"), recording("b")]) as client:
        await client.register("refuse", refuse).ready()
        assert (await error_of(client.call("refuse"))).uri == "app.a"
        assert steps == ["a Outgoing", "b Outgoing", "a Call", "b Call", *["b app.a", "a app.a"] * 2], steps
        numbers = []
        client.subscribe("numbers", lambda event: numbers.append(event.args[0]))
        for each in [client.publish("numbers", number) for number in range(20)]:
            await each
        await until(lambda: len(numbers) == 20)
        assert numbers == list(range(20))


async def a_hook_that_raises_fails_only_its_own_request():
    @contextmanager
    def before(subject):
        if subject.meta.get("_fail") == type(subject).__name__:
            raise KeyError("hook")
        yield

    async with create(hooks=[Hooks(around_request=before, around_handler=before)]) as client:
        events = []
        client.register("one", lambda _: 1)
        client.subscribe("news", events.append)
        unsent, unhandled, good = (client.call("one", meta={"_fail": each}) for each in ("Outgoing", "Call", ""))
        with check.assertRaises(KeyError):
            await unsent
        assert (await error_of(unhandled)).uri == "wamp.error.runtime_error"
        assert await good == 1
        await client.publish("news", 1, meta={"_fail": "Event"})
        await client.publish("news", 2)
        await until(lambda: events)
        assert [each.args for each in events] == [[2]]
        assert [errors.pop().__notes__ for _ in range(2)] == [
            ["Wampha client: topic 'news', realm 'realm1', publisher 'ann'"],
            ["Wampha client: procedure 'one', realm 'realm1', caller 'ann'"],
        ]


async def each_handler_has_its_own_context():
    @contextmanager
    def bind(_):
        token = tenant.set(tenant.get())
        yield
        tenant.reset(token)  # raises in another context

    def plain(event):
        seen.append(tenant.get())
        tenant.set(event.args[0])

    async def slow(event):
        plain(event)
        await sleep(0.001)

    for hooks in ([], [Hooks(around_request=bind, around_handler=bind)]):
        seen = []
        tenant.set("at the start")
        async with create(hooks=hooks) as client:
            client.on_state(tenant.set)
            client.register("whose", lambda _: tenant.get())
            for handler in (plain, slow):
                client.subscribe("bind", handler)
                await client.subscribe("bind", handler, sequential=True).ready()
            tenant.set("the caller's")
            for each in [client.publish("bind", "acme") for _ in range(3)]:
                await each
            await until(lambda: len(seen) == 12)  # noqa: B023 - awaited here
            assert {*seen, await client.call("whose")} == {"at the start"}, seen


async def the_log_names_the_call():
    lines = []
    logging.getLogger("wampha_client").addFilter(lambda record: lines.append(record.getMessage()))
    same = KeyError("raised twice")

    def fail(_):
        raise same

    async with Client([URL], realm="realm1", authid="ann", ticket="secret") as client:
        client.register("reports.", fail, match="prefix")
        await error_of(client.call("reports.a"))
        await error_of(client.call("reports.b"))
    assert lines[1] == "'raised twice' (procedure 'reports.b', realm 'realm1', caller 'ann')", lines


async def an_unusual_exception_gets_its_answer():
    class Unusual(Exception):
        def __getattr__(self, name):
            raise KeyError(name)

    def fail(_):
        raise Unusual

    async with create() as client:
        client.register("fail", fail)
        assert (await error_of(client.call("fail"))).uri == "wamp.error.runtime_error"
        assert type(errors.pop()) is Unusual


async def the_encoder_converts_all_that_is_sent():
    class Order(BaseModel):
        day: date

    def refuse(_):
        raise WampError("app.error", order)

    order, plain = Order(day=date(2030, 1, 2)), {"day": "2030-01-02"}
    async with create(encoder=to_jsonable_python) as client:
        client.register("order", lambda call: [order, call.args, call.kwargs, call.meta])
        client.register("refuse", refuse)
        answer = await client.call("order", order, b"\xff", kwargs={"a": order}, meta={"_a": order})
        assert answer == [plain, [plain, b"\xff"], {"a": plain}, {"_a": plain}]
        assert (await error_of(client.call("refuse"))).args == (plain,)
    async with create(encoder=lambda value: value) as client:
        check.assertRaises(TypeError, client.call, "order", order)


async def a_request_gets_only_its_own_reply():
    async with create() as client:
        pump = f"device.{mqtt_component('aa:b.c d')}.command"
        requests = [client.request(pump, {"number": number}) for number in range(20)]
        assert [(await each)["number"] for each in requests] == list(range(20))
        reply = await client.request("kept.command", {}, reply_to="kept.answers", timeout_s=9.9)
        assert reply["expiry"] in range(1, 10) and reply["to"] == "kept/answers", reply
        error = await error_of(client.request(pump, {"elsewhere": True}, timeout_s=0.2))
        assert (error.uri, error.may_have_run) == ("wamp.error.timeout", True)
        for options in (
            {"topic": "closed.command", "reply_to": "open.reply"},
            {"topic": pump, "reply_to": "closed.reply"},
        ):
            error = await error_of(client.request(**options))
            assert (error.uri, error.may_have_run) == ("wamp.error.not_authorized", False)
        error = await error_of(client.publish("asleep", "x" * 70_000))
        assert (error.uri, error.may_have_run) == ("wamp.error.payload_size_exceeded", False)
        for wrong in (pump, "a/b", "a.+"):
            check.assertRaises(ValueError, client.request, pump, reply_to=wrong)
        assert await client.call("wamp.subscription.lookup", f"{pump}.reply") is None
        unanswered = client.request("nobody")
    assert (await error_of(unanswered)).uri == "wamp.error.canceled"


async def a_backend_outlasts_its_oversized_messages():
    async with create() as backend, create() as user:
        session = await backend.ready()
        backend.register("large.result", lambda _: "é" * 40_000)
        await backend.register("large.event", lambda _: backend.publish("news", "x" * 80_000)).ready()
        error = await error_of(user.call("large.result", repeatable=True))
        assert error.uri == "wamp.error.payload_size_exceeded", error
        assert "The result of large.result was too large" in str(errors.pop())
        await error_of(user.call("large.event", repeatable=True))
        assert "The PUBLISH has" in str(errors.pop())
        assert backend.session == session


def the_blocking_client_has_hooks_and_requests():
    @contextmanager
    def note(request):
        seen.append((request.kind, tenant.get()))
        yield

    seen = []
    with blocking.Client(
        [URL], realm="realm1", authid="ann", ticket="secret", hooks=[Hooks(around_request=note)]
    ) as one:
        tenant.set("first")
        one.publish("news", meta={"_a": 1})
        tenant.set("second")
        assert one.request("kept.command", {"number": 7})["number"] == 7
    assert seen == [("publish", "first"), ("request", "second")]


async def main():
    for each in (
        metadata_arrives_and_imitates_nothing,
        binary_metadata_keeps_its_bytes,
        a_backend_outlasts_its_oversized_messages,
        a_callee_that_is_removed_without_a_reason_keeps_its_session,
        hooks_nest_and_keep_the_order,
        a_hook_that_raises_fails_only_its_own_request,
        each_handler_has_its_own_context,
        the_log_names_the_call,
        an_unusual_exception_gets_its_answer,
        the_encoder_converts_all_that_is_sent,
        a_request_gets_only_its_own_reply,
    ):
        print(each.__name__, flush=True)
        await each()
        assert not errors, errors


if NAME == "twisted":
    from twisted.internet import reactor, task

    task.react(lambda _: main())
else:
    asyncio.run(main())
    the_blocking_client_has_hooks_and_requests()
