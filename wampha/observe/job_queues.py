"""Shows and changes the job queues in the replicated tables, also those that are no longer configured.

GET  /jobs [?search=TEXT] [&realm=NAME]
POST /jobs/repeat /jobs/delete ?realm=NAME&queue=NAME&jobs=ID|failed|all   one portion; the response counts those `left`
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import partial
from http import HTTPStatus
from itertools import chain, islice
from typing import Any, Final, NamedTuple

import attrs

from wampha.names.workers import node_of
from wampha.observe.http.actions import Action
from wampha.observe.http.server import HttpRequest, Respond, Routes, json, text
from wampha.problems import Problem
from wampha.routing.ports import Ledger
from wampha.routing.pubsub.retention import details_of
from wampha.routing.router import Router
from wampha.routing.store_settings import QueueRule
from wampha.state.apply_jobs import ERROR, queue_bytes, realms_with
from wampha.state.commands import FAILED_JOBS, JOB_KEYS, JOBS, MoveJobs, Outcome
from wampha.state.event_table import Archive
from wampha.state.history import DROPS_MAX
from wampha.state.sorted_events import SortedEvents
from wampha.state.stored_event import FIRST, LAST

_ROWS_MAX: Final = 100  # of queues, and of failed jobs
_NEARLY_FULL: Final = 0.8
_UNCONFIRMED: Final = "The cluster did not confirm the change. See `wampha status`, and repeat the command."


class Queue(NamedTuple):
    realm: str
    name: str
    waiting: int  # or running
    failed: int
    oldest_ms: int | None  # when the oldest waiting job was published
    bytes: int
    bytes_max: int  # the limit in effect; 0 if no node is known to have the queue
    section: str  # the realm, or its template, because clients invent those names


@attrs.define(eq=False, repr=False)
class JobQueues:
    _ledger: Ledger
    _router: Router

    def queues(self) -> Iterator[Queue]:
        """Yield the queues that have jobs, and the configured ones of the realms that are open on this node."""
        kept = self._ledger.tables.kept
        for realm in sorted(realms_with(kept, JOBS, FAILED_JOBS).union(self._router.realms_with_queues())):
            archive, rules = kept.of(realm) or Archive(), self._router.rules_of(realm)
            limits: dict[str, int] = {}
            own = rules.queues if rules else ()
            for rule in chain(own, *self._differing(realm).values()):
                limits[rule.name] = max(rule.bytes_max, limits.get(rule.name, 0))
            stored = (name for kind, name in archive.histories if kind in (JOBS, FAILED_JOBS))
            for name in dict.fromkeys((*limits, *stored)):
                waiting, failed = _events(archive, JOBS, name), _events(archive, FAILED_JOBS, name)
                if waiting or failed or name in limits:
                    oldest_ms, size = waiting[0].event.time_ms if waiting else None, queue_bytes(archive, name)
                    unknown = "a realm of other nodes" if limits else "a removed realm"
                    section = rules.template or realm if rules else unknown
                    yield Queue(realm, name, len(waiting), len(failed), oldest_ms, size, limits.get(name, 0), section)

    def problems(self) -> Iterator[Problem]:
        """Yield the queues' problems. All nodes have the same tables, so only the leader reports them."""
        differences: dict[str, dict[str, str]] = {}  # queue of a realm or template -> its procedures by node
        for queue in self.queues() if self._ledger.tables.leader in ("", self._ledger.owner.name) else ():
            name, count = f"the queue {queue.name} of {queue.section}", queue.waiting + queue.failed
            calls = self._calls(queue)
            if len(set(calls.values())) > 1:
                differences[name] = calls
            if count and calls.keys().isdisjoint(self._members()):
                message = f"has {count} job(s) in {name}, {self._why_unknown(queue, calls)}"
                yield Problem("job_queue_unknown", message, name)
            elif queue.bytes > _NEARLY_FULL * queue.bytes_max:
                advice = "add workers, delete failed jobs, or raise its bytes_max"
                yield Problem("job_queue_full", f"has little or no room left in {name}; {advice}", name)
            elif queue.failed:
                yield Problem("jobs_failed", f"has {queue.failed} failed job(s) in {name}; see `wampha jobs`", name)
        for name, calls in differences.items():
            examples = {call: node for node, call in sorted(calls.items(), reverse=True)}
            shown = ", ".join(f"{call} at {node}" for call, node in sorted(examples.items()))
            advice = "its jobs go to the procedure of the dispatching node, so give all nodes the same `call`"
            yield Problem("job_queue_differs", f"sees different procedures for {name} ({shown}); {advice}", name)

    def _members(self) -> set[str]:
        return {node_of(owner.name) for owner in (self._ledger.owner, *self._ledger.tables.up)}

    def _differing(self, realm: str) -> dict[str, tuple[QueueRule, ...]]:
        """Return the realm's queues at each other node, or nothing if all nodes have the same settings."""
        stores = self._router.stores
        return stores.other_queues(realm) if len(stores.files) > 1 else {}

    def _calls(self, queue: Queue) -> dict[str, str]:
        """Return the queue's procedure at this node and at those of `_differing`, if they have the queue."""
        rules = self._router.rules_of(queue.realm)
        own = {node_of(self._ledger.owner.name): rules.queues if rules else ()}
        nodes = {**self._differing(queue.realm), **own}
        return {node: rule.call for node, queues in nodes.items() for rule in queues if rule.name == queue.name}

    def _why_unknown(self, queue: Queue, absent: Iterable[str]) -> str:
        """Explain a queue that no member has declared. Suggest a deletion only if no other node can have it."""
        stores = self._router.stores
        undeclared = self._members() - {node_of(self._ledger.owner.name), *stores.other_queues(queue.realm)}
        if nodes := ", ".join(sorted({*absent, *stores.unknown, *undeclared})):
            return f"which only absent or older nodes may have ({nodes}); configure it on all nodes"
        return f"which is not configured; configure it again, or run `wampha jobs {queue.name} --delete all`"

    def list_routes(self) -> Routes:
        return {"/jobs": {"GET": self._list}}

    def _list(self, request: HttpRequest, respond: Respond) -> None:
        search, realm = request.query.get("search", "").casefold(), request.query.get("realm")
        found = [
            each for each in self.queues() if search in each.name.casefold() and (realm or each.realm) == each.realm
        ]
        shown = sorted(found, key=lambda each: (-each.bytes, each[:2]))[:_ROWS_MAX]
        failed = sorted((row for each in shown for row in self._failed(each)), key=lambda row: -row.pop("index"))
        queues = [each._asdict() for each in shown]
        respond(json({"count": len(found), "jobs": queues, "failed": failed[:_ROWS_MAX], "missing": []}))

    def _failed(self, queue: Queue) -> Iterator[dict[str, Any]]:
        events = _events(self._ledger.tables.kept.of(queue.realm) or Archive(), FAILED_JOBS, queue.name)
        for stored in islice(events.between(FIRST, LAST, backwards=True), _ROWS_MAX):
            event, row = stored.event, {"realm": queue.realm, "queue": queue.name, "index": stored.index}
            error = details_of(event).get(ERROR)
            yield {**row, "id": event.publication, "topic": event.topic, "time_ms": event.time_ms, "error": error}

    def routes(self) -> Routes:
        return {
            path: {"POST": Action(partial(self._move, target), ("realm", "queue", "jobs"), is_strict=True)}
            for path, target in (("/jobs/repeat", JOBS), ("/jobs/delete", ""))
        }

    def _move(self, target: str, request: HttpRequest, respond: Respond) -> None:
        realm, name, which = (request.query[key] for key in ("realm", "queue", "jobs"))
        archive, ledger = self._ledger.tables.kept.of(realm) or Archive(), self._ledger
        kinds = (FAILED_JOBS, JOBS, JOB_KEYS) if which == "all" and not target else (FAILED_JOBS,)
        source = next((kind for kind in kinds if _events(archive, kind, name)), FAILED_JOBS)
        is_one = which not in ("failed", "all")
        wanted = int(which) if which.isascii() and which.isdigit() and len(which) < 20 else 0
        chosen = (each for each in _events(archive, source, name) if not is_one or each.event.publication == wanted)
        jobs = tuple((*each.order, each.event.publication, "") for each in islice(chosen, DROPS_MAX))
        left = 0 if is_one else sum(len(_events(archive, kind, name)) for kind in kinds) - len(jobs)
        if not jobs:
            lacking = f"no failed job {which!r}" if is_one else "no such jobs"
            respond(text(f"The queue {name!r} of realm {realm!r} has {lacking}. See `wampha jobs`.", 404))
            return
        moved = json({"jobs": 0 if source == JOB_KEYS else len(jobs), "left": left})
        failure = text(_UNCONFIRMED, HTTPStatus.SERVICE_UNAVAILABLE)
        move = MoveJobs(ledger.owner, realm, name, source, target, jobs)
        ledger.propose(move, lambda outcome: respond(moved if outcome is Outcome.OK else failure))


def _events(archive: Archive, kind: str, queue: str) -> SortedEvents:
    history = archive.histories.get((kind, queue))
    return SortedEvents() if history is None else history.events
