"""Run generated applications on an old tree and a new one, and report those that the new one serves worse.

By default, this compares the checkout with the last release. --against and --new choose other commits.

A worse seed needs your judgement, because a right change can cost some applications. The exit status is 1 only if a
seed is broken: it cannot run, or the new code answers a request twice or logs an error.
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

from tests.simulation.applications import details
from tests.simulation.applications.kinds import Seed, generate
from tests.simulation.applications.scenes import SCENES
from tests.simulation.applications.traits import Condition, describe
from tests.simulation.applications.trees import CACHE, CannotRun, Commit, Tree
from tests.simulation.applications.verdicts import Runs, compare, verdict
from tests.support import releases

_VERDICTS = ("better", "alike", "worse")
_VERSIONS = {commit: version for version, commit in releases.COMMITS.items()}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("chosen", nargs="+", type=_seed_range, metavar="SEEDS", help="seeds, ranges and scenes: 7 100..199 bad-inputs")
    add("--against", action="append", metavar="OLD", help="a release or commit; repeatable (default: the last release)")
    add("--new", metavar="NEW", help="a release or commit to run instead of the checkout")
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
    report = Report(olds, new, has_details=options.details)
    with ExitStack() as stack:
        for tree in (*olds, new):
            stack.enter_context(tree)
        for seed in seeds:
            report.add(seed)
    report.print_summary()
    return int(bool(report.broken))


class Report:
    """The verdicts on a new tree against some old ones. It prints each as soon as it is known."""

    def __init__(self, olds: list[Tree], new: Tree, *, has_details: bool = False) -> None:
        self._seeds: dict[tuple[Tree, str], list[Seed]] = defaultdict(list)  # old tree and verdict -> seeds
        self.broken: list[Seed] = []
        self._olds = olds
        self._new = new
        self._has_details = has_details

    def add(self, seed: Seed) -> None:
        """Judge a seed against each old tree. All comparisons share the new tree's runs."""
        runs = {tree: Runs(tree, seed) for tree in (*self._olds, self._new)}
        try:
            verdicts = [self._judge(seed, old, runs) for old in self._olds]
        except CannotRun as error:
            self.broken.append(seed)
            print(f"seed {seed} is broken: {error}", flush=True)
            return
        if runs[self._new].violations:
            self.broken.append(seed)
        if self._has_details or "worse" in verdicts:
            print(describe(generate(seed)))
        for tree, its_runs in runs.items():
            if its_runs.violations:
                print(f"seed {seed} is broken on {tree.name}: {its_runs.violations[0]}")
            if self._has_details:
                details.show(tree.name, its_runs)
        sys.stdout.flush()

    def print_summary(self) -> None:
        for old in self._olds:
            counts = [f"{len(self._seeds[old, word])} {word}" for word in _VERDICTS]
            print(f"{self._new.name} against {old.name}: {', '.join(counts)} {self._seeds[old, 'worse']}")
            self._print_kinds(old)
        print(f"{len(self.broken)} broken {self.broken}")

    def _print_kinds(self, old: Tree) -> None:
        counts = Counter((generate(seed).kind, word) for word in _VERDICTS for seed in self._seeds[old, word])
        for kind in sorted({kind for kind, _ in counts}):
            print(f"    {kind}:", ", ".join(f"{counts[kind, word]} {word}" for word in _VERDICTS))

    def _judge(self, seed: Seed, old: Tree, runs: dict[Tree, Runs]) -> str:
        differences = compare(runs[old], runs[self._new])
        word = verdict(differences)
        self._seeds[old, word].append(seed)
        print(f"seed {seed}, {self._new.name} against {old.name}: {word}", *differences, sep="; ")
        return word


def _seed_range(text: str) -> Sequence[Seed]:
    if text in SCENES:
        return [text]
    first, _, last = text.partition("..")
    return range(int(first), int(last or first) + 1)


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
