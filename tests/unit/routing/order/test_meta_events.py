"""Meta events keep their place among their session's messages (rules 86, 87)."""

from __future__ import annotations

import pytest

from tests.support.core import ALL, MEANT, Cluster
from tests.unit.routing.steps import kinds
from wampha.messages.model import Event, Registered, Subscribed


class Watched:
    """Three nodes, and a watcher on `b` that also subscribes to `t`. The session `peer` is on `a`."""

    def __init__(self, *topics: str) -> None:
        self.cluster = Cluster("a", "b", "c", permissions=(ALL, MEANT), reports_sessions=True)
        self.watcher = self.cluster["b"].join()
        self.peer = self.cluster["a"].join()
        self.names = {}
        for topic in ("t", *topics):
            self.watcher.subscribe(topic, match="prefix")
            self.cluster.report_sessions()
            self.names[self.watcher.take()[0].subscription] = topic
        self.cluster.report_sessions()
        self.watcher.take()

    def heard(self) -> list[str]:
        """Return the last component of each new event's topic."""
        return [event.details["topic"].rpartition(".")[2] for event in self.watcher.take() if type(event) is Event]

    def settled(self) -> list[str]:
        self.cluster.settle()
        return self.heard()


def test_on_join_precedes_all_that_the_session_causes_without_a_tick() -> None:
    watched = Watched("wamp.")
    peer = watched.cluster["a"].join()
    peer.register("p")
    peer.publish("t")
    assert watched.settled() == ["on_join", "on_create", "on_register", "t"]


def test_events_lie_between_the_meta_events_of_their_session() -> None:
    watched = Watched("wamp.subscription.")
    peer = watched.peer
    peer.publish("t")
    peer.subscribe("x")
    peer.publish("t")
    watched.cluster.commit()  # the log is faster than the data link
    assert watched.settled() == ["t", "on_create", "on_subscribe", "t"]
    peer.unsubscribe(peer.one().subscription)
    peer.subscribe("x")
    peer.publish("t")
    assert watched.settled() == ["on_unsubscribe", "on_delete", "on_create", "on_subscribe", "t"]


def test_on_create_waits_for_subscribed_even_if_that_waits_for_an_earlier_request() -> None:
    watched = Watched("wamp.subscription.on_create")
    cluster, holder = watched.cluster, watched.cluster["c"].join()
    holder.register("p")
    cluster.report_sessions()
    holder.client.examined = []
    watched.peer.register("p")
    watched.peer.subscribe("x")
    assert watched.settled() == []
    holder.client.examined[0](True)
    cluster.report_sessions()
    assert watched.heard() == ["on_create"]
    watched.watcher.publish("x")
    cluster.settle()
    assert kinds(watched.peer)[1:] == [Subscribed, Event]


def test_a_session_gets_the_meta_events_of_its_later_requests_only() -> None:
    cluster = Cluster("a", "b", reports_sessions=True)
    peer = cluster["a"].join()
    peer.register("earlier")
    peer.subscribe("wamp.registration.on_create")
    peer.register("later")
    cluster.report_sessions()
    *answers, event = peer.take()
    assert [type(each) for each in answers] == [Registered, Subscribed, Registered]
    assert event.payload.args()[1]["uri"] == "later"


def test_unsubscribing_from_meta_events_waits_for_those_of_earlier_removals() -> None:
    watched = Watched("wamp.registration.on_delete")
    watcher = watched.watcher
    watcher.register("p")
    watched.cluster.report_sessions()
    watcher.unregister(watcher.one().registration)
    watcher.unsubscribe(list(watched.names)[-1])
    assert watched.settled() == ["on_delete"]


@pytest.mark.slow
def test_on_join_and_on_leave_start_together_with_another_topic_between_them() -> None:
    cluster = Cluster("a", "b", reports_sessions=True)
    peer = cluster["a"].join()
    for topic in ("wamp.session.on_join", "t", "wamp.session.on_leave"):
        peer.subscribe(topic)
    assert len(cluster["a"].router._sessions[peer.session].pending_requests) == 3


def test_the_effects_of_a_meta_call_precede_the_callers_next_message() -> None:
    watched = Watched("wamp.")
    victim = watched.cluster["c"].join()
    victim.subscribe("x")
    watched.cluster.report_sessions()
    watched.heard()
    watched.peer.ask("wamp.session.kill", victim.session)
    watched.peer.publish("t")
    assert watched.settled() == ["on_leave", "on_unsubscribe", "on_delete", "t"]


def test_on_leave_of_a_killed_session_waits_until_its_node_has_ended_it() -> None:
    watched = Watched("wamp.session.on_leave")
    cluster, victim = watched.cluster, watched.cluster["c"].join()
    cluster.report_sessions()
    watched.peer.ask("wamp.session.kill", victim.session)
    cluster.hear("a")
    cluster["a"].ledger.commit()
    cluster["b"].ledger.apply()
    assert watched.heard() == []
    assert watched.settled() == ["on_leave"]


def test_on_unregister_of_a_replaced_callee_follows_the_new_callees_earlier_events() -> None:
    watched = Watched("wamp.registration.on_unregister")
    cluster = watched.cluster
    cluster["b"].join().register("p")
    cluster.report_sessions()
    watched.peer.publish("t")
    watched.peer.register("p", force_reregister=True)
    cluster.commit()
    assert watched.heard() == []
    assert watched.settled() == ["t", "on_unregister"]


def test_a_realm_without_meta_subscribers_asks_no_node() -> None:
    watched = Watched()
    asked = [node.counters["gathers"] for node in watched.cluster.nodes.values()]
    peer = watched.cluster["a"].join()
    peer.publish("t")
    peer.subscribe("x")
    assert watched.settled() == ["t"]
    peer.publish("t")
    peer.unsubscribe(peer.one().subscription)
    peer.publish("t")
    watched.cluster.report_sessions()
    assert [node.counters["gathers"] for node in watched.cluster.nodes.values()] == asked
    assert watched.cluster["a"].counters["order_waits"] == 0


def test_a_session_that_sends_nothing_at_first_does_not_wait_later() -> None:
    watched = Watched("wamp.session.on_join")
    peer = watched.cluster["a"].join()
    watched.cluster.report_sessions()
    peer.publish("t")
    assert watched.cluster["a"].counters["order_waits"] == 0


def test_many_joins_share_their_questions() -> None:
    watched = Watched("wamp.session.on_join")
    a = watched.cluster["a"]
    asked = a.counters["gathers"]
    for _ in range(50):
        a.join().publish("t")
    assert watched.settled().count("t") == 50
    assert a.counters["gathers"] - asked == 2


def test_a_node_without_a_link_is_awaited_only_until_it_has_applied_the_change() -> None:
    watched = Watched("wamp.")
    a, b = watched.cluster["a"], watched.cluster["b"]
    a.local_node.unlinked.add("b")
    for topic in ("x", "y"):
        watched.peer.subscribe(topic)
        watched.peer.publish("t")
        assert sorted(watched.settled()) == ["on_create", "on_subscribe", "t"]
    assert a.counters["order_waits_expired"] == b.counters["order_waits_expired"] == 0


def test_a_silent_node_delays_meta_events_and_sessions_only_for_a_while() -> None:
    watched = Watched("wamp.subscription.on_create")
    cluster, listener = watched.cluster, watched.cluster.subscribed("a", "t")
    cluster.report_sessions()
    watched.heard()
    cluster.hold("b")
    watched.peer.subscribe("x")
    watched.peer.publish("t")
    cluster.report_sessions(0.3)
    assert (kinds(listener), watched.heard()) == ([], [])
    cluster.report_sessions(0.5)
    assert (kinds(listener), watched.heard()) == ([Event], ["on_create"])
    assert cluster["b"].counters["order_waits_expired"] == 1
