"""Describes the job queues in the replicated tables and their problems, also queues that are no longer configured."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import chain
from typing import Final, NamedTuple

import attrs

from wampha.admin.job_search import jobs_in
from wampha.base.problems import Problem, in_realms
from wampha.names.workers import node_of
from wampha.routing.ports import Ledger
from wampha.routing.queries.job_reports import QueueKey
from wampha.routing.router import Router
from wampha.routing.storage.store_conditions import NEARLY_FULL
from wampha.routing.storage_settings.store_settings import QueueRule
from wampha.state.apply_jobs import queue_bytes, realms_with
from wampha.state.commands import FAILED_JOBS, JOBS
from wampha.state.event_table import Archive

UNKNOWN: Final = "job_queue_unknown"
FULL: Final = "job_queue_full"
_FAILED: Final = "jobs_failed"
_DIFFERS: Final = "job_queue_differs"


class Queue(NamedTuple):
    realm: str
    name: str
    waiting: int  # all unfinished jobs, also the running, repeating and delayed ones
    failed: int
    oldest_ms: int | None  # when the oldest waiting job was published
    bytes: int
    bytes_max: int  # the limit in effect; 0 if no node is known to have the queue
    section: str  # the realm, or its template, because clients invent those names

    @property
    def key(self) -> QueueKey:
        return QueueKey(self.realm, self.name)


@attrs.define(eq=False, repr=False)
class JobQueues:
    _ledger: Ledger
    _router: Router

    def queues(self) -> Iterator[Queue]:
        """Yield the queues that have jobs, and the configured ones of the realms that are open on this node."""
        kept = self._ledger.tables.kept
        for realm in sorted(realms_with(kept, JOBS, FAILED_JOBS).union(self._router.realms_with_queues())):
            archive = kept.of(realm) or Archive()
            rules = self._router.rules_of(realm)
            limits: dict[str, int] = {}
            own = rules.queues if rules else ()
            for rule in chain(own, *self._differing(realm).values()):
                limits[rule.name] = max(rule.bytes_max, limits.get(rule.name, 0))
            stored = (name for kind, name in archive.histories if kind in (JOBS, FAILED_JOBS))
            for name in dict.fromkeys((*limits, *stored)):
                waiting = jobs_in(self._ledger, QueueKey(realm, name), JOBS).events
                failed = jobs_in(self._ledger, QueueKey(realm, name), FAILED_JOBS).events
                if waiting or failed or name in limits:
                    oldest_ms = waiting[0].event.time_ms if waiting else None
                    size = queue_bytes(archive, name)
                    section = self._router.stores.public_name(realm)
                    yield Queue(realm, name, len(waiting), len(failed), oldest_ms, size, limits.get(name, 0), section)

    def problems(self) -> Iterator[Problem]:
        """Yield the queues' problems. All nodes have the same tables, so only the leader reports them.

        The status must not name a template's realms, so they share one problem of each kind.
        """
        found: dict[tuple[str, str], list[Queue]] = {}  # (kind, subject) -> the queue in each affected realm
        if self._ledger.tables.leader not in ("", self._ledger.incarnation.name):
            return
        for queue in self.queues():
            for kind in self.problems_of(queue):
                found.setdefault((kind, f"the queue {queue.name} of {queue.section}"), []).append(queue)
        for (kind, subject), queues in found.items():
            yield Problem(kind, self._message(kind, subject + in_realms(len(queues)), queues), subject)

    def problems_of(self, queue: Queue) -> Iterator[str]:
        """Yield the kinds of the problems that the tables show for a queue, the gravest first."""
        calls = self._calls(queue)
        if (queue.waiting or queue.failed) and calls.keys().isdisjoint(self._members()):
            yield UNKNOWN
        elif queue.bytes > NEARLY_FULL * queue.bytes_max:
            yield FULL
        elif queue.failed:
            yield _FAILED
        if len(set(calls.values())) > 1:
            yield _DIFFERS

    def _message(self, kind: str, name: str, queues: Sequence[Queue]) -> str:
        failed = sum(each.failed for each in queues)
        calls = self._calls(queues[0])
        if kind == UNKNOWN:
            count = failed + sum(each.waiting for each in queues)
            return f"has {count} job(s) in {name}, {self._why_unknown(queues[0], calls)}"
        if kind == FULL:
            advice = "add workers, delete failed jobs, or raise its bytes_max. `wampha jobs` names its largest user"
            return f"has little or no room left in {name}; {advice}"
        if kind == _FAILED:
            return f"has {failed} failed job(s) in {name}; see `wampha jobs`"
        examples = {call: node for node, call in sorted(calls.items(), reverse=True)}
        shown = ", ".join(f"{call} at {node}" for call, node in sorted(examples.items()))
        advice = "its jobs go to the procedure of the dispatching node, so give all nodes the same `call`"
        return f"sees different procedures for {name} ({shown}); {advice}"

    def _members(self) -> set[str]:
        return {node_of(member.name) for member in (self._ledger.incarnation, *self._ledger.tables.up)}

    def _differing(self, realm: str) -> dict[str, tuple[QueueRule, ...]]:
        """Return the realm's queues at each other node, or nothing if all nodes have the same settings."""
        stores = self._router.stores
        return stores.other_queues(realm) if len(stores.files) > 1 else {}

    def _calls(self, queue: Queue) -> dict[str, str]:
        """Return the queue's procedure at this node and at those of `_differing`, if they have the queue."""
        rules = self._router.rules_of(queue.realm)
        own = {node_of(self._ledger.incarnation.name): rules.queues if rules else ()}
        nodes = {**self._differing(queue.realm), **own}
        return {node: rule.call for node, queues in nodes.items() for rule in queues if rule.name == queue.name}

    def _why_unknown(self, queue: Queue, absent: Iterable[str]) -> str:
        """Explain a queue that no member has declared. Suggest a deletion only if no other node can have it."""
        stores = self._router.stores
        undeclared = self._members() - {node_of(self._ledger.incarnation.name), *stores.other_queues(queue.realm)}
        down = {node_of(voter) for voter in self._ledger.voters} - self._members()
        if nodes := ", ".join(sorted({*absent, *stores.unknown, *undeclared, *down})):
            return f"which only absent or starting nodes may have ({nodes}); configure it on all nodes"
        return f"which is not configured; configure it again, or run `wampha jobs {queue.name} --delete all`"
