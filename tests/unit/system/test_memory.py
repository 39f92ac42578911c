"""A limited amount of freed memory is kept for the next large message."""

from __future__ import annotations

import gc
import subprocess
import sys

import pytest

from wampha.base.gc_pause import uncollected

MIB = 1024 * 1024
# Allocates and frees six blocks repeatedly. Prints if the tuning applied, the page faults, and the memory still held.
SCRIPT = """
import resource, sys
from pathlib import Path
from wampha.system.memory import keep_freed_memory

def resident():
    return int(Path("/proc/self/statm").read_text().split()[1]) * 4096

is_set, before = keep_freed_memory(), resident()
pages = resource.getrusage(resource.RUSAGE_SELF).ru_minflt
for _ in range(int(sys.argv[2])):
    pieces = [b"x" * int(sys.argv[1]) for _ in range(6)]
    del pieces
print(int(is_set), resource.getrusage(resource.RUSAGE_SELF).ru_minflt - pages, resident() - before)
"""


def held(size: int, rounds: int = 50, **environment: str) -> tuple[int, int, int]:
    command = [sys.executable, "-c", SCRIPT, str(size), str(rounds)]
    told = subprocess.run(command, capture_output=True, text=True, check=True, env=environment)
    is_set, pages, kept = map(int, told.stdout.split())
    return is_set, pages, kept


def test_messages_of_a_megabyte_use_the_same_memory_again() -> None:
    is_set, pages, kept = held(MIB)
    assert is_set and pages < 5000 and kept < 12 * MIB


@pytest.mark.slow
def test_the_memory_of_larger_messages_is_released() -> None:
    is_set, pages, kept = held(8 * MIB, rounds=10)
    assert is_set and pages > 50_000 and kept < 12 * MIB


@pytest.mark.slow
def test_malloc_settings_in_the_environment_take_precedence() -> None:
    is_set, pages, _ = held(MIB, MALLOC_TRIM_THRESHOLD_="100000")
    assert not is_set and pages > 50_000


def test_uncollected_pauses_and_restores_the_collector() -> None:
    with uncollected():
        assert not gc.isenabled()
        with uncollected():
            pass
        assert not gc.isenabled(), "the outer one goes on"
    assert gc.isenabled()


# Prints how many of 40,000 new objects a collection would visit, and if an exempted cycle is alive, at each size.
EXEMPTING = """
import gc, weakref
from wampha.system import memory

memory._MANY_BLOCKS = 10**9

class Cycle:
    def __init__(self):
        self.own = self

timers, kept, cycle = [], [], Cycle()
alive, sessions = weakref.ref(cycle), 0
memory.Exemptions(lambda: sessions, lambda _, call: timers.append(call)).check()
for sessions, checks in ((2999, 1), (3000, 1), (3000, 1), (299, 29), (300, 40), (0, 29), (299, 1)):
    kept += [[] for _ in range(40_000)]
    for _ in range(checks):
        timers.pop()()
    if sessions == 3000:
        cycle = None
    print(int(len(gc.get_objects()) > 1000), int(alive() is not None), end=", ")
"""


def test_a_large_node_exempts_its_objects_from_collections_until_it_has_been_small_for_a_while() -> None:
    """Right after a kill of all sessions, their connections still exist, and a collection would take seconds."""
    told = subprocess.run([sys.executable, "-c", EXEMPTING], capture_output=True, text=True, check=True)
    assert told.stdout == "1 1, 0 1, 0 1, 1 1, 1 1, 1 1, 0 0, "


# Prints if an exempted cycle is alive after each review.
LEAKING = """
import sys, weakref
from wampha.system import memory

class Cycle:
    def __init__(self):
        self.own = self

memory._REVIEW_CHECKS = 1
kept, cycle = [[] for _ in range(40_000)], Cycle()
alive = weakref.ref(cycle)
exemptions = memory.Exemptions(lambda: sessions, lambda *_: None, lambda: stored)
for sessions, stored, growth in ((3000, 0, 0), (6000, 0, 1.1), (6000, 10**8, 1.1), (6000, 10**8, 0.1), (6000, 0, 1)):
    kept.append(list(range(int(sys.getallocatedblocks() * growth))))
    exemptions.check()
    cycle = None
    print(int(alive() is not None), end="")
"""


@pytest.mark.slow
def test_a_large_node_collects_exempted_cycles_if_its_memory_doubles_without_more_sessions() -> None:
    assert subprocess.run([sys.executable, "-c", LEAKING], capture_output=True, text=True, check=True).stdout == "11110"


# Prints if a collection would visit the newest table, and if an exempted cycle is alive, after each step.
GROWING = """
import gc, sys, weakref
from wampha.system import memory

class Cycle:
    def __init__(self):
        self.own = self

memory._REVIEW_CHECKS = 1
tables, cycle = [], Cycle()
alive = weakref.ref(cycle)
exemptions = memory.Exemptions(lambda: 0, lambda *_: None)
for rows, is_emptied in ((200_000, 0), (200_000, 0), (1000, 0), (0, 1), (350_000, 0), (800_000, 0)):
    if is_emptied:
        tables.clear()
    tables.append(dict.fromkeys(range(1000, 1000 + rows)))
    exemptions.check()
    if len(tables) == 2:
        cycle = None
    print(int(any(each is tables[-1] for each in gc.get_objects())), int(alive() is not None), end=", ")
"""


def test_a_node_without_sessions_exempts_its_growing_tables_and_still_ends_a_leak() -> None:
    """A collection of the tables of a million clients would block it for most of a second."""
    told = subprocess.run([sys.executable, "-c", GROWING], capture_output=True, text=True, check=True)
    assert told.stdout == "1 1, 0 1, 1 1, 1 1, 0 1, 0 0, "


# Prints the sessions at which the node collects its exempted objects. The memory doubles before each check.
REVIEWING = """
import gc
from wampha.system import memory

memory._REVIEW_CHECKS = 1
memory._memory = lambda: (blocks, 1)
memory.sys.getallocatedblocks = lambda: blocks
gc.unfreeze = lambda: print(sessions, end=" ")
blocks = 10_000
exemptions = memory.Exemptions(lambda: sessions, lambda *_: None)
for sessions, blocks in ((1, 20_000), (2, 40_000), (3, 400_000), (2000, 800_000), (2001, 1_600_000)):
    exemptions.check()
"""


def test_a_node_with_few_sessions_pauses_only_if_it_is_large_and_no_new_sessions_explain_its_growth() -> None:
    told = subprocess.run([sys.executable, "-c", REVIEWING], capture_output=True, text=True, check=True)
    assert told.stdout == "2001 "


# Prints how often eight checks count the blocks, and how many collections one large growth causes.
COUNTING = """
import gc
from wampha.system import memory

def count_blocks():
    calls.append("count")
    return blocks

calls, blocks = [], 0
memory.sys.getallocatedblocks = count_blocks
memory._MANY_OBJECTS = 10**9
gc.collect = lambda: calls.append("collect")
exemptions = memory.Exemptions(lambda: sessions, lambda *_: None)
for sessions, blocks in ((2999, 299_999), (3000, 299_999), (3000, 300_000)):
    calls.clear()
    for _ in range(8):
        exemptions.check()
    print(calls.count("count"), calls.count("collect"), end=", ")
"""


def test_a_node_counts_its_blocks_once_a_second_and_collects_before_it_exempts() -> None:
    told = subprocess.run([sys.executable, "-c", COUNTING], capture_output=True, text=True, check=True)
    assert told.stdout == "8 0, 2 0, 3 1, "
