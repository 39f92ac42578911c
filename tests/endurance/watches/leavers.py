"""The sessions of a killed node: `on_leave` and testaments come exactly once, on every other node."""

from __future__ import annotations

import contextlib
import threading
import time
from collections import Counter, defaultdict
from typing import Final

from tests.chaos.probes import Listener
from tests.endurance.feature import Feature
from tests.endurance.trial import Phase, Trial, Watching
from tests.support.wampclient import CALL, EVENT, SUBSCRIBE

_ON_JOIN, _ON_LEAVE, _LAST = "wamp.session.on_join", "wamp.session.on_leave", "test.last"
_SCOPES: Final = ("detached", "destroyed")
_EXPECTED: Final = (_ON_JOIN, *_SCOPES, _ON_LEAVE)
_SESSIONS: Final = 40  # on the node that is killed
_OTHERS: Final = 10  # sessions on the survivors
_EARLY_S: Final = 0.2  # these and a quarter of the victim's sessions leave within this time before or after the kill
_LIMIT_S: Final = 20.0  # a later event counts as missing
_LISTEN_S: Final = 0.5  # for duplicates


class Leavers(Feature):
    """Each session has two acknowledged testaments. Two watchers on each survivor record the events."""

    def watch(self, trial: Trial) -> Watching:
        with contextlib.ExitStack() as stack:
            watchers = [stack.enter_context(_Watcher(node)) for node in trial.survivors * 2]
            for watcher in watchers:
                watcher.subscribe()
            homes = [trial.node] * _SESSIONS + trial.chance.choices(trial.survivors, k=_OTHERS)
            sessions = [stack.enter_context(node.session()) for node in homes]
            for scope in reversed(_SCOPES):
                for each in sessions:
                    each.start(CALL, {}, "wamp.session.add_testament", [_LAST, [each.id, scope], {}], {"scope": scope})
                for each in sessions:
                    each.answer(each.requests)
            for each in sessions[-_OTHERS - _SESSIONS // 4 :]:
                threading.Timer(trial.chance.uniform(0, 2 * _EARLY_S), each.close).start()
            time.sleep(_EARLY_S)
            yield Phase.REMOVED
            ended = {each.id for each in sessions}
            while time.monotonic() < trial.began + _LIMIT_S and any(ended - set(each.leaves()) for each in watchers):
                time.sleep(0.05)
            time.sleep(_LISTEN_S)
        last = max((at for each in watchers for at in each.leaves().values()), default=float("inf"))
        trial.times("kill of the node up to the last on_leave elsewhere", last - trial.began)
        trial.total("deaths of a node", 1)
        trial.total(f"sessions that ended, each told to {len(watchers)} watchers", len(ended))
        for name, count in _mistakes(watchers, ended).items():
            trial.none(name, count)
            trial.broken(*[f"P8: {name}: {count}"] * bool(count))
        yield Phase.HEALED
        trial.cluster.wait_until_equal(_LIMIT_S)


class _Watcher(Listener):
    def subscribe(self) -> None:
        self._topics = {self.ask(SUBSCRIBE, {}, topic)[2]: topic for topic in (_ON_JOIN, _ON_LEAVE, _LAST)}

    def leaves(self) -> dict[int, float]:
        """Return the time of each session's `on_leave`."""
        return {event[4][0]: at for at, event in self.received(EVENT) if self._topics[event[1]] == _ON_LEAVE}

    def told(self) -> dict[int, list[tuple[str, int]]]:
        """Return the events about each session in order: each is one of `_EXPECTED`, and its publication id."""
        told = defaultdict(list)
        for _, (_, subscription, publication, _, args, *_) in self.received(EVENT):
            topic = self._topics[subscription]
            about = args[0]["session"] if topic == _ON_JOIN else args[0]
            told[about].append((args[1] if topic == _LAST else topic, publication))
        return told


def _mistakes(watchers: list[_Watcher], ended: set[int]) -> Counter[str]:
    wrong, records = Counter[str](), [watcher.told() for watcher in watchers]
    for session in ended:
        wrong["publication ids that differ between nodes"] += len({frozenset(each[session]) for each in records}) != 1
        for told in ([what for what, _ in each[session]] for each in records):
            wrong["on_leave missing"] += _ON_LEAVE not in told
            wrong["on_leave doubled"] += told.count(_ON_LEAVE) > 1
            wrong["on_join missing or doubled"] += told.count(_ON_JOIN) != 1
            wrong["testaments missing"] += sum(scope not in told for scope in _SCOPES)
            wrong["testaments doubled"] += sum(told.count(scope) > 1 for scope in _SCOPES)
            wrong["told in another order"] += sorted(told, key=_EXPECTED.index) != told
    return wrong
