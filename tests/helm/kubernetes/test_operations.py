"""Upgrades, wrong configurations, drains and failures, while clients keep working."""

from __future__ import annotations

import asyncio
import json
import os
import signal
import socket
import subprocess
from collections.abc import Callable, Iterator
from contextlib import AsyncExitStack, ExitStack, contextmanager
from itertools import cycle
from pathlib import Path
from typing import Any, Final

import pytest
import yaml

from tests.helm.charts import CHART, PRODUCTION, RELEASE, WITH_VOLUMES, WITHOUT_VOLUMES, earlier_chart, merged
from tests.helm.kubernetes import majority, traffic
from tests.helm.kubernetes.release import (
    FULL,
    SCRIPTS,
    VOTERS,
    Release,
    helm3,
    image,
    own_cluster_only,
    realm,
)
from tests.support.wampclient import EVENT, Session
from wampha_client.asyncio import Client

pytestmark = pytest.mark.long("make test-kubernetes")

APART: Final = {"topologySpread": {"host": "DoNotSchedule"}}


def starts(release: Release) -> int:
    """Count the voters' pods that Kubernetes has placed so far."""
    events = release.get("events", "--field-selector=reason=Scheduled")["items"]
    return len({each["involvedObject"]["uid"] for each in events if each["involvedObject"]["name"] in VOTERS})


@contextmanager
def powered_off(machine: str) -> Iterator[None]:
    subprocess.run([SCRIPTS / "node.sh", "off", machine.removeprefix("node")], check=True)
    try:
        yield
    finally:
        subprocess.run([SCRIPTS / "node.sh", "on", machine.removeprefix("node")], check=True)


@contextmanager
def out_of_service(release: Release, machine: str) -> Iterator[None]:
    """Cut a machine's power and taint it during the block, as the guide says."""
    try:
        with powered_off(machine):
            release.documented("out-of-service=", MACHINE=machine)
            yield
    finally:
        release.documented("out-of-service-", MACHINE=machine)


def in_memory(_: Path) -> dict[str, Any]:
    return {**traffic.values(), **WITHOUT_VOLUMES}


def in_production(chart: Path) -> dict[str, Any]:
    """Return the production values of this chart, with the role of the tests' clients."""
    auth = {"anonymous": {"enabled": True}, "ticket": {"principals": {"backend": {"role": "anonymous"}}}}
    own = merged(traffic.values(), {"listeners": {"wamp": {"auth": auth}}})
    return merged(yaml.safe_load((chart / PRODUCTION.name).read_text()), own)


@pytest.mark.parametrize("values_for", [in_memory, pytest.param(in_production, marks=own_cluster_only)])
def test_upgrade_from_the_last_release_and_rollback(
    release: Release, values_for: Callable[[Path], dict[str, Any]]
) -> None:
    earlier = earlier_chart(release.directory)
    values = values_for(CHART)
    release.put("secret generic", "tickets", {"backend": b"the ticket of the backend"})
    release.apply({**values_for(earlier), **image("-earlier")}, earlier)
    release.settle("the last release is installed")
    with traffic.running(release):
        release.apply(values)
        release.settle("upgraded")
        assert [node["machine"] for node in release.status()["nodes"]] == release.machines()
        release.apply(values)
        release.output("helm", "test", RELEASE)
        assert starts(release) == 2 * len(VOTERS) and not release.errors()
        release.output("helm", "rollback", RELEASE, "1", "--wait")
        release.settle("rolled back")
        assert starts(release) == 3 * len(VOTERS) and not release.errors()


@own_cluster_only
def test_five_rolling_restarts_with_the_production_values_keep_a_majority(release: Release) -> None:
    """No client is connected, so the pods stop at once, and DNS has the least time to forget their addresses."""
    release.put("secret generic", "tickets", {"backend": b"the ticket of the backend"})
    files = (f"--values={PRODUCTION}", "--values=-")
    release.output("helm", "install", RELEASE, CHART, "--wait", *files, given=json.dumps(image()).encode())
    release.settle("installed")
    release.output("helm", "test", RELEASE)
    with majority.kept(release):
        for number in range(1, 6):
            before = release.uids()
            release.kubectl("rollout", "restart", f"statefulset/{FULL}")
            release.documented("rollout status")
            assert not before & release.uids() and not release.errors()
            release.report(f"restart {number} is complete")
        release.settle("all is well")


def test_a_wrong_configuration_reaches_no_pod(release: Release) -> None:
    missing = traffic.values()
    missing["listeners"]["wamp"]["auth"]["ticket"]["principals"]["shop"]["ticket"] = {"file": "/etc/wampha-secrets/a/b"}
    no_key = {**traffic.values(), "secrets": {"env": {"SHOP": {"secret": "tickets", "key": "shop"}}}}
    no_key["listeners"]["wamp"]["auth"]["ticket"]["principals"]["shop"]["ticket"] = {"env": "SHOP"}
    release.put("secret generic", "tickets", {"other": b"a long ticket"})
    wrong = {
        "'com.example.#' is not a valid URI": traffic.values("com.example.#"),
        "permissions[2]": traffic.values("com.twice", "com.twice"),
        "/etc/wampha-secrets/a/b cannot be read": missing,
        "the environment variable SHOP is not set": no_key,
    }
    assert "a/b cannot be read" in release.refusal(missing) and not release.pods()
    release.output("helm", "uninstall", RELEASE)
    release.apply(traffic.values())
    before = release.uids(), release.get("secret", f"{FULL}-node-config")["data"]
    with traffic.running(release):
        for helm, (words, values) in zip(("helm", helm3()) * 2, wrong.items(), strict=True):
            assert words in release.refusal(values, *["--atomic"] * (words[0] == "'"), helm=helm)
            release.report(f"{helm} refused: {words}")
        assert b"is not a valid URI" in release.documented("logs --tail")
    assert (release.uids(), release.get("secret", f"{FULL}-node-config")["data"]) == before
    for outcome, values in (("Failed", traffic.values("other.#")), ("Complete", traffic.values())):
        arguments = release.arguments(values | WITH_VOLUMES)
        check = release.output("helm", "template", *arguments, "--show-only=templates/check.yaml")
        release.documented("delete job")
        release.kubectl("apply", "--filename=-", given=check)
        release.documented("wait job", **{"--for=condition=Complete": f"--for=condition={outcome}"})


@own_cluster_only
def test_drains_and_a_power_failure_leave_the_voters_apart(release: Release) -> None:
    release.apply({**traffic.values(), **APART})
    release.settle("installed")
    machines = release.machines()
    assert len(set(machines)) == len(VOTERS)
    with traffic.running(release) as clients:
        sessions = clients.session_ids()
        for machine in machines:
            try:
                release.documented("drain", MACHINE=machine)
                release.until(lambda: release.get("pods", "--field-selector=spec.nodeName=")["items"], "a voter waits")
                other = next(each for each in machines if each != machine)
                options = "--ignore-daemonsets", "--delete-emptydir-data", "--dry-run=server", "--timeout=2s"
                assert b"disruption budget" in release.run("kubectl", "drain", other, *options).stderr
            finally:
                release.documented("uncordon", MACHINE=machine)
            release.documented("rollout status")
            release.settle(f"{machine} is back")
            assert release.machines() == machines
        assert sessions and clients.session_ids() == sessions
        failed = machines[VOTERS.index(release.status()["leader"])]
        with clients.repeating_calls():
            with out_of_service(release, failed):
                release.until(lambda: failed not in release.machines(), f"the leader's {failed} is off, and has no pod")
            release.documented("rollout status")
            release.settle(f"{failed} is repaired")
            with powered_off(machines[1]):
                release.until(lambda: "node_absent" in str(release.status().get("problems")), f"{machines[1]} is off")
            release.settle("its voter has rejoined by itself")
    assert release.machines() == machines


def idle_subscriber(release: Release, pod: str) -> Session:
    """Return a session that the Service's cluster address has led to this pod."""
    address = release.get("service", FULL)["spec"]["clusterIP"], 8080

    def attempt() -> Session | None:
        session = Session(0, connected=socket.create_connection(address, 10))
        if session.welcome["authextra"]["x_cb_node"] != pod:
            session.close()
            return None
        session.subscribe("news")
        return session

    return release.until(attempt, f"a subscriber is at {pod}")


async def call_through_a_power_failure(release: Release, url: str, pod: str, machine: str) -> None:
    """Call 60 backends right after the pod's machine has lost power. The Service still leads to that pod."""
    backends = {f"orders.at{number}": Client([url], realm="realm1") for number in range(60)}
    async with AsyncExitStack() as stack:
        for procedure, backend in backends.items():
            await stack.enter_async_context(backend)
            await backend.register(procedure, lambda _: "done").ready()
        survivors = [each for each in backends.values() if (await each.ready()).node != pod]
        assert 0 < len(survivors) < len(backends)
        with ExitStack() as outage:
            await asyncio.to_thread(outage.enter_context, powered_off(machine))
            release.report(f"{machine} is off, with {len(backends) - len(survivors)} backends")
            calls = [caller.call(procedure) for caller, procedure in zip(cycle(survivors), backends)]
            answers = await asyncio.gather(*calls, return_exceptions=True)
            release.report(f"{answers.count('done')} of {len(backends)} calls succeeded")
    assert answers == ["done"] * len(backends)


@own_cluster_only
def test_a_power_failure_fails_no_repeatable_call(release: Release) -> None:
    shop = realm("*", session_details="crossbar", procedures=[{"uri": "orders.*", "repeatable": True}])
    release.apply({**APART, "config": {"realms": [shop]}})
    for role in ("follower", "leader"):
        release.settle(f"ready for the failure of a {role}")
        leader = release.status()["leader"]
        name = leader if role == "leader" else next(each for each in VOTERS if each != leader)
        pod = release.pods()[name]
        host, port = next(each for each in release.addresses() if each[0] != pod["status"]["hostIP"])
        asyncio.run(call_through_a_power_failure(release, f"ws://{host}:{port}/ws", name, pod["spec"]["nodeName"]))
    release.settle("all machines are back")


@own_cluster_only
def test_the_service_leaves_a_client_without_pings_on_a_dead_machine(release: Release) -> None:
    def is_in_service() -> bool:
        (endpoints,) = release.get("endpointslices", f"--selector=kubernetes.io/service-name={FULL}")["items"]
        return any(each["nodeName"] == machine and each["conditions"]["ready"] for each in endpoints["endpoints"])

    release.apply({**APART, "config": {"realms": [realm("*", session_details="crossbar")]}})
    machine = release.machines()[1]
    with idle_subscriber(release, VOTERS[1]) as subscriber:
        with powered_off(machine):
            release.report(f"{machine} is off")
            release.until(lambda: not is_in_service(), "the Service has dropped its pod")
            with pytest.raises(TimeoutError):
                subscriber.next(EVENT, timeout_s=60)
        release.settle(f"{machine} is back")
        with pytest.raises(TimeoutError):
            subscriber.next(EVENT)
        release.report("the subscriber still has its dead connection")


@own_cluster_only
def test_by_default_a_drain_joins_two_voters_and_the_taint_ends_their_failure(release: Release) -> None:
    def problems() -> str:
        return str(release.status(survivor).get("problems"))

    release.apply(WITHOUT_VOLUMES)  # a local volume would tie each voter to its machine
    drained = release.machines()[0]
    try:
        release.documented("drain", MACHINE=drained)
    finally:
        release.documented("uncordon", MACHINE=drained)
    release.documented("rollout status")
    machines = release.machines()
    (survivor,) = [name for name, machine in zip(VOTERS, machines, strict=True) if machine != machines[0]]
    release.until(lambda: f"{machines[0]} runs 2 of 3 voters" in problems(), "the status names the machine")
    with out_of_service(release, machines[0]):
        release.until(lambda: "no_quorum" in problems(), "the cluster has stopped")
        release.until(lambda: machines[0] not in release.machines(), "the pods are released")
        release.documented("rollout status")
        release.session().close()
        release.report("the cluster serves again")
    release.kubectl("wait", "--for=condition=Ready", "--timeout=5m", f"node/{machines[0]}")
    release.until(lambda: not release.get("node", machines[0])["spec"].get("taints"), "the machine is back")
    machines = release.machines()
    release.kubectl("delete", "pod", VOTERS[machines.index(max(machines, key=machines.count))])
    release.settle("the voters are apart")


@own_cluster_only
def test_voters_on_a_single_machine_are_healthy_and_two_of_three_are_not(release: Release) -> None:
    def has_alert() -> bool:
        path = f"--raw=/api/v1/namespaces/{release.namespace}/pods/{VOTERS[0]}:9180/proxy/metrics"
        return "\nwampha_machine_has_majority 1" in release.kubectl("get", path)

    release.kubectl("label", "node", "node1", "--overwrite", f"pool={release.namespace}")
    release.apply({"nodeSelector": {"pool": release.namespace}, **APART, **WITHOUT_VOLUMES}, helm=helm3())
    release.settle("installed on one machine")
    assert "note: the machine node1 runs 3 of 3 voters" in release.documented("wampha status").decode()
    release.until(has_alert, "the metric is set")
    release.kubectl("label", "node", "node2", "--overwrite", f"pool={release.namespace}")
    release.kubectl("delete", "pod", VOTERS[2])
    release.until(lambda: "node1 runs 2 of 3 voters" in str(release.status().get("problems")), "that is a problem")
    release.kubectl("label", "node", "node3", "--overwrite", f"pool={release.namespace}")
    release.kubectl("rollout", "status", f"statefulset/{FULL}")
    release.kubectl("delete", "pod", VOTERS[1])
    release.settle("the voters are apart")
    release.until(lambda: not has_alert(), "the metric is cleared")


@own_cluster_only
def test_a_leader_that_hangs_is_restarted(release: Release) -> None:
    release.apply(traffic.values())
    release.settle("installed")
    leader = release.status()["leader"]
    with traffic.running(release) as clients, clients.repeating_calls():
        os.kill(release.process_of(leader), signal.SIGSTOP)
        release.until(lambda: release.pods()[leader]["status"]["containerStatuses"][0]["restartCount"], "restarted")
        release.settle("all is well")
    check_that_a_crash_is_noticed_at_once(release)


def check_that_a_crash_is_noticed_at_once(release: Release) -> None:
    def lifelines() -> int:
        return sum(link["lifeline"] for node in release.status().get("nodes", ()) for link in node["links"].values())

    def early_deaths() -> int:
        return sum(node["counters"].get("early_deaths", 0) for node in release.status().get("nodes", ()))

    release.until(lambda: lifelines() == 6, "all voters have their lifelines")
    os.kill(release.process_of(VOTERS[-1]), signal.SIGKILL)
    release.until(early_deaths, "the crash was noticed at once")
    release.settle("the crashed voter is back")


def _anonymous_step(file: Path) -> tuple[str, ...]:
    """Return the upgrade step for values that open the default anonymous login to outside clients."""
    if file.stem not in ("all-on", "gateway"):
        return ()
    login = "listeners.wamp.auth.anonymous"
    return (f"--set={login}.enabled=true,{login}.role=anonymous",)


def test_the_values_of_the_last_release_pass_the_api_server_and_the_check(release: Release) -> None:
    for file in sorted((earlier_chart(release.directory) / "ci").glob("*.yaml")):
        values = "--values", file, "--set=persistence.enabled=true", *_anonymous_step(file)
        objects = yaml.safe_load_all(release.output("helm", "template", RELEASE, CHART, *values))
        custom = ("cert-manager.io", "monitoring.coreos.com", "gateway.networking.k8s.io")
        known = [
            each for each in objects if each and each["kind"] != "Pod" and not each["apiVersion"].startswith(custom)
        ]
        text = yaml.safe_dump_all(known).encode()
        release.kubectl("create", "--dry-run=server", "--warnings-as-errors", "--filename=-", given=text)
        here = {"image": {**image()["image"], "digest": ""}, "affinity": None, "nodeSelector": None}
        options = *values, "--values=-", "--show-only=templates/check.yaml"
        check = release.output("helm", "template", RELEASE, CHART, *options, given=json.dumps(here).encode())
        release.kubectl("apply", "--filename=-", given=check)
        release.documented("wait job")
        release.documented("delete job")
        release.kubectl("delete", "secret", "--selector=app.kubernetes.io/component=check")
