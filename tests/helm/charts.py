"""Functions that wrap Helm, so that no other test depends on the Helm library."""

from __future__ import annotations

import copy
import functools
import json
import shutil
import subprocess
from pathlib import Path
from typing import Any, Final

import helm_python
import yaml

from tests.helm.pods import Object
from tests.support.releases import LAST, ROOT, require_history

CHART: Final = Path(__file__).parents[2] / "helm" / "wampha"
GUIDE: Final = CHART.parents[1] / "docs" / "operate" / "kubernetes.md"
PRODUCTION: Final = CHART / "values-production-0.15.yaml"  # the values for a new release
RELEASE, NAMESPACE = "router", "infra"
WITH_VOLUMES: Final = {"persistence": {"enabled": True}}  # `helm template` needs this for a new release
WITHOUT_VOLUMES: Final = {"persistence": {"enabled": False}}
OPEN: Final = {"listeners": {"wamp": {"auth": {"anonymous": {"role": "anonymous"}}}}}  # also to clients from outside


class Refused(Exception):
    """Helm rejects the values. The message is the one that a user would see."""


def merged(values: dict[str, Any], later: dict[str, Any]) -> dict[str, Any]:
    """Combine values as Helm combines two files: mappings merge, and otherwise the later value wins."""
    result = dict(values)
    for key, value in later.items():
        if isinstance(value, dict) and isinstance(values.get(key), dict):
            result[key] = merged(values[key], value)
        else:
            result[key] = value
    return result


def production_values(own: dict[str, Any]) -> dict[str, Any]:
    """Return the values of a new production release that also has a file with `own`."""
    return merged(yaml.safe_load(PRODUCTION.read_text()), own)


def earlier_chart(directory: Path) -> Path:
    """Unpack the last release's chart below `directory`, and return its path."""
    require_history()
    archive = subprocess.check_output(["git", "-C", ROOT, "archive", LAST, "helm/wampha"])
    subprocess.run(["tar", "-x", "-C", directory], input=archive, check=True)
    return directory / "helm" / "wampha"


def lint(values: dict[str, Any]) -> list[str]:
    """Return the findings of `helm lint --strict`, except the advice to add an icon."""
    report = helm_python.lint(CHART, values, strict=True, namespace=NAMESPACE)
    said = [str(each["error"]) for each in report["messages"] if "icon is recommended" not in each["error"]]
    return [*said, *report["errors"]]


def render(values: dict[str, Any], *, url: str | None = None) -> list[Object]:
    """Render the chart like `helm template`, or against the cluster at `url`. Raises Refused.

    Without `url`, the values get `WITH_VOLUMES`, unless they set `persistence.enabled`. Helm then runs once for each
    chart and equal values, so their random keys and secrets are equal too.
    """
    return _objects(_manifests(values, url) if url else _cached_manifests(CHART, json.dumps(values)))


def render_file(chart: Path, values: dict[str, Any]) -> list[Object]:
    """Render a packaged chart like `helm template`."""
    return _objects(_manifests(merged(WITH_VOLUMES, values), None, chart))


def render_again(values: dict[str, Any]) -> list[Object]:
    """Render the chart like `helm template`, with new random keys and secrets."""
    return _objects(_manifests(merged(WITH_VOLUMES, values), None))


def _objects(manifests: dict[str, str]) -> list[Object]:
    documents = [text for name, text in manifests.items() if not name.endswith("NOTES.txt")]
    return [each for text in documents for each in yaml.load_all(text, yaml.CSafeLoader) if each]


def render_within(folder: Path, values: dict[str, Any], *aliases: str) -> list[Object]:
    """Render a parent chart with `values` as its values.yaml. It depends on this chart once per alias.

    Raises Refused.
    """
    shutil.copytree(CHART, folder / "charts" / "wampha")
    version = yaml.safe_load((CHART / "Chart.yaml").read_text())["version"]
    needs = [{"name": "wampha", "version": version, "alias": each, "condition": f"{each}.enabled"} for each in aliases]
    about = {"apiVersion": "v2", "name": "parent", "version": "1.0.0", "dependencies": needs}
    (folder / "Chart.yaml").write_text(yaml.safe_dump(about))
    (folder / "values.yaml").write_text(yaml.safe_dump(values))
    return _objects(_manifests(dict.fromkeys(aliases, WITH_VOLUMES), None, folder))


def notes(values: dict[str, Any]) -> str:
    """Return the notes that Helm prints after an installation."""
    (text,) = [
        text for name, text in _cached_manifests(CHART, json.dumps(values)).items() if name.endswith("NOTES.txt")
    ]
    return text


@functools.cache
def _cached_manifests(folder: Path, values_json: str) -> dict[str, str]:
    return _manifests(merged(WITH_VOLUMES, json.loads(values_json)), None, folder)


def _manifests(values: dict[str, Any], url: str | None, folder: Path | None = None) -> dict[str, str]:
    values = copy.deepcopy(values)
    try:
        with helm_python.Chart.load(folder or CHART) as chart:
            if url is None:
                return chart.render(values, name=RELEASE, namespace=NAMESPACE)  # also checks the values' schema
            with helm_python.Config(namespace=NAMESPACE, kube_apiserver=url, storage_driver="memory") as cluster:
                made = cluster.install(chart, RELEASE, values, namespace=NAMESPACE, dry_run="server")
                return {"manifest": made["manifest"]}
    except helm_python.HelmError as error:
        raise Refused(str(error)) from None
