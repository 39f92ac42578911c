"""The budget that all caches by URI share, at a tenth of its size."""

from __future__ import annotations

import random
import weakref
from collections.abc import Iterable

import pytest

from wampha.names import uri_cache
from wampha.names.uri_cache import UriCache

BUDGET = 30_000


@pytest.fixture(autouse=True)
def _small_budget(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(uri_cache, "_BUDGET", uri_cache._Budget())
    for name in ("_BUDGET_MAX", "_CACHED_MAX", "_GRANTS_PER_CHECK", "_SAMPLE_STEP"):
        monkeypatch.setattr(uri_cache, name, getattr(uri_cache, name) // 10)


def misses(lookups: Iterable[tuple[UriCache[str, None], str]]) -> int:
    count = 0
    for cache, name in lookups:
        if name not in cache.entries:
            cache.put(name, None)
            count += 1
    return count


@pytest.mark.slow
@pytest.mark.limit("_BUDGET_MAX")
@pytest.mark.parametrize(("length", "entries_max"), [(20, BUDGET), (200, BUDGET // 5)])
def test_the_past_names_of_all_realms_stay_within_one_budget(length: int, entries_max: int) -> None:
    caches = [UriCache() for _ in range(40)]
    misses((cache, name) for number in range(3900) for cache in caches for name in ("news", f"{number:0{length}}"))
    unchecked = uri_cache._GRANTED * (uri_cache._GRANTS_PER_CHECK + len(caches))
    assert entries_max / 2 < sum(len(cache.entries) for cache in caches) <= entries_max + unchecked


@pytest.mark.slow
@pytest.mark.parametrize("is_shuffled", [False, True])
@pytest.mark.parametrize(("realms", "topics"), [(25, 4800), (600, 200)])
def test_busy_topics_stay_cached_far_beyond_the_budget(realms: int, topics: int, is_shuffled: bool) -> None:
    caches = [UriCache() for _ in range(realms)]
    lookups = [(cache, name) for name in map(str, range(topics)) for cache in caches]
    if is_shuffled:
        random.Random(1).shuffle(lookups)
    rounds = [misses(lookups) for _ in range(5)]
    assert rounds[-1] == 0 and sum(rounds) < 2.5 * len(lookups), rounds


def test_floods_of_names_leave_smaller_caches_alone() -> None:
    quiet = UriCache()
    lookups = [(quiet, str(number)) for number in range(1000)]
    misses(lookups)
    floods = [UriCache() for _ in range(10)]
    misses((cache, str(number)) for number in range(20_000) for cache in floods)
    assert misses(lookups) == 0


def test_the_budget_keeps_no_cache_alive() -> None:
    cache = UriCache()
    for number in range(1000):
        cache.put(str(number), None)
    reference = weakref.ref(cache)
    del cache
    assert reference() is None and not uri_cache._BUDGET._caches
