"""Check metrics with `promtool check metrics`, if it is installed, and for the faults that promtool accepts."""

from __future__ import annotations

import re
import subprocess
from collections import Counter
from collections.abc import Iterator
from typing import Any, Final

from prometheus_client.parser import text_string_to_metric_families

from tests.helm.prometheus import PROMTOOL

_NAME: Final = re.compile(r"(wampha|process)_[a-z0-9]+(_[a-z0-9]+)*")
_NO_BASE_UNIT: Final = re.compile(
    r"_(ms|us|ns|milliseconds|microseconds|nanoseconds|minutes?|hours?|days?|kb|kib|mb|mib|gb|gib|kilobytes|megabytes"
    r"|bits|percent)(_|$)"
)
# Each label has few values, which come from the configuration, the protocol, the code or the member list.
LABELS: Final = frozenset(
    {
        "realm",
        "procedure",  # clients choose it, so `call_counts.py` limits its values
        "transport",
        "uplink",
        "site",
        "serializer",
        "peer",
        "slow_node",
        "cause",
        "kind",
        "type",
        "reason",
        "bound",
        "method",
        "outcome",
        "stage",
        "version",
        "python",
        "role",
        "use",
    }
)
SERIES_MAX: Final = 2000


def families(text: str) -> dict[str, Any]:
    """Parse an exposition with prometheus-client, and return its metric families by name."""
    return {family.name: family for family in text_string_to_metric_families(text)}


def value(text: str, name: str, **labels: str) -> float:
    """Return the value of the only sample that has this name and these labels."""
    found = [
        sample.value
        for family in text_string_to_metric_families(text)
        for sample in family.samples
        if sample.name == name and labels.items() <= sample.labels.items()
    ]
    assert len(found) == 1, f"{name} {labels}: {found}"
    return found[0]


def complaints(text: str) -> list[str]:
    """Return all problems in an exposition."""
    return list(_complaints(text))


def _complaints(text: str) -> Iterator[str]:
    if PROMTOOL:
        done = subprocess.run([PROMTOOL, "check", "metrics"], input=text, capture_output=True, text=True, check=False)
        if done.returncode:
            yield f"promtool: {done.stderr}"
    lines = [line.rpartition(" ")[0] for line in text.splitlines() if line and not line.startswith("#")]
    for series, count in Counter(lines).items():
        if count > 1:
            yield f"series {series} is there {count} times"
    if len(lines) > SERIES_MAX:
        yield f"{len(lines)} series are too many"
    for family in text_string_to_metric_families(text):
        yield from _of_family(family)


def _of_family(family: Any) -> Iterator[str]:
    name = family.name
    if not _NAME.fullmatch(name):
        yield f"{name}: no name of ours"
    if len(family.documentation) < 10:
        yield f"{name}: no help"
    if family.type not in ("counter", "gauge", "histogram"):
        yield f"{name}: type {family.type}"
    if _NO_BASE_UNIT.search(name):
        yield f"{name}: the unit should be a base unit"
    for sample in family.samples:
        if family.type == "counter" and sample.value < 0:
            yield f"{sample.name}: a counter below zero"
        strange = set(sample.labels) - LABELS - ({"le"} if family.type == "histogram" else set())
        if strange:
            yield f"{sample.name}: labels {sorted(strange)} are not known to have few values"
    if family.type == "histogram":
        yield from _of_histogram(family)


def _of_histogram(family: Any) -> Iterator[str]:
    buckets: dict[tuple[tuple[str, str], ...], list[tuple[float, float]]] = {}
    counts: dict[tuple[tuple[str, str], ...], float] = {}
    for sample in family.samples:
        labels = tuple(sorted((key, each) for key, each in sample.labels.items() if key != "le"))
        if sample.name.endswith("_bucket"):
            buckets.setdefault(labels, []).append((float(sample.labels["le"]), sample.value))
        elif sample.name.endswith("_count"):
            counts[labels] = sample.value
    for labels, found in buckets.items():
        if found != sorted(found) or [count for _, count in found] != sorted(count for _, count in found):
            yield f"{family.name} {labels}: buckets do not rise"
        if found[-1] != (float("inf"), counts.get(labels)):
            yield f"{family.name} {labels}: the last bucket is not the count"
