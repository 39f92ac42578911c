"""Back up and restore a release in a toy Kubernetes, with the commands and the pod from the chart's README.

    python -m tests.helm.backups

The toy has no `kubectl exec`, so `podman exec` runs those commands. Needs root, podman and `make container-tools`.
"""

from __future__ import annotations

import os
import re
import shlex
import signal
import subprocess
from typing import Final

import yaml

from tests.helm.charts import CHART
from tests.helm.containers import ENVIRONMENT, alone
from tests.helm.editions import of_working_tree
from tests.helm.install import FULL, VOTERS, WAIT_S, Life
from tests.helm.kube import NAMESPACE, Kubernetes
from tests.helm.release import Release
from tests.helm.store import PODS, Key
from tests.support.nodes import eventually, is_joined
from tests.support.wampclient import EVENT

README: Final = (CHART / "README.md").read_text()


def execute(kubernetes: Kubernetes, word: str, given: bytes = b"", pod: str = "") -> bytes:
    """Run the README's `kubectl exec` command that contains `word`, and return its standard output."""
    (line,) = [each for each in re.findall(r"kubectl exec ([^<>\n]*)", README) if word in each]
    before, _, command = line.partition(" -- ")
    *options, name = before.split()
    with kubernetes.network.host.inside():
        ran = subprocess.run(
            ["podman", "exec", *options, pod or name, *shlex.split(command)],
            env={**os.environ, **ENVIRONMENT},
            input=given,
            stdout=subprocess.PIPE,
            check=True,
        )
    return ran.stdout


def restore(kubernetes: Kubernetes, image: str, backup: bytes) -> None:
    (text,) = re.findall(r"```yaml\n(# restore-pod.yaml\n.*?)```", README, re.DOTALL)
    pod = yaml.safe_load(text)
    pod["spec"]["containers"][0]["image"] = image
    name = pod["metadata"]["name"]
    kubernetes.scale(FULL, 0)
    eventually(lambda: not kubernetes.pods(), WAIT_S, "the voters end")
    kubernetes.store.create(Key(*PODS, NAMESPACE, name), pod)
    eventually(lambda: name in kubernetes.ready(), WAIT_S, "the pod is ready")
    print(execute(kubernetes, "wampha restore", backup).decode(), flush=True)
    kubernetes.delete_pod(name)
    eventually(lambda: not kubernetes.pods(), WAIT_S, "the pod ends")
    kubernetes.scale(FULL, len(VOTERS))
    eventually(lambda: kubernetes.ready() >= set(VOTERS), WAIT_S, "all voters are ready")


def drill(kubernetes: Kubernetes, image: str) -> None:
    service = kubernetes.service(FULL, "wamp")
    eventually(lambda: is_joined(service.session), WAIT_S, "a session")
    with service.session() as session:
        for number in range(100):
            session.publish(f"test.large{number}", ["x" * 50_000], retain=True)
        session.publish("test.state", ["saved"], retain=True)
        backup = execute(kubernetes, "wampha backup")
        session.publish("test.state", ["later"], retain=True)
    restore(kubernetes, image, backup)
    eventually(lambda: is_joined(service.session), WAIT_S, "a session")
    with service.session() as session:
        session.subscribe("test.state", get_retained=True)
        assert session.next(EVENT)[4] == ["saved"]
    eventually(lambda: kubernetes.status(VOTERS[0])["problems"], WAIT_S, "the report of the previous journals")
    print(*kubernetes.status(VOTERS[0])["problems"], sep="\n")
    for name in VOTERS:
        execute(kubernetes, "journal.unused", pod=name)
    eventually(lambda: not kubernetes.status(VOTERS[0])["problems"], WAIT_S, "no problem is left")
    print("The cluster serves the backup's data, and reports no problem.")


def main() -> None:
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the pods are stopped
    with alone():
        edition = of_working_tree()
        with Kubernetes() as kubernetes, Release(kubernetes) as release:
            values = {**edition.values(), "persistence": {"enabled": True}}
            values["config"]["cluster"] = {"election_timeout_s": 2}
            try:
                release.install(edition.chart, values)
                drill(kubernetes, edition.image)
            except BaseException:
                print(Life(kubernetes, release, print).logs())
                raise
            release.uninstall()


if __name__ == "__main__":
    main()
