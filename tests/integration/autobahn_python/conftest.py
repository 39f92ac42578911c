"""Fixtures for the tests of the layer for Autobahn|Python with real nodes."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from tests.integration.autobahn_python.scene import Scene


@pytest.fixture
def stack() -> Iterator[ExitStack]:
    with ExitStack() as stack:
        yield stack


@pytest.fixture
def place(tmp_path_factory: pytest.TempPathFactory, stack: ExitStack) -> Iterator[Scene]:
    place = Scene(tmp_path_factory.mktemp("ab"), stack)
    yield place
    place.cluster.check_logs()
