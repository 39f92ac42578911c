"""Bursts of work for node a. Each needs a fresh node, because a node reports its longest iteration ever."""

from __future__ import annotations

import contextlib
import socket
import time
from collections.abc import Callable, Iterator
from typing import Final

from tests.chaos.mass import PING, allow_descriptors, deaf, dial, read_until
from tests.chaos.nodes import HostNode
from tests.endurance.feature import Feature
from tests.endurance.trial import Phase, Trial, Watching
from tests.support.nodes import eventually
from tests.support.wampclient import PUBLISH, SUBSCRIBE

_TOPIC: Final = "test.turns"
_PATIENCE_S: Final = 120.0


class Burst(Feature):
    """Measures the iterations of the event loop. `work` is a function of this module."""

    def __init__(self, work: Callable[[Trial, int], None], size: int) -> None:
        self._work, self._size = work, size

    def watch(self, trial: Trial) -> Watching:
        allow_descriptors(self._size + 1000)
        yield Phase.REMOVED
        self._work(trial, self._size)
        trial.most("time in all", time.monotonic() - trial.began, "s")
        status = trial.node.status()
        trial.most("longest turn", 1000 * status["turns"]["longest_s"], "ms")
        trial.total(f"of {status['turns']['count']} turns, those above 100 ms", status["counters"].get("turns_long", 0))
        assert status["turns"]["longest_s"] > 0.0005, "the node does not measure its turns"


def fan_out(trial: Trial, sessions: int) -> None:
    """Publish 20 events at once to all sessions."""
    _publish(trial.node, trial.node, sessions, 20)


def forwarded(trial: Trial, sessions: int) -> None:
    """Publish 100 events at once from another node to all sessions."""
    _publish(trial.other, trial.node, sessions, 100)


def mass_leave(trial: Trial, sessions: int) -> None:
    """End all sessions while the node is briefly paused."""
    with _crowd(trial.node, sessions):
        trial.node.pause()
    trial.node.resume()
    _wait_for_no(trial.node, "sessions")


def many_subscriptions(trial: Trial, count: int) -> None:
    """End a single session that has many subscriptions."""
    with trial.node.session() as session:
        for first in range(0, count, 500):
            for request in session.pipeline(*([SUBSCRIBE, {}, f"{_TOPIC}.{first + at}"] for at in range(500))):
                session.answer(request)
    _wait_for_no(trial.node, "routes")


def silence(trial: Trial, sessions: int) -> None:
    """Leave all pings unanswered, so that the node disconnects every session."""
    with _crowd(trial.node, sessions) as crowd:
        for each in crowd:
            each.sendall(PING)
        _wait_for_no(trial.node, "sessions")


@contextlib.contextmanager
def _crowd(node: HostNode, count: int) -> Iterator[list[socket.socket]]:
    with contextlib.ExitStack() as stack:
        yield [deaf(stack.enter_context(dial(node.host, node)), _TOPIC) for _ in range(count)]


def _publish(source: HostNode, target: HostNode, sessions: int, events: int) -> None:
    with _crowd(target, sessions) as crowd, source.session() as publisher:
        publisher.pipeline(*([PUBLISH, {}, _TOPIC, [number + 1]] for number in range(events)))
        crowd[-1].settimeout(_PATIENCE_S)
        read_until(crowd[-1], f"[{events}]".encode())


def _wait_for_no(node: HostNode, what: str) -> None:
    eventually(lambda: not node.status()[what], _PATIENCE_S, f"the end of all {what}", poll_s=0.2)
