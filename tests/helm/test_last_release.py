"""The chart takes the values of the last release, and its file still serves that release's pods."""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import Any, Final

import pytest
import yaml

from tests.helm.charts import (
    CHART,
    PRODUCTION,
    WITHOUT_VOLUMES,
    Refused,
    earlier_chart,
    merged,
    production_values,
    render,
    render_file,
)
from tests.helm.check_job import check
from tests.helm.lookups import upgrade
from tests.helm.pods import configuration, of_kind
from wampha.config.retired import RETIRED, Retired

ROLES: Final = [{"name": "anonymous"}]
# Values that have each section in which a key can be retired.
SECTIONS: Final[dict[str, Any]] = {
    "config": {
        "node": {"drain": {}},
        "cluster": {},
        "limits": {},
        "realms": [{"name": "realm1", "roles": ROLES, "procedures": [{"uri": "com.feed"}]}],
        "realm_templates": [{"name": "tenant.*", "roles": ROLES, "procedures": [{"uri": "com.feed"}]}],
        "monitoring": {"auth": {"operators": {"ann": {"ticket": "a long ticket for tests"}}}},
    },
    "listeners": {"wamp": {"protocols": ["websocket", "mqtt"], "mqtt": {"realm": "realm1"}}},
}


@pytest.fixture(scope="module")
def earlier(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return earlier_chart(tmp_path_factory.mktemp("earlier"))


def with_retired(keys: dict[str, object]) -> dict[str, Any]:
    """Return values that give each key of the configuration its value."""
    values: dict[str, Any] = yaml.safe_load(yaml.safe_dump(SECTIONS))
    file = {**values["config"], "listeners": [values["listeners"]["wamp"]]}
    for key, value in keys.items():
        *steps, name = key.split(".")
        section = file if steps else values["config"]
        for step in steps:
            section = section[0 if step == "*" else step]
        section[name] = value
    return values


def test_each_retired_key_passes_the_schema_and_the_check(tmp_path: Path) -> None:
    accepted = {Retired.KEY: "0.15", Retired.SWITCH: True, Retired.NULL: None}
    values = with_retired({key: accepted[retired] for key, retired in RETIRED.items()})
    status, output = check(render(values), tmp_path)
    assert status == 0, output


def test_the_check_names_a_declined_switch(tmp_path: Path) -> None:
    status, output = check(render(with_retired({"limits.pace_moves": False})), tmp_path)
    assert status == 1 and "limits.pace_moves" in output and "remove" in output, output


@pytest.mark.parametrize("name", [PRODUCTION.name, "values-production.yaml", "ci/default.yaml", "ci/all-on.yaml"])
def test_reused_values_keep_the_volumes_and_pass_the_check(name: str, earlier: Path, tmp_path: Path) -> None:
    """`helm upgrade --reuse-values` also reuses the former chart's values.yaml."""
    reused = merged(*(yaml.safe_load((earlier / each).read_text()) for each in ("values.yaml", name)))
    before = of_kind(render_file(earlier, reused), "StatefulSet")[0]
    objects = render(reused)
    after = of_kind(objects, "StatefulSet")[0]
    assert after["spec"].get("volumeClaimTemplates") == before["spec"].get("volumeClaimTemplates")
    assert after["metadata"]["annotations"].get("wampha/storage") == before["metadata"]["annotations"].get(
        "wampha/storage"
    )
    status, output = check(objects, tmp_path, {"tickets": {"backend": b"a long ticket"}})
    assert status == 0, output


def test_reused_values_state_no_anonymous_role(earlier: Path, tmp_path: Path) -> None:
    chart = shutil.copytree(CHART, tmp_path / "chart")
    shutil.copy(earlier / "values.yaml", chart)  # as `--reuse-values` does
    outside = {"service": {"type": "LoadBalancer"}}
    with pytest.raises(Refused, match=r"set listeners.wamp.auth.anonymous.enabled=true and"):
        render_file(chart, outside)
    render_file(chart, {})
    render_file(chart, {**outside, "listeners": {"wamp": {"auth": {"anonymous": {"enabled": True}}}}})


def test_running_pods_keep_their_file_in_an_upgrade_with_the_production_values(earlier: Path) -> None:
    """Pods of the last release reload that file, and have the safe settings only with its `defaults`."""
    later = {"secrets": {"mustExist": False}}
    before = render_file(earlier, yaml.safe_load((earlier / PRODUCTION.name).read_text()))
    after = upgrade(production_values(later), of_kind(before, "Secret"))
    assert configuration(after) == configuration(before) | {"limits": {}}
    again = upgrade(production_values(later), of_kind(after, "Secret"))
    assert of_kind(again, "StatefulSet") == of_kind(after, "StatefulSet")
    assert "defaults" in RETIRED, "delete the template wampha.retired with this key"
    assert "defaults" not in configuration(upgrade(production_values(later), []))


def test_running_pods_without_volumes_get_no_data_directory(earlier: Path) -> None:
    before = render_file(earlier, WITHOUT_VOLUMES)
    after = upgrade(WITHOUT_VOLUMES, [*of_kind(before, "Secret"), *of_kind(before, "StatefulSet")])
    assert configuration(after) == merged(configuration(before), {"node": {"data_dir": None}})
