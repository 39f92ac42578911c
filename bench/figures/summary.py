"""Build the users' page of figures: the rows that `summary.toml` chooses, with two digits and without our goals."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Final

import msgspec

from bench.figures.results import Figure, Peer, Value
from bench.figures.tables import Tables


class Row(msgspec.Struct, forbid_unknown_fields=True):
    """A recorded figure under a label for users. Without `case`, each of its cases gets a column."""

    label: str
    benchmark: str
    figure: str
    case: str | None = None
    peers: list[str] = []  # the peers to show

    def sources(self, figures: Sequence[Figure]) -> list[Figure]:
        """Return the recorded figures that this row shows."""
        named = [each for each in figures if each.benchmark == self.benchmark and each.name == self.figure]
        if self.case is None:
            return named
        return [each for each in named if each.case == self.case]


class Part(msgspec.Struct, forbid_unknown_fields=True):
    """A heading with its text, a plot of `sections.toml`, a table, and the conclusion."""

    heading: str
    text: str
    plot: str = ""
    rows: list[Row] = []
    conclusion: str = ""


class Layout(msgspec.Struct, forbid_unknown_fields=True):
    """The content of `summary.toml`."""

    introduction: str
    part: list[Part]


LAYOUT: Final = msgspec.toml.decode(Path(__file__).with_name("summary.toml").read_bytes(), type=Layout)


def two_digits(value: float) -> float:
    """Round to two significant digits. A share below 100 % stays below it."""
    if 99 < value < 100:
        return value
    return float(f"{value:.2g}")


def sources(figures: Sequence[Figure]) -> list[Figure]:
    """Return the recorded figures that the page shows."""
    rows = [row for part in LAYOUT.part for row in part.rows]
    return [figure for row in rows for figure in row.sources(figures)]


def paragraphs(figures: Sequence[Figure]) -> list[str]:
    """Return the page's parts in order. Some are empty."""
    machines = {each.run.machine for each in sources(figures) if each.run and each.run.machine}
    made = [LAYOUT.introduction.format(machines="; ".join(sorted(machines)))]
    for part in LAYOUT.part:
        made += [part.heading, part.text]
        if part.plot:
            made.append(f"![{part.heading.lstrip('# ')}](../images/{part.plot}.svg)")
        shown = [_simplified(figure, row) for row in part.rows for figure in row.sources(figures)]
        made += [str(Tables(shown)), part.conclusion]
    return made


def _simplified(figure: Figure, row: Row) -> Figure:
    """Return a figure with the row's label. Only its ratios keep their range."""
    simple = Figure(name=row.label, value=_rounded(figure).value, note=figure.note)
    if row.case is None:
        simple.case = figure.case
    for peer in figure.peers:
        if peer.name not in row.peers:
            continue
        other = Peer(name=peer.name, value=_rounded(peer).value, note=peer.note)
        if peer.ratio:
            other.ratio = _rounded(peer.ratio)
        simple.peers.append(other)
    return simple


def _rounded(measured: Value) -> Value:
    rounded = Value()
    if measured.value is not None:
        rounded.value = two_digits(measured.value)
    if measured.range:
        lowest, highest = measured.range
        rounded.range = (two_digits(lowest), two_digits(highest))
    return rounded
