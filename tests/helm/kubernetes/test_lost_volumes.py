"""The guide's steps for lost volumes, with the production values. The voters wait for the last copy of the data."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

import pytest

from tests.helm.charts import RELEASE, production_values
from tests.helm.kubernetes.release import VOTERS, Release, own_cluster_only
from tests.helm.kubernetes.retained_event import retain, retained

pytestmark = [pytest.mark.long("make test-kubernetes"), own_cluster_only]

EMPTIED, LAST_COPY = VOTERS[:2], VOTERS[2]
# Longer than the wait without `require_intact_majority`, and than the startup and liveness probes together.
PATIENCE_S: Final = 100


def install(release: Release, *, wait: bool = True) -> None:
    release.put("secret generic", "tickets", {"backend": b"the ticket of the backend"})
    anonymous = {"enabled": True, "role": "backend"}  # for the test's own sessions
    release.apply(production_values({"listeners": {"wamp": {"auth": {"anonymous": anonymous}}}}), wait=wait)


def problems(release: Release, pod: str) -> set[str]:
    return {each["kind"] for each in release.status(pod).get("problems", ())}


def volume_of(release: Release, pod: str) -> str:
    return str(release.get("pvc", f"wampha-data-{pod}")["spec"].get("volumeName"))


def replace_volumes(release: Release, *pods: str) -> None:
    """Give each pod an empty volume by the guide's commands."""
    before = {volume_of(release, pod) for pod in pods}
    for pod in pods:
        release.documented("delete pvc", **{f"wampha-data-{VOTERS[0]}": f"wampha-data-{pod}"})
    for pod in pods:
        release.documented(f"delete pod {VOTERS[0]}", **{VOTERS[0]: pod})
    for pod in pods:
        release.until(lambda pod=pod: release.status(pod), f"{pod} runs again")
    assert not before & {volume_of(release, pod) for pod in pods}


@contextmanager
def cordoned(release: Release, machine: str) -> Iterator[None]:
    release.kubectl("cordon", machine)
    try:
        yield
    finally:
        release.documented("uncordon", MACHINE=machine)


@contextmanager
def last_copy_absent(release: Release) -> Iterator[None]:
    """Keep the last voter's pod `Pending` during the block. Before the block, empty the volumes of the other two."""
    with cordoned(release, release.machines()[-1]):
        release.kubectl("delete", "pod", LAST_COPY)
        replace_volumes(release, *EMPTIED)
        wait_until_awaited(release, LAST_COPY)
        yield


def wait_until_awaited(release: Release, missing: str) -> None:
    """Wait until each of the other pods names the missing one."""
    for pod in sorted(set(VOTERS) - {missing}):
        release.until(lambda pod=pod: "last_copy_awaited" in problems(release, pod), f"{pod} waits")
        release.until(lambda pod=pod: f"waiting for {missing}" in release.kubectl("logs", pod), "its log says why")


def clear_the_report(release: Release) -> None:
    """Wait until each pod reports a possible loss and nothing else, and then clear that."""
    for pod in VOTERS:
        release.until(lambda pod=pod: problems(release, pod) == {"data_may_be_lost"}, f"{pod} reports a possible loss")
    release.kubectl("exec", VOTERS[0], "--", "wampha", "accept-loss")
    release.settle("the report is cleared")


def test_a_first_start_waits_for_all_voters_and_one_lost_volume_loses_nothing(release: Release) -> None:
    with cordoned(release, "node3"):
        install(release, wait=False)
        release.until(lambda: release.machines().count("") == 1, "two pods have a machine")
        wait_until_awaited(release, VOTERS[release.machines().index("")])
    release.settle("the third pod has started")
    release.output("helm", "test", RELEASE)
    retain(release, "saved")
    replace_volumes(release, VOTERS[0])
    release.settle("the volume is replaced")
    release.output("helm", "test", RELEASE)  # DNS may still return the pod's former address
    assert retained(release) == "saved"
    assert not release.errors()


def test_two_empty_voters_wait_until_the_last_copy_returns(release: Release) -> None:
    install(release)
    retain(release, "saved")
    with last_copy_absent(release):
        pods = release.uids()
        time.sleep(PATIENCE_S)
        for name in EMPTIED:
            (container,) = release.pods()[name]["status"]["containerStatuses"]
            assert (container["started"], container["ready"], container["restartCount"]) == (True, False, 0)
        assert release.uids() == pods
        print(release.run("kubectl", "exec", VOTERS[0], "--", "wampha", "status").stdout.decode())
    clear_the_report(release)  # no voter can know that the last copy had every event
    assert retained(release) == "saved"


def test_the_step_of_the_guide_ends_the_wait(release: Release) -> None:
    install(release)
    retain(release, "saved")
    with last_copy_absent(release):
        print(release.documented(f"accept-loss {LAST_COPY}").decode())
        release.kubectl("wait", "--for=condition=Ready", "--timeout=2m", *(f"pod/{name}" for name in EMPTIED))
        release.report("the two pods are ready")
        with pytest.raises(TimeoutError):
            retained(release)
        retain(release, "later")
    replace_volumes(release, LAST_COPY)
    clear_the_report(release)
    assert retained(release) == "later"
