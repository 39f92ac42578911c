"""The benchmarks attribute a node's work to its parts by the paths of the source files."""

from __future__ import annotations

from bench.costs.parts import PARTS, part_of
from tests.support.releases import ROOT


def test_each_path_of_a_part_has_source_files() -> None:
    """After a move, the work of a part would count as "other"."""
    for part, starts in PARTS.items():
        for start in starts:
            files = [*ROOT.glob(f"wampha/{start}.py"), *ROOT.glob(f"wampha/{start}/*.py")]
            assert part in {part_of(str(file)) for file in files}, start
