"""A real node stops as planned. Its clients are drained or move, and its jobs continue."""

from __future__ import annotations

import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

from tests.chaos.followers import AUTH, Followers
from tests.support.mqtt_cluster import wait_until_ready
from tests.support.nodes import POLL_S, START_S, Cluster
from tests.support.wampclient import CALL, ERROR, INVOCATION, YIELD

QUEUE: Final = {"name": "work", "uri": "jobs.work", "call": "work.do", "timeout_s": 600, "retry_s": 5}


def test_a_stopped_node_drains_its_clients_and_the_others_continue(fresh_cluster: Callable[[], Cluster]) -> None:
    cluster = fresh_cluster().start()
    with cluster["a"].session() as leaving, cluster["b"].session() as one, cluster["c"].session() as two:
        leaving.register("test.procedure")
        cluster["a"].ask_to_end()
        assert leaving.is_sent_away()
        leaving.close()
        cluster["a"].wait_for_end()
        two.register("test.procedure")
        request = one.start(CALL, {}, "test.procedure", ["still here"])
        two.answer_invocation()
        assert one.answer(request)[3:] == [["still here"]]


def test_a_session_moves_with_its_subscription_and_procedure(
    fresh_cluster: Callable[[], Cluster], tmp_path: Path
) -> None:
    cluster = fresh_cluster()
    for node in cluster:
        node.settings["listeners"][0]["auth"] = AUTH
    cluster.start()
    urls = [cluster["a"].url, cluster["b"].url]
    libraries = {"asyncio": [urls], "twisted": [urls]}
    with (
        Followers(tmp_path / "clients", libraries, {"news": "exact"}, registers=True, heartbeat_s=60) as clients,
        cluster["c"].session() as other,
    ):
        clients.wait_until_live()
        clients.command("show_session")
        clients.wait_for("session")

        cluster["a"].ask_to_end()
        published = 0
        deadline = time.monotonic() + START_S
        while cluster["a"].running():
            assert time.monotonic() < deadline, f"the node does not stop:\n{cluster['a'].log()}"
            other.publish("news", ["other", published])
            published += 1
            time.sleep(POLL_S)

        clients.wait_for("event", published, topic="news")
        clients.command("show_session")
        clients.wait_for("session", 2)
        for name in clients.names:
            (_, old_id, old_url), (_, new_id, new_url) = clients.records(name, "session")
            assert [old_url, new_url] == urls
            assert new_id == old_id
            assert [event[3] for event in clients.records(f"{name}@news", "event")] == list(range(published))
            assert other.call(f"test.{name}") == [[name]]
            assert clients.records(name, "error") == []


def test_a_rolling_restart_keeps_the_running_job_and_the_attempts(fresh_cluster: Callable[[], Cluster]) -> None:
    cluster = fresh_cluster()
    for node in cluster:
        node.settings["realms"][0]["queues"] = [QUEUE]
    queues = (last := cluster["c"]).settings["realms"][0].pop("queues")  # so that another node dispatches
    cluster.start()
    last.stop()
    last.settings["realms"][0]["queues"] = queues
    wait_until_ready(last.launch())
    with last.session() as worker:
        worker.register("work.do")
        worker.publish("jobs.work", ["long"])
        long = worker.next(INVOCATION)[1]
        failing = worker.publish("jobs.work", ["failing"])
        worker.connection.send([ERROR, INVOCATION, worker.next(INVOCATION)[1], {}, "app.broken"])
        for name in "ab":
            cluster[name].stop()
            wait_until_ready(cluster[name].launch())
        _, _, _, _, (job, _), *_ = worker.next(INVOCATION, timeout_s=START_S)
        assert (job["id"], job["attempt"]) == (failing, 2)
        worker.connection.send([YIELD, long, {}])
        short = worker.publish("jobs.work", ["short"])
        job, value = worker.answer_invocation()[4]
        assert (job["id"], value) == (short, "short")
