"""Fixtures for the image and chart tests. CI must run containers; elsewhere the tests skip with a reason."""

from __future__ import annotations

import sys
from collections.abc import Iterator

import pytest

from tests.helm.containers import Network, alone, why_impossible
from tests.helm.images import build

# On import, jsonschema would spend three seconds compiling 38 grammars for formats that these tests do not check.
sys.modules.setdefault("rfc3987_syntax", None)  # type: ignore[arg-type]


@pytest.fixture(scope="module")
def containers() -> Iterator[None]:
    """Skip the module if containers cannot run here."""
    reason = why_impossible()
    if reason is not None:
        pytest.skip(reason)
    with alone():
        yield


@pytest.fixture(scope="module")
def image(containers: None) -> str:
    """The image of the working tree."""
    return build()


@pytest.fixture(scope="module")
def network(containers: None) -> Iterator[Network]:
    """A network for containers."""
    with Network() as made:
        yield made
