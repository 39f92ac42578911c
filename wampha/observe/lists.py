"""Serves the cluster's sessions, topics and procedures as JSON. The size and cost of the responses are limited.

GET /sessions /topics /procedures  [?search=TEXT] [&realm=NAME] [&sort=BY] [&limit=N]
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from http import HTTPStatus
from typing import Any, Final

from wampha.names.workers import has_workers
from wampha.observe import session_list, topic_list
from wampha.observe.http import Handler, HttpRequest, Respond, Routes, text
from wampha.observe.searches import ROWS_MAX, ListQuery, Searches
from wampha.observe.shared_answers import SharedAnswers
from wampha.routing.ports import Clock, Ledger
from wampha.routing.router import Router

_DEFAULT_LIMIT: Final = 100  # rows

BuildList = Callable[[ListQuery, Callable[[dict[str, Any]], None]], None]


class Lists:
    """The HTTP handlers that list sessions, topics and procedures."""

    def __init__(self, *, ledger: Ledger, router: Router, shared_answers: SharedAnswers, clock: Clock) -> None:
        self._ledger: Final = ledger
        self._shared_answers: Final = shared_answers
        searches = Searches(clock)
        sessions = session_list.SessionList(ledger=ledger, router=router, searches=searches, clock=clock)
        topics = topic_list.TopicList(ledger=ledger, router=router, searches=searches)
        procedures = topic_list.ProcedureList(ledger=ledger, searches=searches)
        # path -> (function that builds the list, sort orders with the default first)
        self._kinds: Final[Mapping[str, tuple[BuildList, tuple[str, ...]]]] = {
            "/sessions": (sessions.ask, tuple(session_list.SORTS)),
            "/topics": (topics.ask, tuple(topic_list.TOPIC_SORTS)),
            "/procedures": (procedures.ask, tuple(topic_list.PROCEDURE_SORTS)),
        }

    def routes(self) -> Routes:
        return {path: {"GET": self._handler(path)} for path in self._kinds}

    def _handler(self, path: str) -> Handler:
        ask, sorts = self._kinds[path]

        def handle(request: HttpRequest, respond: Respond) -> None:
            try:
                list_query = _parse_query(request.query, sorts)
            except ValueError as error:
                respond(text(str(error), HTTPStatus.BAD_REQUEST))
            else:
                self._shared_answers.ask((path, list_query), partial(self._build, ask, list_query), respond)

        return handle

    def _build(self, ask: BuildList, list_query: ListQuery, callback: Callable[[dict[str, Any]], None]) -> None:
        """Build a list, and replace the names of workers in it with the names of their nodes."""
        if not self._ledger.serving():
            callback = partial(_mark_outdated, callback)
        if not has_workers(owner.name for owner in self._ledger.tables.up):
            ask(list_query, callback)
            return
        from wampha.observe.workers import use_node_names  # noqa: PLC0415 - most nodes have no workers

        ask(list_query, lambda result: callback(use_node_names(result)))


def _mark_outdated(callback: Callable[[dict[str, Any]], None], result: dict[str, Any]) -> None:
    """Pass on a list with the flag `apart`: this node has no lease, so its tables may be outdated."""
    callback({**result, "apart": True})


def _parse_query(query: Mapping[str, str], sorts: tuple[str, ...]) -> ListQuery:
    """Parse the URL parameters. Raises ValueError with a message for the client."""
    sort = query.get("sort") or sorts[0]
    if sort not in sorts:
        raise ValueError(f"sort must be one of {', '.join(sorts)}.")
    limit = query.get("limit") or str(_DEFAULT_LIMIT)
    if not (limit.isascii() and limit.isdigit() and len(limit) < 10 and 1 <= int(limit) <= ROWS_MAX):
        raise ValueError(f"limit must be a number from 1 to {ROWS_MAX}.")
    return ListQuery(query.get("search", "").casefold(), query.get("realm") or None, sort, int(limit))
