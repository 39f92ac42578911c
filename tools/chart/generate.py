"""Generate the chart's values schema, Grafana dashboard and reloadable paths, and the Compose alerts.

    python -m tools.chart.generate          (`make chart`)

The schema combines `chart.schema.yaml`, the comments in `values.yaml` and the wampha settings that the chart passes
through. Tests check that the committed files are up to date.
"""

from __future__ import annotations

import copy
import json
import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import yaml

from tools.chart.dashboard import dashboard
from wampha.config.difference import LIVE
from wampha.config.json_schema import json_schema
from wampha.config.retired import RETIRED

FOLDER: Final = Path(__file__).parent
ROOT: Final = FOLDER.parents[1]
CHART: Final = ROOT / "helm" / "wampha"

# Settings that the chart sets itself, by configuration section.
SET_BY_CHART: Final = {
    "Settings": ("listeners",),
    "MonitoringSettings": ("endpoint", "url"),
    "NodeSettings": ("name", "run_dir", "watch_files_s"),
    "ClusterSettings": ("name", "listen", "advertise", "secret", "tls", "voters"),
    "ListenerSettings": ("endpoint", "tls"),
}
# Keys that a parent chart or Helm adds when this chart is a dependency.
_PARENT_KEYS: Final = {
    "global": {"type": "object"},
    "enabled": {
        "type": "boolean",
        "description": "include this chart; read by the parent chart's `condition`",
    },
}
_LISTENER: Final = {
    "enabled": {"type": "boolean", "description": "false disables the listener; default: true"},
    "port": {
        "type": "integer",
        "minimum": 1024,
        "maximum": 65535,
        "description": "port on the pods and, by default, on the Service",
    },
    "tls": {"type": "boolean", "description": "encrypt this listener with the certificate from `tls`"},
    "nodePort": {"type": "integer", "minimum": 1, "maximum": 65535, "description": "port on the Kubernetes nodes"},
    "servicePort": {
        "type": "integer",
        "minimum": 1,
        "maximum": 65535,
        "description": "port on the Service; default: `port`",
    },
    "appProtocol": {"type": "string", "minLength": 1, "description": "appProtocol of the Service port"},
}
_ANONYMOUS: Final = {
    "type": "boolean",
    "description": "false disables anonymous access; unlike null, it also works from a parent chart",
}
# The chart's Job checks the value, because the node's message says what to do.
_RETIRED: Final = {"description": "removed; accepted for an upgrade from the last release"}


@dataclass(frozen=True)
class Value:
    """A key of values.yaml."""

    path: tuple[str, ...]
    text: str  # the comment above it
    is_section: bool  # a mapping whose keys have comments of their own


def values() -> list[Value]:
    """Return the keys of values.yaml that have a comment, in order, and the sections around them."""
    source = (CHART / "values.yaml").read_text()
    root = yaml.compose(source, Loader=yaml.SafeLoader)
    return list(_keys(root, source.splitlines(), ()))


def _keys(node: Any, lines: list[str], above: tuple[str, ...]) -> Iterator[Value]:
    for key, content in node.value:
        path = (*above, key.value)
        text = _comment(lines, key.start_mark.line, key.start_mark.column)
        inner = list(_keys(content, lines, path)) if _is_block(content) else []
        documented = [value for value in inner if value.text]
        yield Value(path, text, bool(documented))
        yield from inner if documented else ()


def _is_block(node: Any) -> bool:
    return isinstance(node, yaml.MappingNode) and not node.flow_style


def _comment(lines: list[str], line: int, column: int) -> str:
    """Return the comment directly above a line, at the same column."""
    begin = line
    while begin and re.match(rf" {{{column}}}# ", lines[begin - 1]):
        begin -= 1
    return " ".join(each.strip()[2:] for each in lines[begin:line])


def schema_text() -> str:
    """Return the text of values.schema.json."""
    return json.dumps(schema(), indent=1, sort_keys=True) + "\n"


def schema() -> dict[str, Any]:
    """Return the JSON Schema of the values. It rejects unknown keys wherever wampha or the chart reads them."""
    chart = yaml.safe_load((FOLDER / "chart.schema.yaml").read_text())
    wampha = _passed_through()
    properties = _strict({"properties": copy.deepcopy(chart["properties"])})["properties"]
    properties["config"] = wampha.pop("Settings")
    listener = wampha.pop("ListenerSettings")
    listener["properties"] = {**listener["properties"], **_LISTENER}
    listener["required"] = ["port", "auth"]
    listener["properties"]["auth"] = {"$ref": "#/$defs/ListenerAuth"}
    wampha |= _auth_of_listeners(wampha)
    properties["listeners"] = {
        "type": "object",
        "propertyNames": {"pattern": "^[a-z]([a-z0-9-]{0,13}[a-z0-9])?$", "not": {"enum": ["peers", "monitoring"]}},
        "additionalProperties": listener,
    }
    for value in values():
        _describe(properties, value)
    return {
        "$schema": "http://json-schema.org/draft-07/schema#",
        "title": "Values of the wampha chart",
        "type": "object",
        "properties": {**properties, **_PARENT_KEYS},
        "additionalProperties": False,
        "$defs": _reachable({"properties": properties}, wampha),
    }


def _auth_of_listeners(definitions: dict[str, Any]) -> dict[str, Any]:
    """Return the schema of a listener's `auth`: wampha's own, plus `anonymous.enabled`."""
    auth, anonymous = copy.deepcopy(definitions["Auth"]), copy.deepcopy(definitions["Anonymous"])
    anonymous["properties"]["enabled"] = _ANONYMOUS
    auth["properties"]["anonymous"]["anyOf"][0] = {"$ref": "#/$defs/ListenerAnonymous"}
    return {"ListenerAuth": auth, "ListenerAnonymous": anonymous}


def _strict(schema: Any) -> Any:
    """Forbid unknown keys in every object that lists its properties."""
    if not isinstance(schema, dict):
        return schema
    made = {key: _strict(value) for key, value in schema.items()}
    if "properties" in schema:
        made["properties"] = {name: _strict(value) for name, value in schema["properties"].items()}
        made.setdefault("type", "object")
        made.setdefault("additionalProperties", False)
    return made


def _describe(properties: dict[str, Any], value: Value) -> None:
    *above, name = value.path
    for step in above:
        properties = properties[step].get("properties", {})
    if value.text and name in properties:
        properties[name] = {**properties[name], "description": value.text}


def _passed_through() -> dict[str, dict[str, Any]]:
    """Return wampha's schema definitions, with the retired keys, and without those that the chart sets itself."""
    whole = json_schema()
    definitions: dict[str, dict[str, Any]] = whole.pop("$defs")
    whole.pop("$schema")
    definitions["Settings"] = whole
    _accept_retired(definitions)
    for name, keys in SET_BY_CHART.items():
        section = definitions[name]
        section["properties"] = {key: value for key, value in section["properties"].items() if key not in keys}
        section["required"] = [key for key in section.get("required", ()) if key not in keys]
    definitions["Settings"]["properties"]["cluster"] = {"$ref": "#/$defs/ClusterSettings"}
    return definitions


def _accept_retired(definitions: dict[str, Any]) -> None:
    for key in RETIRED:
        *steps, name = key.split(".")
        for section in _sections(definitions["Settings"], steps, definitions):
            section["properties"][name] = _RETIRED


def _sections(schema: dict[str, Any], steps: list[str], definitions: dict[str, Any]) -> Iterator[dict[str, Any]]:
    """Yield the schemas of the mappings at a path of the configuration. The step `*` selects a list's entries."""
    if "$ref" in schema:
        yield from _sections(definitions[schema["$ref"].removeprefix("#/$defs/")], steps, definitions)
    elif "anyOf" in schema:
        for choice in schema["anyOf"]:
            yield from _sections(choice, steps, definitions)
    elif schema["type"] == "null":
        return
    elif not steps:
        yield schema
    elif steps[0] == "*":
        yield from _sections(schema["items"], steps[1:], definitions)
    else:
        yield from _sections(schema["properties"][steps[0]], steps[1:], definitions)


def _reachable(schema: dict[str, Any], definitions: dict[str, Any]) -> dict[str, Any]:
    """Return the definitions that a schema refers to, directly or indirectly."""
    needed: dict[str, Any] = {}
    waiting = [schema]
    while waiting:
        for name in re.findall(r'"#/\$defs/(\w+)"', json.dumps(waiting.pop())):
            if name not in needed:
                needed[name] = definitions[name]
                waiting.append(definitions[name])
    return needed


def dashboard_text() -> str:
    """Return the dashboard as JSON for Grafana."""
    return json.dumps(dashboard(), indent=1) + "\n"


def compose_alerts_text() -> str:
    """Return the alert rules for docker-compose.yml: job `wampha`, three nodes."""
    _, _, rules = (CHART / "files" / "alerts.yaml").read_text().split("\n", 2)
    return "# Written by make chart.\n" + rules.replace("JOB", "wampha").replace("NODES", "3")


def live_text() -> str:
    """List the configuration paths that a running node reloads. The pods' checksum covers all others."""
    paths = "".join(f"- /{'/'.join(path)}\n" for path in sorted(LIVE))
    return f"# Settings that a running node reloads, including all keys below them. Written by `make chart`.\n{paths}"


def main() -> None:
    """Write all generated files."""
    (ROOT / "packaging" / "compose" / "alerts.yaml").write_text(compose_alerts_text())
    (CHART / "files" / "live.yaml").write_text(live_text())
    (CHART / "files" / "dashboard.json").write_text(dashboard_text())
    (CHART / "values.schema.json").write_text(schema_text())


if __name__ == "__main__":
    main()
