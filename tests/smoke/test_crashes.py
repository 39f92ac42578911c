"""Three real nodes keep serving when one is killed."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from tests.support.nodes import START_S, Cluster, NodeProcess, eventually
from tests.support.wampclient import CALL, EVENT, INVOCATION, AnsweredError


def history(node: NodeProcess, topic: str) -> list[list[Any]]:
    """Return the arguments of a topic's stored events."""
    node.wait_until_serving()
    with node.session() as session:
        events = session.call("wamp.subscription.get_events", [session.subscribe(topic)])[0]
    return [event["args"] for event in events]


def test_publishing_continues_when_the_leader_dies(fresh_cluster: Callable[[], Cluster]) -> None:
    cluster = fresh_cluster().start()
    leader = cluster.leader()
    here, there = (node for node in cluster if node is not leader)
    topic = "history.numbers"
    expected = [[number] for number in range(20)]
    with here.session() as publisher, there.session() as subscriber:
        subscriber.subscribe(topic)
        publisher.publish(topic, expected[0])
        leader.kill()
        for arguments in expected[1:]:
            publisher.publish(topic, arguments, retain=True)
        assert [subscriber.next(EVENT)[4] for _ in expected] == expected
        subscriber.synchronize()
        assert not subscriber.inbox
    assert history(there, topic) == expected
    eventually(lambda: len(there.status()["members"]) == 2, START_S, "the leader is declared dead")
    assert history(here, topic) == expected


@pytest.mark.parametrize("repeatable", [True, False])
def test_calls_to_a_callee_on_a_killed_node(fresh_cluster: Callable[[], Cluster], repeatable: bool) -> None:
    cluster = fresh_cluster().start()
    with cluster["a"].session() as first, cluster["b"].session() as caller, cluster["c"].session() as second:
        for callee in (first, second):
            callee.register("p", invoke="first", _repeatable=repeatable)
        request = caller.start(CALL, {}, "p", ["mine"])
        first.next(INVOCATION)
        cluster["a"].kill()
        if repeatable:
            assert second.answer_invocation(timeout_s=START_S)[4] == ["mine"]
            assert caller.answer(request)[3] == ["mine"]
        else:
            with pytest.raises(AnsweredError) as ended:
                caller.answer(request, START_S)
            assert (ended.value.uri, ended.value.message[6]) == ("wamp.error.canceled", {"outcome": "unknown"})
        request = caller.start(CALL, {}, "p", ["next"])  # the dead callee may still be in the table
        assert second.answer_invocation(timeout_s=START_S)[4] == ["next"]
        assert caller.answer(request)[3] == ["next"]


def test_restarted_node_serves_again(
    fresh_cluster: Callable[[], Cluster], tmp_path_factory: pytest.TempPathFactory
) -> None:
    run_dir = tmp_path_factory.mktemp("run")  # short enough for the admin socket
    cluster = fresh_cluster()
    cluster["a"].settings["node"].update(run_dir=str(run_dir), data_dir=None)  # so it loses its vote
    cluster.start()
    cluster["a"].kill()
    cluster["a"].launch().wait_until_serving()
    with cluster["a"].session() as subscriber, cluster["b"].session() as publisher:
        subscriber.subscribe("test.topic")
        publisher.publish("test.topic", ["welcome back"])
        assert subscriber.next(EVENT)[4] == ["welcome back"]
    cluster["a"].wait_for_log("votes again")
    incarnations = (run_dir / "a.incarnations").read_text().split()
    assert len(incarnations) == len(set(incarnations)) == 2
