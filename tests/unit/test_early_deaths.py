"""A death that a lifeline has proved early takes nothing from any client (protocol rules 462-464).

The tests of grace periods run with and without the ledger's delay, and expect each period to end that much later.
"""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from tests.support import jobs, presence
from tests.support.core import ALL, MEANT, Cluster, Node
from tests.support.default_rules import procedure_with
from tests.unit.extensions.mqtt.durable import KEPT, durable, successor
from tests.unit.routing.authenticators import Guest
from tests.unit.routing.order import stored
from tests.unit.routing.resuming import GRACE_S, RULES, arrived, back, joined
from tests.unit.routing.steps import registered, reported, run
from wampha.limits import Limits
from wampha.messages.model import Welcome
from wampha.routing.meta.cluster import ON_NODE_DOWN
from wampha.routing.meta.death_notices import would_be_missed

# ---- the router's reasons against an early death


@pytest.mark.parametrize(("topic", "is_missed"), [("a.gone", True), (ON_NODE_DOWN, True), ("b.gone", False)])
def test_only_an_absent_subscriber_of_the_deaths_own_events_would_miss_them(topic: str, is_missed: bool) -> None:
    cluster = Cluster("a", "b", permissions=(ALL, MEANT), reports_sessions=True)
    for name in "ab":
        cluster[name].join().ask("wamp.session.add_testament", f"{name}.gone", [], {})
    cluster["b"].join().subscribe(topic)
    reported(cluster)
    tables = cluster["b"].ledger.tables
    dead = cluster["a"].incarnation
    assert would_be_missed(tables, dead, {dead, cluster["b"].incarnation}) == is_missed
    assert not would_be_missed(tables, dead, {dead})


def test_a_running_call_would_fail_if_it_has_a_short_wait_and_no_other_callee() -> None:
    cluster = Cluster("a", "b", procedures=(procedure_with("exact", "p", repeatable=True, wait_s=2),))
    router = cluster["b"].router
    dead = cluster["a"].incarnation
    registered(cluster, cluster["a"].join(), "p", invoke="roundrobin")
    cluster["b"].join().call("p")
    cluster.settle()
    cluster["b"].local_node.unlinked.add("a")
    router.link_changed(dead, False)
    assert router.would_fail_calls(dead, within_s=3)
    assert not router.would_fail_calls(dead, within_s=2)
    cluster["b"].join().register("p", invoke="roundrobin")
    cluster.commit()
    assert not router.would_fail_calls(dead, within_s=3)


def test_a_message_that_waits_for_a_stored_event_is_unhandled_input() -> None:
    cluster = stored.make()
    cluster.subscribed("b", "t.", match="prefix")
    source = cluster["a"]
    publisher = source.join()
    stored.publish(publisher, 1)
    stored.publish(publisher, 2, stored.PLAIN)
    for _ in range(5):
        source.tick(0.01)
        source.ledger.commit()
        source.ledger.claim()
        cluster.hear("a")
    assert cluster["b"].router.has_input_from(source.incarnation)
    run(cluster, 0.05)
    assert not cluster["b"].router.has_input_from(source.incarnation)


def test_a_migrating_session_is_unhandled_input_until_the_log_has_its_new_node() -> None:
    cluster = Cluster("a", "b", resumption=RULES, reports_sessions=True)
    router = cluster["b"].router
    source = cluster["a"].incarnation
    old = joined(cluster["a"])
    reported(cluster)
    new = back(cluster["b"], old)
    assert router.has_input_from(source)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(router.session_updates, "_report", lambda: None)
        assert arrived(cluster, new).session == old.session
        assert router.has_input_from(source)
    reported(cluster)
    assert not router.has_input_from(source)


# ---- grace periods


@pytest.fixture(params=[0, 4])
def delay_s(request: pytest.FixtureRequest) -> float:
    return request.param


def delay_grace(node: Node, seconds: float) -> None:
    """Let the node's ledger report that a death has come this much earlier than usual."""
    usual_at = node.clock.now() + seconds
    node.ledger.grace_delay_s = lambda: max(0.0, usual_at - node.clock.now())


def test_a_lock_passes_on_at_the_usual_time_even_if_another_death_follows() -> None:
    cluster = Cluster("a", "b")
    for node in cluster.nodes.values():
        node.router.singletons.want("lock", Mock())
        run(cluster, 0.15)
    delay_grace(cluster["b"], 1)
    cluster.die("a")
    run(cluster, 0.9)
    assert cluster["b"].router.singletons.home("lock") is None
    delay_grace(cluster["b"], 1)
    run(cluster, 0.3)
    assert cluster["b"].router.singletons.home("lock") == "b"


def test_a_login_waits_longer_for_its_authenticator(delay_s: float) -> None:
    node = Node(limits=Limits(authenticator_wait_s=2))
    delay_grace(node, delay_s)
    guest = Guest(node)
    node.run(1.9 + delay_s)
    assert not guest.sent_away()
    node.run(0.2)
    assert guest.sent_away()


@pytest.mark.parametrize("home", ["dead", "living"])
def test_a_session_stays_resumable_longer(delay_s: float, home: str) -> None:
    cluster = Cluster("dead", "living", resumption=RULES, reports_sessions=True)
    node = cluster["living"]
    early, late = (joined(cluster[home]) for _ in range(2))
    reported(cluster)
    delay_grace(node, delay_s)
    early.client_leaves()
    late.client_leaves()
    cluster.die("dead")
    node.tick(GRACE_S + delay_s - 1)
    assert isinstance(arrived(cluster, back(node, early)).opening[0], Welcome)
    node.tick(2)
    assert not isinstance(arrived(cluster, back(node, late)).opening[0], Welcome)


def test_a_user_stays_present_longer(delay_s: float) -> None:
    world = presence.World("a", "b")
    world.subscriber("a", "ann")
    watcher = world.watcher("b")
    world.run(60, 0.5)
    delay_grace(world["b"], delay_s)
    world.crash("a")
    world.bury("a")
    world.run(9 + delay_s, 0.25)
    assert watcher.users() == {"ann"}
    world.run(3, 0.25)
    assert watcher.users() == set()


def test_a_job_waits_longer_for_its_worker(delay_s: float) -> None:
    world = jobs.World("a", "b")
    world.worker("b", _job_runs=[])
    jobs.fill(world, world.client("a"), 1)
    world.run(0.5)
    other = world.worker("a")
    delay_grace(world["a"], delay_s)
    world.crash("b")
    world.bury("b")
    world.run(9 + delay_s, 0.25)
    assert jobs.calls(other) == []
    world.run(3.5, 0.25)
    assert len(jobs.calls(other)) == 1


def test_a_durable_mqtt_session_expires_later(delay_s: float) -> None:
    dead = durable()
    options = KEPT | {"session_expiry": 3}
    for name in ("early", "late"):
        dead.connect(name, **options)
    node = successor(dead)
    delay_grace(node.core, delay_s)
    node.pass_time(2.5 + delay_s)
    assert node.connect("early", **options).connack.present
    node.pass_time(3)
    assert not node.connect("late", **options).connack.present


def test_an_early_death_costs_a_job_no_attempt() -> None:
    world = jobs.World("a", "b")
    world.worker("b")
    jobs.fill(world, world.client("a"), 1)
    world.run(0.5)
    other = world.worker("a")
    delay_grace(world["a"], 1)
    world.crash("b")
    world.bury("b")
    world.run(5, 0.25)
    (call,) = jobs.calls(other)
    assert jobs.attempt_of(call) == 1
