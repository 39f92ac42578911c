from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.helm.kubernetes.release import Release


@pytest.fixture
def release(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Release]:
    """Yield a release that is not installed yet. Afterwards, delete its namespace."""
    made, failed = Release(tmp_path), request.session.testsfailed
    made.kubectl("create", "namespace", made.namespace)
    try:
        made.kubectl("label", "namespace", made.namespace, "pod-security.kubernetes.io/enforce=restricted")
        yield made
    finally:
        if request.session.testsfailed > failed:
            print(made.run("kubectl", "get", "pods,events").stdout.decode()[-4000:])
            print(made.run("kubectl", "logs", "--selector=wampha/node", "--tail=10").stdout.decode())
        made.run("kubectl", "delete", "statefulsets,pods", "--all", "--grace-period=1", "--wait=false")
        made.kubectl("delete", "namespace", made.namespace, "--timeout=5m")
