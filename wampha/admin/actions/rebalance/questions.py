"""The questions of a run's coordinator, and their answers. The size of none depends on the number of nodes."""

from __future__ import annotations

import msgspec

from wampha.routing.queries.cluster_queries import Question
from wampha.state.commands import Incarnation


class RunId(msgspec.Struct, frozen=True, array_like=True):
    started_ms: int
    coordinator: Incarnation

    def __str__(self) -> str:
        return f"{self.coordinator.name}-{self.started_ms}"

    def precedes(self, other: RunId) -> bool:
        return (self.started_ms, self.coordinator.name) < (other.started_ms, other.coordinator.name)


class CountSessions(Question, frozen=True, tag="CountSessions"):
    """Ask a process for its `SessionCount`. With a run, this begins a pass. Without one, it changes nothing."""

    run: RunId | None
    hosts: tuple[str, ...]  # those that the operator has named


class SessionCount(msgspec.Struct, frozen=True, array_like=True):
    sessions: int
    movable: int = 0
    room: int = 0  # for further sessions
    obstacle: str | None = None  # the reason why it has no room; a key of `report.OBSTACLES`
    hosts: dict[str, int] = {}  # host -> the sessions of client libraries that use it
    stayed: dict[str, int] = {}  # a key of `report.REASONS` -> sessions
    unnamed_hosts: tuple[str, ...] = ()  # arriving clients have used these, and were refused
    objection: str | None = None  # the reason why the run must end


class MoveSessions(Question, frozen=True, tag="MoveSessions"):
    """Ask a process to offer moves while it has more sessions than `goal`, and to take sessions while it has fewer."""

    run: RunId
    goal: int
    offers: int  # the limit of its unfinished ones
    takes: bool


class MoveProgress(msgspec.Struct, frozen=True, array_like=True):
    sessions: int
    unfinished: int = 0  # offers
    unasked: int = 0  # sessions that can still get an offer in this pass
    moved: int = 0  # since its last answer
    failed: int = 0  # the same
    objection: str | None = None
    lost_contact: str | None = None  # describes its missing lease or link, which may soon return


class EndRebalance(Question, frozen=True, tag="EndRebalance"):
    """Notify a process that another run may begin."""

    run: RunId
