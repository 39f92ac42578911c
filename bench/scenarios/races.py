"""Two clients on two nodes, one of which relies on what the other one has just been told.

An acknowledged subscription or registration must hold on all nodes at once, and of two that want the same procedure at
the same time one must get it.
"""

from __future__ import annotations

import itertools
import threading
import time
from collections.abc import Callable, Sequence
from typing import Final

from bench.errors import BenchError
from bench.scenarios.results import Recorder
from tests.support.wampclient import CALL, EVENT, REGISTER, AnsweredError, Session

EVENT_S: Final = 1.0  # for an event to arrive
CALM_S: Final = 3.0
CALL_S: Final = 3.0
_numbers: Final = itertools.count()


def event_is_lost(one: Session, other: Session) -> bool:
    """SUBSCRIBED here, then published there."""
    topic = f"scenario.race{next(_numbers)}"
    one.subscribe(topic)
    other.publish(topic, [topic])
    try:
        return bool(one.next(EVENT, EVENT_S)[4] != [topic])
    except TimeoutError:
        return True


def check_joined(one: Session, other: Session) -> None:
    """Raises BenchError unless events arrive long after the subscription: else there is nothing to race for."""
    topic = f"scenario.race{next(_numbers)}"
    one.subscribe(topic)
    time.sleep(CALM_S)
    other.publish(topic, [topic])
    try:
        one.next(EVENT, EVENT_S)
    except TimeoutError:
        raise BenchError(f"the nodes are not joined: an event was lost {CALM_S:g} s after SUBSCRIBED") from None


def call_fails(one: Session, other: Session) -> bool:
    """REGISTERED here, then called there."""
    procedure = f"scenario.race{next(_numbers)}"
    one.register(procedure)
    answering = threading.Thread(target=_answer, args=(one,))
    answering.start()
    try:
        return other.answer(other.start(CALL, {}, procedure, [procedure]), CALL_S)[3:] != [[procedure]]
    except (AnsweredError, TimeoutError):
        return True
    finally:
        answering.join()


def _answer(callee: Session) -> None:
    try:
        callee.answer_invocation(timeout_s=EVENT_S)
    except TimeoutError:
        return  # the caller will say so


def both_own_it(one: Session, other: Session) -> bool:
    """Both register the same procedure at once; neither says that it would share it."""
    procedure = f"scenario.race{next(_numbers)}"
    requests = [(session, session.start(REGISTER, {}, procedure)) for session in (one, other)]
    owners = 0
    for session, request in requests:
        try:
            session.answer(request)
            owners += 1
        except AnsweredError:
            continue
    return owners != 1


RACES: Final[dict[str, Callable[[Session, Session], bool]]] = {
    "subscribe, then publish elsewhere: events lost": event_is_lost,
    "register, then call elsewhere: calls failed": call_fails,
    "register on both: not exactly one owner": both_own_it,
}


def run(record: Recorder, router: str, ports: Sequence[int], rounds: int) -> None:
    """Each race so many times, with the first two nodes in both roles. Raises BenchError if they are not joined."""
    with Session(ports[0], "rawsocket") as one, Session(ports[1], "rawsocket") as other:
        check_joined(one, other)
        check_joined(other, one)
    for what, race in RACES.items():
        with Session(ports[0], "rawsocket") as one, Session(ports[1], "rawsocket") as other:
            lost = sum(race(*((one, other) if number % 2 else (other, one))) for number in range(rounds))
        record.add(router, f"{what}, of {rounds}", "", lost)
