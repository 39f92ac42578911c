"""Job queues on the routers of `core.py`."""

from __future__ import annotations

import random
from collections.abc import Mapping
from types import SimpleNamespace
from typing import Any

from tests.support import presence
from tests.support.core import Peer
from wampha.admin.job_queues import JobQueues
from wampha.auth.steps import RandomSource
from wampha.config.rules import rules_of
from wampha.extensions.jobs.extension import JobsExtension
from wampha.extensions.jobs.view import QueueView
from wampha.messages.model import Error, Invocation, Published
from wampha.messages.payload import Payload
from wampha.state.commands import JOBS, MoveJobs

QUEUE = {"name": "mail", "uri": "jobs.mail.*", "call": "mail.send", "attempts": 3, "failed": "dead.mail"}


def realm_with(*queues: Mapping[str, Any], **more: Any) -> dict[str, Any]:
    return {"name": "app", "roles": [presence.ROLE], "queues": list(queues), **more}


def realm_with_direct_calls(**queue: Any) -> dict[str, Any]:
    """Return a realm whose clients may call the queue's procedure themselves."""
    direct = {"uri": QUEUE["call"], "allow": {"call": True, "register": True}}
    return realm_with(QUEUE | queue, roles=[presence.ROLE | {"permissions": [*presence.ROLE["permissions"], direct]}])


class World(presence.World):
    """A cluster in which the first node gets the lock."""

    def __init__(
        self, *names: str, realm: Mapping[str, Any] | None = None, node: Mapping[str, Any] | None = None, **queue: Any
    ) -> None:
        super().__init__(*names, realm=realm or realm_with(QUEUE | queue), **(node or {}))

    def reload(self, name: str, realm: Mapping[str, Any], **more: Any) -> None:
        settings, node = presence.settings_of(realm, **more), self[name]
        node.router.reconfigure(*rules_of(settings, ()))
        is_new = name not in self.extensions
        if is_new:
            node.counters.define(JobsExtension.COUNTERS)
            parts = {name: getattr(node, name) for name in ("router", "ledger", "counters", "clock", "audit")}
            random_source = RandomSource(random.Random(name).randbytes, str)
            self.extensions[name] = JobsExtension(SimpleNamespace(**parts, random_source=random_source))
            node.counters.problems.watch(JobQueues(node.ledger, node.router).problems)
        self.extensions[name].prepare(settings)()
        if is_new:
            self.extensions[name].start()

    def run(self, seconds: float, step_s: float = 0.05) -> None:
        for _ in range(round(seconds / step_s)):
            for name in sorted(self.cluster.nodes.keys() - self.crashed):
                self[name].router.ticked()
            super().run(step_s, step_s)

    def client(self, node: str, name: str = "ann", **options: Any) -> Peer:
        tab = presence.Tab(self[node], name, **options)
        tab.take()
        return tab

    def publish(self, peer: Peer, *args: Any, topic: str = "jobs.mail.new", **options: Any) -> Published | Error:
        peer.publish(topic, Payload.of(args), acknowledge=True, **options)
        self.cluster.settle()
        return peer.one()

    def worker(self, node: str, procedure: str = "mail.send", realm: str = "app", **options: Any) -> Peer:
        peer = self.client(node, "worker", realm=realm)
        peer.register(procedure, invoke="roundrobin", **options)
        self.cluster.settle()
        return peer

    def stop(self, name: str) -> None:
        """Stop a node as planned. Its clients stay until it leaves."""
        self.extensions[name].drain()
        self.run(0.1)
        finished = self.extensions[name].finish()
        self.run(0.1)
        assert finished.called
        self.crash(name)
        self.bury(name)

    def view(self, queue: str = "mail") -> QueueView:
        (view,) = filter(None, (each.view("app", queue) for each in self.extensions.values()))
        return view

    def audited(self, kind: str, node: str = "a") -> list[dict[str, Any]]:
        return [fields for each, fields in self[node].audit if each == kind]

    def counts(self, node: str = "") -> dict[str, tuple[int, int]]:
        """Return each queue's waiting and failed jobs."""
        found = self[node or min(self.cluster.nodes)]
        return {each.name: (each.waiting, each.failed) for each in JobQueues(found.ledger, found.router).queues()}

    def problems(self, node: str = "a") -> dict[str, str]:
        return {each.kind: each.message for each in self[node].counters.problems.current() if "job" in each.kind}


def calls(worker: Peer) -> list[Invocation]:
    return [each for each in worker.take() if isinstance(each, Invocation)]


def number_of(call: Invocation) -> Any:
    return call.payload.args()[1]


def attempt_of(call: Invocation) -> int:
    return call.payload.args()[0]["attempt"]


def fill(world: World, publisher: Peer, count: int) -> list[int]:
    return [world.publish(publisher, number).publication for number in range(count)]


def finish(world: World, *workers: Peer, seconds: float = 1.0) -> list[Any]:
    """Let the workers answer all calls for a while, and return the jobs' numbers."""
    done = []
    for _ in range(round(seconds / 0.05)):
        for worker in workers:
            for call in calls(worker):
                done.append(number_of(call))
                worker.result(call.request)
        world.run(0.05)
    return done


def stored(world, kind=JOBS):
    return list(world["a"].ledger.tables.kept.of("app").histories[kind, "mail"].events)


def move(world, jobs, target, text="", source=JOBS):
    ledger, rows = world["a"].ledger, tuple((*each.order, each.event.publication, text) for each in jobs)
    ledger.propose(MoveJobs(ledger.incarnation, "app", "mail", source, target, rows), lambda _: None)
    world.cluster.settle()


def kill(world, name):
    world.crash(name)
    world.bury(name)


def rejoin(world, node, running, **options):
    return world.worker(node, _job_runs=[call.details["x_job"] for call in running], **options)


def runs(found):
    return sorted((number_of(call), attempt_of(call), *call.details["x_job"][:2]) for call in found)
