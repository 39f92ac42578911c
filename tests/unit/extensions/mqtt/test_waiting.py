"""Coroutines that wait for the router continue in portions."""

from __future__ import annotations

from functools import partial
from unittest.mock import AsyncMock, Mock

import pytest
from twisted.internet import defer

from tests.support.core import FakeClock
from wampha.extensions.mqtt.opening import Opener
from wampha.extensions.mqtt.session import MqttSession
from wampha.extensions.mqtt.session_states import ENDED, Opening
from wampha.extensions.mqtt.waiting import Slots, Waiting, run
from wampha.routing.runtime.work import Work
from wampha.routing.sessions.end_reasons import LOST


class Loop(FakeClock):
    def __init__(self):
        super().__init__()
        self.calls = []

    def call_soon(self, call):
        self.calls.append(call)

    def call_later(self, delay_s, call):
        self.calls.append(call)

    def iterate(self):
        calls, self.calls = self.calls, []
        for call in calls:
            call()


def waiting_on(loop):
    return Waiting(loop, Work(loop, Mock(serving=lambda: False)))


@pytest.mark.limit("_ASKING_MAX")
def test_slots_admit_a_few_coroutines_and_the_rest_follow_in_order_and_in_portions():
    loop, entered, wakes = Loop(), [], []
    waiting = waiting_on(loop)
    slots = Slots(waiting, 2)

    async def work(number):
        with await slots.take():
            entered.append(number)
            loop.stand_still(0.001)
            if number < 2:  # the others don't wait, as after the death of the node that they would ask
                await waiting.callback(wakes.append)

    for number in range(3000):
        run(work(number))
    assert entered == [0, 1]
    wakes[0]()
    while loop.calls:
        before = len(entered)
        loop.iterate()
        assert len(entered) - before < 15
    assert entered == list(range(3000))


def test_a_reset_frees_the_slots_of_coroutines_that_may_never_finish():
    loop, entered, wakes = Loop(), [], []
    waiting = waiting_on(loop)
    slots = Slots(waiting, 1)

    async def work(name):
        with await slots.take():
            entered.append(name)
            await waiting.callback(wakes.append)

    run(work("stuck"))
    run(work("dropped"))
    slots.reset()
    run(work("new"))
    run(work("next"))
    wakes[0]()
    loop.iterate()
    assert entered == ["stuck", "new"]


def test_an_opening_finishes_when_its_session_ends_although_the_router_never_answers():
    loop = Loop()
    session = Mock(state=Opening())
    session.wake_on_end = partial(MqttSession.wake_on_end, session)
    opener = Opener(session, Mock(waiting=waiting_on(loop)))
    finished = defer.Deferred.fromCoroutine(opener.run("HELLO", will=None))
    MqttSession._end(session, LOST)
    session.state = ENDED
    loop.iterate()
    assert finished.called


@pytest.mark.parametrize(("is_continued", "expiry_s"), [(True, 60), (False, 0)])
def test_a_new_session_is_not_kept_for_a_client_that_left_before_connack(monkeypatch, is_continued, expiry_s):
    session = Mock(connection=None, expiry_s=60)
    session.set_expiry = partial(MqttSession.set_expiry, session)
    for name, result in (("_log_in", None), ("_wait", None), ("_take_in_time", is_continued)):
        monkeypatch.setattr(Opener, name, AsyncMock(return_value=result))
    opener = Opener(session, Mock())
    defer.Deferred.fromCoroutine(opener.run("HELLO", will=None, clean=True))
    assert session.opened.called and session.expiry_s == expiry_s
