"""Write bench/FIGURES.md, the users' docs/reference/figures.md and the plots.

Run it with `python -m bench.figures.page`.
`sections.toml` has the methods. The figures come from `bench/results.jsonl`, and from the runs of the fault tests.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

import msgspec

from bench.figures import losses, plots, results, summary
from bench.figures.results import Figure
from bench.figures.tables import Tables
from tests.chaos import report as faults
from tests.chaos.results import recorded

ROOT: Final = Path(__file__).parents[2]
IMAGES: Final = ROOT / "docs" / "images"
PAGE: Final = ROOT / "bench" / "FIGURES.md"
USERS_PAGE: Final = ROOT / "docs" / "reference" / "figures.md"


class Plot(msgspec.Struct, forbid_unknown_fields=True):
    """An image in docs/images, with a panel for each figure."""

    file: str
    figures: dict[str, str]  # name of a figure -> the title of its panel
    kind: str = "bars"


class Section(msgspec.Struct, forbid_unknown_fields=True):
    """A heading with its method, and the figures of some rows of `programs.toml`."""

    heading: str
    text: str = ""
    benchmarks: list[str] = []
    plot: Plot | None = None
    prefix: str = ""  # of the names of the figures in its tables; the users' page shows all others


class Layout(msgspec.Struct, forbid_unknown_fields=True):
    """The content of `sections.toml`."""

    introduction: str
    section: list[Section]


LAYOUT: Final = msgspec.toml.decode(Path(__file__).with_name("sections.toml").read_bytes(), type=Layout)


def files(figures: Sequence[Figure], fault_runs: Sequence[faults.Run]) -> dict[Path, str]:
    """Return the text of both pages and of each plot."""
    runs = [each.run for each in figures if each.run]
    machines = "; ".join(sorted({run.machine for run in runs} - {""}))
    software = ", ".join(sorted({name for run in runs for name in run.software}))
    parts = [LAYOUT.introduction.format(machines=machines, software=software)]
    made = {}
    for section in LAYOUT.section:
        own = [each for name in section.benchmarks for each in figures if each.benchmark == name]
        parts += [section.heading, section.text]
        if plot := section.plot:
            made[IMAGES / f"{plot.file}.svg"] = plots.draw(plot.kind, plot.figures, own)
            parts.append(f"![{section.heading.lstrip('# ')}](../docs/images/{plot.file}.svg)")
        parts.append(str(Tables([each for each in own if each.name.startswith(section.prefix)])))
    parts += _faults(fault_runs)
    made[PAGE] = _joined(parts)
    made[USERS_PAGE] = _joined(summary.paragraphs(figures))
    for part in summary.LAYOUT.part:
        if part.plot_kind:
            made[IMAGES / f"{part.plot}.svg"] = part.draw(figures)
    if failover := [each for each in figures if each.benchmark == "failover"]:
        made[IMAGES / "failover_losses.svg"] = losses.chart(failover)
    return made


def _joined(paragraphs: Sequence[str]) -> str:
    return "\n\n".join(each.strip() for each in paragraphs if each) + "\n"


def _faults(runs: Sequence[faults.Run]) -> Iterator[str]:
    yield faults.introduction(runs)
    for title, method, figures, violations in faults.sections(runs):
        yield from (f"### {title}", method, str(Tables(figures)))
        yield "\n".join(f"* **Broken promise:** {each}" for each in violations)


def current() -> dict[Path, str]:
    """Return the files for the recorded figures."""
    return files(results.read(), recorded())


def write() -> None:
    """Write the files for the recorded figures."""
    for path, text in current().items():
        path.write_text(text)


if __name__ == "__main__":
    write()
