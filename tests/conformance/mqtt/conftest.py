"""Give each file a broker, and each test a scene. `MQTT_BROKER` selects the broker (README.md)."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.conformance.mqtt.brokers import BROKERS, KIND, Ports
from tests.conformance.mqtt.scene import Scene
from tests.conformance.mqtt.table import differences
from tests.support import mqtt


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Expect Mosquitto to fail exactly the tests that the table lists."""
    expected = differences() if KIND == "mosquitto" else {}
    for item in items:
        if item.path.parent == Path(__file__).parent and "ports" in getattr(item, "fixturenames", ()):
            item.add_marker("integration")
            if reason := expected.get(item.name) or expected.get(item.name.partition("[")[0]):
                item.add_marker(pytest.mark.xfail(reason=reason))


@pytest.fixture(scope="module")
def ports(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Ports]:
    if KIND not in BROKERS:
        pytest.exit(f"MQTT_BROKER is {KIND!r}; use one of {', '.join(BROKERS)}")
    with ExitStack() as stack:
        found = stack.enter_context(BROKERS[KIND](tmp_path_factory.mktemp(KIND)))
        patch = stack.enter_context(pytest.MonkeyPatch.context())
        if KIND == "mosquitto":  # some tests are expected to time out
            patch.setattr(mqtt, "PATIENCE_S", 6.0)
        yield found


@pytest.fixture(params=[4, 5], ids=["3.1.1", "5.0"])
def scene(ports: Ports, request: pytest.FixtureRequest) -> Iterator[Scene]:
    with Scene(ports, request.param) as made:
        yield made


def _only(version: int) -> object:
    @pytest.fixture
    def fixture(ports: Ports) -> Iterator[Scene]:
        with Scene(ports, version) as made:
            yield made

    return fixture


scene3, scene4, scene5 = _only(3), _only(4), _only(5)
