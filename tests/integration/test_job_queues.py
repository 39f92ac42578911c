"""Job queues on real nodes: all kinds of publishers, Autobahn workers, and an operator's tools."""

from __future__ import annotations

import asyncio
import json
import shutil
import subprocess
import time
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from tests.chaos.proxy import running
from tests.endurance.watches.job_workers import JAVASCRIPT, PYTHON, QUEUE, Worker, connect, finished, prepare
from tests.integration.dashboard import HOSTILE
from tests.integration.growing import reload as reload_cluster
from tests.integration.growing import start_others
from tests.support import mqtt
from tests.support.commands import Commands, commands
from tests.support.nodes import ALL_RIGHTS, REALM, START_S, Cluster, NodeProcess, eventually
from tests.support.ports import free_ports
from tests.support.proxies import BreakingLine
from tests.support.wampclient import ERROR, INVOCATION, YIELD, Session
from tests.support.web import ask

pytestmark = pytest.mark.integration

MAIL = {"name": "mail", "uri": "jobs.mail", "call": "mail.send", "attempts": 1, "bytes_max": 128 * 1024}
ERROR_TEXT = f"\x1b[2J\nQUEUE {HOSTILE}"
FAILED_METRIC = 'wampha_queue_failed_jobs{queue="mail",realm="realm1"}'
JS_PUBLISHER = """
import { Client } from "%s";
const client = new Client({ urls: [process.argv[1]], realm: "realm1", authid: "web", ticket: "secret" });
console.log(await client.publish("jobs.work", ["js package"]));
await client.close();
"""


class Site:
    """Nodes with a data directory, monitoring, MQTT and the HTTP bridge, and at first without queues."""

    def __init__(self, folder: Path, nodes: list[NodeProcess], wampha: Commands) -> None:
        self.folder, self.nodes, self.wampha = folder, nodes, wampha
        self.ports = dict(zip(nodes, free_ports(len(nodes)), strict=True))
        bridge = {"path": "/publish", "type": "publisher", "realm": REALM, "role": ALL_RIGHTS["name"]}
        for node, port in self.ports.items():
            prepare(node, folder)
            mqtt.accept_mqtt(node, durable_sessions=True)
            node.settings["listeners"][0]["paths"] = [{"path": "/ws", "type": "websocket"}, bridge]
            node.settings["monitoring"] = {"endpoint": f"tcp:{port}:interface=127.0.0.1", "show_clients": True}
            node.settings["realms"] = [{"name": REALM, "roles": [ALL_RIGHTS]}]

    def command(self, *arguments: str) -> Any:
        return self.wampha(*arguments, "-c", str(self.folder / f"{self.nodes[0].name}.yaml"))

    def reload(self, **realm: Any) -> None:
        for node in self.nodes:
            node.settings["realms"][0] |= realm
            (file := self.folder / f"{node.name}.yaml").write_text(json.dumps(node.settings))
            done = self.wampha("reload", "-c", str(file))
            assert done.code == 0, done.err

    def await_counts(self, queue: str, waiting: int, failed: int) -> None:
        def counts() -> list[tuple[int, int]]:
            rows = [json.loads(ask(port, f"/jobs?search={queue}").text)["jobs"][0] for port in self.ports.values()]
            return [(row["waiting"], row["failed"]) for row in rows]

        eventually(lambda: set(counts()) == {(waiting, failed)}, START_S, queue, lambda: str(counts()), poll_s=0.1)

    def fail_jobs(self, *values: Any) -> list[int]:
        """Publish jobs for the empty queue `mail`, and let them fail."""
        with self.nodes[-1].session() as session:
            session.register("mail.send")
            jobs = [session.publish("jobs.mail", [each]) for each in values]
            for _ in jobs:
                request = session.next(INVOCATION)[1]
                session.connection.send([ERROR, INVOCATION, request, {}, "mail.error.refused", [ERROR_TEXT]])
            self.await_counts("mail", 0, len(jobs))
            session.leave()
        return jobs


@pytest.fixture(scope="module")
def _site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    cluster = Cluster(folder := tmp_path_factory.mktemp("jobs"))
    with commands(folder) as wampha:
        site = Site(folder, list(cluster), wampha)
        try:
            cluster.start()
            site.reload(queues=[QUEUE, MAIL], history=[{"uri": "jobs.mail", "ordered": True}])
            yield site
        finally:
            cluster.tear_down()


@pytest.fixture
def site(_site: Site) -> Iterator[Site]:
    yield _site
    for node in _site.nodes:
        node.check_log()


def post(node: NodeProcess, value: str, key: str) -> int:
    body = json.dumps({"topic": "jobs.work", "args": [value], "options": {"key": key}}).encode()
    request = urllib.request.Request(
        f"http://127.0.0.1:{node.port}/publish", body, {"Content-Type": "application/json"}
    )
    with urllib.request.urlopen(request, timeout=START_S) as response:
        return int(json.load(response)["id"])


def finish(worker: Session) -> Any:
    """Finish the next job, and return its id and first argument."""
    _, request, _, _, (job, value, *_), *_ = worker.next(INVOCATION)
    worker.connection.send([YIELD, request, {}])
    return job["id"], value


@pytest.mark.parametrize(
    "worker", [PYTHON, pytest.param(JAVASCRIPT, marks=pytest.mark.javascript)], ids=["python", "javascript"]
)
def test_an_autobahn_worker_gets_jobs_from_wamp_mqtt_and_http(site: Site, tmp_path: Path, worker: Any) -> None:
    a, b, c = site.nodes
    with a.session(serializer="cbor") as session:
        from_wamp = session.publish("jobs.work", ["wamp"])
    from_http = post(a, "http", worker[0])
    assert post(b, "http again", worker[0]) == from_http
    with mqtt.connect(c.port, "reader", session_expiry=60) as durable, mqtt.connect(b.port) as device:
        durable.subscribe("jobs/work", options=1)
        assert device.publish("jobs/work", "mqtt", qos=1) == 0
        assert durable.message().payload == b"mqtt"
    site.await_counts("work", 3, 0)
    with ExitStack() as stack:
        stack.callback(Worker(worker, tmp_path / "finished", [c]).kill)
        site.await_counts("work", 0, 0)
    ids = {value: job for job, value in finished(tmp_path / "finished")}
    assert (ids.pop("wamp"), ids.pop("http"), list(ids)) == (from_wamp, from_http, ["mqtt"])


@pytest.mark.parametrize("package", ["python", "js"])
def test_a_package_repeats_a_job_whose_acknowledgement_was_lost(site: Site, package: str) -> None:
    async def publish(url: str) -> int:
        async with connect([url]) as client:
            return int(await client.publish("jobs.work", "python package"))

    with running(BreakingLine(site.nodes[1].port, [b"[17,"])) as line:  # PUBLISHED
        url = line.url
        script = JS_PUBLISHER % (Path(__file__).parents[2] / "clients/js/dist/node.js").as_uri()
        command = ["node", "--input-type=module", "-e", script, url]
        job = asyncio.run(publish(url)) if package == "python" else subprocess.check_output(command, timeout=START_S)
    site.await_counts("work", 1, 0)
    with site.nodes[0].session() as worker:
        worker.register("work.do", invoke="roundrobin")
        assert (finish(worker), line.accepted) == ((int(job), f"{package} package"), 2)
        site.await_counts("work", 0, 0)


def test_an_operator_sees_repeats_and_deletes_failed_jobs(site: Site) -> None:
    first, second, _ = site.fail_jobs(1, 2, 3)
    listed = site.command("jobs", "mail").out
    assert listed.splitlines()[1].split()[:5] == ["mail", REALM, "0", "-", "3"]
    assert str(first) in listed and "mail.error.refused" in listed
    assert "\x1b" not in listed and "\nQUEUE" not in listed
    metrics = ask(site.ports[site.nodes[1]], "/metrics").text
    assert FAILED_METRIC + " 3" in metrics
    assert 'wampha_store_limit_bytes{realm="realm1",store="jobs mail"} 131072' in metrics
    assert "has 3 failed job(s) in the queue mail of realm1" in site.command("status").out
    assert site.command("jobs", "mail", "--delete", str(second)).out == "Deleted 1 job(s).\n"
    assert "has no job" in site.command("jobs", "mail", "--repeat", str(second)).err
    assert site.command("jobs", "mai", "--repeat", "failed").code == 2
    assert site.command("jobs", "mail", "--repeat", "failed").out == "Repeated 2 job(s).\n"
    with site.nodes[1].session() as worker:
        worker.register("mail.send")
        assert (finish(worker), finish(worker)[1]) == ((first, 1), 3)
        site.await_counts("mail", 0, 0)
        worker.leave()


def test_a_full_queue_refuses_an_mqtt_publisher(site: Site) -> None:
    with mqtt.connect(site.nodes[0].port) as device:
        reasons = [device.publish("jobs/mail", "x" * 60_000, qos=1) for _ in range(3)]
    assert reasons == [0, 0, 0x97], "a stored job has a receiver"
    assert "has little or no room left in the queue mail" in site.command("status").out
    assert site.command("jobs", "mail", "--delete", "all").out == "Deleted 2 job(s).\n"


def test_the_check_warns_about_two_queues_on_one_topic_and_about_open_procedures(site: Site, tmp_path: Path) -> None:
    realm = {"name": REALM, "roles": [ALL_RIGHTS], "queues": [MAIL, QUEUE | {"uri": "jobs.*"}]}
    (file := tmp_path / "node.yaml").write_text(json.dumps(site.nodes[0].settings | {"realms": [realm]}))
    done = site.wampha("check", str(file))
    assert done.code == 0 and 'the queue "mail" takes some of these topics too' in done.out + done.err
    assert "can register mail.send and then read and discard jobs" in done.out + done.err


def test_a_node_with_two_workers_counts_each_job_once(fresh_node: Callable[..., Any], tmp_path: Path) -> None:
    with commands(tmp_path) as wampha:
        site = Site(tmp_path, [node := fresh_node()], wampha)
        node.settings["node"]["workers"] = 2
        del node.settings["node"]["data_dir"]
        node.settings["realms"][0]["queues"] = [MAIL]
        node.launch().wait_until_serving()
        site.fail_jobs(1)
        metrics = ask(site.ports[node], "/metrics").text
        assert FAILED_METRIC + " 1" in metrics and "wampha_jobs_failed_total 1" in metrics
        assert site.command("status").out.count("has 1 failed job(s)") == 1


def test_a_running_job_survives_the_step_from_one_node_to_three(fresh_cluster: Callable[[], Cluster]) -> None:
    cluster = fresh_cluster()
    a, _, c = cluster
    for node in cluster:
        node.settings["realms"][0]["queues"] = [QUEUE | {"timeout_s": 600}]
    section = a.settings.pop("cluster")
    a.launch().wait_until_serving()
    with a.session() as worker:
        worker.register("work.do", concurrency=1)
        jobs = [worker.publish("jobs.work", [number]) for number in range(2)]
        reload_cluster(a, section)
        start_others(cluster)
        with c.session() as session:
            jobs.append(session.publish("jobs.work", [2]))
        assert [finish(worker) for _ in jobs] == list(zip(jobs, range(3), strict=True))


def test_a_backlog_of_large_jobs_does_not_disconnect_a_worker_that_reads_late(site: Site) -> None:
    with site.nodes[0].session() as publisher:
        for _ in range(600):
            publisher.publish("jobs.work", ["x" * 60_000])
    with ExitStack() as stack:
        workers = [stack.enter_context(node.session()) for node in site.nodes[:2]]  # at least one does not dispatch
        for worker in workers:
            worker.register("work.do", invoke="roundrobin", concurrency=600)
        time.sleep(2)
        workers.pop().leave()
        assert len({finish(workers[0])[0] for _ in range(600)}) == 600
        site.await_counts("work", 0, 0)


def test_jobs_survive_a_restart_and_a_restore(fresh_node: Callable[..., Any], tmp_path: Path) -> None:
    with commands(tmp_path) as wampha:
        site = Site(tmp_path, [node := fresh_node()], wampha)
        node.settings["limits"] = {"acknowledge_on_disk": True}
        node.settings["realms"][0]["queues"] = [QUEUE, MAIL]
        node.launch().wait_until_serving()
        site.fail_jobs(1)
        assert "has 1 failed job(s)" in site.command("status").out
        done, waiting = post(node, "done", "one"), post(node, "waiting", "two")
        with node.session() as worker:
            worker.register("work.do", concurrency=1)
            assert finish(worker) == (done, "done")
            site.await_counts("work", 1, 0)
        assert site.command("backup", backup := str(tmp_path / "backup")).code == 0
        assert wampha("stored", "--file", backup, "--json").lines[0]["jobs"] == 2
        for restores in (False, True):
            node.stop()
            if restores:
                shutil.rmtree(node.settings["node"]["data_dir"])
                assert site.command("restore", backup).code == 0
            node.launch().wait_until_serving()
            assert post(node, "done again", "one") == done
            with node.session() as worker:
                worker.register("work.do")
                assert finish(worker) == (waiting, "waiting")
                site.await_counts("work", 0, 0)
            site.await_counts("mail", 0, 1)
