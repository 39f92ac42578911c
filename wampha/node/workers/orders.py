"""What an operator asks of the first worker, and all do: to read the configuration again, and to log more or less."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial
from typing import Any, Final

from twisted.internet import defer
from twisted.logger import InvalidLogLevelError

from wampha.errors import Unavailable
from wampha.filewatch import Fingerprints, stat_fingerprints
from wampha.names.workers import node_of
from wampha.observe.logs import Logs
from wampha.routing.cluster_queries import ClusterQueries, QueryResult, Question
from wampha.routing.ports import Clock, Ledger
from wampha.state.commands import Owner

_LOOK_S: Final = 0.5  # whether the others know of this worker


class ReloadWorker(Question, frozen=True, tag="ReloadWorker"):
    """Read your configuration again. What came of it?"""


class LogLevelOfWorker(Question, frozen=True, tag="LogLevelOfWorker"):
    """Log from this level on."""

    level: str


class Orders:
    """Of one worker: those that it gets, and those that it passes on."""

    def __init__(
        self,
        *,
        ledger: Ledger,
        cluster_queries: ClusterQueries,
        reload: Callable[[], defer.Deferred[dict[str, Any]]],
        level: Logs,
    ) -> None:
        """`reload` fires with what came of it, in this process."""
        self._ledger: Final = ledger
        self._cluster_queries: Final = cluster_queries
        self._reload: Final = reload
        self._level: Final = level

        def reload_here(_: ReloadWorker, answer: Callable[[dict[str, Any]], None]) -> None:
            reload().addCallback(answer)

        cluster_queries.answer_later(ReloadWorker, reload_here, answers=dict[str, Any])
        cluster_queries.answer(LogLevelOfWorker, self._set, answers=bool)

    def _set(self, asked: LogLevelOfWorker) -> bool:
        try:
            self._level.set(asked.level)
        except InvalidLogLevelError:
            return False
        return True

    def _others(self) -> Iterable[Owner]:
        own = self._ledger.owner.name
        return [owner for owner in self._ledger.tables.up if owner.name != own and node_of(owner.name) == node_of(own)]

    def set(self, level: str) -> None:
        """Let all workers log from this level on; raises InvalidLogLevelError."""
        self._level.set(level)
        self._cluster_queries.ask(LogLevelOfWorker(level), lambda _: None, nodes=self._others())

    def reload(self) -> defer.Deferred[dict[str, Any]]:
        """Let all workers read the configuration again; fires with what came of it."""
        others: defer.Deferred[list[dict[str, Any]]] = defer.Deferred()

        def told(all_of: QueryResult) -> None:
            late = [{"problems": [f"{name} has not said yet what came of it"]} for name in all_of.missing]
            others.callback([*all_of.answers.values(), *late])

        try:
            self._cluster_queries.ask(ReloadWorker(), told, nodes=self._others())
        except Unavailable as error:
            others.callback([{"problems": [str(error)]}])
        all_of: defer.Deferred[Any] = defer.gatherResults([self._reload(), others])
        return all_of.addCallback(lambda found: _together(*found))


def reload_missed(read: Fingerprints, *, ledger: Ledger, reload: Callable[[], object], clock: Clock) -> None:
    """Reload once if the files have changed since they were read: who was asked to meanwhile did not know of this one.

    `read`: what was there then.
    """
    if ledger.owner not in ledger.tables.up:
        clock.call_later(_LOOK_S, partial(reload_missed, read, ledger=ledger, reload=reload, clock=clock))
    elif stat_fingerprints(read) != read:
        reload()


def _together(own: dict[str, Any], others: list[dict[str, Any]]) -> dict[str, Any]:
    """What this worker says, who has read the same file, and what has gone wrong at others."""
    problems = dict.fromkeys((*own["problems"], *(each for one in others for each in one.get("problems", ()))))
    return {**own, "done": not problems, "problems": list(problems)}
