"""Record what an Autobahn program sees of each WAMP feature and login.

`start` and `prepare` log in, register and subscribe. `check` then uses those sessions, and ends them.
"""

from __future__ import annotations

import datetime
import decimal
import json
import uuid
from collections import Counter
from collections.abc import Callable
from typing import Any, Final, NamedTuple

import txaio
from library import IS_TWISTED, PLAN, connect, count_moves, serve

# isort: split
from autobahn.wamp.exception import ApplicationError
from autobahn.wamp.interfaces import IPayloadCodec
from autobahn.wamp.serializer import Serializer
from autobahn.wamp.types import (
    CallOptions,
    CallResult,
    EncodedPayload,
    PublishOptions,
    RegisterOptions,
    SubscribeOptions,
)

LOGINS: Final[dict[str, dict[str, Any]]] = {
    "ticket": {"authid": "ann", "ticket": "secret"},
    "wampcra": {"authid": "bob", "secret": "secret"},
    "cryptosign": {"authid": "eve", "privkey": "11" * 32},
    "scram": {"authid": "anna", "password": "argon"},
}
VALUES: Final = (
    {1: {2: 3}},
    b"\0\xff",
    datetime.datetime(2020, 1, 2, tzinfo=datetime.UTC),
    decimal.Decimal("1.10"),
    2**53,
    1.5,
    "é",
    object,
)
JOINS: Final[list[int]] = []  # session ids
SENT: Final = Counter[str]()  # by message type


def count_sent(serializer: Any, message: Any, serialize: Any = Serializer.serialize) -> Any:
    SENT[str(message.marshal()[0])] += 1
    return serialize(serializer, message)


class ReversingCodec(IPayloadCodec):
    """A payload codec whose bytes only it can read."""

    def encode(self, is_originating: bool, uri: str, args: Any = None, kwargs: Any = None) -> EncodedPayload:
        return EncodedPayload(json.dumps([uri, args, kwargs]).encode()[::-1], "cryptobox", "json")

    def decode(self, is_originating: bool, uri: str, encoded_payload: EncodedPayload) -> list[Any]:
        return json.loads(encoded_payload.payload[::-1])


class Member(NamedTuple):
    session: Any  # None after a refusal
    details: Any
    left: Any  # a future for the reason


async def join(login: dict[str, Any]) -> Member:
    joined = txaio.create_future()
    left = txaio.create_future()

    def on_leave(_session: object, details: Any) -> None:
        txaio.resolve(left, details.reason)
        if not txaio.is_called(joined):
            txaio.resolve(joined, Member(None, None, left))

    def on_join(session: Any, details: Any) -> None:
        JOINS.append(details.session)
        txaio.resolve(joined, Member(session, details, left))

    connect(PLAN["urls"], login, join=on_join, leave=on_leave)
    return await joined


class Transcript:
    async def start(self) -> None:
        self.lines: list[str] = []
        self.seen: list[Any] = []
        JOINS.clear()
        self.prefix = f"t{uuid.uuid4().hex}."
        self.members = {"anonymous": await join({})}
        for method, settings in LOGINS.items():
            if method not in PLAN.get("without", ()):
                self.members[method] = await join({method: settings})
        for method, member in self.members.items():
            self.say(method, member.details.authrole, member.details.authmethod, member.details.serializer)
        refused = await join({"ticket": {"authid": "ann", "ticket": "wrong"}})
        self.say("refusal", await refused.left)
        self.callee = self.members["ticket"].session
        self.caller = self.members["wampcra"].session
        self.subscriber = self.members["cryptosign"].session
        await self.offer_procedures()
        options = SubscribeOptions(details_arg="details")
        self.subscription = await self.subscriber.subscribe(self.on_event, self.prefix + "topic", options)
        await self.subscriber.call("wamp.session.add_testament", self.prefix + "topic", ["will"], {})

    prepare = start

    async def moves(self) -> int:
        return count_moves()

    async def sent(self) -> dict[str, int]:
        return SENT

    async def check(self) -> list[str]:
        for member in self.members.values():
            known = await member.session.call("wamp.session.get", member.details.session)
            self.say("identity", known["authmethod"], known["authid"] == member.details.authid)
        await self.check_calls()
        await self.check_long_calls()
        await self.check_events()
        await self.check_passthru()
        self.say("joins", len(JOINS))
        await self.check_ends()
        # Over RawSocket, asyncio's plain component joins again after it has left, so this count would depend on timing.
        if IS_TWISTED or PLAN["urls"][0].startswith("ws"):
            self.say("joins at the end", len(JOINS))
        return self.lines

    def say(self, *values: object) -> None:
        self.lines.append(" ".join(map(repr, values)).replace(self.prefix, ""))

    async def attempt(self, name: str, start: Callable[[], Any]) -> None:
        try:
            self.say(name, await start())
        except BaseException as error:  # asyncio's CancelledError is no Exception
            self.say(name, type(error).__name__, getattr(error, "error", ""), getattr(error, "kwargs", ""))

    async def expect(self, name: str, count: int) -> None:
        """Wait up to three seconds for this many callbacks, and record all that have run."""
        for _ in range(300):
            await txaio.sleep(0.01)
            if len(self.seen) >= count:
                break
        self.say(name, self.seen)
        self.seen.clear()

    def call(self, name: str, *args: Any, **options: Any) -> Any:
        return self.caller.call(self.prefix + name, *args, options=CallOptions(**options))

    def on_event(self, value: object, details: Any) -> None:
        is_from_caller = details.publisher == self.members["wampcra"].details.session
        self.seen.append((value, is_from_caller, details.publisher_authid, details.retained))

    async def offer_procedures(self) -> None:
        def slow() -> Any:
            self.seen.append("started")
            if IS_TWISTED:
                return txaio.create_future(canceller=lambda _: self.seen.append("interrupted"))
            waiting = txaio.create_future()
            waiting.add_done_callback(lambda _: self.seen.append("interrupted"))
            return waiting

        def parts(details: Any) -> str:
            for number in range(3):
                details.progress(number)
            return "end"

        def who(details: Any) -> list[Any]:
            return [details.caller == self.members["wampcra"].details.session, details.caller_authid, details.procedure]

        def fail() -> None:
            raise ApplicationError("app.bad", 1, why=[2])

        def register(handler: Callable[..., object], name: str, **options: Any) -> Any:
            return self.callee.register(handler, self.prefix + name, RegisterOptions(**options))

        self.echo = await register(lambda value: value, "echo")
        await register(who, "who.", match="prefix", details_arg="details")
        await register(parts, "parts", details_arg="details")
        await register(slow, "slow")
        await register(fail, "fail")
        await register(lambda: object, "object")
        await register(lambda: CallResult(1, 2, k=3), "many")
        await register(lambda: "first", "shared", invoke="last")

    async def check_calls(self) -> None:
        for value in VALUES:
            await self.attempt("echo", lambda value=value: self.call("echo", value))
        for name in ("who.x", "fail", "missing"):
            await self.attempt(name, lambda name=name: self.call(name))
        if PLAN["urls"][0].startswith("ws"):  # over RawSocket, Autobahn on Twisted never answers that call
            await self.attempt("object", lambda: self.call("object"))
        result = await self.call("many")
        self.say("many", result.results, result.kwresults)
        await self.subscriber.register(lambda: "second", self.prefix + "shared", RegisterOptions(invoke="last"))
        await self.attempt("shared", lambda: self.call("shared"))

    async def check_long_calls(self) -> None:
        await self.attempt("parts", lambda: self.call("parts", on_progress=self.seen.append))
        await self.expect("progress", 3)
        call = self.call("slow")
        await self.expect("start", 1)
        call.cancel()
        await self.attempt("cancel", lambda: call)
        await self.expect("interrupt", 1)
        await self.attempt("timeout", lambda: self.call("slow", timeout=1))
        await self.expect("interrupt", 2)

    async def check_events(self) -> None:
        def publish(value: object, **options: Any) -> Any:
            return self.caller.publish(self.prefix + "topic", value, options=PublishOptions(**options))

        await publish(b"kept", retain=True, acknowledge=True)
        await self.expect("event", 1)
        publish(2, eligible=[self.members["ticket"].details.session])
        publish(3, exclude_authid=["eve"])
        publish(4, eligible=[self.members["cryptosign"].details.session])
        await self.expect("receiver lists", 1)
        await self.subscription.unsubscribe()
        await publish(5, acknowledge=True)
        await self.subscriber.subscribe(self.seen.append, self.prefix + "pattern.", SubscribeOptions(match="prefix"))
        self.caller.publish(self.prefix + "pattern.x", 6)
        await self.expect("pattern", 1)
        options = SubscribeOptions(details_arg="details", get_retained=True)
        await self.callee.subscribe(self.on_event, self.prefix + "topic", options)
        await self.expect("retained", 1)

    async def check_passthru(self) -> None:
        for session in (self.callee, self.caller):
            session.set_payload_codec(ReversingCodec())
        await self.attempt("passthru", lambda: self.call("echo", "sealed"))
        for session in (self.callee, self.caller):
            session.set_payload_codec(None)

    async def check_ends(self) -> None:
        await self.echo.unregister()
        await self.attempt("unregistered", lambda: self.call("echo", 1))
        killed = self.members.pop("cryptosign")
        await self.caller.call("wamp.session.kill", killed.details.session, reason="app.killed")
        self.say("kill", await killed.left)
        await self.expect("testament", 1)
        for member in self.members.values():
            await member.session.leave()
            self.say("leave", await member.left)
        await txaio.sleep(0.01)
        self.say("connected", self.caller.is_connected())
        await self.attempt("closed", lambda: self.call("many"))


Serializer.serialize = count_sent
serve(Transcript())
