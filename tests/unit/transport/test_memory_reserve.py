"""A node refuses new clients near the memory limit of its cgroup."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from twisted.internet.address import IPv4Address, UNIXAddress
from twisted.logger import capturedLogs

from wampha.base.metrics import Counters
from wampha.limits import KIB, MIB, Limits
from wampha.system.cgroups import Memory, memory_limits
from wampha.transport.connection_limits import FULL, ConnectionLimit, MemoryReserve

LIMIT = 100 * MIB
PEER = UNIXAddress(None)


def address(number: int) -> IPv4Address:
    return IPv4Address("TCP", f"10.0.{number // 256}.{number % 256}", 1000)


class Node:
    """A process whose clients take 28 KiB each, and 4 KiB in the kernel. It never returns memory."""

    def __init__(self, used_mib: int, **limits: Any) -> None:
        self.now, self.others, self.most = 0.0, used_mib * MIB, 0
        self.counters = Counters(SimpleNamespace(now=lambda: self.now))
        self.clients = ConnectionLimit(limits=Limits(**limits), counters=self.counters)
        self.clients.memory = self.reserve = MemoryReserve(self._read, limits=Limits(**limits), counters=self.counters)

    def _read(self) -> list[Memory]:
        return [Memory(LIMIT, LIMIT - self.others - self.most * 28 * KIB)]

    def offer(self, count: int, peer: Any = None) -> int:
        """Offer clients, and return how many the node then has. Without `peer`, each has its own address."""
        for _ in range(count):
            self.now += 0.125
            client = peer or address(len(self.clients))
            if self.clients.enter(client) is not None:
                self.clients.leave(client, refused=True)
            self.most = max(self.most, len(self.clients))
        return len(self.clients)


@pytest.mark.limit("memory_reserved_percent")
def test_new_clients_leave_the_reserve_and_a_refusal_is_a_problem_for_a_minute() -> None:
    node = Node(80)
    with capturedLogs() as logged:
        assert node.offer(330) == 320
    assert len(logged) == 1 and node.counters["connections_refused_memory"] == 10
    (problem,) = node.counters.problems.current()
    assert problem.kind == "memory_full" and "100 MiB" in problem.message
    assert "limits.memory_reserved_percent: 0" in problem.message
    node.now += 61
    assert not node.counters.problems.current()


def test_clients_replace_those_that_left_unless_the_reserve_is_nearly_gone() -> None:
    node = Node(80)
    node.offer(330)
    for others_mib, expected in ((85, 320), (89, 120)):
        for _ in range(200):
            node.clients.leave(address(len(node.clients) - 1), refused=False)
        node.others = others_mib * MIB
        assert node.offer(300) == expected


def test_one_address_leaves_a_part_of_the_memory_to_the_others() -> None:
    node = Node(70)
    assert node.offer(700, PEER) == 610
    assert node.offer(700) == 640
    for _ in range(100):
        node.clients.leave(address(len(node.clients) - 1), refused=False)
    assert node.offer(100, PEER) == 610


def test_clients_of_one_address_replace_those_that_left() -> None:
    node = Node(70)
    node.offer(700, PEER)
    for _ in range(200):
        node.clients.leave(PEER, refused=False)
    node.others += MIB
    assert node.offer(700, PEER) == 610


def test_a_node_that_is_near_its_limit_for_other_reasons_admits_a_client_per_mebibyte() -> None:
    node = Node(95)
    assert node.offer(100) == 100 and not node.counters.problems.current()
    assert node.offer(10) == 100


def test_a_reserve_of_zero_refuses_no_client() -> None:
    assert Node(99, memory_reserved_percent=0).offer(200) == 200


@pytest.mark.limit("_TURNED_AWAY_SHORT_MAX")  # further excess clients are disconnected without a message
def test_unfinished_handshakes_count_and_few_refused_clients_get_an_answer() -> None:
    node, shaking = Node(80), [Counters() for _ in range(200)]
    node.reserve.handshakes.update(shaking)
    assert node.offer(330) == 100
    assert [node.clients.enter(PEER) for _ in range(101)] == [FULL] * 100 + [""]


V2 = {"own": "0::/a/b", "a/b/memory.max": "max", "a/memory.max": "1000"}
V2["a/memory.stat"] = "anon 300\nfile 650\nshmem 20\nsock 10\nslab_reclaimable 40"
V1 = {"own": "5:cpu,cpuacct:/x\n4:memory:/docker/id\n0::/", "memory/memory.limit_in_bytes": "1000"}
V1["memory/memory.stat"] = "rss 1\ntotal_cache 650\ntotal_rss 300\ntotal_shmem 20\ntotal_swap 5"
SWAP = {"meminfo": "MemTotal: 9 kB\nSwapFree: 2 kB"}


@pytest.mark.parametrize(
    ("files", "free"),
    [
        ({}, []),
        (V2, [670]),
        ({**V2, "a/b/memory.max": "1000", "a/b/memory.stat": "anon 100"}, [900, 670]),
        ({**V2, **SWAP, "a/memory.swap.max": "max"}, [670 + 2048]),
        ({**V2, **SWAP, "a/memory.swap.max": "100", "a/memory.swap.current": "30"}, [740]),
        ({**V2, **SWAP, "a/memory.swap.max": "0"}, [670]),
        ({**V2, **SWAP, "sys/vm/swappiness": "0"}, [670]),
        ({**V2, "a/memory.max": "2000", "a/memory.high": "1000"}, [670]),
        ({**V2, "a/memory.max": "max", "a/memory.high": "1000"}, [670]),
        (V1, [680]),
        ({**V1, **SWAP, "memory/memory.swappiness": "0"}, [680]),
        (
            {**V1, "memory/memory.limit_in_bytes": f"{2**62}", "memory/memory.stat": "hierarchical_memory_limit 1000"},
            [1000],
        ),
        ({**V1, **SWAP, "memory/memory.stat": "total_rss 300\ntotal_swap 5\nhierarchical_memsw_limit 1100"}, [795]),
        ({**V1, "memory/memory.limit_in_bytes": "9223372036854771712"}, []),
    ],
)
def test_page_cache_and_allowed_swap_count_as_free(tmp_path: Path, files: dict[str, str], free: list[int]) -> None:
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    assert [*memory_limits(tmp_path, tmp_path / "own", tmp_path / "meminfo")] == [Memory(1000, each) for each in free]


def test_a_rebalance_stops_well_before_the_node_refuses_clients() -> None:
    node = Node(used_mib=LIMIT // MIB // 2)
    while (room := node.clients.room()) > 0:
        assert len(node.clients) + room == node.offer(room)
    moved = len(node.clients)
    assert moved > 0
    assert node.offer(100) == moved + 100
