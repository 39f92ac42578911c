"""Build the users' page of figures: the rows that `summary.toml` chooses, with two digits and without our goals."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Final, Literal

import msgspec

from bench.figures import plots
from bench.figures.results import Figure, Peer, Value
from bench.figures.tables import Tables


class Row(msgspec.Struct, forbid_unknown_fields=True):
    """A recorded figure under a label for users. Without `case`, each of its cases gets a column."""

    benchmark: str
    figure: str = ""  # without it, the row stands for all of the benchmark's figures, under their own names
    prefix: str = ""  # of the names of those figures
    label: str = ""
    case: str | None = None
    peers: list[str] = []  # the peers to show
    ranges: bool = False  # show the range of Wampha's rounds too
    panel: str = ""  # its title in a plot of bars

    def sources(self, figures: Sequence[Figure]) -> list[Figure]:
        """Return the recorded figures that this row shows."""
        own = [each for each in figures if each.benchmark == self.benchmark and each.name.startswith(self.prefix)]
        named = [each for each in own if self.figure in ("", each.name)]
        if self.case is None:
            return named
        return [each for each in named if each.case == self.case]


class Part(msgspec.Struct, forbid_unknown_fields=True):
    """A heading with its text, a plot, a table, and the conclusion."""

    heading: str
    text: str
    plot: str = ""
    plot_kind: Literal["", "bars", "failover"] = ""  # without it, `sections.toml` describes the plot
    rows: list[Row] = []
    conclusion: str = ""

    def sources(self, figures: Sequence[Figure]) -> list[Figure]:
        return [figure for row in self.rows for figure in row.sources(figures)]

    def table(self, figures: Sequence[Figure]) -> str:
        recorded = self.sources(figures)
        parts = (str(Tables(self._shown(figures))), warning(recorded))
        return "\n\n".join(filter(None, parts))

    def draw(self, figures: Sequence[Figure]) -> str:
        """Return the plot. Its bars have the table's rounded figures."""
        if self.plot_kind == "failover":
            return plots.image(plots.failover(self.sources(figures)))
        titles = {row.label: row.panel for row in self.rows if row.panel}
        return plots.draw(self.plot_kind, titles, self._shown(figures))

    def _shown(self, figures: Sequence[Figure]) -> list[Figure]:
        return [_simplified(figure, row) for row in self.rows for figure in row.sources(figures)]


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
    return [figure for part in LAYOUT.part for figure in part.sources(figures)]


def warning(figures: Sequence[Figure]) -> str:
    """Return a sentence for each run of these figures that had bad conditions, such as a busy machine."""
    runs = dict.fromkeys(each.run for each in figures if each.run and each.run.conditions)
    return "\n".join(f"The figures of `{run.command}` are less reliable: {run.conditions}." for run in runs)


def paragraphs(figures: Sequence[Figure]) -> list[str]:
    """Return the page's parts in order. Some are empty."""
    machines = {each.run.machine for each in sources(figures) if each.run and each.run.machine}
    made = [LAYOUT.introduction.format(machines="; ".join(sorted(machines)))]
    for part in LAYOUT.part:
        made += [part.heading, part.text]
        if part.plot:
            made.append(f"![{part.heading.lstrip('# ')}](../images/{part.plot}.svg)")
        made += [part.table(figures), part.conclusion]
    return made


def _simplified(figure: Figure, row: Row) -> Figure:
    """Return a figure with the row's label. Its ratios keep their range."""
    simple = Figure(name=row.label or figure.name, value=_rounded(figure).value, note=figure.note)
    if row.ranges:
        simple.range = _rounded(figure).range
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
