"""Values from a parent chart or a GitOps tool."""

from __future__ import annotations

from pathlib import Path
from typing import Any, Final

import pytest

from tests.helm.charts import Refused, notes, render, render_within
from tests.helm.pods import Object, configuration, of_kind

TICKET: Final = {"principals": {"joe": {"ticket": "a", "role": "anonymous"}}}


def auth(objects: list[Object]) -> Any:
    return configuration(objects)["listeners"][0]["auth"]


def test_a_parent_chart_can_disable_anonymous_access(tmp_path: Path) -> None:
    """Helm ignores `null` from a parent chart, so `null` cannot remove a default of this chart."""
    closed = {"listeners": {"wamp": {"auth": {"anonymous": {"enabled": False}, "ticket": TICKET}}}}
    assert auth(render_within(tmp_path, {"wampha": closed}, "wampha")) == {"ticket": TICKET}
    assert auth(render(closed)) == {"ticket": TICKET}
    assert "Anyone can join" not in notes(closed)


def test_anonymous_access_can_be_enabled_explicitly() -> None:
    said = {"listeners": {"wamp": {"auth": {"anonymous": {"enabled": True}}}}}
    assert auth(render(said)) == {"anonymous": {"role": "anonymous"}}
    assert "Anyone can join" in notes(said)


def test_a_parent_chart_can_leave_this_one_out(tmp_path: Path) -> None:
    assert render_within(tmp_path / "with", {"wampha": {"enabled": True}}, "wampha")
    assert not render_within(tmp_path / "without", {"wampha": {"enabled": False}}, "wampha")
    with pytest.raises(Refused, match=r"condition: wampha.enabled"):
        render({"enabled": False})


def test_two_clusters_of_one_parent_keep_their_clients_apart(tmp_path: Path) -> None:
    names = {"east": {"nameOverride": "east"}, "west": {"nameOverride": "west"}}
    objects = render_within(tmp_path, names, "east", "west")
    pods = {each["metadata"]["name"]: each["spec"]["template"] for each in of_kind(objects, "StatefulSet")}
    assert pods.keys() == {"router-east", "router-west"}
    for service in of_kind(objects, "Service"):
        selector = service["spec"]["selector"].items()
        found = [name for name, pod in pods.items() if selector <= pod["metadata"]["labels"].items()]
        assert len(found) == 1 and service["metadata"]["name"].startswith(found[0])


@pytest.mark.parametrize("section", ["topologySpread", "podSecurityContext", "securityContext"])
def test_a_whole_section_can_be_removed(section: str) -> None:
    given = {"topologySpread": "topologySpreadConstraints"}.get(section, section)
    (pods,) = of_kind(render({section: None}), "StatefulSet")
    spec = pods["spec"]["template"]["spec"]
    assert given not in (spec["containers"][0] if section == "securityContext" else spec)


def test_a_probe_can_be_left_to_the_defaults_of_kubernetes() -> None:
    (pods,) = of_kind(render({"probes": {"liveness": None}}), "StatefulSet")
    assert pods["spec"]["template"]["spec"]["containers"][0]["livenessProbe"].keys() == {"httpGet"}


def test_a_version_of_tls_may_be_written_as_a_number() -> None:
    objects = render({"tls": {"enabled": True, "existingSecret": "a", "minimumVersion": 1.3}})
    assert configuration(objects)["listeners"][0]["tls"]["minimum_version"] == "1.3"
