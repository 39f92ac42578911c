"""Fill the README's tables. Each stands between the comments `<!-- NAME -->` and `<!-- end -->`."""

from __future__ import annotations

import re
from collections.abc import Sequence

from bench.figures import summary
from bench.figures.results import Figure
from bench.figures.tables import number, split_unit


def filled(readme: str, figures: Sequence[Figure]) -> str:
    """Return the README with the tables for these figures."""
    failover = summary.LAYOUT.part[0]
    tables = {"failover": failover.table(figures), "costs": _costs(figures)}
    return re.sub(
        r"(?s)<!-- (\w+) -->\n.*?<!-- end -->",
        lambda block: f"<!-- {block[1]} -->\n\n{tables[block[1]]}\n\n<!-- end -->",
        readme,
    )


def _costs(figures: Sequence[Figure]) -> str:
    lines = ["| Cost | Wampha | Other | Ratio |", "| --- | ---: | --- | ---: |"]
    shown = []
    for row in summary.LAYOUT.readme:
        label, unit = split_unit(row.label)
        for figure in row.sources(figures):
            (peer,) = (each for each in figure.peers if each.name in row.peers)
            ratio = peer.ratio.value if peer.ratio else figure.value / peer.value
            ours, theirs, times = (number(summary.two_digits(each)) for each in (figure.value, peer.value, ratio))
            lines.append(f"| {label} | {ours} {unit} | {peer.name}: {theirs} {unit} | {times} |")
            shown.append(figure)
    return "\n".join([*lines, "", summary.warning(shown)]).strip()
