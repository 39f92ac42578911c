"""The short form of `make faults ONLY=leaks`: all activities together, on a standalone node."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.integration.leaks.activities import ACTIVITIES
from tests.integration.leaks.census import is_supported
from tests.integration.leaks.growth import leaks
from tests.integration.leaks.packages import package_leaks
from tests.integration.leaks.service import Service

pytestmark = pytest.mark.skipif(not is_supported(), reason="needs glibc 2.33")


@pytest.fixture(scope="module")
def service(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Service]:
    with Service(tmp_path_factory.mktemp("leaks"), voters=1).running(actors=2) as running:
        yield running


def test_nothing_keeps_growing_in_a_node(service: Service) -> None:
    def repeat() -> int:
        possible = (each for each in ACTIVITIES.values() if not each.needs_cluster)
        return sum(each.repeat(service, 10 if each.at_once else 3) for each in possible)

    assert leaks(repeat, service.count) == {}


@pytest.mark.parametrize("package", ["asyncio", "javascript"])
def test_nothing_keeps_growing_in_a_package(service: Service, package: str) -> None:
    assert package_leaks(service, package, 30) == {}
