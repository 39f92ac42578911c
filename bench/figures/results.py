"""Read and write `bench/results.jsonl`, which has one current figure in each line."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from pathlib import Path
from statistics import median
from typing import Final

import msgspec

FILE: Final = Path(__file__).parents[1] / "results.jsonl"
NO_DEFAULTS: Final = "none"


class Value(msgspec.Struct, omit_defaults=True, forbid_unknown_fields=True, kw_only=True):
    """The median of some rounds, and their minimum and maximum. Either may be unknown."""

    value: float | None = None
    range: tuple[float, float] | None = None
    note: str = ""  # a limit of its meaning
    points: Sequence[tuple[float, float]] = ()  # a curve for a plot
    spans: Sequence[tuple[float, float, str]] = ()  # the start, end and name of the faults behind that curve

    def set(self, rounds: Iterable[float]) -> None:
        """Summarize the rounds."""
        values = [float(f"{each:.6g}") for each in rounds]
        self.value = float(f"{median(values):.6g}") if values else None
        self.range = (min(values), max(values)) if len(set(values)) > 1 else None


class Peer(Value, kw_only=True):
    """The same figure of another server or configuration. `ratio` divides ours by it, round by round."""

    name: str
    ratio: Value | None = None


class Run(msgspec.Struct, omit_defaults=True, forbid_unknown_fields=True, frozen=True):
    """The origin of a figure."""

    command: str
    commit: str
    date: str
    machine: str = ""
    software: tuple[str, ...] = ()
    conditions: str = ""  # such as a busy machine
    defaults: str = ""  # only before 0.16.0: that key's value, or `NO_DEFAULTS`

    def describe_defaults(self) -> str:
        if self.defaults == NO_DEFAULTS:
            return "without `defaults`"
        return f'with `defaults: "{self.defaults}"`' if self.defaults else ""


class Figure(Value, kw_only=True):
    """A cell of the page. `name` is its row and ends with the unit, and `case` is its column."""

    name: str
    case: str = ""
    benchmark: str = ""  # the row of programs.toml
    peers: list[Peer] = []
    goal: float | None = None  # an upper limit for the ratio to the peer; without a ratio, for the value
    least: bool = False  # the goal is a lower limit
    run: Run | None = None

    @property
    def misses_goal(self) -> bool:
        """True if the median misses the goal. Without a median, the worse end of the range counts."""
        judged = next((peer.ratio for peer in self.peers if peer.ratio), self)
        values = judged.range or () if judged.value is None else (judged.value,)
        return self.goal is not None and any(each < self.goal if self.least else each > self.goal for each in values)


def read(file: Path = FILE) -> list[Figure]:
    """Return the figures of a file."""
    return msgspec.json.Decoder(Figure).decode_lines(file.read_bytes())


def record(benchmark: str, figures: Iterable[Figure], run: Run, file: Path = FILE) -> None:
    """Replace all figures of one benchmark, and keep their place in the file."""
    old = read(file)
    place = next((at for at, each in enumerate(old) if each.benchmark == benchmark), len(old))
    kept = [each for each in old if each.benchmark != benchmark]
    kept[place:place] = [msgspec.structs.replace(each, benchmark=benchmark, run=run) for each in figures]
    new = file.with_suffix(".new")
    new.write_bytes(msgspec.json.Encoder().encode_lines(kept))
    new.replace(file)
