"""The servers of `support/warm.py` preload modules that exist. They skip others, so that earlier releases can start."""

from __future__ import annotations

from importlib.util import find_spec

from tests.support import warm


def test_each_preloaded_module_exists() -> None:
    ours = [module for module in (*warm._NODE, *warm._COMMANDS) if module.startswith("wampha.")]
    assert [module for module in ours if find_spec(module) is None] == []
