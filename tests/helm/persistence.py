"""Turn on the chart's volumes in a toy Kubernetes as its README says, and then delete all pods at once.

    python -m tests.helm.persistence

Retained events must survive each step, including `helm uninstall` and a new installation with an observer and workers.
Needs root, podman and `make container-tools`.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import Any, Final

import helm_python
import pytest

from tests.helm.containers import alone
from tests.helm.editions import Edition, of_working_tree
from tests.helm.install import FULL, VOTERS, WAIT_S, Life
from tests.helm.kube import Kubernetes, name_of
from tests.helm.release import Release
from tests.support.nodes import eventually, is_joined
from tests.support.wampclient import EVENT


class Installation:
    """A release whose retained events are checked after each step."""

    def __init__(self, kubernetes: Kubernetes, release: Release, edition: Edition) -> None:
        self._kubernetes: Final = kubernetes
        self._release: Final = release
        self._chart: Final = edition.chart
        self._plain: Final = edition.values()
        self._stored: Final[dict[str, Any]] = {**edition.values(), "persistence": {"enabled": True}}
        self._service: Final = kubernetes.service(FULL, "wamp")
        self._steps: Final[list[str]] = []
        self._began: Final = time.monotonic()

    def install(self) -> None:
        self._release.install(self._chart, self._plain)
        self._check("installed without volumes")

    def turn_on_volumes(self) -> None:
        with pytest.raises(helm_python.HelmError, match="--cascade=orphan"):
            self._release.upgrade(self._chart, self._stored)
        self._kubernetes.orphan(FULL)
        assert "ACTION REQUIRED" in self._release.upgrade(self._chart, self._stored, wait=False)
        for name in VOTERS:
            self._replace([name])
            self._check(f"{name} has a volume")
        assert "ACTION REQUIRED" not in self._release.upgrade(self._chart, self._stored)

    def delete_all_pods(self) -> None:
        self._replace(VOTERS)
        self._check("all pods were deleted at once")

    def install_again(self) -> None:
        self._release.uninstall()
        self._stored["config"]["node"]["workers"] = 2
        self._release.install(self._chart, {**self._stored, "observers": {"replicas": 1}})
        self._check("uninstalled, and installed with an observer and workers")
        self._release.uninstall()

    def _replace(self, names: Sequence[str]) -> None:
        """Delete these pods at once, and wait until all voters are ready again."""
        kubernetes = self._kubernetes
        old = {pod["metadata"]["uid"] for pod in kubernetes.pods() if name_of(pod) in names}
        for name in names:
            kubernetes.delete_pod(name)
        eventually(lambda: not old & {pod["metadata"]["uid"] for pod in kubernetes.pods()}, WAIT_S, "the pods end")
        eventually(lambda: kubernetes.ready() >= set(VOTERS), WAIT_S, "all voters are ready")

    def _check(self, step: str) -> None:
        """Check that the retained event of each earlier step is there, and publish one for this step."""
        eventually(lambda: is_joined(self._service.session), WAIT_S, "a session")
        with self._service.session() as session:
            for number, earlier in enumerate(self._steps):
                session.subscribe(f"test.step{number}", get_retained=True)
                assert session.next(EVENT)[4] == [earlier]
            session.publish(f"test.step{len(self._steps)}", [step], retain=True)
        print(f"{time.monotonic() - self._began:6.1f} {step}: {len(self._steps)} retained events are there", flush=True)
        self._steps.append(step)


def main() -> None:
    with alone():
        edition = of_working_tree()
        with Kubernetes() as kubernetes, Release(kubernetes) as release:
            installation, life = Installation(kubernetes, release, edition), Life(kubernetes, release, print)
            try:
                installation.install()
                installation.turn_on_volumes()
                installation.delete_all_pods()
                installation.install_again()
            except BaseException:
                print(life.logs())
                raise
            life.check_logs()
            assert not life.problems, life.problems


if __name__ == "__main__":
    main()
