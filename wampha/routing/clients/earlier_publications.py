"""Wait until all members have finished the publications that they have admitted so far (protocol rule 561).

A node decides at a publication's admission whether it enters the inboxes. So one that is still queued there passes a
new filter. A session that moves from memory to an inbox must get those publications before it gives up its queue.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final

from wampha.routing.order.pipeline import Pipelines
from wampha.routing.ports import Ports
from wampha.routing.queries.cluster_queries import ClusterQueries, QueryResult, Question
from wampha.routing.realms.realm import Realm

_POLL_S: Final = 0.02
_WAIT_S: Final = 2.0  # then a member answers that it has not finished

_Answer = Callable[[bool], None]
_Ids = set[tuple[int, int]]  # see `UnfinishedPublications.queued_ids`


class FinishPublications(Question, frozen=True, tag="FinishPublications"):
    """Asks a member to answer True once its publications so far are stored or sent."""


class EarlierPublications:
    """Both sides of that question."""

    def __init__(
        self, ports: Ports, queries: ClusterQueries, *, realms: Mapping[str, Realm], pipelines: Pipelines
    ) -> None:
        self._clock: Final = ports.clock
        self._queries: Final = queries
        self._realms: Final = realms
        self._pipelines: Final = pipelines
        queries.answer_later(FinishPublications, self._on_question, answers=bool)

    def wait(self, done: _Answer) -> None:
        """Pass True to `done` once all members have finished, or False if one is late.

        Call this only once at a time. `done` never runs if this node stops or is declared dead first.
        """

        def answered(result: QueryResult) -> None:
            done(not result.missing and all(result.answers.values()))

        self._queries.ask(FinishPublications(), answered, extra_s=_WAIT_S, is_limited=False)

    def _on_question(self, _: FinishPublications, answer: _Answer) -> None:
        self._check(None, self._clock.now() + _WAIT_S, answer)

    def _check(self, awaited: _Ids | None, deadline: float, answer: _Answer) -> None:
        """`awaited` is None while a pipeline has an event that must stay plain, and is not queued yet (rule 109)."""
        if awaited is not None:
            awaited &= self._queued_ids()
        elif not self._pipelines.has_passed_events():
            awaited = self._queued_ids()
        if awaited is not None and not awaited:
            answer(True)
        elif self._clock.now() >= deadline:
            answer(False)
        elif not self._queries.stopped:
            self._clock.call_later(_POLL_S, self._check, awaited, deadline, answer)

    def _queued_ids(self) -> _Ids:
        return {each for realm in self._realms.values() for each in realm.broker.unfinished.queued_ids()}
