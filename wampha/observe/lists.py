"""Who and what there is in the cluster, as JSON: a bounded answer, however many ask and however large the tables are.

GET /sessions /topics /procedures  [?search=TEXT] [&realm=NAME] [&sort=BY] [&limit=N]
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from functools import partial
from typing import Any, Final, Protocol

from wampha.names.workers import has_workers
from wampha.observe import session_list, topic_list
from wampha.observe.http import Handler, HttpRequest, Respond, Routes, text
from wampha.observe.searches import ROWS_MAX, Searches, Wanted
from wampha.observe.shared_answers import SharedAnswers
from wampha.routing.cluster_queries import ClusterQueries
from wampha.routing.ports import Clock, Ledger
from wampha.routing.sessions.session import Session

_LIMIT: Final = 100  # rows, unless another number is asked for
_BAD_REQUEST: Final = 400

Ask = Callable[[Wanted, Callable[[dict[str, Any]], None]], None]


class Router(Protocol):
    """The sessions (`routing.router`)."""

    @property
    def cluster_queries(self) -> ClusterQueries:
        """Asks the other nodes."""

    def open_sessions(self) -> list[Session]:
        """All sessions, as a list of its own."""

    def subscribers(self, realm: str, subscription: int) -> Collection[Session]:
        """This node's, of one subscription."""


class Lists:
    """Of one node."""

    def __init__(self, *, ledger: Ledger, router: Router, shared_answers: SharedAnswers, clock: Clock) -> None:
        self._ledger: Final = ledger
        self._shared_answers: Final = shared_answers
        searches = Searches(clock)
        sessions = session_list.SessionList(
            ledger=ledger,
            cluster_queries=router.cluster_queries,
            searches=searches,
            sessions=router.open_sessions,
            clock=clock,
        )
        topics = topic_list.TopicList(
            ledger=ledger, cluster_queries=router.cluster_queries, searches=searches, subscribers=router.subscribers
        )
        procedures = topic_list.ProcedureList(ledger=ledger, searches=searches)
        # path -> who answers, and by what one can sort; the first is the default
        self._kinds: Final[Mapping[str, tuple[Ask, tuple[str, ...]]]] = {
            "/sessions": (sessions.ask, tuple(session_list.SORTS)),
            "/topics": (topics.ask, tuple(topic_list.TOPIC_SORTS)),
            "/procedures": (procedures.ask, tuple(topic_list.PROCEDURE_SORTS)),
        }

    def routes(self) -> Routes:
        """What can be asked."""
        return {path: {"GET": self._handler(path)} for path in self._kinds}

    def _handler(self, path: str) -> Handler:
        ask, sorts = self._kinds[path]

        def answer(asked: HttpRequest, tell: Respond) -> None:
            try:
                wanted = _wanted(asked.query, sorts)
            except ValueError as error:
                tell(text(str(error), _BAD_REQUEST))
            else:
                self._shared_answers.ask((path, wanted), partial(self._by_node, ask, wanted), tell)

        return answer

    def _by_node(self, ask: Ask, wanted: Wanted, told: Callable[[dict[str, Any]], None]) -> None:
        """Ask, and tell of nodes where there are members that are workers of one."""
        if not self._ledger.serving():
            told = partial(_apart, told)
        if not has_workers(owner.name for owner in self._ledger.tables.up):
            ask(wanted, told)
            return
        from wampha.observe.workers import rows  # noqa: PLC0415 - most nodes are one process

        ask(wanted, lambda found: told(rows(found)))


def _apart(told: Callable[[dict[str, Any]], None], found: dict[str, Any]) -> None:
    """Tell what a node has found that does not know what the others have decided since."""
    told({**found, "apart": True})


def _wanted(query: Mapping[str, str], sorts: tuple[str, ...]) -> Wanted:
    """What is asked for; raises ValueError, with a sentence."""
    sort = query.get("sort") or sorts[0]
    if sort not in sorts:
        raise ValueError(f"sort should be one of {', '.join(sorts)}.")
    limit = query.get("limit") or str(_LIMIT)
    if not (limit.isascii() and limit.isdigit() and len(limit) < 10 and 1 <= int(limit) <= ROWS_MAX):
        raise ValueError(f"limit should be a number from 1 to {ROWS_MAX}.")
    return Wanted(query.get("search", "").casefold(), query.get("realm") or None, sort, int(limit))
