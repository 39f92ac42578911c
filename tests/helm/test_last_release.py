"""The chart takes the values of the last release, and its file still serves that release's pods."""

from __future__ import annotations

import base64
import shutil
from pathlib import Path
from typing import Any, Final

import pytest
import yaml

from tests.helm.charts import (
    CHART,
    PRODUCTION,
    WITH_VOLUMES,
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
from tests.helm.pods import configuration, find, of_kind
from wampha.config.retired import RETIRED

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
    values = with_retired(dict.fromkeys(RETIRED, True))
    status, output = check(render(values), tmp_path)
    assert status == 0, output


def test_values_with_a_key_that_has_left_the_list_are_refused() -> None:
    with pytest.raises(Refused, match="defaults"):
        render({"config": {"defaults": "0.15"}})


@pytest.mark.parametrize("name", [PRODUCTION.name, "ci/default.yaml", "ci/all-on.yaml"])
def test_reused_values_keep_the_volumes_and_pass_the_check(name: str, earlier: Path, tmp_path: Path) -> None:
    """`helm upgrade --reuse-values` also reuses the former chart's values.yaml."""
    reused = merged(*(yaml.safe_load((earlier / each).read_text()) for each in ("values.yaml", name)))
    if reused["persistence"]["enabled"] == "auto":  # only a cluster can resolve it
        reused = merged(reused, WITH_VOLUMES)
    before = of_kind(render_file(earlier, reused), "StatefulSet")[0]
    objects = render(reused)
    after = of_kind(objects, "StatefulSet")[0]
    assert after["spec"].get("volumeClaimTemplates") == before["spec"].get("volumeClaimTemplates")
    assert after["metadata"]["annotations"].get("wampha/storage") == before["metadata"]["annotations"].get(
        "wampha/storage"
    )
    status, output = check(objects, tmp_path, {"tickets": {"backend": b"a long ticket"}})
    assert status == 0, output


def test_reused_values_state_no_anonymous_role(tmp_path: Path) -> None:
    """`--reuse-values` carries the defaults of a release's first chart through all upgrades. Some stated the role."""
    chart = shutil.copytree(CHART, tmp_path / "chart")
    reused = yaml.safe_load((chart / "values.yaml").read_text())
    reused["listeners"]["wamp"]["auth"]["anonymous"] = {"role": "anonymous"}
    (chart / "values.yaml").write_text(yaml.safe_dump(reused))
    outside = {"service": {"type": "LoadBalancer"}}
    with pytest.raises(Refused, match=r"set listeners.wamp.auth.anonymous.enabled=true and"):
        render_file(chart, outside)
    render_file(chart, {})
    render_file(chart, {**outside, "listeners": {"wamp": {"auth": {"anonymous": {"enabled": True}}}}})


def test_running_pods_keep_their_file_in_an_upgrade_with_the_production_values(earlier: Path) -> None:
    later = {"secrets": {"mustExist": False}}
    before = render_file(earlier, yaml.safe_load((earlier / PRODUCTION.name).read_text()))
    after = upgrade(production_values(later), of_kind(before, "Secret"))
    assert configuration(after) == configuration(before)


def test_running_pods_without_volumes_keep_their_file(earlier: Path) -> None:
    before = render_file(earlier, WITHOUT_VOLUMES)
    after = upgrade(WITHOUT_VOLUMES, [*of_kind(before, "Secret"), *of_kind(before, "StatefulSet")])
    assert configuration(after) == configuration(before)


def test_an_upgrade_drops_a_key_that_only_the_running_file_has(earlier: Path) -> None:
    """The last release's chart has copied `defaults` from each file to the next."""
    before = render_file(earlier, WITH_VOLUMES)
    expected = configuration(before)
    running_file = yaml.safe_dump(expected | {"defaults": "0.15"})
    secret = find(before, "Secret", "router-wampha-node-config")
    secret["data"]["config.yaml"] = base64.b64encode(running_file.encode()).decode()
    assert configuration(upgrade(WITH_VOLUMES, of_kind(before, "Secret"))) == expected
