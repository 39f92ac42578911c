"""Build Crossbar.io configurations and convert them."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any, Final

import yaml
from click.testing import CliRunner, Result

from wampha.cli import main
from wampha.config.crossbar.endpoints import Relocation
from wampha.config.crossbar.node import Conversion, convert
from wampha.config.load import load

ALL: Final = {"call": True, "register": True, "publish": True, "subscribe": True}
ANYTHING: Final = {"uri": "", "match": "prefix", "allow": ALL, "cache": True}
ROLE: Final = {"name": "anonymous", "permissions": [ANYTHING]}
REALM: Final = {"name": "realm1", "roles": [ROLE]}
TCP: Final = {"type": "tcp", "port": 8080}
WEB: Final = {"type": "web", "endpoint": TCP, "paths": {"ws": {"type": "websocket"}}}


def node(*transports: Any, realms: Any = (REALM,), **more: Any) -> dict[str, Any]:
    """A node configuration with one router."""
    worker = {"type": "router", "id": "r", "realms": list(realms), "transports": list(transports), **more}
    return {"$schema": "somewhere", "version": 2, "controller": {}, "workers": [worker]}


def made(data: Any) -> Conversion:
    """The conversion, which must give a valid file."""
    return convert(data, Relocation())


def run(*arguments: str | Path) -> Result:
    return CliRunner().invoke(main, ["convert", "crossbar-config", *map(str, arguments)])


def converted(tmp_path: Path, data: Any, **environment: str) -> tuple[dict[str, Any], list[str]]:
    """Convert a file and check that the output loads. Return its data and the notes, without the warnings."""
    source, target = tmp_path / "config.json", tmp_path / "config.yaml"
    source.write_text(json.dumps(data, indent="\t"))
    result = run(source, "-o", target)
    left = [line for line in result.stderr.splitlines() if not line.startswith(("wampha: ", "warning: ", "hint: "))]
    missing = [line for line in left if line.startswith("missing: ")]
    assert result.exit_code == (2 if missing else 0), result.output
    load(target, environment)
    settings: dict[str, Any] = yaml.safe_load(target.read_text())
    return settings, sorted(line.removeprefix("missing: ") for line in left)
