"""The saved inputs: one text file per target, with one hexadecimal input per line."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from types import FrameType
from typing import Any, Final

from tests.fuzz.targets import Target
from wampha.base.gc_pause import uncollected

KEPT_MAX: Final = 150  # inputs per target
_FOLDER: Final = Path(__file__).with_name("corpus")
_CODE: Final = str(Path(__file__).parents[2] / "wampha")

Arc = tuple[str, int, int]  # file, line, and the line that ran next


def kept(target: str) -> list[bytes]:
    """Return a target's saved inputs, shortest first."""
    path = _FOLDER / f"{target}.txt"
    return [bytes.fromhex(line) for line in path.read_text().splitlines()] if path.exists() else []


def keep(target: str, inputs: Iterable[bytes]) -> None:
    """Replace a target's saved inputs."""
    _FOLDER.mkdir(exist_ok=True)
    (_FOLDER / f"{target}.txt").write_text("".join(f"{each.hex()}\n" for each in ordered(inputs)))


def ordered(inputs: Iterable[bytes]) -> list[bytes]:
    """Remove duplicates and sort by length."""
    return sorted(set(inputs), key=lambda each: (len(each), each))


def least(target: Target, *, seeds: Sequence[bytes], found: Iterable[bytes]) -> list[bytes]:
    """Select the shortest inputs from `found` that, together with the seeds, keep the total coverage."""
    for data in seeds:
        target.check(data)  # warm up, so that no input gets credit for one-time initialization
    reached: set[Arc] = set()
    for data in seeds:
        reached |= arcs(target.check, data)
    chosen: list[bytes] = []
    for data in ordered(found):
        news = arcs(target.check, data) - reached
        if news and len(chosen) < KEPT_MAX:
            chosen.append(data)
            reached |= news
    return chosen


def arcs(check: Callable[[bytes], object], data: bytes) -> set[Arc]:
    """Return the line-to-line transitions that an input causes in wampha."""
    seen: set[Arc] = set()

    def called(frame: FrameType, event: str, _: Any) -> Any:
        file, last = frame.f_code.co_filename, 0
        if not file.startswith(_CODE):
            return None

        def stepped(inner: FrameType, event: str, _: Any) -> Any:
            nonlocal last
            if event == "line":
                seen.add((file, last, inner.f_lineno))
                last = inner.f_lineno
            return stepped

        return stepped

    before = sys.gettrace()
    with uncollected():  # finalizing an earlier input's generators would count for this one
        sys.settrace(called)
        try:
            check(data)
        finally:
            sys.settrace(before)
    return seen
