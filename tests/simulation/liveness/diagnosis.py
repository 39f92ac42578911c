"""Compare what the nodes tell the operator with the lasting faults: each must show, and nothing else may."""

from __future__ import annotations

import itertools
from collections.abc import Iterable, Iterator
from typing import Any

from tests.simulation.liveness.cluster import Cluster
from tests.simulation.liveness.lasting import Lasting
from wampha.base.status import ClusterReport
from wampha.names.workers import node_of
from wampha.observe.status.health import cluster_notes, cluster_problems, with_problems

_LINK_KINDS = ("link_down", "link_faulty", "link_detour")
_UNRESPONSIVE = "callee_unresponsive"
_DELAYS = ("far", "regions", "slow_node", "stutter")


def reasons(world: Cluster, names: Iterable[str]) -> str:
    """Return what these members say about themselves."""
    hosts = [world.hosts[name] for name in names if world.hosts[name].process.alive]
    return "; ".join(f"{host.name} says {with_problems(host.node.status())['reasons']}" for host in hosts)


def check(
    world: Cluster, lasting: Lasting, members: list[str], asked: str, report: ClusterReport
) -> Iterator[tuple[str, str]]:
    """Yield (rule, sentence) for each wrong diagnosis. `members` reach the leader, and `asked` made the report."""
    for name in world.names:
        if lasting.runs(name):
            yield from _check_member(world, lasting, name)
    answering = [name for name in members if lasting.reaches(name, asked)]
    problems = [each for each in cluster_problems(report) if each["kind"] != _UNRESPONSIVE]
    for problem in problems:
        if not _is_true(world, lasting, answering, problem):
            yield "status", f"{asked} reports without a cause: {problem}"
    for sentence in _unreported(world, lasting, answering, problems):
        yield "status", f"{asked} does not report that {sentence}, but only {problems}"
    frozen = {node_of(name) for name in lasting.hit_by("frozen_copy")}
    expected = {node_of(name) for name in lasting.hit_by("frozen_copy") if name in answering}
    entries = (*cluster_problems(report), *cluster_notes(report))
    shown = {each["node"] for each in entries if each["kind"] == _UNRESPONSIVE}
    if not expected <= shown <= frozen:
        yield "status", f"{asked} reports unresponsive callees at {sorted(shown)}, not at {sorted(expected)}"


def check_strangers(world: Cluster, strangers: list[str], leader: str) -> Iterator[tuple[str, str]]:
    """Yield (rule, sentence) for each node that cannot join, and does not name its missing link to the leader."""
    for name in strangers:
        status = world.hosts[name].node.status()
        said = (status["waits_for"] or "").partition(";")[0]
        if status["ready"] or leader not in said.partition("no link to ")[2].split(", "):
            yield "status", f"{name} cannot join without a link to {leader}, but {reasons(world, [name])}"


def _check_member(world: Cluster, lasting: Lasting, name: str) -> Iterator[tuple[str, str]]:
    status = with_problems(world.hosts[name].node.status())
    for problem in status["problems"]:
        if problem["kind"] == "link_detour" and lasting.is_whole(name, problem["subject"]):
            yield "detour", f"{name} has a detour to {problem['subject']}, although their link works"
    if not status["serving"]:
        unreached = [voter for voter in world.voters if not lasting.is_whole(name, voter)]
        said = status["waits_for"] or ""
        if status["ready"] or "link" not in said or not any(voter in said for voter in unreached):
            yield "status", f"{name} has no link to {unreached}, but says {status['reasons']}"


def _is_true(world: Cluster, lasting: Lasting, answering: list[str], problem: dict[str, Any]) -> bool:
    """Return True if a fault of the run causes this problem."""
    kind, members = problem["kind"], world.members_of(problem["node"])
    if kind in _LINK_KINDS:
        pairs = itertools.product(members, world.members_of(node_of(problem["subject"])))
        return not all(lasting.is_whole(*pair) for pair in pairs)
    if (kind, problem["subject"]) == ("not_ready", "linked"):  # this wait outlasts the recovery time (rule 435)
        return not all(lasting.is_whole(problem["node"], voter) for voter in world.voters if voter != problem["node"])
    if kind == "leader_late":
        return bool(lasting.hit_by(*_DELAYS))
    if kind == "journal_unused":  # it stays until an operator deletes the file
        return len({cluster for cluster, _ in world.watch.log}) > 1  # the cluster was founded again
    if kind == "journal_unwritable" or (kind, problem["subject"]) == ("not_ready", "stored"):
        return problem["node"] in lasting.hit_by("hung_disk")
    return kind in ("node_absent", "worker_down", "not_ready") and not set(members) <= set(answering)


def _unreported(
    world: Cluster, lasting: Lasting, answering: list[str], problems: list[dict[str, Any]]
) -> Iterator[str]:
    shown = {(each["node"], each["kind"]) for each in problems}
    links = {frozenset((each["node"], node_of(each["subject"]))) for each in problems if each["kind"] in _LINK_KINDS}
    for one, two in itertools.combinations(answering, 2):
        if not lasting.is_whole(one, two) and frozenset((node_of(one), node_of(two))) not in links:
            yield f"the link between {one} and {two} is broken"
    for name in world.names:
        node = node_of(name)
        is_missed = node in world.voters or any(each in answering for each in world.members_of(node))
        if name not in answering and is_missed and not any(node in each for each in (*shown, *links)):
            yield f"{name} is missing"
    for name in lasting.hit_by("hung_disk"):
        if name in answering and name in world.voters and (name, "journal_unwritable") not in shown:
            yield f"the disk of {name} hangs"
