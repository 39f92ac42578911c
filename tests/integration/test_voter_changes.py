"""An operator changes the voters of real nodes by reloads, while clients stay connected (protocol rules 90-97)."""

from __future__ import annotations

import sys
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.endurance.traffic import Traffic
from tests.endurance.watches.stored import BESIDE_VOTERS
from tests.integration.voters import Operator
from tests.support import warm
from tests.support.nodes import START_S, eventually

THREE, FIVE = tuple("abc"), tuple("abcde")


@contextmanager
def under_load(nodes):
    """Run a client on each node during the block. No client may lose its session, an event or a call."""
    with Traffic(nodes, BESIDE_VOTERS) as traffic:
        yield traffic
    assert traffic.violations == []


@pytest.fixture
def operator(fresh_cluster):
    return Operator(fresh_cluster(), election_timeout_s=1.0)


def problem(operator):
    """Return the report of an unfinished change, or an empty string."""
    reported = [each for node in operator.running() for each in node.status()["problems"]]
    return "".join(each["message"] for each in reported if each["kind"] == "voters_changing")


def wait_for_problem(operator, text):
    eventually(lambda: text in problem(operator), START_S, text, lambda: problem(operator), poll_s=0.2)


def last_event(node):
    with node.session() as session:
        (events,) = session.call("wamp.subscription.get_events", [session.subscribe(*BESIDE_VOTERS.topics), 1])
        return events[0]["args"]


def test_three_to_five_to_three(operator):
    with under_load(list(operator.cluster.start())):
        operator.change(FIVE)
        operator.change(THREE)


def test_a_dead_voter_is_replaced_by_a_node_whose_name_sorts_first(operator):
    cluster = operator.cluster.start()
    cluster["b"].kill()
    with under_load([cluster["a"], cluster["c"]]):
        operator.change(("0", "a", "c"))
    cluster["a"].kill()
    with under_load([cluster["0"], cluster["c"]]) as traffic:
        assert traffic.acknowledged(), "no event without two of the first three voters"


def test_a_running_observer_replaces_the_leader_and_stores_the_data(operator):
    observer = operator.add("o")
    cluster = operator.cluster.start()
    leader = cluster.leader()
    staying = [name for name in THREE if name != leader.name]
    with under_load(list(cluster)):
        operator.begin((*staying, "o"))
        operator.wait((*staying, "o"))
    assert (leader.status()["role"], observer.status()["role"]) == ("observer", "voter")
    expected = last_event(observer)
    leader.stop()
    for name in (staying[0], "o"):
        cluster[name].stop()
    cluster[staying[1]].kill()
    for name in ("o", staying[0]):
        cluster[name].launch()
    observer.wait_until_serving()
    assert last_event(observer) == expected
    assert "waiting up to" not in observer.log()


def test_the_change_continues_after_a_death_and_after_a_stop_of_all_nodes(operator):
    cluster = operator.cluster.start()
    with under_load([cluster["a"], cluster["b"]]):
        for name in FIVE:
            operator.configure(name, FIVE)
        wait_for_problem(operator, "start d, e with that list")
        operator.begin(FIVE)
        cluster["a"].wait_for_log("the voters are now a, b, c, d$")
        cluster["c"].kill()
    expected = last_event(cluster["a"])
    cluster["a"].stop()
    for node in operator.running():
        node.kill()
    cluster.start()
    operator.wait(FIVE)
    assert last_event(cluster["e"]) == expected


def test_bad_lists_change_nothing_and_get_advice(operator):
    cluster = operator.cluster.start()
    for voters in (("a",), ("a", "d", "e")):
        operator.configure("a", voters)
    assert cluster["a"].log().count("would lose its majority, because too few voters are in both lists") == 2
    assert problem(operator) == ""
    operator.configure("a", FIVE)
    operator.configure("b", ("a", "b", "d"))
    wait_for_problem(operator, "with that list too; otherwise correct the list on")
    assert [node.status()["voters"] for node in operator.running()] == [list(THREE)] * 3
    operator.change(THREE)


def test_nodes_with_certificates(operator):
    cluster = operator.cluster
    folder = cluster["a"].log_path.parent
    warm.run([str(Path(sys.executable).with_name("wampha")), "certs", "--node", str(folder), *THREE, "0"], START_S)
    for name in (*THREE, "0"):
        files = {"certificate": f"{name}.pem", "key": f"{name}.key", "ca": "node-ca.pem"}
        operator.add(name).settings["cluster"]["tls"] = files
    new = cluster.nodes.pop("0")
    cluster.start()
    cluster.nodes["0"] = new
    with under_load([cluster["a"], cluster["b"]]):
        operator.change(("0", "a", "b"))
