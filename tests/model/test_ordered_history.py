"""`wampha.history.resume` agrees with a list of all events that were ever published, and a list of those still kept."""

from __future__ import annotations

from typing import Any, NamedTuple

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, rule, run_state_machine_as_test

from tests.unit.routing.meta.ordered import POSITION, RESUME, Place, docs
from wampha.limits import Limits
from wampha.names.patterns import matcher
from wampha.state.commands import VERSION, DeclareOrdered, Incarnation, Leave, Up

TOPICS = ("doc.a.1", "doc.a.2", "doc.b.1", "doc.b.2")
PATTERNS = (*(("exact", topic) for topic in TOPICS), ("prefix", "doc."), ("prefix", "doc.a"), ("wildcard", "doc..1"))
AGE_S = 100


class Sent(NamedTuple):
    id: int
    topic: str
    key: str
    visible: bool
    day: int  # each `time_passes` adds one


class OrderedHistory(RuleBasedStateMachine):
    @initialize(limit=st.integers(1, 8), topic_limit=st.integers(0, 3), page=st.integers(1, 4))
    def start(self, limit: int, topic_limit: int, page: int) -> None:
        self.spec = docs(events_max=limit, topic_events_max=topic_limit, age_ms=AGE_S * 1000)
        self.place = Place(self.spec, limits=Limits(history_events_answered_max=page))
        self.sent: list[Sent] = []
        self.kept: list[Sent] = []
        self.day = 0
        self.gap = 0  # a client with an earlier position may lack events that were published past the log
        first = self.place.ask(POSITION)
        self.epoch, self.positions = first["epoch"], [first["position"]]

    @rule(
        topics=st.lists(st.sampled_from(TOPICS), max_size=4), key=st.sampled_from(("", "", "k")), visible=st.booleans()
    )
    def publish(self, topics: list[str], key: str, visible: bool) -> None:
        for topic in topics:
            options: dict[str, Any] = {} if visible else {"exclude_authrole": ["user"]}
            publication = self.place.publish(len(self.sent), topic, _key=key, **options)
            if known := [each for each in self.kept if key and (each.topic, each.key) == (topic, key)]:
                assert publication == known[0].id
                continue
            assert publication > self.positions[-1]
            self.positions.append(publication)
            self.sent.append(Sent(publication, topic, key, visible, self.day))
            self.kept.append(self.sent[-1])
            own = [each for each in self.kept if each.topic == topic]
            if len(own) > self.spec.topic_events_max > 0:
                self.kept.remove(own[0])
            del self.kept[: -self.spec.events_max]

    @rule()
    def time_passes(self) -> None:
        self.place.run(1, AGE_S * 0.6)
        self.day += 1
        self.kept = [each for each in self.kept if each.day > self.day - 2]
        self.positions.append(self.place.ask(POSITION)["position"])

    @rule(topics=st.lists(st.sampled_from(TOPICS), max_size=2))
    def the_publishers_node_lacks_the_history_for_a_while(self, topics: list[str]) -> None:
        """That changes nothing, because the other node still has it (G23)."""
        self.place.configure("a")
        self.publish(topics, key="", visible=True)
        self.place.configure("a", self.spec)

    @rule()
    def a_node_of_an_earlier_release_lacks_the_history_for_a_while(self) -> None:
        old = Incarnation("old", len(self.positions))
        for command in (Up(old, (), "", "0.10.0", VERSION), DeclareOrdered(old, 1, (), "epoch"), Leave(old)):
            self.place.cluster.log.append(command)
            self.place.cluster.settle()
        self.place.client = self.place.cluster["b"].join()
        self.gap = self.place.ask(POSITION)["position"]
        self.positions.append(self.gap)

    @rule()
    def the_subscribers_node_installs_a_snapshot(self) -> None:
        a, b = (node.ledger for node in self.place.cluster.nodes.values())
        b.install(a.machine, a.applied)
        assert a.machine.digest() == b.machine.digest()
        self.place.client = self.place.cluster["b"].join()

    @rule(pattern=st.sampled_from(PATTERNS), back=st.integers(0, 12))
    def resume(self, pattern: tuple[str, str], back: int) -> None:
        after = self.positions[max(0, len(self.positions) - 1 - back)]
        subscription = self.place.subscribed(pattern[1], match=pattern[0])
        due = [each for each in self.sent if each.id > after and matcher(*pattern)(each.topic)]
        page, got = {"position": after, "more": True}, []
        while page["more"]:
            page = self.place.ask(RESUME, subscription, page["position"], self.epoch)
            got += [event["publication"] for event in page["events"]]  # type: ignore[attr-defined]
        missed = after < self.gap or any(each not in self.kept for each in due)
        assert page["missed"] == missed
        assert got == ([] if missed else [each.id for each in due if each.visible])


@pytest.mark.slow
def test_resume_agrees_with_the_model() -> None:
    run_state_machine_as_test(OrderedHistory, settings=settings(max_examples=60, stateful_step_count=25))
