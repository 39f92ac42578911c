"""The manual's sidecar keeps the session of an application that never reconnects."""

from __future__ import annotations

import re
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

import pytest
import yaml

from tests.helm.charts import WITH_VOLUMES, earlier_chart
from tests.helm.kubernetes.release import IMAGE, Release, image
from tests.support.manual import blocks
from tests.support.releases import ROOT
from tests.support.wampclient import ConnectionEndedError

pytestmark = pytest.mark.long("make test-kubernetes")

EXAMPLE: Final = ROOT / "examples" / "observer"
PODS: Final = ("app-0", "app-1")


def deploy_application(release: Release, observer_image: str) -> None:
    """Put the tests' images and program into the example, and run the manual's commands."""
    manifest = yaml.safe_load((EXAMPLE / "sidecar.yaml").read_text())
    pod = manifest["spec"]["template"]["spec"]
    program = Path(__file__).with_name("never_reconnects.py").read_text()
    pod["containers"][0] |= {"image": IMAGE, "command": ["python3", "-c", program]}
    pod["initContainers"][0]["image"] = observer_image
    (release.directory / "sidecar.yaml").write_text(yaml.safe_dump(manifest))
    (commands,) = blocks("examples/observer/README.md", "console")
    release.shell(re.sub(r"(?m)^\$ ", "", commands))


def problems(release: Release) -> set[str]:
    return {problem["kind"] for problem in release.status().get("problems", ())}


def log_of(release: Release, pod: str) -> str:
    return release.kubectl("logs", pod, "--container=app")


def received(release: Release, pod: str, sender: str) -> list[int]:
    return [int(number) for number in re.findall(rf"event {sender} (\d+)", log_of(release, pod))]


def publish_at_voters(release: Release, stopping: threading.Event) -> list[int]:
    """Publish numbers through the Service, and return the acknowledged ones."""
    acknowledged = []
    number = 0
    while not stopping.is_set():
        with suppress(OSError, ConnectionEndedError), release.session() as session:
            while not stopping.wait(0.1):
                number += 1
                session.publish("numbers", ["voters", number])
                acknowledged.append(number)
    return acknowledged


def check_events(release: Release, pod: str, sender: str, expected: list[int]) -> None:
    what = f"{pod} has the last of {len(expected)} events from {sender}"
    release.until(lambda: expected[-1] in received(release, pod, sender), what)
    assert [number for number in received(release, pod, sender) if number in expected] == expected


@contextmanager
def unnoticed(release: Release) -> Iterator[None]:
    """Check that the block replaces all voters, while each application keeps its session and gets every event."""
    release.kubectl("rollout", "status", "statefulset/app", "--timeout=5m")
    release.until(lambda: all("joined" in log_of(release, pod) for pod in PODS), "the applications have joined")
    names = {pod: re.findall(r"joined as (\S+)", log_of(release, pod))[0] for pod in PODS}
    first = {pod: len(received(release, pod, names[pod])) + 1 for pod in PODS}  # one event may be under way
    voters = release.uids()
    stopping = threading.Event()
    with ThreadPoolExecutor(1) as pool:
        publishing = pool.submit(publish_at_voters, release, stopping)
        try:
            yield
        finally:
            stopping.set()
    assert not voters & release.uids()
    # Each range ends with an event that is still to come, so the sessions must still work.
    sent = {name: list(range(first[pod], len(received(release, pod, name)) + 1)) for pod, name in names.items()}
    sent["voters"] = publishing.result()
    for pod in PODS:
        for sender, numbers in sent.items():
            check_events(release, pod, sender, numbers)
        status = release.get("pod", pod)["status"]
        containers = status["initContainerStatuses"] + status["containerStatuses"]
        assert [each["restartCount"] for each in containers] == [0, 0]
        assert not release.errors_of(pod, "observer")


def test_an_application_beside_a_sidecar_notices_no_upgrade(release: Release) -> None:
    values = yaml.safe_load((EXAMPLE / "values.yaml").read_text()) | WITH_VOLUMES
    deploy_application(release, f"{IMAGE}-earlier")
    release.apply(values | image("-earlier"), earlier_chart(release.directory))
    with unnoticed(release):
        release.apply(values)
        release.until(lambda: problems(release) == {"versions_differ"}, "only the observers' version is a problem")
    release.kubectl("set", "image", "statefulset/app", f"observer={IMAGE}")
    with unnoticed(release):
        release.apply(values | {"podAnnotations": {"restart": "1"}})
        release.settle("all is well")
