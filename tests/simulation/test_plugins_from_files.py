"""Each plug-in in a configuration file has its own limits."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from tests.simulation.file_site import ALLOW_ALL, FileSite, realm
from tests.support.plugins import Module
from tests.support.wampclient import AnsweredError
from wampha.limits import KIB, MIB


def with_checks(folder: Path, **plugins: dict[str, Any]) -> FileSite:
    """Return a node with these plug-ins. Each checks the topic of its name, and approves if it gets 1.5 MiB more."""
    module = Module()
    is_refused = "(i32.lt_s (memory.grow (i32.const 24)) (i32.const 0))"
    check = f"(if {is_refused} (then {module.answers(False)}) (else {module.answers(True)}))"
    file = folder / "check.wasm"
    file.write_bytes(module.build({"check": check}))
    permissions = [{"uri": name, "allow": ALLOW_ALL, "payload": f"wampha.plugin.{name}.check"} for name in plugins]
    return FileSite(
        plugins=[{"name": name, "module": str(file), **settings} for name, settings in plugins.items()],
        realms=[realm(roles=[{"name": "user", "permissions": permissions}])],
    )


def test_a_plug_in_gets_only_its_memory(tmp_path: Path) -> None:
    with with_checks(tmp_path, small={"memory_bytes": MIB}, large={"memory_bytes": 2 * MIB}) as site:
        publisher = site.join()
        publisher.publish("large", [1])
        with pytest.raises(AnsweredError, match="invalid_argument"):
            publisher.publish("small", [1])


def test_a_payload_that_is_too_large_for_its_plug_in_is_refused(tmp_path: Path) -> None:
    with with_checks(tmp_path, small={"payload_bytes_max": KIB}, large={"payload_bytes_max": 2 * KIB}) as site:
        publisher = site.join()
        publisher.publish("large", ["x" * 1500])
        with pytest.raises(AnsweredError, match="payload_size_exceeded"):
            publisher.publish("small", ["x" * 1500])
