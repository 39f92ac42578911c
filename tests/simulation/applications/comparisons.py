"""The two ways to compare: two trees with the same profile, and two profiles on the same tree."""

from __future__ import annotations

from typing import NamedTuple

from tests.simulation.applications.kinds import Seed
from tests.simulation.applications.model.changes import UNCHANGED, Changes
from tests.simulation.applications.trees import Tree
from tests.simulation.applications.verdicts import Runs
from tests.support.profiles import PROFILES


class Side(NamedTuple):
    """A tree with a value of `defaults`. The profile None means a file without the key."""

    tree: Tree
    profile: str | None = None

    def __str__(self) -> str:
        return f'{self.tree.name} with "{self.profile}"' if self.profile else self.tree.name

    def runs(self, seed: Seed, changes: Changes = UNCHANGED) -> Runs:
        if self.profile:
            changes |= Changes(top_level={"defaults": self.profile})
        return Runs(self.tree, seed, changes)


class Comparison(NamedTuple):
    """Two sides, of which the new one must serve no application worse."""

    old: Side
    new: Side

    def __str__(self) -> str:
        return f"{self.new} against {self.old}"


def of_trees(old: Tree, new: Tree, profiles: list[str | None] | None = None) -> list[Comparison]:
    """Return a comparison for each profile. The default is no profile, and each released one that both trees have."""
    if profiles is None:
        profiles = [each for each in PROFILES if _has_released(old, each) and _has_released(new, each)]
    return [Comparison(Side(old, each), Side(new, each)) for each in profiles]


def of_profiles(tree: Tree, old: str | None, new: str | None) -> Comparison:
    return Comparison(Side(tree, old), Side(tree, new))


def in_both_ways(release: Tree, checkout: Tree) -> list[Comparison]:
    """Return the comparisons with a release, and that of the newest profile with the one before."""
    *_, previous, newest = PROFILES
    return [*of_trees(release, checkout), of_profiles(checkout, previous, newest)]


def _has_released(tree: Tree, profile: str | None) -> bool:
    return profile is None or tree.includes(f"{profile}.0")
