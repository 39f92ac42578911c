"""Run the script of the chart's Job on the files of its pod."""

from __future__ import annotations

import contextlib
import io
import json
import os
import re
from pathlib import Path
from typing import Any
from unittest import mock

from tests.helm.pods import Object, environment, lay_out, of_kind

Secrets = dict[str, dict[str, bytes]]


def check(objects: list[Object], folder: Path, secrets: Secrets | None = None) -> tuple[int, str]:
    """Run the Job's script as if only the hooks and `secrets` existed. Return its exit status and output."""
    (job,) = of_kind(objects, "Job")
    template = job["spec"]["template"]
    (container,) = template["spec"]["containers"]
    optional = [each["secret"] for each in template["spec"]["volumes"] if each.get("secret", {}).get("optional")]
    hooks = [each for each in objects if "helm.sh/hook" in each["metadata"].get("annotations", {})]
    lay_out(hooks, template, folder, {each["secretName"]: {} for each in optional} | (secrets or {}))

    def moved(text: str) -> str:
        return re.sub(r"/etc/wampha|/vault|/var/lib/wampha", lambda found: f"{folder}{found[0]}", text)

    file = folder / "etc/wampha/config.yaml"
    file.write_text(moved(file.read_text()))
    variables = {name: moved(value) for name, value in environment(container, "check", {}).items()}
    *_, script, plan = container["command"]
    names: dict[str, Any] = {"__name__": "check"}
    exec(script, names)
    with mock.patch.dict(os.environ, variables), contextlib.redirect_stdout(io.StringIO()) as output:
        return names["main"](json.loads(moved(plan))), output.getvalue()
