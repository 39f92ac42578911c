"""A running release of the last version has no volumes. It keeps its data, however the new chart reaches it."""

from __future__ import annotations

import os
import signal
import subprocess
from pathlib import Path
from typing import Any, Final

import pytest

from tests.helm.charts import CHART, RELEASE, WITH_VOLUMES, WITHOUT_VOLUMES, earlier_chart
from tests.helm.kubernetes import traffic
from tests.helm.kubernetes.release import (
    FULL,
    MANUAL,
    VOTERS,
    Release,
    helm3,
    image,
    own_cluster_only,
)
from tests.helm.kubernetes.retained_event import retain, retained
from wampha import __version__

pytestmark = pytest.mark.long("make test-kubernetes")

OWN_CERTIFICATE: Final = {"peerTls": {"existingSecret": "node-tls"}}


def pods_and_file(release: Release) -> tuple[set[str], dict[str, str]]:
    return release.uids(), release.get("secret", f"{FULL}-node-config")["data"]


def check_upgraded(release: Release) -> None:
    release.settle("upgraded")
    assert {node["version"] for node in release.status()["nodes"]} == {__version__}
    assert retained(release) == "saved" and not release.errors()


def add_volumes(release: Release, values: dict[str, Any]) -> None:
    """Follow the guide's steps."""
    release.kubectl("delete", "statefulset", FULL, "--cascade=orphan")
    assert "ACTION REQUIRED" in release.apply(values | WITH_VOLUMES, wait=False)
    for name in VOTERS:
        release.kubectl("delete", "pod", name)
        release.kubectl("wait", "--for=create", "--timeout=1m", f"pod/{name}")
        release.kubectl("wait", "--for=condition=Ready", "--timeout=5m", f"pod/{name}")
    release.settle("the voters have volumes")


def test_helm_upgrade_loses_nothing_and_volumes_are_added_afterwards(release: Release) -> None:
    values = traffic.values()
    release.apply(values | WITHOUT_VOLUMES | image("-earlier"), earlier_chart(release.directory))
    release.settle("the last release is installed")
    retain(release, "saved")
    with traffic.running(release):
        before = pods_and_file(release)
        for helm in ("helm", helm3()):
            assert "Upgrade with persistence.enabled=false" in release.refusal(values, helm=helm)
        assert pods_and_file(release) == before
        tag = f"--set=image.tag={image()['image']['tag']}"
        release.output("helm", "upgrade", RELEASE, CHART, "--reuse-values", tag, "--wait")
        check_upgraded(release)
        add_volumes(release, values)
    release.kill_all_pods()
    assert retained(release) == "saved"


def template_and_apply(
    release: Release, values: dict[str, Any], chart: Path = CHART
) -> subprocess.CompletedProcess[bytes]:
    manifest = release.output("helm", "template", "--no-hooks", *release.arguments(values, chart))
    return release.run("kubectl", "apply", "--filename=-", given=manifest)


def create_certificate(release: Release) -> None:
    """Run the guide's commands for the Secret of `OWN_CERTIFICATE`."""
    starts = ("$ wampha certs --node tls/ nodes", "$ kubectl create secret generic node-tls")
    release.shell("\n".join(line.removeprefix("$ ") for line in MANUAL.splitlines() if line.startswith(starts)))


def restart_container(release: Release, pod: str) -> None:
    """Let Kubernetes update a pod's files, and then kill its process."""

    def container() -> Any:
        return release.pods()[pod]["status"]["containerStatuses"][0]

    release.kubectl("annotate", "pod", pod, "updated=true")  # the kubelet then reads the Secret at once
    release.until(lambda: "changed: log.level" in release.kubectl("logs", pod), f"{pod} has the new file")
    os.kill(release.process_of(pod), signal.SIGKILL)
    release.until(lambda: container()["restartCount"] and container()["ready"], f"{pod} has restarted")


@own_cluster_only
def test_helm_template_with_kubectl_apply_loses_nothing(release: Release) -> None:
    values = OWN_CERTIFICATE
    create_certificate(release)
    template_and_apply(
        release, values | WITHOUT_VOLUMES | image("-earlier"), earlier_chart(release.directory)
    ).check_returncode()
    release.settle("the last release is installed")
    retain(release, "saved")
    refused = release.run("helm", "template", *release.arguments(values))
    assert refused.returncode and not refused.stdout and b"persistence.enabled=false" in refused.stderr

    template_and_apply(release, values | WITHOUT_VOLUMES).check_returncode()
    release.documented("rollout status")
    check_upgraded(release)

    half_applied = template_and_apply(release, values | WITH_VOLUMES | {"config": {"log": {"level": "debug"}}})
    assert b"node-config configured" in half_applied.stdout and b"Forbidden" in half_applied.stderr
    for pod in VOTERS:
        restart_container(release, pod)
        release.until(lambda pod=pod: release.status(pod).get("leader"), "it has rejoined")
    release.settle("each container has restarted")
    assert retained(release) == "saved"
