import pytest

from tests.unit.extensions.uplinks.fake_sessions import ROUTE
from wampha.extensions.uplinks.child.doubts import Doubts


@pytest.fixture(autouse=True)
def _no_doubts(monkeypatch: pytest.MonkeyPatch) -> None:
    """The tests share one route, but each has its own event loop."""
    monkeypatch.setattr(ROUTE, "doubts", Doubts())
