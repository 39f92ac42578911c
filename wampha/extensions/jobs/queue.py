"""Defines what all parts of one queue's dispatcher share."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from random import Random
from typing import Any, Final, NamedTuple

from wampha.config.jobs import QueueSettings
from wampha.extensions.interface import Host
from wampha.extensions.jobs.attempts import Attempts
from wampha.extensions.jobs.job import Job, QueueId
from wampha.extensions.jobs.outcomes import OutcomeKey, Outcomes


class JobParts(NamedTuple):
    """The parts that all queues of a node share."""

    host: Host
    attempts: Attempts
    outcomes: Outcomes
    rng: Random
    wake: Callable[[Iterable[str]], None]  # lets the dispatchers of these realms advance soon


class Queue:
    """A realm's job queue, with this node's settings for it."""

    def __init__(self, parts: JobParts, queue: QueueId, settings: QueueSettings) -> None:
        self.parts: Final = parts
        self.id: Final = queue
        self.section: Final = parts.host.router.stores.public_name(
            queue.realm
        )  # clients invent the realms of a template
        self.settings = settings
        self.is_woken = False

    def __repr__(self) -> str:
        return f"<Queue {self.id.name} of {self.id.realm}>"

    def wake(self) -> None:
        """Let the queue's dispatcher advance soon."""
        if not self.is_woken:
            self.is_woken = True
            self.parts.wake((self.id.realm,))

    def move(self, job: Job, target: str) -> None:
        self.parts.outcomes.move(self.id, job, target)

    def count(self, outcome: str) -> None:
        self.parts.outcomes.count(OutcomeKey(self.section, self.id.name, outcome))

    def audit(self, kind: str, job: Job, **fields: Any) -> None:
        about = {"realm": self.id.realm, "queue": self.id.name, "job": job.event.publication}
        self.parts.host.audit.record(kind, about | fields)
