"""`wampha bench`: measure throughput and latency of events and calls."""

from __future__ import annotations

import secrets
import sys
from array import array
from collections.abc import Callable
from functools import partial
from time import perf_counter
from typing import Any, Final

import click
from twisted.internet import defer
from twisted.internet.task import LoopingCall
from twisted.python.failure import Failure

from wampha.cli.client.connect import connect
from wampha.cli.client.session import ErrorReply, Session, SessionLost, wamp
from wampha.cli.client.target import Target, router_options
from wampha.cli.exit_status import CommandFailed, Exit
from wampha.cli.reactor import run
from wampha.cli.values import Printer, is_terminal

_PERCENTILES: Final = (("p50", 0.5), ("p90", 0.9), ("p99", 0.99), ("max", 1.0))
_STALL_S: Final = 10.0  # messages count as lost if none arrives for this long, or for a longer --connect-timeout


class Benchmark:
    """Sends `count` numbered messages, at most `window` at a time, and records the latency of each."""

    def __init__(self, unit: str, count: int, window: int, *, receivers: int = 1, progress: bool = False) -> None:
        """A message is complete when it has reached `receivers` sessions. `progress` shows a bar labelled `unit`."""
        self.unit: Final = unit
        self._count: Final = count
        self._window: Final = window
        self._bar: Final[Any] = click.progressbar(
            length=count, label=unit, hidden=not progress, update_min_steps=100, file=sys.stderr
        )
        self._receivers: Final = receivers
        self._sent_at: Final[dict[int, float]] = {}  # message in flight -> time of sending
        self._missing: Final[dict[int, int]] = {}  # message in flight -> receivers still waiting for it
        self._latencies: Final = array("d")  # seconds, for each completed message
        self._next = 0
        self._began = self._ended = 0.0
        self._done: Final[defer.Deferred[None]] = defer.Deferred()
        self._send: Callable[[int], None] | None = None
        self._filling = False
        self._stalled = False  # no message has arrived since the last `fail_if_stalled`

    async def run(self, send: Callable[[int], None]) -> None:
        """Call `send` with each message's number, and wait until all messages arrive.

        Raises any error that `send` raises or that is passed to `fail`.
        """
        self._send = send
        self._began = perf_counter()
        with self._bar:
            self._fill()
            await self._done
        self._ended = perf_counter()

    def arrived(self, number: int) -> None:
        """Record that one receiver got message `number`.

        Once all receivers have it, record its latency and send the next message.
        """
        if number not in self._missing:
            return
        self._stalled = False
        self._missing[number] -= 1
        if self._missing[number]:
            return
        del self._missing[number]
        self._latencies.append(perf_counter() - self._sent_at.pop(number))
        self._bar.update(1)
        self._fill()

    def fail(self, failure: Failure | BaseException) -> None:
        """Abort the benchmark with this error, unless it has already finished."""
        if not self._done.called:
            self._done.errback(failure)

    def fail_if_stalled(self, timeout_s: float = _STALL_S) -> None:
        """Abort the benchmark if no message has arrived since the previous call. Call this every `timeout_s`."""
        if self._stalled:
            lost = f"{len(self._missing)} of {self._next} {self.unit} did not arrive within {timeout_s:g} s"
            advice = "check the role's permissions and the router's limits, or raise --connect-timeout"
            self.fail(CommandFailed(Exit.TIMEOUT, f"{lost}; {advice}"))
        self._stalled = True

    def figures(self) -> dict[str, Any]:
        """Return the count, the duration, the rate per second, and latency percentiles in milliseconds."""
        latencies = sorted(self._latencies)
        seconds = self._ended - self._began
        latency = {
            name: round(1000 * latencies[max(0, round(part * len(latencies)) - 1)], 3) for name, part in _PERCENTILES
        }
        rate = round(len(latencies) / seconds, 1) if seconds else 0.0
        return {"count": len(latencies), "seconds": round(seconds, 3), "per_second": rate, "latency_ms": latency}

    def _fill(self) -> None:
        if self._filling or self._done.called:
            return
        self._filling = True  # prevents recursion if a message arrives before `send` returns
        try:
            while self._next < self._count and len(self._sent_at) < self._window:
                number = self._next
                self._next = self._next + 1
                self._missing[number] = self._receivers
                self._sent_at[number] = perf_counter()
                assert self._send is not None
                self._send(number)
        except Exception as error:
            self.fail(error)
        finally:
            self._filling = False
        if not self._sent_at and self._next == self._count and not self._done.called:
            self._done.callback(None)


@click.group()
def bench() -> None:
    """Measure throughput and latency of events or calls.

    All sessions run in this one process, which is often the bottleneck. Compare several runs instead of trusting one.
    With several URLs, the sessions are spread across them, so that messages travel between nodes.

    \b
        wampha bench pub
        wampha bench call --count 2000 --size 100
        wampha bench pub --url ws://127.0.0.1:8081/ws,ws://127.0.0.1:8082/ws
    """


_COUNT: Final = click.option(
    "--count", default=10_000, show_default=True, type=click.IntRange(1, 10_000_000), help="number of messages"
)
_SIZE: Final = click.option(
    "--size", default=16, show_default=True, type=click.IntRange(0, 10_000_000), help="payload size in characters"
)
_WINDOW: Final = click.option(
    "--window", default=64, show_default=True, type=click.IntRange(1, 10_000), help="maximum messages in flight"
)


@bench.command()
@_COUNT
@_SIZE
@_WINDOW
@click.option("--subscribers", default=1, show_default=True, type=click.IntRange(1, 1000), help="number of subscribers")
@router_options
def pub(target: Target, *, count: int, size: int, window: int, subscribers: int) -> None:
    """Create subscribers, publish events, and measure the time until the last subscriber has each event.

    \b
        wampha bench pub
        wampha bench pub --count 1000 --subscribers 10 --size 1000
    """
    topic = f"com.example.bench.{secrets.token_hex(4)}"
    text = "x" * size
    benchmark = Benchmark("events", count, window, receivers=subscribers, progress=is_terminal(sys.stderr))

    def subscribe(subscriber: Session) -> defer.Deferred[Any]:
        subscriber.on_event = lambda event: benchmark.arrived(event.args[0])
        return subscriber.request(wamp.Subscribe, topic, match="exact")

    def publish(publisher: Session, number: int) -> None:
        publisher.publish(topic, [number, text], {})

    _run_scenario(target, 1 + subscribers, benchmark, subscribe, publish)
    _report(benchmark, {"bench": "pub", "size": size, "subscribers": subscribers})


@bench.command()
@_COUNT
@_SIZE
@_WINDOW
@click.option("--procedure", help="procedure to call with (number, string); default: a temporary echo procedure")
@router_options
def call(target: Target, *, count: int, size: int, window: int, procedure: str | None) -> None:
    """Call a procedure repeatedly and measure the time until each result arrives.

    \b
        wampha bench call
        wampha bench call --window 1 --count 1000
    """
    name = procedure or f"com.example.bench.{secrets.token_hex(4)}"
    text = "x" * size
    benchmark = Benchmark("calls", count, window, progress=is_terminal(sys.stderr))

    def register(callee: Session) -> defer.Deferred[Any]:
        callee.on_invocation = partial(_echo, callee)
        return callee.request(wamp.Register, name, match="exact")

    def send_call(caller: Session, number: int) -> None:
        caller.call(name, [number, text], {}).addCallbacks(lambda _: benchmark.arrived(number), benchmark.fail)

    _run_scenario(target, 2 if procedure is None else 1, benchmark, register, send_call)
    _report(benchmark, {"bench": "call", "size": size, "window": window})


def _echo(callee: Session, invocation: Any) -> None:
    callee.send(wamp.Yield(invocation.request, args=invocation.args))


def _run_scenario(
    target: Target,
    number: int,
    benchmark: Benchmark,
    prepare: Callable[[Session], defer.Deferred[Any]],
    send: Callable[[Session, int], None],
) -> None:
    """Open `number` sessions, round robin over the URLs. The first one sends, after `prepare` has set up the others.

    Fail if any session ends early, or if the receiving sessions get no confirmation or no more messages.
    """
    timeout_s = max(_STALL_S, target.connect_timeout_s)

    async def work(reactor: Any) -> None:
        sessions: list[Session] = []
        try:
            for index in range(number):
                sessions.append(await connect(reactor, target.rotated(index % len(target.urls))))
                sessions[-1].until_ended().addCallbacks(
                    lambda reason: benchmark.fail(SessionLost(reason)), benchmark.fail
                )
            sender, *receivers = sessions
            for receiver in receivers:
                await prepare(receiver).addTimeout(timeout_s, reactor)
            if receivers:
                watchdog = LoopingCall(benchmark.fail_if_stalled, timeout_s)
                watchdog.clock = reactor
                watchdog.start(timeout_s, now=False)
                await benchmark.run(partial(send, sender))
            else:  # a user's own procedure may take any time
                await sender.while_responsive(defer.Deferred.fromCoroutine(benchmark.run(partial(send, sender))))
        except defer.TimeoutError:
            silent = f"the router did not confirm a subscription or registration within {timeout_s:g} s"
            raise CommandFailed(Exit.TIMEOUT, f"{silent}; check its log, or raise --connect-timeout") from None
        except SessionLost as error:
            raise CommandFailed(Exit.UNREACHABLE, f"connection lost: {error}") from None
        except ErrorReply as reply:
            raise reply.as_failure() from None
        finally:
            # All sessions leave at once, so their timeouts do not add up.
            for leaving in [defer.Deferred.fromCoroutine(session.leave(reactor)) for session in sessions]:
                await leaving

    run(work)


def _report(benchmark: Benchmark, parameters: dict[str, Any]) -> None:
    figures = benchmark.figures()
    latency = "  ".join(f"{name} {value:.2f} ms" for name, value in figures["latency_ms"].items())
    text = (
        f"{figures['count']} {benchmark.unit} in {figures['seconds']:.2f} s: {figures['per_second']:.0f}/s\n{latency}"
    )
    Printer().record({**parameters, **figures}, text)
