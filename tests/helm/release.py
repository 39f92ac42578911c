"""Run `helm install`, `upgrade`, `rollback`, `test` and `uninstall` against a toy Kubernetes."""

from __future__ import annotations

from pathlib import Path
from typing import Any, Final

import helm_python

from tests.helm.charts import RELEASE
from tests.helm.kube import NAMESPACE, Kubernetes
from tests.support.nodes import eventually

WAIT_S: Final = 180


class Release:
    """One release. Use as a context manager; each method waits until all is ready, and raises HelmError."""

    def __init__(self, kubernetes: Kubernetes) -> None:
        self.revision = 0  # the newest one
        self._kubernetes: Final = kubernetes
        # Use in-memory storage: Helm would send its Secrets in an encoding that the toy API server cannot read.
        self._config: Final = helm_python.Config(
            namespace=NAMESPACE, kube_apiserver=kubernetes.url, storage_driver="memory"
        )

    def __enter__(self) -> Release:
        return self

    def __exit__(self, *_: object) -> None:
        self._config.close()

    def install(self, chart: Path, values: dict[str, Any]) -> None:
        """`helm install --wait`."""
        self.revision = 1
        self._config.install(chart, RELEASE, values, wait="watcher", timeout=WAIT_S)

    def upgrade(self, chart: Path, values: dict[str, Any], *, wait: bool = True) -> str:
        """Run `helm upgrade` with only these values, and return its notes. Earlier values are not reused."""
        strategy = "watcher" if wait else "hookOnly"
        made = self._config.upgrade(chart, RELEASE, values, reset_values=True, wait=strategy, timeout=WAIT_S)
        self.revision += 1
        return str(made["notes"])

    def rollback(self, revision: int) -> None:
        """`helm rollback --wait`."""
        self.revision += 1
        self._config.rollback(RELEASE, version=revision, wait="watcher", timeout=WAIT_S)

    def test(self) -> None:
        """`helm test`."""
        self._config.test(RELEASE, timeout=WAIT_S)

    def uninstall(self) -> None:
        """Run `helm uninstall --wait`, and wait until the last pod has stopped."""
        self._config.uninstall(RELEASE, wait="watcher", timeout=WAIT_S)
        eventually(lambda: not self._kubernetes.pods(), WAIT_S, "all pods have ended")
