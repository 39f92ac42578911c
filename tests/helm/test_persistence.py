"""A new release gets volumes, and no change of the volumes harms a running one."""

from __future__ import annotations

from pathlib import Path
from typing import Any, Final

import pytest
import yaml

from tests.helm.charts import WITH_VOLUMES, WITHOUT_VOLUMES, Refused, merged, notes, render
from tests.helm.lookups import upgrade
from tests.helm.pods import Object, configuration, find, lay_out, of_kind

VOTERS: Final = ("StatefulSet", "router-wampha")
AUTO: Final = {"persistence": {"enabled": "auto"}}
ORPHAN: Final = "kubectl delete statefulset router-wampha --namespace infra --cascade=orphan"
FAST: Final = {"persistence": {"storageClass": "fast"}}


def mounted_file(objects: list[Object], voters: Object, directory: Path) -> Object:
    """Return the configuration that a pod of `voters` reads from the Secret in `objects`."""
    lay_out(objects, voters["spec"]["template"], directory, {})
    loaded: Object = yaml.safe_load((directory / "etc/wampha/config.yaml").read_text())
    return loaded


def test_only_voters_get_volumes_by_default_and_an_upgrade_keeps_them() -> None:
    before = find(upgrade({}, []), *VOTERS)
    after = upgrade({"commonLabels": {"team": "a"}, "observers": {"replicas": 1}}, [before])
    voters, observers = (find(after, "StatefulSet", f"router-wampha{end}")["spec"] for end in ("", "-observer"))
    (claim,) = voters["volumeClaimTemplates"]
    assert [claim] == before["spec"]["volumeClaimTemplates"] and "volumeClaimTemplates" not in observers
    mount = {"name": claim["metadata"]["name"], "mountPath": configuration(after)["node"]["data_dir"]}
    assert all(mount in each["template"]["spec"]["containers"][0]["volumeMounts"] for each in (voters, observers))
    assert {"name": mount["name"], "emptyDir": {}} in observers["template"]["spec"]["volumes"]


def test_the_default_is_refused_without_a_cluster() -> None:
    with pytest.raises(Refused, match=r"cannot see.*persistence.enabled=true.*persistence.enabled=false"):
        render(AUTO)


@pytest.mark.parametrize("directory", ["/data", None])
def test_the_default_does_not_override_a_data_directory(directory: str | None, tmp_path: Path) -> None:
    objects = upgrade({"config": {"node": {"data_dir": directory}}}, [])
    voters = find(objects, *VOTERS)
    assert "volumeClaimTemplates" not in voters["spec"]
    assert mounted_file(objects, voters, tmp_path)["node"]["data_dir"] == directory


def test_a_release_without_volumes_is_told_both_choices() -> None:
    running = of_kind(render(WITHOUT_VOLUMES), "StatefulSet")
    with pytest.raises(Refused, match=f"Upgrade with persistence.enabled=false.*{ORPHAN}"):
        upgrade({}, running)
    assert "volumeClaimTemplates" not in find(upgrade(WITHOUT_VOLUMES, running), *VOTERS)["spec"]


@pytest.mark.parametrize("values", [WITHOUT_VOLUMES, {"persistence": {"size": "5Gi"}}, FAST])
def test_a_change_of_existing_volumes_is_refused_and_forgotten_values_are_named_first(values: dict[str, Any]) -> None:
    with pytest.raises(Refused, match=f"--reuse-values.*{ORPHAN}"):
        upgrade(values, of_kind(render(WITH_VOLUMES), "StatefulSet"))


@pytest.mark.parametrize(
    ("before", "after", "data_dir"),
    [(WITHOUT_VOLUMES, WITH_VOLUMES, None), (WITH_VOLUMES, WITHOUT_VOLUMES, "/var/lib/wampha")],
)
def test_a_pod_keeps_its_file_if_kubernetes_refuses_the_stateful_set(
    before: dict[str, Any], after: dict[str, Any], data_dir: str | None, tmp_path: Path
) -> None:
    large = {"config": {"limits": {"message_bytes_max": 10485760}}}
    running = render(merged(before, large))
    found = mounted_file(render(merged(after, large)), find(running, *VOTERS), tmp_path)
    assert found["node"]["data_dir"] == data_dir
    assert repr(found) == repr(configuration(running))  # an integer must not become a float


def claim(ordinal: int, phase: str, **spec: str) -> Object:
    metadata = {"name": f"wampha-data-router-wampha-{ordinal}"}
    kind = {"apiVersion": "v1", "kind": "PersistentVolumeClaim"}
    return {**kind, "metadata": metadata, "spec": spec, "status": {"phase": phase}}


def test_a_class_is_refused_while_claims_wait_for_another() -> None:
    claims = [claim(0, "Bound"), claim(1, "Pending"), claim(2, "Pending", storageClassName="slow")]
    command = "kubectl delete pvc --namespace infra wampha-data-router-wampha-1 wampha-data-router-wampha-2"
    with pytest.raises(Refused, match=f"{ORPHAN}.*{command}"):
        upgrade(FAST, [*claims, *of_kind(render(WITH_VOLUMES), "StatefulSet")])
    assert upgrade(FAST, [claim(0, "Bound"), claim(1, "Pending", storageClassName="fast")])


def test_the_notes_name_the_claims_or_the_missing_volumes() -> None:
    assert "get pvc" in notes(WITH_VOLUMES) and "Add volumes" not in notes(WITH_VOLUMES)
    assert "Add volumes" in notes(WITHOUT_VOLUMES) and "get pvc" not in notes(WITHOUT_VOLUMES)
