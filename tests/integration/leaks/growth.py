"""Decide from a series of censuses if something keeps growing."""

from __future__ import annotations

import json
import os
import signal
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Final

from tests.integration.leaks.census import BOUNDED, BYTES
from tests.support.nodes import eventually

Census = dict[str, Counter[str]]  # process -> label -> count

_ROUNDS_MAX: Final = 3  # first uses import modules and fill pools, but a leak grows in every round
_NOISE_BYTES: Final = 30_000
_BYTES_MAX: Final = 10  # for each repetition
_NOISE_ITEMS: Final = 2


def census_of(pid: int, folder: Path) -> Counter[str]:
    """Return the census of a process that runs in `folder`."""
    file = folder / f"{pid}.census"
    file.unlink(missing_ok=True)
    os.kill(pid, signal.SIGRTMIN)
    eventually(file.exists, 120, "a census")
    text = file.read_text()
    assert text.startswith("{"), text
    return Counter(json.loads(text))


def leaks(repeat: Callable[[], int], count: Callable[[], Census]) -> dict[str, int]:
    """Warm up with one round. Return what has grown in each further round, with its last growth.

    `repeat` runs a round, and returns its number of repetitions.
    """
    repeat()
    before = count()
    suspects = None
    for _ in range(_ROUNDS_MAX):
        repetitions = repeat()
        after = count()
        grown = _growth(before, after, repetitions)
        kept = {process: after[process][BYTES] - before[process][BYTES] for process in after}
        print(f"{repetitions} repetitions kept these bytes: {kept}; grown: {grown}", flush=True)
        suspects = {label: more for label, more in grown.items() if suspects is None or label in suspects}
        if not suspects:
            break
        before = after
    return suspects


def _growth(before: Census, after: Census, repetitions: int) -> dict[str, int]:
    grown = {}
    for process, counts in after.items():
        for label, more in (counts - before[process]).items():
            if label in BOUNDED["containers"]:
                has_grown = counts[label] > BOUNDED["containers"][label]
            elif label == BYTES:
                has_grown = more > _NOISE_BYTES + _BYTES_MAX * repetitions
            else:
                has_grown = more > _NOISE_ITEMS
            if has_grown:
                grown[f"{process}: {label}"] = more
    return grown
