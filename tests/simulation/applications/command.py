"""Run generated applications on an old side and a new one, and report those that the new side serves worse.

By default, this compares the checkout with the last release, without `defaults` and with each released profile. It also
compares the newest profile with the one before. --against, --new, --profile and --between choose other comparisons.

The exit status is 1 if a seed is worse and not accepted, or broken. A seed is broken if it cannot run, or if the new
code answers a request twice or logs an error.
"""

from __future__ import annotations

import argparse
import json
import sys
from collections import Counter, defaultdict
from collections.abc import Sequence
from contextlib import ExitStack
from itertools import chain
from pathlib import Path

from tests.simulation.applications import comparisons, details
from tests.simulation.applications.accepted import remedies
from tests.simulation.applications.comparisons import Comparison, Side
from tests.simulation.applications.kinds import Seed, generate
from tests.simulation.applications.scenes import SCENES
from tests.simulation.applications.traits import Condition, describe
from tests.simulation.applications.trees import CACHE, CannotRun, Commit, Tree
from tests.simulation.applications.verdicts import Runs, compare, verdict
from tests.support import releases
from tests.support.profiles import PROFILES

_VERDICTS = ("better", "alike", "accepted", "worse")
_VERSIONS = {commit: version for version, commit in releases.COMMITS.items()}
_PROFILES = {profile or "none": profile for profile in PROFILES}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("chosen", nargs="+", type=_seed_range, metavar="SEEDS", help="seeds, ranges and scenes: 7 100..199 bad-inputs")
    add("--against", action="append", metavar="OLD", help="a release or commit; repeatable (default: the last release)")
    add("--new", metavar="NEW", help="a release or commit to run instead of the checkout")
    add("--profile", action="append", type=_profile, help="compare old and new code with this profile; repeatable")
    add(
        "--between",
        action="append",
        nargs=2,
        type=_profile,
        default=[],
        metavar=("OLD", "NEW"),
        help="compare two profiles on the new code, such as: none 0.13; repeatable",
    )
    add("--where", action="append", type=Condition, default=[], help="a condition such as 'work.copies>1'; repeatable")
    add("--list", action="store_true", help="print the applications' traits, and run nothing")
    add("--details", action="store_true", help="print the requests over time, and the nodes' logs")
    add("--realm", type=json.loads, default={}, metavar="JSON", help="further settings of the realm")
    add("--new-realm", type=json.loads, default={}, metavar="JSON", help="the same, only for the new code")
    add("--cache", type=Path, default=CACHE, metavar="DIRECTORY", help="keeps the runs of commits")


def main(options: argparse.Namespace) -> int:
    try:
        seeds = _select(options.chosen, options.where)
        olds, new = _trees(options)
    except (CannotRun, ValueError) as error:
        print(f"Cannot compare: {error}", file=sys.stderr)
        return 2
    if options.list:
        print("\n\n".join(describe(generate(seed)) for seed in seeds))
        return 0
    report = Report(_comparisons(options, olds, new), has_details=options.details)
    with ExitStack() as stack:
        for tree in (*olds, new):
            stack.enter_context(tree)
        for seed in seeds:
            report.add(seed)
    report.print_summary()
    return int(report.has_failed)


class Report:
    """The verdicts of some comparisons. It prints each as soon as it is known."""

    def __init__(self, chosen: list[Comparison], *, has_details: bool = False) -> None:
        self._seeds: dict[tuple[Comparison, str], list[Seed]] = defaultdict(list)  # comparison and verdict -> seeds
        self._broken: list[Seed] = []
        self._comparisons = chosen
        self._has_details = has_details

    @property
    def has_failed(self) -> bool:
        return bool(self._broken) or any(self._seeds[each, "worse"] for each in self._comparisons)

    def add(self, seed: Seed) -> None:
        """Judge a seed in each comparison. Comparisons that have a side in common share its runs."""
        runs = {side: side.runs(seed) for side in chain(*self._comparisons)}
        try:
            verdicts = [self._judge(seed, each, runs) for each in self._comparisons]
        except CannotRun as error:
            self._broken.append(seed)
            print(f"seed {seed} is broken: {error}", flush=True)
            return
        new_trees = {each.new.tree for each in self._comparisons}
        if any(runs[side].violations for side in runs if side.tree in new_trees):
            self._broken.append(seed)
        if self._has_details or "worse" in verdicts:
            print(describe(generate(seed)))
        for side, its_runs in runs.items():
            if its_runs.violations:
                print(f"seed {seed} is broken on {side}: {its_runs.violations[0]}")
            if self._has_details:
                details.show(str(side), its_runs)
        sys.stdout.flush()

    def print_summary(self) -> None:
        for comparison in self._comparisons:
            counts = [f"{len(self._seeds[comparison, word])} {word}" for word in _VERDICTS]
            print(f"{comparison}: {', '.join(counts)} {self._seeds[comparison, 'worse']}")
            self._print_kinds(comparison)
        print(f"{len(self._broken)} broken {self._broken}")

    def _print_kinds(self, comparison: Comparison) -> None:
        counts = Counter((generate(seed).kind, word) for word in _VERDICTS for seed in self._seeds[comparison, word])
        for kind in sorted({kind for kind, _ in counts}):
            print(f"    {kind}:", ", ".join(f"{counts[kind, word]} {word}" for word in _VERDICTS))

    def _judge(self, seed: Seed, comparison: Comparison, runs: dict[Side, Runs]) -> str:
        old = runs[comparison.old]
        differences = compare(old, runs[comparison.new])
        word = verdict(differences)
        remarks = [str(difference) for difference in differences]
        if word == "worse" and (conflicts := _cure(seed, comparison, old)):
            word = "accepted"
            remarks += [f"cured by the setting for: {name}" for name in conflicts]
        self._seeds[comparison, word].append(seed)
        print(f"seed {seed}, {comparison}: {word}", *remarks, sep="; ")
        return word


def _cure(seed: Seed, comparison: Comparison, old: Runs) -> list[str]:
    """Return the conflicts with whose settings the seed is no longer worse, if there are any."""
    if comparison.new.tree.name in releases.COMMITS:  # a release may lack the settings
        return []
    for conflicts, changes in remedies(comparison.old.tree.name, generate(seed)):
        cured = comparison.new.runs(seed, changes)
        differences = compare(old, cured)
        if verdict(differences) != "worse" and not cured.violations:
            return conflicts
        print(f"seed {seed} is not cured by {conflicts}", *differences, *cured.violations[:1], sep="; ")
    return []


def _seed_range(text: str) -> Sequence[Seed]:
    if text in SCENES:
        return [text]
    first, _, last = text.partition("..")
    return range(int(first), int(last or first) + 1)


def _profile(text: str) -> str | None:
    if text not in _PROFILES:
        raise argparse.ArgumentTypeError(f"{text!r} is no profile; choose one of {', '.join(_PROFILES)}")
    return _PROFILES[text]


def _comparisons(options: argparse.Namespace, olds: list[Tree], new: Tree) -> list[Comparison]:
    between = [comparisons.of_profiles(new, *pair) for pair in options.between]
    if options.against or options.profile:
        return [each for old in olds for each in comparisons.of_trees(old, new, options.profile)] + between
    if between:
        return between
    (last_release,) = olds
    if options.new:  # a commit may lack the newest profile
        return comparisons.of_trees(last_release, new)
    return comparisons.in_both_ways(last_release, new)


def _select(ranges: list[Sequence[Seed]], conditions: list[Condition]) -> list[Seed]:
    seeds = [seed for seed in chain(*ranges) if all(condition.holds(generate(seed)) for condition in conditions)]
    if not seeds:
        raise ValueError("no seed matches. Use --list without --where to see the traits.")
    return seeds


def _trees(options: argparse.Namespace) -> tuple[list[Tree], Tree]:
    names = [_VERSIONS.get(name, name) for name in options.against or [releases.LAST]]
    olds: list[Tree] = [Commit(name, options.cache, options.realm) for name in names]
    new_realm = options.realm | options.new_realm
    if options.new:
        return olds, Commit(_VERSIONS.get(options.new, options.new), options.cache, new_realm)
    return olds, Tree("the checkout", releases.ROOT, new_realm)
