"""The checks of test_connections.py for Python: `connections.py asyncio|uvloop|twisted PLAN`."""

from __future__ import annotations

import asyncio
import inspect
import json
import logging
import os
import signal
import socket
import sys
import weakref
from collections.abc import Awaitable, Callable
from importlib import import_module
from itertools import product
from pathlib import Path
from typing import Any
from unittest import TestCase, mock

from wampha_client import WampError, _backlog, _client

NAME, PLAN = sys.argv[1], json.loads(sys.argv[2])
URL, PROXY = f"ws://127.0.0.1:{PLAN['port']}/ws", PLAN["proxy"]
NAMES = {
    "two.test": ["127.0.0.2", "127.0.0.1"],
    "hung.test": ["127.0.0.3", "127.0.0.1"],
    "standby.test": ["127.0.0.1", "127.0.0.3"],
    "down.test": ["127.0.0.2", "127.0.0.3"],
}
errors: list[Any] = []
warnings: list[str] = []


def look_up(host: str, *args: Any, real: Any = socket.getaddrinfo, **options: Any) -> Any:
    if host.endswith(".test") and host not in NAMES:
        raise socket.gaierror("unknown name")
    hosts = NAMES.get(host, [host])
    return [found for each in hosts for found in real(each, *args, **options)]


async def look_up_later(*args: Any, **options: Any) -> Any:
    return look_up(*args, **options)


socket.getaddrinfo = look_up  # before Twisted copies it
os.environ["SSL_CERT_FILE"] = PLAN["ca"]
logging.getLogger("wampha_client").addFilter(lambda record: warnings.append(record.getMessage()))
Client = import_module(f"wampha_client.{NAME.replace('uvloop', 'asyncio')}").Client


def at(host: str) -> str:
    return URL.replace("127.0.0.1", host)


def create(url: str = URL, **options: Any) -> Any:
    return Client([url], realm="realm1", on_error=errors.append, **options)


def sleep(seconds: float) -> Any:
    return task.deferLater(reactor, seconds) if NAME == "twisted" else asyncio.sleep(seconds)


async def until(condition: Callable[[], Any]) -> Any:
    while not condition():
        await sleep(0.01)
    return condition()


def count_sockets() -> int:
    return sum(each.is_socket() for each in Path("/proc/self/fd").iterdir())


async def problem_of(client: Any) -> str:
    async with client:
        return str(await until(lambda: client.error))


async def error_of(request: Awaitable[Any]) -> str:
    try:
        await request
    except WampError as error:
        return str(error)
    raise AssertionError("the request succeeded")


async def a_silent_address_and_an_unusable_proxy_variable_do_no_harm() -> None:
    os.environ["HTTPS_PROXY"] = PROXY.replace("ann", "eve")
    async with create(at("two.test")) as client:
        await client.ready()


async def it_passes_a_dead_url_and_a_hung_address() -> None:
    def shuffling(first: str) -> Any:
        return Client([first, URL], realm="realm1", shuffle=True, heartbeat_s=60)

    before = count_sockets()
    with mock.patch("wampha_client._dialer.shuffled", list):
        async with (
            shuffling(at("127.0.0.3").replace("ws:", "wss:")) as in_handshake,
            create(at("127.0.0.2")),  # it is closed during its race
            shuffling(at("127.0.0.2")) as racing,
            create(at("hung.test"), heartbeat_s=0.3, proxy=False) as named,
        ):
            await racing.ready()
            await named.ready()
            assert not in_handshake.session
    await until(lambda: count_sockets() <= before)


async def it_returns_to_the_preferred_address() -> None:
    async with create(at("standby.test"), heartbeat_s=60, timeout_s=10) as client:
        first = await client.ready()
        with TestCase().assertRaisesRegex(WampError, "payload_size_exceeded"):
            await client.publish("news", "x" * 70_000)
        assert (await client.ready()).id != first.id


async def an_error_names_the_addresses() -> None:
    problem = await problem_of(create(at("down.test"), heartbeat_s=0.3, proxy=False))
    assert problem.endswith("(tried 127.0.0.2, 127.0.0.3)"), problem


async def it_uses_a_proxy() -> None:
    waiting = create(proxy=f"127.0.0.2:{PLAN['port']}")
    async with waiting, create(f"wss://far.test:{PLAN['tls_port']}/ws", proxy=PROXY) as client:
        await client.publish("news")
    assert "through the proxy" in await problem_of(create(f"wss://other.test:{PLAN['tls_port']}/ws", proxy=PROXY))
    refusal = await problem_of(create(proxy=PROXY.replace("ann", "eve")))
    assert "HTTP 407" in refusal and "hidden" not in refusal
    os.environ["HTTPS_PROXY"] = PROXY
    far = f"wss://far.test:{PLAN['tls_port']}/ws"
    plain, direct = create(at("far.test")), create(far, proxy=False)
    async with plain, direct, create(far) as client:
        await client.publish("news")
        await sleep(0.2)
        assert not plain.session and not direct.session


async def token_never_runs_twice_at_once() -> None:
    async def token() -> str:
        early_runs.append(len(errors) < 2)
        await until(lambda: len(errors) > 1)
        return "secret"

    early_runs: list[bool] = []
    async with create(token=token, timeout_s=0.05) as client:
        await until(lambda: client.session)
    assert sum(early_runs) == 1
    errors.clear()


async def a_large_result_fails_no_other_request() -> None:
    async with create() as backend, create() as other:
        await other.register("py.slow", lambda call: until(lambda: len(errors))).ready()
        await backend.register("py.large", lambda call: "€" * 25_000).ready()
        innocent = backend.call("py.slow", "x" * 30_000, repeatable=True)
        await error_of(other.call("py.large"))
        await innocent
        assert "result of py.large" in str(errors.pop())


async def an_outage_is_logged_once() -> None:
    _client._OUTAGE_S = 0
    warnings.clear()
    async with create(at("ann:hidden@127.0.0.1") + "/absent") as client:
        first = await until(lambda: client.error)
        await until(lambda: client.error is not first)
    (warning,) = warnings
    assert "HTTP 404" in warning and "hidden" not in warning


async def overflow(topic: str, expected: list[Any]) -> None:
    async def handle(event: Any) -> None:
        await until(lambda: is_open)
        got.extend(event.args)

    got, is_open = list[Any](), False
    async with create() as client:
        options = {"sequential": True, "remaining": True, "on_missed": lambda: got.append("missed")}
        await client.subscribe(topic, handle, **options).ready()
        for each in [client.publish(topic, number) for number in range(40)]:
            await each
        client._link.on_heartbeat()  # it must not move the cursor
        await client.call("wampha.history.position")
        is_open = True
        await until(lambda: len(got) >= len(expected))
        await client.publish(topic, "last")
        await until(lambda: "last" in got)
    assert got == [*expected, "last"], got


async def a_full_backlog_loses_nothing_in_silence() -> None:
    _backlog._BACKLOG_MAX = 5
    await overflow(f"jobs.{NAME}", [*range(40)])
    await overflow(f"plain.{NAME}", [*range(5), "missed"])
    await overflow(f"few.{NAME}", [*range(5), "missed", *([37, 38, 39] if PLAN["has_remaining"] else [])])


async def a_removal_ends_one_subscription_also_during_its_catch_up() -> None:
    denied, got, refused, removals = set(), [], [], []
    first, second, third, mine = (f"jobs.{NAME}.{each}" for each in "abcd")

    def remove(uri: str) -> Any:
        denied.add(uri)
        return owner.call("wampha.authorizer.purge", "member", True, uri)

    def enter(room: str, on_event: Any = lambda event: got.append(event.topic), **options: Any) -> Any:
        return member.subscribe(room, on_event, on_refused=lambda error: refused.append((room, error.uri)), **options)

    def catch_up(event: Any) -> None:
        got.extend(event.args)
        if not removals:
            removals.append(remove(third))

    async with create(authid="owner", ticket="secret") as owner, create(authid="member", ticket="secret") as member:
        await owner.register("authorize", lambda call: call.args[1] not in denied).ready()
        for each in (enter(first), enter(second), member.register(mine, print)):
            await each.ready()
        session, start = member.session, await owner.call("wampha.history.position")
        await remove(first)
        for room in (first, second):
            await owner.publish(room)
        await until(lambda: got and refused)
        for each in [owner.publish(third) for _ in range(300)]:
            await each
        enter(third, catch_up, cursor=(start["position"], start["epoch"]))
        await (await until(lambda: removals))[0]
        await owner.publish(third, "late")
        await remove(mine)
        await until(lambda: refused[1:] and errors)
        assert errors.pop().message.startswith(f"{mine}: This session is not allowed")
        assert refused == [(room, "wamp.error.not_authorized") for room in (first, third)]
        assert (got, member.session) == ([second], session)


async def scroll_back_skips_and_repeats_nothing() -> None:
    async with create() as client:
        got: list[Any] = []
        for each in [client.publish(f"jobs.{NAME}.past", number) for number in range(30)]:
            await each
        room = client.subscribe(f"jobs.{NAME}.past", got.append, rewind=3)
        for page in [room.earlier(2), room.earlier(10)]:
            got[:0] = await page
        assert len(got) == 15
        canceled = room.earlier(1)  # it must not use up an event
        (canceled.addErrback(lambda _: None) if NAME == "twisted" else canceled).cancel()
        rest = room.earlier()
        client._link.drop("The test has broken the connection.")
        got[:0] = await rest
        assert ([event.args[0] for event in got], await room.earlier()) == (list(range(30)), [])
        with TestCase().assertRaisesRegex(WampError, "history_not_ordered"):
            await client.subscribe("plain", print).earlier()

        async def reload() -> None:
            got[:] = await few.earlier()

        start = await client.call("wampha.history.position")
        for number in range(1, 5):
            await client.publish(f"few.{NAME}.past", number)
        few = client.subscribe(f"few.{NAME}.past", print, cursor=(start["position"], start["epoch"]), on_missed=reload)
        await until(lambda: [event.args[0] for event in got] == [2, 3, 4])
        few.unsubscribe()
        with TestCase().assertRaisesRegex(WampError, "was removed"):
            await few.earlier()


async def a_star_in_a_topic_gives_one_warning() -> None:
    client = create()
    for topic in ("user.ann.*", "user.bob.*"):
        client.subscribe(topic, print)
    assert sum("matches only itself" in each for each in warnings) == 1


async def a_string_of_nul_without_base64_raises_at_once() -> None:
    with TestCase().assertRaisesRegex(ValueError, "NUL"):
        create().publish("news", {"names": ["\0hello"]})


shared, heard = create(), []
shared.register("py.sum", lambda call: sum(call.args))
at_import = shared.subscribe("py.runs", lambda event: heard.append("import"))


async def a_client_runs_again() -> None:
    for _ in range(2):
        shared.subscribe("py.runs", lambda event: heard.append("before"))
        shared.register("py.before", print)
        async with shared if NAME == "twisted" else shared.lifespan():
            await shared.register("py.inside", print).ready()
            await shared.subscribe("py.runs", lambda event: heard.append("inside")).ready()
            await at_import.ready()
            await shared.publish("py.runs")
            assert await shared.call("py.sum", 2, 3) == 5
        assert heard == ["import", "before", "inside"], heard
        heard.clear()


async def requests_are_futures_and_coroutines() -> None:
    loop, got = asyncio.get_running_loop(), []
    async with create() as client:
        client.subscribe("py.ways", lambda event: got.extend(event.args))
        client.publish("py.ways", 0)
        await asyncio.create_task(client.publish("py.ways", 1))
        await asyncio.wait([client.publish("py.ways", 2)])
        await asyncio.gather(client.publish("py.ways", 3), asyncio.wait_for(client.publish("py.ways", 4), 30))
        async with asyncio.TaskGroup() as group:
            group.create_task(client.publish("py.ways", 5))
        loop.call_soon_threadsafe(client.publish, "py.ways", 6)
        await until(lambda: 6 in got)
        assert got == list(range(7))
        assert "no_such_procedure" in await error_of(asyncio.create_task(client.call("py.absent")))
        await client.register("py.endless", lambda call: loop.create_future(), cancelable=True).ready()
        asyncio.create_task(request := client.call("py.endless")).cancel()  # uvloop could read an answer first
        await until(request.cancelled)


async def call_and_publish_stay_plain_methods() -> None:
    got: list[Any] = []
    async with create() as client:
        client.subscribe("py.signal", got.append)
        client.register("py.signal", got.append)
        for name in ("call", "publish"):
            method = getattr(client, name)
            asyncio.get_running_loop().add_signal_handler(signal.SIGUSR1, method, "py.signal")
            signal.raise_signal(signal.SIGUSR1)
            (await until(lambda: got)).clear()
            assert inspect.iscoroutinefunction(method.__call__)  # Starlette then runs it in the event loop
            assert weakref.WeakMethod(method)() in {getattr(client, name)} and method.__name__ == name
            for target, autospec in product((client, Client), (None, True)):
                with mock.patch.object(target, name, autospec=autospec, return_value=1):
                    assert getattr(client, name)("py.signal") == getattr(client, name).call_count == 1
            (double := getattr(mock.create_autospec(Client, instance=True), name))("py.signal")
            double.assert_called_once_with("py.signal")
        await client.call("wampha.history.position")


async def a_broken_connection_gets_no_further_writes() -> None:
    """Otherwise asyncio would log them."""
    async with create() as client:
        await client.ready()
        with socket.socket(fileno=os.dup(client._link._socket._transport.fileno())) as connection:
            connection.shutdown(socket.SHUT_WR)
        with TestCase().assertNoLogs("asyncio"):
            published = [client.publish("news") for _ in range(20)]
        await asyncio.gather(*published, return_exceptions=True)


async def a_client_says_that_it_was_not_started() -> None:
    assert "not started" in await error_of(shared.call("py.sum", timeout_s=0.01))


async def run(*checks: Callable[[], Awaitable[None]]) -> None:
    for check in checks:
        print(check.__name__, flush=True)
        await check()
        assert not errors, errors


CHECKS = (
    a_client_says_that_it_was_not_started,
    a_client_runs_again,
    a_client_runs_again,
    a_silent_address_and_an_unusable_proxy_variable_do_no_harm,
    it_passes_a_dead_url_and_a_hung_address,
    it_returns_to_the_preferred_address,
    an_error_names_the_addresses,
    it_uses_a_proxy,
    token_never_runs_twice_at_once,
    a_large_result_fails_no_other_request,
    an_outage_is_logged_once,
    a_full_backlog_loses_nothing_in_silence,
    a_removal_ends_one_subscription_also_during_its_catch_up,
    scroll_back_skips_and_repeats_nothing,
    a_star_in_a_topic_gives_one_warning,
    a_string_of_nul_without_base64_raises_at_once,
)
ASYNCIO_CHECKS = (
    requests_are_futures_and_coroutines,
    call_and_publish_stay_plain_methods,
    a_broken_connection_gets_no_further_writes,
)

if NAME == "twisted":
    from twisted.internet import reactor, task

    task.react(lambda _: run(*CHECKS))
else:
    for check, is_debug in [(each, False) for each in CHECKS] + [*product(ASYNCIO_CHECKS, (False, True))]:
        with asyncio.Runner(debug=is_debug, loop_factory=import_module(NAME).new_event_loop) as runner:
            runner.get_loop().getaddrinfo = look_up_later  # uvloop has its own resolver
            runner.get_loop().slow_callback_duration = 60
            runner.run(run(check))
