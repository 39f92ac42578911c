"""Build a rendered pod's environment and files as Kubernetes would."""

from __future__ import annotations

import base64
import re
from pathlib import Path
from typing import Any

import yaml

Object = dict[str, Any]


def find(objects: list[Object], kind: str, name: str) -> Object:
    """The one object of that kind and name."""
    (found,) = [each for each in objects if each["kind"] == kind and each["metadata"]["name"] == name]
    return found


def of_kind(objects: list[Object], kind: str) -> list[Object]:
    """All objects of a kind."""
    return [each for each in objects if each["kind"] == kind]


def environment(container: Object, pod: str, secrets: dict[tuple[str, str], str]) -> dict[str, str]:
    """Return a container's environment in the named pod. `$(NAME)` expands to an earlier variable."""
    given: dict[str, str] = {}
    for entry in container["env"]:
        source = entry.get("valueFrom", {})
        if "fieldRef" in source:
            value = {"metadata.name": pod, "spec.nodeName": "machine"}[source["fieldRef"]["fieldPath"]]
        elif reference := source.get("secretKeyRef"):
            if reference.get("optional") and (reference["name"], reference["key"]) not in secrets:
                continue
            value = secrets[reference["name"], reference["key"]]
        else:
            value = re.sub(r"\$\((\w+)\)", lambda found: given[found[1]], entry["value"])
        given[entry["name"]] = value
    return given


def lay_out(objects: list[Object], template: Object, folder: Path, foreign: dict[str, dict[str, bytes]]) -> None:
    """Write the files of a pod's volumes below `folder`. `foreign` holds secrets that the chart does not create."""
    (container,) = [each for each in template["spec"]["containers"] if each["name"] == "wampha"]
    volumes = {each["name"]: each for each in template["spec"]["volumes"]}
    for mount in container["volumeMounts"]:
        place = folder / mount["mountPath"].removeprefix("/")
        place.mkdir(parents=True, exist_ok=True)
        for name, content in _files(objects, volumes.get(mount["name"], {}), foreign).items():
            (place / name).write_bytes(content)
            (place / name).chmod(0o640)


def _files(objects: list[Object], volume: Object, foreign: dict[str, dict[str, bytes]]) -> dict[str, bytes]:
    if "secret" in volume:
        name = volume["secret"]["secretName"]
        if name in foreign:
            return foreign[name]
        data = find(objects, "Secret", name)["data"]
        items = volume["secret"].get("items", [{"key": key, "path": key} for key in data])
        return {item["path"]: base64.b64decode(data[item["key"]]) for item in items}
    return {}


def configuration(objects: list[Object]) -> Object:
    """Return wampha's configuration from the chart's Secret."""
    (text,) = [each["data"]["config.yaml"] for each in of_kind(objects, "Secret") if "config.yaml" in each["data"]]
    loaded: Object = yaml.load(base64.b64decode(text), yaml.CSafeLoader)
    return loaded
