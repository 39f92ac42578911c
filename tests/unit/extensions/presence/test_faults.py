"""Presence while nodes die, rejoin and start, and while links break (protocol rules 141-146).

`python -m tests.unit.extensions.presence.test_faults 1000` runs that many seeds, about four per second.
"""

from __future__ import annotations

import math
import random
import sys
from collections.abc import Callable
from typing import Any

import pytest

from tests.support.presence import FEED, REALM, ROLE, Tab, World
from wampha.extensions.presence import peers
from wampha.extensions.presence.feed import Feed
from wampha.extensions.presence.peers import Peers
from wampha.extensions.presence.table import Table


def test_the_users_of_a_dead_node_leave_ten_seconds_later_unless_they_fail_over() -> None:
    world = World("a", "b", "c")
    world.subscriber("a", "ann")
    world.subscriber("a", "bob")
    world.run(60, 0.1)
    world.crash("a")
    world.bury("a")
    world.run(5)
    watcher = world.watcher("b")  # b has never had a subscriber or a watcher of this topic
    world.run(4.5)
    assert watcher.users() == {"ann", "bob"}
    world.subscriber("c", "ann")
    world.run(2.5)
    assert (watcher.users(), watcher.roster.left) == ({"ann"}, ["bob"])


@pytest.mark.parametrize("is_buried", [True, False], ids=["after the death is known", "before"])
def test_a_node_that_starts_during_a_failover_lists_the_users_of_the_dead_node(is_buried: bool) -> None:
    world = World("a", "b")
    world.subscriber("a", "ann")
    world.run(60, 0.1)
    world.crash("a")
    if is_buried:
        world.bury("a")
    world.add("c")
    watcher = world.watcher("c")
    world.run(4)
    if not is_buried:
        assert watcher.users() is None
        world.bury("a")
    world.run(2)
    assert (watcher.users(), watcher.roster.events) == ({"ann"}, 1)
    world.run(10)
    assert watcher.users() == set()


def test_a_new_node_waits_ten_seconds_for_an_unreachable_node() -> None:
    world = World("a", "b")
    world.subscriber("a", "ann")
    world.subscriber("b", "bob")
    world.cut("a", "c")
    world.add("c")
    watcher = world.watcher("c")
    world.run(9.5)
    assert watcher.users() is None
    world.run(1)
    assert watcher.users() == {"bob"}
    world.heal(gap=True)
    world.run(1.5)
    assert watcher.users() == {"ann", "bob"}


def test_a_healed_link_reports_short_visits_but_brings_back_no_user_who_has_left() -> None:
    world = World("a", "b")
    ann, bob, watcher = world.subscriber("a", "ann"), world.subscriber("a", "bob"), world.watcher("a")
    world.run(40, 0.1)
    world.cut("a", "b")
    bob.goodbye()
    world.run(38, 0.1)
    ann.goodbye()
    world.run(8)
    world.subscriber("b", "ann").goodbye()
    world.run(4)
    assert watcher.users() == {"ann"}
    world.heal(gap=True)
    world.run(5)
    assert (watcher.users(), watcher.roster.events) == ({"ann"}, 2)
    world.run(7)
    assert watcher.users() == set()


def test_users_cross_a_link_whose_answers_take_longer_than_a_meta_query_may() -> None:
    world = World("a", "b")
    watcher = world.watcher("b")
    world.cut("a", "b")
    world.subscriber("a", "ann")
    for _ in range(16):
        world.run(3, 0.1)
        world.heal(gap=False)
        world.cut("a", "b")
    assert (watcher.users(), world["a"].counters["presence_restarts"]) == ({"ann"}, 0)


def test_a_leave_waits_thirty_seconds_for_an_unreachable_node() -> None:
    world = World("a", "b")
    ann, watcher = world.subscriber("a", "ann"), world.watcher("a")
    world.cut("a", "b")
    ann.goodbye()
    world.run(39.5, 0.1)
    assert watcher.users() == {"ann"}
    world.run(1)
    assert watcher.users() == set()


def test_an_idle_cluster_sends_nothing_and_a_node_without_presence_is_asked_once() -> None:
    world = World("a", "b")
    world.add("old", {"name": "app", "roles": [ROLE]})
    ann, watcher = world.subscriber("a", "ann"), world.watcher("b")
    world.subscriber("old", "bob")
    world.run(2)
    ann.goodbye()
    world.run(11)
    assert (watcher.users(), watcher.roster.left) == (set(), ["ann"])
    asked = [world[node].counters["gathers"] for node in "ab"]
    world.run(30, 0.5)
    assert [world[node].counters["gathers"] for node in "ab"] == asked
    assert world["old"].counters["gathers_unanswerable"] == 2


@pytest.mark.slow
@pytest.mark.limit("_UPDATE_USERS_MAX")  # further users follow in the next update
@pytest.mark.limit("_UPDATE_CHARACTERS_MAX")
@pytest.mark.parametrize(("width", "updates"), [(4, 3), (100, 21)])
def test_many_users_reach_a_new_node_in_several_updates(width: int, updates: int) -> None:
    world = World("a")
    for number in range(2500):
        Tab(world["a"], f"{number:0{width}}").subscribe("room.1")
    world.add("b")
    sizes, forward = [], world["a"].outbox.network
    world["a"].outbox.network = lambda to, sent: sizes.append(len(getattr(sent, "question", ""))) or forward(to, sent)
    watcher = world.watcher("b")
    world.run(2)
    assert (len(watcher.users() or ()), watcher.roster.lists) == (2500, 1)
    assert sum(size > 100 for size in sizes) == updates


# ---- random runs against a model

TOPICS = ("room.1", "room.2")
LOYAL = ("ann", "bob", "cy")  # they are never away for as long as `leave_s`
VISITORS = ("di", "ed", "flo", "gus")


class Run:
    """Random clients and faults. The model is the set of open tabs."""

    def __init__(self, seed: int) -> None:
        self.rng = random.Random(seed)
        self.world = World("a", "b", "c", realm=REALM)
        self.tabs: list[tuple[Tab, str]] = []
        self.watchers: list[tuple[Tab, str]] = []
        self.later: list[tuple[float, Callable[[], None]]] = []
        self.started = 0
        for topic in TOPICS:
            for name in LOYAL:
                self.open(name, topic)
        self.run(1)
        for topic in TOPICS * 2:
            self.watch(topic)

    def node(self) -> str:
        return self.rng.choice(sorted(self.world.extensions))

    def after(self, longest_s: float, action: Callable[[], None]) -> None:
        self.later.append((self.world.clock.now() + self.rng.uniform(0, longest_s), action))

    def open(self, name: str, topic: str) -> None:
        self.tabs.append((self.world.subscriber(self.node(), name, topic), topic))

    def watch(self, topic: str, former: Tab | None = None) -> None:
        self.watchers.append((watcher := self.world.watcher(self.node(), topic), topic))
        if former is not None:
            watcher.roster = former.roster

    def close(self, tab: Tab, topic: str) -> None:
        if (tab, topic) in self.watchers:
            tab.users()
            self.watchers.remove((tab, topic))
            self.after(3, lambda: self.watch(topic, tab))
        else:
            self.tabs.remove((tab, topic))
            if tab.authid in LOYAL:
                self.after(8, lambda: self.open(tab.authid, topic))
        tab.client_leaves()

    def act(self) -> None:
        choice = self.rng.random()
        if choice < 0.25:
            self.open(self.rng.choice(VISITORS), self.rng.choice(TOPICS))
        elif choice < 0.75 and self.tabs:
            self.close(*self.rng.choice(self.tabs))
        elif self.watchers:
            watcher, topic = self.rng.choice(self.watchers)
            if choice < 0.85:
                self.close(watcher, topic)
            elif choice < 0.9:
                watcher.subscribe(FEED + topic)
            else:
                watcher.client.slow = not watcher.client.slow

    def run(self, seconds: float, *, acts: bool = False) -> None:
        for _ in range(round(seconds / 0.1)):
            for due in [each for each in self.later if each[0] <= self.world.clock.now()]:
                self.later.remove(due)
                due[1]()
            if acts and self.rng.random() < 0.2:
                self.act()
            self.world.run(0.1, 0.1)
            for watcher, _ in self.watchers:
                users = watcher.users()
                assert users is None or users.issuperset(LOYAL), "false leave"

    def lose_clients(self, node: str) -> None:
        for tab, topic in [each for each in (*self.tabs, *self.watchers) if each[0].node is self.world[node]]:
            self.close(tab, topic)

    def kill(self) -> None:
        node, self.started = self.node(), self.started + 1
        self.world.crash(node)
        self.lose_clients(node)
        self.after(5, lambda: self.world.bury(node))
        self.after(6, lambda: self.world.add(f"n{self.started}"))
        self.run(7, acts=True)

    def fence(self) -> None:
        node = self.node()
        self.world.fence(node)
        self.lose_clients(node)

    def break_link(self) -> None:
        self.world.cut(*self.rng.sample(sorted(self.world.extensions), 2))
        self.run(self.rng.choice((0.3, 1, 15, 25)), acts=True)
        self.world.heal(gap=self.rng.random() < 0.7)

    def check(self) -> None:
        for _ in range(4):
            self.run(2, acts=True)
            self.run(8.8)  # a node that dies takes along the arrivals that it has not reported yet
            self.rng.choice((self.kill, self.fence, self.break_link))()
        self.run(22)
        for watcher, topic in self.watchers:
            assert watcher.users() == {tab.authid for tab, its in self.tabs if its == topic}, "wrong list"
        for tab, _ in (*self.tabs, *self.watchers):
            tab.client_leaves()
        self.world.run(11, 0.1)
        for extension in self.world.extensions.values():
            presence = extension._presence
            assert not (presence.table.size or presence._feeds.watched or presence.peers._own), "state is left"


@pytest.mark.slow
@pytest.mark.parametrize("seed", [*range(9), 17, 21, 26])
def test_no_fault_causes_a_false_leave_or_a_lasting_error(seed: int) -> None:
    Run(seed).check()


def _changed(patch: pytest.MonkeyPatch, kind: type, name: str, wrap: Callable[..., Any]) -> None:
    original = getattr(kind, name)
    patch.setattr(kind, name, lambda self, *args, **kwargs: wrap(original, self, *args, **kwargs))


def _keeps_users_at_a_restart(release: Any, self: Peers, peer: Any, *, is_dead: bool) -> None:
    if is_dead or not peer.users:
        release(self, peer, is_dead=is_dead)


def _ignores_a_lost_update(answered: Any, self: Peers, peer: Any, asked_at: float, result: Any) -> None:
    lost = not result.answers and peer.stage is peers._Stage.SENDING
    receipt = peers.PresenceReceipt(is_accepted=True)
    answered(self, peer, asked_at, result._replace(answers={peer.incarnation: receipt}) if lost else result)


def _makes_watchers_current_early(send: Any, self: Feed, table: Table) -> Any:
    self._current.update(dict.fromkeys(self._waiting))
    return send(self, table)


VARIANTS: dict[str, Callable[[pytest.MonkeyPatch], None]] = {
    "no delay after a death": lambda patch: patch.setattr(
        "wampha.extensions.presence.presence.Presence.leave_s", lambda *_: 0
    ),
    "leaves are not confirmed": lambda patch: patch.setattr(peers, "_LEAVE_WAIT_S", 0),
    "a new node does not wait": lambda patch: patch.setattr(peers, "_START_WAIT_S", 0),
    "a new node gets no leaving users": lambda patch: patch.setattr(Table, "leaving", lambda _: ()),
    "a death is not passed on": lambda patch: _changed(
        patch, Peers, "_releasing", lambda releasing, self, users, _: releasing(self, users, False)
    ),
    "a restart forgets nothing": lambda patch: _changed(patch, Peers, "_release", _keeps_users_at_a_restart),
    "a lost update is ignored": lambda patch: _changed(patch, Peers, "_answered", _ignores_a_lost_update),
    "nobody leaves": lambda patch: patch.setattr(Peers, "horizon", lambda _: -math.inf),
    "changes overtake the list": lambda patch: _changed(patch, Feed, "_send_batch", _makes_watchers_current_early),
}
# The others fail with seed 0.
SEEDS = {"a death is not passed on": 14, "a lost update is ignored": 28, "changes overtake the list": 1}


@pytest.mark.slow
@pytest.mark.parametrize("variant", VARIANTS)
def test_the_random_runs_notice(variant: str, monkeypatch: pytest.MonkeyPatch) -> None:
    VARIANTS[variant](monkeypatch)
    with pytest.raises(AssertionError, match=r"false leave|wrong list|contract"):
        Run(SEEDS.get(variant, 0)).check()


if __name__ == "__main__":
    for number in range(int(sys.argv[1])):
        print(f"seed {number}", end="\r")
        Run(number).check()
