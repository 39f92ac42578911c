from __future__ import annotations

import pytest

from tests.support.core import ALL, Node
from tests.unit.extensions.tokens.site import Identity, Site
from wampha.routing.rules.permissions import Permissions


@pytest.fixture
def provider(monkeypatch: pytest.MonkeyPatch) -> Identity:
    return Identity(monkeypatch)


@pytest.fixture
def site(provider: Identity) -> Site:
    return Site(Node(roles={"staff": Permissions([ALL])}), provider)  # type: ignore[dict-item]
