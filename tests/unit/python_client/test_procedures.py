"""Registered procedures, jobs that outlast their session, and the drain."""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Any, Final

import pytest
from twisted.internet.defer import CancelledError, Deferred

from tests.support.wampclient import (
    CALL,
    ERROR,
    GOODBYE,
    INTERRUPT,
    INVOCATION,
    REGISTER,
    RESULT,
    UNREGISTER,
    UNREGISTERED,
    YIELD,
)
from tests.unit.python_client.network import CANCELED, DENIED, POSITION, Network
from wampha_client import Call, WampError

REGISTRATION: Final = 5
DRAIN: Final = "wampha.session.drain"


class Backend:
    """A connected client with the procedure `work`. Each run of the handler waits for the test."""

    def __init__(self, network: Network, **options: Any) -> None:
        self.runs: Final[list[Deferred]] = []
        self.line = network.connect()
        self._network: Final = network
        self.registration: Final = network.client.register("work", self._work, **options)
        self.line.confirm(REGISTER, REGISTRATION)

    def _work(self, _call: Call) -> Deferred:
        self.runs.append(Deferred())
        return self.runs[-1]

    def invoke(self, request: int) -> None:
        self.line.send(INVOCATION, request, REGISTRATION, {})

    def give(self, request: int, job: str, attempt: int = 1) -> None:
        details = {"x_job": [job, f"{job}.{attempt}", "ticket"]}
        self.line.send(INVOCATION, request, REGISTRATION, details, [{"details": {}}])

    def fail_over(self) -> list[str]:
        """Return the jobs that the next session's REGISTER names."""
        self.line = self._network.fail_over(self.line)
        options = self.line.confirm(REGISTER, REGISTRATION)[2]
        return [name[0] for name in options["_job_runs"]]


def test_a_handlers_result_and_its_own_error_reach_the_caller(network: Network) -> None:
    backend = Backend(network)
    backend.invoke(1)
    backend.invoke(2)
    backend.runs[1].errback(WampError("app.failed", "why"))
    backend.runs[0].callback(0)
    assert backend.line.unread == [[ERROR, INVOCATION, 2, {}, "app.failed", ["why"]], [YIELD, 1, {}, [0]]]


@pytest.mark.parametrize("error", [ValueError("secret"), WampError(DENIED, may_have_run=False)])
def test_a_crash_or_the_refusal_of_an_inner_request_stays_private(network: Network, error: Exception) -> None:
    backend = Backend(network)
    backend.invoke(1)
    backend.runs[0].errback(error)
    assert backend.line.take(ERROR)[4:] == ["wamp.error.runtime_error", ["The procedure failed."]]
    assert network.errors.pop() is error


@pytest.mark.parametrize("cancelable", [False, True])
def test_an_interrupt_or_a_lost_session_stops_only_a_cancelable_handler(network: Network, cancelable: bool) -> None:
    backend = Backend(network, cancelable=cancelable)
    backend.invoke(1)
    backend.invoke(2)
    backend.line.send(INTERRUPT, 1, {})
    assert [each.called for each in backend.runs] == [cancelable, False]
    backend.line.lose()
    assert backend.runs[1].called == cancelable


def test_a_stream_waits_for_the_node_after_each_window(network: Network) -> None:
    async def parts(_call: Call) -> AsyncIterator[str]:
        yield "x" * 300_000
        yield "last"

    line = network.connect()
    network.client.register("download", parts)
    line.confirm(REGISTER, REGISTRATION)
    line.send(INVOCATION, 1, REGISTRATION, {"receive_progress": True})
    line.take(YIELD)
    assert len(line.unread) == 1
    line.answer(POSITION, {})
    assert line.unread == [[YIELD, 1, {"progress": True}, ["last"]], [YIELD, 1, {}]]


@pytest.mark.parametrize("end", [{"x_pause": False}, {"mode": "killnowait"}], ids=["resumed", "canceled"])
def test_a_paused_stream_waits_for_the_next_interrupt(network: Network, end: dict[str, object]) -> None:
    async def parts(_call: Call) -> AsyncIterator[str]:
        yield "x" * 300_000

    line = network.connect()
    network.client.register("download", parts)
    line.confirm(REGISTER, REGISTRATION)
    line.send(INVOCATION, 1, REGISTRATION, {"receive_progress": True})
    line.take(YIELD)
    line.send(INTERRUPT, 1, {"x_pause": True})
    line.answer(POSITION, {})
    assert line.unread == []
    line.send(INTERRUPT, 1, end)
    assert [message[0] for message in line.unread] == [YIELD if "x_pause" in end else ERROR]


def test_a_new_registration_waits_for_the_removal_of_the_former(network: Network) -> None:
    backend = Backend(network)
    backend.registration.unregister()
    network.client.register("work", lambda _: None)
    assert len(backend.line.unread) == 1
    backend.line.confirm(UNREGISTER)
    backend.line.take(REGISTER)


def test_a_callee_registers_again_after_a_denial_but_not_after_its_replacement(network: Network) -> None:
    line = Backend(network).line
    line.send(UNREGISTERED, 0, {"registration": REGISTRATION, "reason": "wamp.error.unregistered"})
    assert line.unread == []
    line.send(UNREGISTERED, 0, {"registration": REGISTRATION, "reason": DENIED})
    line.confirm(UNREGISTER)
    line.take(REGISTER)


def test_a_drain_closes_after_the_handlers_and_the_nodes_answer(network: Network) -> None:
    backend = Backend(network)
    line = backend.line
    backend.invoke(1)
    network.client.drain(5)
    drain = line.take(CALL, DRAIN)
    assert drain[5] == {"timeout_s": 5, "busy": True}
    backend.runs[0].callback(None)
    line.take(YIELD)
    line.take(CALL, DRAIN)
    assert line.unread == []
    line.send(RESULT, drain[1], {})
    line.take(GOODBYE)


def test_a_refused_drain_unregisters_and_waits_for_the_handlers_until_its_timeout(network: Network) -> None:
    backend = Backend(network)
    backend.invoke(1)
    network.client.drain(2)
    backend.line.refuse(CALL, "wamp.error.no_such_procedure")
    backend.line.confirm(UNREGISTER)
    assert backend.line.unread == []
    network.wait(2)
    backend.line.take(GOODBYE)
    assert "1 unfinished call" in str(network.errors.pop())


def test_no_job_runs_again_after_a_failover(network: Network) -> None:
    backend = Backend(network, cancelable=True)
    backend.give(1, "finished")
    backend.give(2, "running")
    backend.runs[0].callback(None)
    assert backend.fail_over() == ["running", "finished"]
    backend.give(3, "running")
    backend.give(4, "finished", attempt=2)
    backend.runs[1].callback(None)
    assert backend.line.unread == [[YIELD, 4, {}], [YIELD, 3, {}]]
    assert len(backend.runs) == 2


def test_a_jobs_error_ends_only_its_own_attempt(network: Network) -> None:
    backend = Backend(network)
    backend.give(1, "job")
    backend.runs[0].errback(WampError("app.failed"))
    backend.fail_over()
    backend.give(2, "job")
    backend.line.take(ERROR, "app.failed")
    backend.give(3, "job", attempt=2)
    assert len(backend.runs) == 2


def test_a_worker_forgets_a_result_after_a_minute(network: Network) -> None:
    backend = Backend(network)
    backend.give(1, "job")
    backend.runs[0].callback(None)
    network.wait(60)
    assert backend.fail_over() == []
    backend.give(2, "job")
    assert len(backend.runs) == 2


def test_a_job_without_a_call_keeps_its_slot_for_a_minute(network: Network) -> None:
    backend = Backend(network, concurrency=1)
    backend.give(1, "first")
    backend.fail_over()
    backend.give(2, "second")
    backend.give(3, "third")
    network.wait(59)
    assert len(backend.runs) == 1
    network.wait(1)
    assert len(backend.runs) == 2
    backend.runs[1].callback(None)
    assert len(backend.runs) == 3


@pytest.mark.parametrize(("concurrency", "answered"), [(1, {1}), (None, {1, 2})])
def test_a_job_starts_anew_after_its_timeout_but_a_late_result_counts(
    network: Network, concurrency: int | None, answered: set[int]
) -> None:
    backend = Backend(network, concurrency=concurrency)
    backend.give(1, "job")
    backend.line.send(INTERRUPT, 1, {"reason": "wamp.error.timeout"})
    backend.give(2, "job", attempt=2)
    assert len(backend.runs) == 2
    backend.runs[0].callback(None)
    assert {each[1] for each in backend.line.unread} == answered


@pytest.mark.parametrize("options", [{}, {"reason": "wamp.error.timeout"}])
def test_a_canceled_job_is_not_done_even_if_its_handler_returns(network: Network, options: dict[str, str]) -> None:
    async def give_up(_call: Call) -> None:
        try:
            await Deferred()
        except CancelledError:
            return

    line = network.connect()
    network.client.register("work", give_up, cancelable=True)
    line.confirm(REGISTER, REGISTRATION)
    line.send(INVOCATION, 1, REGISTRATION, {"x_job": ["job", "run", "ticket"]}, [{"details": {}}])
    line.send(INTERRUPT, 1, options)
    line.take(ERROR, CANCELED)


def test_a_job_fails_if_its_handler_returns_work_that_never_ran(network: Network) -> None:
    backend = Backend(network)
    backend.give(1, "job")
    backend.runs[0].callback([map(print, "work")])
    backend.line.take(ERROR, "wamp.error.runtime_error")
    assert "never ran" in str(network.errors.pop())


def test_a_procedure_can_be_registered_again_only_after_its_end(network: Network) -> None:
    first = Backend(network).registration
    network.client.register("other", print)
    with pytest.raises(ValueError, match="already registered work"):
        network.client.register("work", print)
    first.unregister()
    network.client.register("work", print)
    with pytest.raises(ValueError, match="already registered work"):
        network.client.register("work", print)
