"""List the figures in which a peer beats wampha, with the profile that explains them."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final

from bench.scenarios.results import Figure, Results, number

LESS: Final = ("s", "ms", "µs", "KiB", "MiB", "MB", "GB")  # units in which lower is better
MORE: Final = ("/s", "MB/s", "%")
BAD: Final = ("lost", "failed", "duplicated", "not exactly one")  # counts in which lower is better
NOT_THEIRS: Final = "client scheduling delay"
FACTOR_MIN: Final = 1.1  # smaller differences are noise
PROFILE: Final = "where wampha's CPU time goes"  # in a scenario's series: load -> part -> share
PART_MIN: Final = 0.04  # smaller shares are not listed


def shares(parts: Mapping[str, float]) -> str:
    """Format the shares as text."""
    return ", ".join(f"{part} {100 * share:.0f} %" for part, share in parts.items() if share >= PART_MIN)


def told(results: Results) -> str:
    """Describe where each peer beats wampha, with the profile. The result is empty if none does."""
    lines = []
    for peer in results.routers():
        if not peer.startswith("wampha") and (found := list(_ahead(results, peer))):
            lines.append(f"* {peer.replace('crossbar', 'Crossbar.io')}: {'; '.join(found)}")
    if not lines:
        return ""
    return "\n\n".join(["**Where others do better**, and by what factor:", "\n".join(lines), *_explained(results)])


def _ahead(results: Results, peer: str) -> Iterator[str]:
    for what in results.whats():
        for theirs in results.find(what, peer):
            ours = _counterpart(results, what, peer)
            if ours is not None and (factor := behind(ours, theirs)):
                by = number(float(f"{factor:.2g}")) if factor < float("inf") else f"{ours.middle:g} instead of none"
                yield f"{what} ({by})"


def _counterpart(results: Results, what: str, peer: str) -> Figure | None:
    """Return wampha's figure of the same name, for the same number of nodes if there is one."""
    _, comma, form = peer.partition(",")
    ours = [router for router in results.routers() if router.startswith("wampha")]
    ours.sort(key=lambda router: router != f"wampha{comma}{form}")
    return next((found for router in ours for found in results.find(what, router)), None)


def behind(ours: Figure, theirs: Figure) -> float:
    """Return the factor by which theirs is better. Return 0 if it is not better, or if the runs overlap."""
    if ours.what.startswith(NOT_THEIRS):
        return 0.0
    less = ours.unit in LESS or (not ours.unit and any(word in ours.what for word in BAD))
    if not less and ours.unit not in MORE:
        return 0.0
    worse, better = (ours, theirs) if less else (theirs, ours)
    if min(worse.values) <= max(better.values):
        return 0.0
    factor = worse.middle / better.middle if better.middle else float("inf")
    return factor if factor >= FACTOR_MIN else 0.0


def _explained(results: Results) -> Iterator[str]:
    if profile := results.series.get(PROFILE):
        lines = ["| operation | wampha's CPU profile (`python -m bench.samples`) |", "| --- | --- |"]
        yield "\n".join([*lines, *(f"| {what} | {shares(parts)} |" for what, parts in profile.items())])
    if results.scenario == "container_size" and (packages := results.series.get("wampha")):
        largest = ", ".join(f"{name} {mb:g}" for name, mb in packages.items())
        yield f"wampha's largest packages, unpacked, in MB: {largest}."
