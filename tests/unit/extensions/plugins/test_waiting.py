"""Plug-ins share the time of an event-loop iteration, and waiting messages keep their order."""

from __future__ import annotations

import weakref
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest

from tests.support.core import ALL, FakeClock, Node
from wampha.auth.steps import CallProcedure, ProcedureResult
from wampha.base.gc_pause import uncollected
from wampha.base.metrics import Counters
from wampha.errors import AwaitingAuthorization
from wampha.extensions.plugins import lane
from wampha.extensions.plugins.extension import PluginsExtension
from wampha.limits import Limits
from wampha.messages.model import Call, Error, Publish
from wampha.messages.payload import Payload
from wampha.routing.failures import GROUPS
from wampha.routing.rules.named_permissions import static_permissions
from wampha.routing.rules.permissions import Permission

YES = ProcedureResult(True)


class Loop(FakeClock):
    """A clock on which a timer that starts now runs in the next iteration."""

    def __init__(self) -> None:
        super().__init__()
        self.counters = Counters()
        self.counters.define(PluginsExtension.COUNTERS)
        self.done: list[str] = []

    def lane(self, share_s: float = lane.ITERATION_S) -> lane.Lane:
        made = lane.Lane(self, Limits(), self.counters)
        made.share_s = share_s
        return made

    def task(self, name: str, takes_s: float) -> lane.Task:
        def run(in_time: bool) -> None:
            self.done.append(name if in_time else f"dropped {name}")
            self._now += takes_s * in_time

        return run

    def iterate(self) -> float:
        began, timers, self._timers = self._now, self._timers, []
        for _, _, call in timers:
            call()
        return self._now - began


def test_a_slow_plug_in_gets_no_more_time_than_a_fast_one() -> None:
    loop = Loop()
    slow, fast = loop.lane(0.005), loop.lane(0.005)
    for _ in range(3000):
        slow.run(loop.task("slow", 0.05))
        fast.run(loop.task("fast", 0.0002))
    assert loop.done.count("slow") == 1 and loop.done.count("fast") <= 26
    assert max(loop.iterate() for _ in range(100)) < 0.06
    assert loop.done.count("slow") <= 11 and loop.done.count("fast") >= 2500


def test_a_new_call_does_not_pass_a_waiting_one() -> None:
    loop = Loop()
    shared = loop.lane()
    for name in "abc":
        shared.run(loop.task(name, 0.011))
    loop.iterate()
    shared.run(loop.task("d", 0))
    while loop.pending():
        loop.iterate()
    assert loop.done == [*"abcd"]


@pytest.mark.limit("PLUGIN_WAITING_MAX", "_DEBT_MAX_S")
def test_calls_fail_if_too_many_wait_or_they_wait_too_long(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(lane, "PLUGIN_WAITING_MAX", 2)
    loop = Loop()
    shared = loop.lane()
    for name, takes_s in zip("abcd", (0.011, 60, 0, 0), strict=True):
        shared.run(loop.task(name, takes_s))
    for _ in range(25):  # after a pause of the process, the plug-in does not wait as long again
        loop.iterate()
    assert loop.done == ["a", "dropped d", "b", "dropped c"]


class Late:
    """A node whose payload checks answer when the test says so."""

    def __init__(self, *permissions: Permission) -> None:
        self.node = Node(permissions=permissions or (ALL, replace(ALL, uri="checked.", payload="wampha.x.one")))
        self.asked: list[tuple[CallProcedure, Callable[[ProcedureResult], None]]] = []
        self.node.router.local_procedures.replace("wampha.x.", dict.fromkeys(("one", "two"), self._ask))
        self.sender, self.receiver = self.node.join(), self.node.join()
        self.receiver.subscribed("checked.", match="prefix")

    def _ask(self, *arguments: Any) -> None:
        self.asked.append(arguments)

    def waits(self, message: Any) -> None:
        with pytest.raises(AwaitingAuthorization):
            self.sender.receive(message)


def publish(value: Any = 1) -> Publish:
    return Publish(1, {"acknowledge": True}, "checked.topic", Payload.of([value]))


def test_a_late_answer_counts_once_and_only_for_its_own_message() -> None:
    late, message = Late(), publish()
    late.waits(message)
    late.waits(message)
    ((_, answer),) = late.asked
    answer(YES)
    late.waits(publish())
    late.sender.receive(message)
    assert len(late.receiver.take()) == 1
    late.waits(message)


@pytest.mark.parametrize("kind", [Publish, Call])
def test_only_the_sender_learns_why_a_check_has_refused_its_payload(kind: Any) -> None:
    late, message = Late(), kind(1, {"acknowledge": True}, "checked.uri", Payload.of([]))
    late.waits(message)
    ((_, answer),) = late.asked
    answer(ProcedureResult(error="wamp.error.invalid_argument", text="ann@example.com is no known key"))
    late.sender.receive(message)
    assert late.sender.one().payload.args() == ["ann@example.com is no known key"]
    (failure,) = (each for group in GROUPS for each in late.node.router.failures.of(group))
    assert failure.cause.startswith("A check has refused") and "ann@" not in str(failure)


def test_a_check_does_not_get_the_authextra_that_the_client_chose() -> None:
    late = Late()
    late.sender = late.node.join(authextra={"room": "blue"})
    late.waits(publish())
    assert late.node.router.open_sessions()[-1].grant.authextra == {"room": "blue"}
    assert late.asked[0][0].args[0]["authextra"] == {}


def test_an_answer_for_a_client_that_has_left_is_forgotten() -> None:
    late = Late()
    late.waits(publish())
    late.asked[0][1](YES)
    late.node.run(2.1)
    assert not late.node.router._clients.services.payload_checks._late


def test_two_permissions_that_decide_together_both_check() -> None:
    one = replace(ALL, uri="checked.", payload="wampha.x.one")
    late, message = Late(ALL, one, replace(ALL, match="wildcard", uri=".topic", payload="wampha.x.two")), publish()
    late.waits(message)
    late.asked[0][1](ProcedureResult(Payload.of([2])))
    call, answer = late.asked[1]
    assert (call.procedure, call.args[-1].args()) == ("wampha.x.two", [2])
    answer(ProcedureResult(False))
    late.sender.receive(message)
    assert type(late.sender.one()) is Error and not late.receiver.take()


def test_a_refused_check_leaves_no_cyclic_garbage() -> None:
    late, message = Late(), publish()
    late.waits(message)
    with uncollected():
        late.asked.pop()[1](ProcedureResult(False))
        refusal = weakref.ref(late.node.outbox.reliefs.pop().error)
        late.sender.receive(message)
        assert type(late.sender.one()) is Error
        assert refusal() is None


def test_a_missing_check_refuses() -> None:
    late = Late()
    late.node.router.local_procedures.replace("wampha.x.", {})
    late.sender.receive(publish())
    assert late.sender.one().error == "wamp.error.unavailable" and not late.receiver.take()


def test_a_flush_does_not_pass_a_testament_that_waits_for_its_check() -> None:
    late = Late()
    late.sender.ask("wamp.session.add_testament", "checked.topic", [1], {})
    late.sender.ask("wamp.session.flush_testaments")
    late.node.run(0.2)
    late.asked[0][1](YES)
    late.node.run(0.2)
    assert late.sender.client_handler.session.testaments == {}


def test_a_session_without_a_verified_name_gets_the_checks_of_every_name() -> None:
    role = static_permissions([ALL, replace(ALL, uri="user.{authid}.", payload="wampha.x.one")])
    assert role.for_name("ann").require("publish", "user.ann.a").checks == ("wampha.x.one",)
    assert role.for_name("bob").require("publish", "user.ann.a").checks == ()
    assert role.require("publish", "user.ann.a").checks == ("wampha.x.one",)
