"""The message window and statistics of `wampha bench`, and the reconnect backoff."""

from __future__ import annotations

import random
from itertools import count
from typing import Any

import pytest
from click.testing import CliRunner
from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.python.failure import Failure

from wampha.cli.client import bench
from wampha.cli.client.bench import Benchmark
from wampha.cli.client.reconnect import FIRST_DELAY_S, LONGEST_DELAY_S, Backoff
from wampha.cli.client.session import Session, role, wamp
from wampha.cli.client.target import Target
from wampha.cli.exit_status import CommandFailed, Exit
from wampha.cli.reactor import Work


def test_the_window_limits_messages_in_flight(monkeypatch: pytest.MonkeyPatch) -> None:
    clock = count()
    monkeypatch.setattr(bench, "perf_counter", lambda: float(next(clock)))
    benchmark = Benchmark("events", 5, 2)
    sent: list[int] = []
    running = Deferred.fromCoroutine(benchmark.run(sent.append))
    assert sent == [0, 1]
    for number in range(5):
        benchmark.arrived(number)
        assert len(sent) <= number + 3
    assert running.called
    figures = benchmark.figures()
    assert figures["count"] == 5 and figures["seconds"] > 0
    assert list(figures["latency_ms"]) == ["p50", "p90", "p99", "max"]


def test_a_message_completes_at_its_last_receiver() -> None:
    benchmark = Benchmark("events", 2, 1, receivers=2)
    sent: list[int] = []
    running = Deferred.fromCoroutine(benchmark.run(sent.append))
    benchmark.arrived(0)
    assert sent == [0]
    benchmark.arrived(0)
    assert sent == [0, 1]
    benchmark.arrived(0)  # a duplicate is ignored
    benchmark.arrived(1)
    benchmark.arrived(1)
    assert running.called


def test_a_send_error_aborts_the_benchmark() -> None:
    def fail(number: int) -> None:
        raise ValueError("no")

    running = Deferred.fromCoroutine(Benchmark("events", 2, 1).run(fail))
    running.addErrback(lambda failure: failure.trap(ValueError))
    assert running.called


def test_a_lost_event_aborts_the_benchmark() -> None:
    benchmark = Benchmark("events", 3, 3, receivers=2)
    running = Deferred.fromCoroutine(benchmark.run(lambda _: None))
    for number in (0, 1, 0):
        benchmark.arrived(number)
        benchmark.fail_if_stalled()
    assert not running.called
    benchmark.fail_if_stalled()
    errors: list[CommandFailed] = []
    running.addErrback(lambda failure: errors.append(failure.value))
    assert errors[0].status == Exit.TIMEOUT and errors[0].message.startswith("2 of 3 events did not arrive")


class SilentRouter:
    """A fake transport to a router that never answers a call or a GOODBYE, and delivers no events."""

    def __init__(self, target: Target, clock: Clock, *, confirms: bool) -> None:
        """With `confirms`, the router answers SUBSCRIBE, UNSUBSCRIBE and REGISTER."""
        self._confirms = confirms
        self.session = Session(target, target.urls[0], clock)
        self.session.onOpen(self)
        self.session.onMessage(wamp.Welcome(1, {"broker": role.RoleBrokerFeatures()}))

    def isOpen(self) -> bool:  # noqa: N802 - Autobahn's name
        return True

    def send(self, message: Any) -> None:
        reply = {wamp.Subscribe: wamp.Subscribed, wamp.Register: wamp.Registered}.get(type(message))
        if reply and self._confirms:
            self.session.onMessage(reply(message.request, 1))
        elif isinstance(message, wamp.Unsubscribe) and self._confirms:
            self.session.onMessage(wamp.Unsubscribed(message.request))

    def abort(self) -> None:
        self.session.lost("aborted")


@pytest.mark.parametrize(
    ("command", "confirms", "message"),
    [
        ("call", True, "64 of 64 calls did not arrive within 10 s"),
        ("call --connect-timeout 1", True, "64 of 64 calls did not arrive within 10 s"),
        ("call --connect-timeout 20", True, "64 of 64 calls did not arrive within 20 s"),
        ("pub --subscribers 100", True, "64 of 64 events did not arrive within 10 s"),
        ("call", False, "did not confirm a subscription or registration within 10 s"),
        ("call --procedure a", False, "did not answer within 20 s"),
        ("pub", False, "did not confirm a subscription or registration within 10 s"),
    ],
)
def test_a_silent_router_ends_the_command(
    monkeypatch: pytest.MonkeyPatch, command: str, confirms: bool, message: str
) -> None:
    async def connect(reactor: Any, target: Target) -> Session:
        return SilentRouter(target, reactor, confirms=confirms).session

    def run(work: Work) -> None:
        clock = Clock()
        failures: list[Failure] = []
        Deferred.fromCoroutine(work(clock)).addErrback(failures.append)
        clock.pump([1] * 60)
        assert failures, "the command still waits after a minute"
        failures[0].raiseException()

    monkeypatch.setattr(bench, "connect", connect)
    monkeypatch.setattr(bench, "run", run)
    done = CliRunner().invoke(bench.bench, command, catch_exceptions=False)
    assert done.exit_code == Exit.TIMEOUT and message in done.stderr


def test_a_users_own_procedure_has_no_time_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    routers: list[SilentRouter] = []

    async def connect(reactor: Any, target: Target) -> Session:
        routers.append(SilentRouter(target, reactor, confirms=True))
        return routers[-1].session

    def run(work: Work) -> None:
        clock = Clock()
        failures: list[Failure] = []
        Deferred.fromCoroutine(work(clock)).addErrback(failures.append)
        clock.pump([1] * 60)
        assert not failures, "the command has given up"
        routers[0].abort()
        clock.pump([1] * 10)
        failures[0].raiseException()

    monkeypatch.setattr(bench, "connect", connect)
    monkeypatch.setattr(bench, "run", run)
    done = CliRunner().invoke(bench.bench, "call --procedure a.b", catch_exceptions=False)
    assert done.exit_code == Exit.UNREACHABLE and "connection lost" in done.stderr


def test_immediate_arrival_does_not_recurse() -> None:
    benchmark = Benchmark("calls", 10_000, 1)
    assert Deferred.fromCoroutine(benchmark.run(benchmark.arrived)).called
    assert benchmark.figures()["count"] == 10_000


@pytest.mark.parametrize(("jitter", "part"), [(0.0, 0.5), (1.0, 1.0)])
def test_backoff_doubles_up_to_its_limit_and_resets(
    monkeypatch: pytest.MonkeyPatch, jitter: float, part: float
) -> None:
    monkeypatch.setattr(random, "random", lambda: jitter)
    backoff = Backoff()
    waits = [backoff.next_s() for _ in range(20)]
    assert waits[:3] == [part * FIRST_DELAY_S * factor for factor in (1, 2, 4)]
    assert waits[-1] == part * LONGEST_DELAY_S
    backoff.reset()
    assert backoff.next_s() == part * FIRST_DELAY_S
