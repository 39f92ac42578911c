"""The descriptor budget for clients: its reserve, its counter and its log lines."""

from __future__ import annotations

import resource

import pytest
from twisted.logger import capturedLogs, formatEvent

from wampha.base.metrics import Counters
from wampha.limits import Limits
from wampha.transport.connection_limits import DescriptorReserve, descriptors, raise_descriptor_limit


@pytest.mark.parametrize(("there", "for_clients"), [(100_000, 99_872), (1024, 896), (256, 128), (200, 100), (20, 10)])
def test_some_descriptors_are_reserved(there: int, for_clients: int) -> None:
    descriptors = DescriptorReserve(descriptors=there, limits=Limits(), counters=Counters())
    assert descriptors.clients_max == for_clients


def test_the_descriptor_limit_is_read_from_the_process() -> None:
    assert descriptors() > 0


@pytest.mark.parametrize(
    ("watched_max", "hard", "soft"),
    [(None, 4096, 4096), (1024, 4096, 1024), (1024, 512, 512), (1024, resource.RLIM_INFINITY, 1024)],
    ids=["linux", "macos", "macos-low", "macos-unlimited"],
)
def test_the_limit_rises_as_far_as_the_reactor_can_watch(watched_max, hard, soft, monkeypatch) -> None:
    """A Mac has no hard limit by default. The simulation cannot imitate that."""
    limits = {resource.RLIMIT_NOFILE: (256, hard)}
    with monkeypatch.context() as patch:
        patch.setattr("wampha.transport.connection_limits.DESCRIPTORS_MAX", watched_max)
        patch.setattr(resource, "getrlimit", limits.__getitem__)
        patch.setattr(resource, "setrlimit", limits.__setitem__)
        raise_descriptor_limit()
    assert limits == {resource.RLIMIT_NOFILE: (soft, hard)}


@pytest.mark.limit("descriptors_reserved")  # new clients are refused at once
def test_a_full_node_rejects_counts_and_warns_once_until_there_is_room() -> None:
    counters = Counters()
    descriptors = DescriptorReserve(descriptors=60, limits=Limits(descriptors_reserved=40), counters=counters)
    one, two = list(range(15)), list(range(14))
    descriptors.share(one)
    descriptors.share(two)
    with capturedLogs() as logged:
        assert descriptors.has_place()
        two.append(0)
        for _ in range(100):
            assert not descriptors.has_place()
        two.pop()
        for _ in range(10):  # at the limit
            assert descriptors.has_place()
            two.append(0)
            assert not descriptors.has_place()
            two.pop()
        assert len(logged) == 1
        one.clear()
        assert descriptors.has_place() and descriptors.has_place()
        assert len(logged) == 2
        one.extend(range(16))
        assert not descriptors.has_place()
        assert len(logged) == 3
    assert formatEvent(logged[0]).endswith("(ulimit -n, LimitNOFILE), now 60")
    assert counters["connections_refused_full"] == 111
