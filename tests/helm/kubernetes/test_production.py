"""The files of production values: a new release by the README, and the upgrade of one that has the former file."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.helm.charts import CHART, RELEASE
from tests.helm.kubernetes.release import IMAGE, VOTERS, Release, earlier_chart, image, own_cluster_only
from tests.support.manual import blocks
from wampha import __version__

pytestmark = pytest.mark.long("make test-kubernetes")


def demands(release: Release) -> dict[str, Any]:
    """Return the resources and the rules of placement of each pod."""
    rules = ("affinity", "topologySpreadConstraints", "nodeSelector", "tolerations", "priority")
    found = {}
    for name, pod in release.pods().items():
        found[name] = {key: pod["spec"].get(key) for key in rules}
        found[name]["resources"] = pod["spec"]["containers"][0]["resources"]
    return found


def first_commands() -> str:
    """Return the README's installation as a script. The machines have the image already, under another name."""
    build, *commands = (line.removeprefix("$ ") for line in blocks("helm/wampha/README.md", "console")[0].splitlines())
    assert build.startswith("docker build ")
    repository, tag = IMAGE.rsplit(":", 1)
    return "\n".join(commands).replace("registry.example.org/wampha", f"{repository},image.tag={tag}")


@own_cluster_only
def test_the_first_commands_of_the_readme_install_a_production_cluster(release: Release) -> None:
    (release.directory / "helm").symlink_to(CHART.parent)
    release.shell(first_commands())
    release.settle("installed and tested")
    assert len(set(release.machines())) == len(VOTERS)
    for pod in demands(release).values():
        assert pod["resources"]["requests"]["memory"] == pod["resources"]["limits"]["memory"] == "2Gi"
    assert b"All is well" in release.documented("wampha status")
    assert not release.errors()


def test_an_upgrade_with_the_former_file_changes_no_resources_or_placement(release: Release) -> None:
    def apply(chart_image: dict[str, Any], chart: Path) -> None:
        values = yaml.safe_load((chart / "values-production.yaml").read_text())
        release.apply({**values, **chart_image, "observers": {"replicas": 1}}, chart)

    release.put("secret generic", "tickets", {"backend": b"the ticket of the backend"})
    apply(image("-earlier"), earlier_chart(release.directory))
    release.settle("the last release is installed")
    pods, machines, before = release.uids(), release.machines(), demands(release)
    apply(image(), CHART)
    release.settle("upgraded")
    assert not pods & release.uids()
    assert {node["version"] for node in release.status()["nodes"]} == {__version__}
    assert demands(release) == before
    assert release.machines() == machines
    release.output("helm", "test", RELEASE)
    assert not release.errors()
