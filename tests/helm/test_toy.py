"""The behaviour of the toy Kubernetes that other tests rely on, such as server-side apply."""

from __future__ import annotations

import os
from pathlib import Path

import pytest
import yaml

from tests.helm.apiserver import FIXED, place_of
from tests.helm.charts import CHART
from tests.helm.store import PODS, Key, Store, is_ready, selects
from tests.helm.volumes import Volumes, expanded
from tests.helm.workloads import StatefulSets
from tests.support.nodes import eventually

KEY = Key("apps", "statefulsets", "test", "router")


def test_apply_removes_dropped_fields_and_keeps_those_of_other_managers() -> None:
    store = Store()
    store.apply(KEY, {"metadata": {"labels": {"a": "1", "b": "2"}}, "spec": {"template": {"x": 1}, "paused": True}})
    store.update(KEY, lambda found: found["spec"].update(replicas=4))
    applied, new = store.apply(KEY, {"metadata": {"labels": {"a": "3"}}, "spec": {"template": {"y": 2}}})
    assert not new
    assert applied["spec"] == {"template": {"y": 2}, "replicas": 4}
    assert applied["metadata"]["labels"] == {"a": "3"}


def test_a_spec_change_raises_the_generation_but_a_status_change_does_not() -> None:
    store = Store()
    store.create(KEY, {"spec": {"replicas": 1}})
    store.update(KEY, lambda found: found.update(status={"replicas": 1}))
    assert store.get(KEY)["metadata"]["generation"] == 1  # type: ignore[index]
    store.update(KEY, lambda found: found["spec"].update(replicas=2))
    assert store.get(KEY)["metadata"]["generation"] == 2  # type: ignore[index]


def test_a_watch_starts_with_existing_objects_and_a_bookmark() -> None:
    store = Store()
    store.create(KEY, {"spec": {}})
    with store.watching(lambda *_: True, initial=lambda meta: {"metadata": meta}) as watch:
        store.delete(KEY)
        kinds = [watch.events.get(timeout=1)["type"] for _ in range(3)]
    assert kinds == ["ADDED", "BOOKMARK", "DELETED"]


def test_an_empty_selector_matches_nothing() -> None:
    pod = {"metadata": {"labels": {"app": "router", "role": "voter"}}}
    assert selects({"app": "router"}, pod) and selects({"matchLabels": {"role": "voter"}}, pod)
    assert not selects({}, pod) and not selects(None, pod) and not selects({"app": "other"}, pod)


def test_paths_name_objects() -> None:
    place = place_of("/apis/apps/v1/namespaces/test/statefulsets/router/status")
    assert place is not None and place.key == KEY and place.part == "status" and place.api == "apps/v1"
    assert place_of("/api/v1/namespaces/test") is not None
    assert place_of("/apis/example.org/v1/things") is None


def test_only_known_variables_are_expanded() -> None:
    assert expanded("$(POD).peers:$(PORT)", {"POD": "router-0"}) == "router-0.peers:$(PORT)"


def test_mounted_files_stay_when_their_source_is_deleted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "chown", lambda *_: None)  # the test need not run as root
    store, source = Store(), Key("", "configmaps", "test", "settings")
    store.create(source, {"data": {"config.yaml": "a: 1"}})
    pod = {
        "metadata": {"namespace": "test"},
        "spec": {"volumes": [{"name": "settings", "configMap": {"name": "settings"}}]},
    }
    volumes = Volumes(store, pod, tmp_path)
    volumes.make()
    store.delete(source)
    volumes.refresh()
    assert (tmp_path / "settings" / "config.yaml").read_text() == "a: 1"


def test_the_toy_reports_the_oldest_version_that_the_chart_allows() -> None:
    oldest = yaml.safe_load((CHART / "Chart.yaml").read_text())["kubeVersion"]
    assert oldest == f">={FIXED['/version']['gitVersion'][1:]}-0"


def test_a_parallel_update_ignores_min_ready_seconds() -> None:
    store, pods = Store(), [Key(*PODS, "test", f"router-{ordinal}") for ordinal in range(2)]
    spec = {"replicas": 2, "minReadySeconds": 3600, "podManagementPolicy": "Parallel"}
    ready = {"conditions": [{"type": "Ready", "status": "True"}]}

    def apply(image: str) -> None:
        template = {"metadata": {}, "spec": {"containers": [{"image": image}]}}
        store.apply(KEY, {"spec": {**spec, "template": template}})

    def runs(key: Key, image: str) -> bool:
        pod = store.get(key)
        return pod is not None and pod["spec"]["containers"][0]["image"] == image

    def ends(key: Key) -> bool:
        return "deletionTimestamp" in (store.get(key) or {"metadata": {}})["metadata"]

    apply("old")
    with StatefulSets(store):
        for key in pods:
            eventually(lambda key=key: runs(key, "old"), 5, "a pod")
            store.update(key, lambda pod: pod.update(status=ready))
        apply("new")
        eventually(lambda: ends(pods[1]), 5, "the last pod is replaced first")
        store.delete(pods[1])
        eventually(lambda: runs(pods[1], "new"), 5, "its successor")
        assert not is_ready(store.get(pods[1]) or {}) and not ends(pods[0])
        store.update(pods[1], lambda pod: pod.update(status=ready))
        eventually(lambda: ends(pods[0]), 5, "the next one is replaced")
