"""The fixture for the tests of the layer for Autobahn that need no node."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
import txaio

from tests.unit.python_client.autobahn_layer.scene import Scene
from wampha_client.autobahn import _internals


@pytest.fixture
def scene(monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture) -> Iterator[Scene]:
    """Give Autobahn a virtual clock. Fail if the layer has logged a warning that the test has not cleared."""
    scene = Scene()
    monkeypatch.setattr(txaio.config, "loop", scene.clock)
    _internals._warn.cache_clear()
    yield scene
    scene.wait(20)  # ends an unfinished move
    assert [record.getMessage() for record in caplog.get_records("call") if record.levelname != "INFO"] == []
