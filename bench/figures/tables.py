"""Format figures as Markdown, for the page and for the terminal."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from math import floor
from string import ascii_lowercase

from bench.figures.results import Figure, Run, Value


def number(value: float) -> str:
    """Format with three significant digits, or all digits of the integer part. A share below 100 % stays below it."""
    if 99 < value < 100:
        return f"{floor(100 * value + 1e-6) / 100:g}"
    return f"{value:,.0f}" if abs(value) >= 100 else f"{value:.3g}"


def text(measured: Value | None) -> str:
    """Format as `median (minimum-maximum)`."""
    if measured is None:
        return ""
    spread = "-".join(dict.fromkeys(map(number, measured.range or ())))
    if measured.value is None:
        return spread
    return number(measured.value) + ("" if spread in ("", number(measured.value)) else f" ({spread})")


def _circumstances(run: Run) -> str:
    return ", ".join(filter(None, (run.commit, run.date, run.describe_defaults(), run.conditions)))


def _origins(runs: Sequence[Run]) -> dict[Run, str]:
    """Describe each run. Benchmarks with the same circumstances share a command, and no command is given twice."""
    described, shown = {}, set()
    for circumstances in dict.fromkeys(map(_circumstances, runs)):
        alike = [run for run in runs if _circumstances(run) == circumstances]
        first, *others = dict.fromkeys(run.command for run in alike)
        start, _, name = first.rpartition("=")
        command = f"{start}='{' '.join([name, *(each.rpartition('=')[2] for each in others)])}'" if others else first
        described |= dict.fromkeys(alike, circumstances if command in shown else f"`{command}`, {circumstances}")
        shown.add(command)
    return described


def split_unit(name: str) -> tuple[str, str]:
    """Separate the unit from a figure's name."""
    found = re.fullmatch(r"(.*), ((?:[mµ]?s|%|[kM]B|[KM]iB)(?: more)?|bytes)", name)
    return (found[1], found[2]) if found else (name, "")


class Tables:
    """The tables of some figures. Footnotes give their notes, and each origin that differs from the first."""

    def __init__(self, figures: Sequence[Figure]) -> None:
        self._figures = figures
        self._origins = _origins([each.run for each in figures if each.run])
        self.origin = next(iter(self._origins.values()), "")  # of the first figure
        self._marks: dict[str, str] = {}  # footnote -> its mark

    def __str__(self) -> str:
        tables = ["\n".join(self._table(group)) for group in self._groups()]
        notes = [f"{self.origin}."] if self.origin else []
        notes += [f"{mark}{note}." for note, mark in self._marks.items()]
        return "\n\n".join(filter(None, [*tables, "\n".join(notes)]))

    def _groups(self) -> list[list[Figure]]:
        """Give rows that share no case separate tables."""
        groups: list[set[str]] = []
        for name in dict.fromkeys(each.name for each in self._figures):
            cases = {each.case for each in self._figures if each.name == name}
            overlapping = [group for group in groups if group & cases]
            place = groups.index(overlapping[0]) if overlapping else len(groups)
            groups = [group for group in groups if group not in overlapping]
            groups.insert(place, cases.union(*overlapping))
        return [[each for each in self._figures if each.case in group] for group in groups]

    def _table(self, figures: Sequence[Figure]) -> Iterator[str]:
        rows: dict[str, dict[tuple[str, str], str]] = {}  # name -> (case, heading) -> cell
        columns: dict[str, dict[str, None]] = {}  # case -> its headings
        for figure in figures:
            peers = [each.peers for each in figures if each.case == figure.case]
            is_mixed = max(map(len, peers)) == 1 and len({peer.name for each in peers for peer in each}) > 1
            for heading, cell in self._cells(figure, is_mixed=is_mixed):
                rows.setdefault(figure.name, {})[figure.case, heading] = cell
                columns.setdefault(figure.case, {})[heading] = None
        keys = [(case, heading) for case, headings in columns.items() for heading in headings]
        if keys == [("", "Wampha")]:
            for name, cells in rows.items():
                (label, unit), (value, comma, missed) = split_unit(name), cells[keys[0]].partition(", ")
                yield f"* {label}: {f'{value} {unit}'.strip()}{comma}{missed}"
            return
        units = {split_unit(name)[1] for name in rows}
        shared = units.pop() if len(units) == 1 else ""  # it stands in the corner
        lines = [[shared, *(heading for _, heading in keys)]]
        for name, cells in rows.items():
            lines.append([split_unit(name)[0] if shared else name, *(cells.get(key, "") for key in keys)])
        head, *body = (f"| {' | '.join(line)} |".replace("|  ", "| ") for line in lines)
        yield from (head, "|---" * len(lines[0]) + "|", *body)

    def _cells(self, figure: Figure, *, is_mixed: bool) -> Iterator[tuple[str, str]]:
        """Yield headings and cells. With `is_mixed`, the rows have different peers, which share one column."""
        origin = self._origins[figure.run] if figure.run else ""
        marks = self._mark("" if origin == self.origin else origin) + self._mark(figure.note)
        cells = [(figure.case or "Wampha", text(figure) + marks)]
        has_several_ratios = sum(peer.ratio is not None for peer in figure.peers) > 1
        for peer in figure.peers:
            cell = text(peer) + self._mark(peer.note)
            cells.append(("Peer", f"{peer.name}: {cell}") if is_mixed else (peer.name, cell))
            if peer.ratio:
                cells.append((f"Ratio to {peer.name}" if has_several_ratios else "Ratio", text(peer.ratio)))
        if figure.misses_goal:
            at = next((at for at, (heading, _) in enumerate(cells) if heading.startswith("Ratio")), 0)
            cells[at] = (cells[at][0], f"{cells[at][1]}, **misses {figure.goal:,.12g}**")
        yield from cells

    def _mark(self, note: str) -> str:
        return note and self._marks.setdefault(note, f"<sup>{ascii_lowercase[len(self._marks)]}</sup>")
