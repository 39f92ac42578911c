"""Shows the listeners, realms and roles that a node runs. `node/shown_settings.py` selects what may be shown.

GET /settings [?node=NAME]
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from http import HTTPStatus
from typing import Any

import attrs

from wampha.observe.http.server import HttpRequest, Respond, Routes, text
from wampha.observe.lists.searches import Wanted
from wampha.observe.lists.shared_answers import SharedAnswers
from wampha.routing.cluster_queries import ClusterQueries, QueryResult, Question
from wampha.routing.ports import Ledger
from wampha.state.commands import Incarnation

DescribeSettings = Callable[[bool], dict[str, Any]]  # takes `private`


class SettingsOf(Question, frozen=True, tag="SettingsOf"):
    """Asks a node for its listeners, realms and roles."""

    private: bool  # include the listeners' HTTP paths


@attrs.define(eq=False, repr=False)
class SettingsView:
    """Fetches the settings of any node, and reports this node's settings to the others."""

    _describe: DescribeSettings
    _ledger: Ledger
    _cluster_queries: ClusterQueries
    _shared_answers: SharedAnswers

    def __attrs_post_init__(self) -> None:
        self._cluster_queries.answer(SettingsOf, lambda asked: self._describe(asked.private), answers=dict[str, Any])

    def routes(self, *, private: bool) -> Routes:
        """Return the HTTP route. Unless it is `private`, it hides HTTP paths: that of a webhook is often secret."""
        return {"/settings": {"GET": partial(self._on_request, SettingsOf(private))}}

    def _on_request(self, question: SettingsOf, request: HttpRequest, respond: Respond) -> None:
        name = request.query.get("node") or self._ledger.incarnation.name
        member = next((each for each in (self._ledger.incarnation, *self._ledger.tables.up) if each.name == name), None)
        if member is None:
            respond(text(f"No node named {name!r} is running.", HTTPStatus.NOT_FOUND))
        else:
            build = partial(self._ask, question, member)
            self._shared_answers.ask(("/settings", (question, name)), build, respond, request.lifetime)

    def _ask(
        self, question: SettingsOf, member: Incarnation, _: Wanted, callback: Callable[[dict[str, Any]], None]
    ) -> None:
        def on_result(result: QueryResult) -> None:
            answer = result.answers.get(member)
            nothing = {"listeners": [], "realms": [], "omitted": 0}
            callback({"node": member.name, **(answer or nothing), "missing": [] if answer else [member.name]})

        self._cluster_queries.ask(question, on_result, nodes=[member])
