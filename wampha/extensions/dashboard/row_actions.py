"""Marks the rows of a list that an operator's WAMP role may watch or call, so that no button leads to a refusal."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from http import HTTPStatus
from typing import Any, Final

import msgspec

from wampha.admin.http.server import Handler, HttpRequest, HttpResponse, Operator, Respond, Routes, json
from wampha.errors import NotAuthorized
from wampha.names.patterns import overlap
from wampha.names.uri import EXACT
from wampha.routing.meta.history_events import GET_EVENTS
from wampha.routing.router import Router

_LISTS: Final = ("/topics", "/procedures", "/stored")


def with_row_actions(routes: Routes, router: Router) -> Routes:
    """Return the routes of the lists. For an operator with a role, each row gets the boolean `usable`."""
    return {**routes, **{path: {"GET": partial(_handle, router, path[1:], routes[path]["GET"])} for path in _LISTS}}


def _handle(router: Router, name: str, handler: Handler, request: HttpRequest, respond: Respond) -> None:
    operator = request.operator

    def on_response(response: HttpResponse) -> None:
        if operator is not None and operator.role is not None and response.status == HTTPStatus.OK:
            found = msgspec.json.decode(response.body)  # all operators share the cached response
            for row in found[name]:
                row["usable"] = _is_usable(router, operator, name, row)
            response = json(found)
        respond(response)

    handler(request, on_response)


def _is_usable(router: Router, operator: Operator, name: str, row: Mapping[str, Any]) -> bool:
    """Return True if the operator may watch the row's topic or call its procedure, or if an authorizer decides that."""
    realm = row["realm"]
    match = row["match"]
    uri = row["uri"]
    if uri.endswith("…"):  # the list has shortened this URI
        return False
    if name == "procedures" and not operator.may_act:
        return False
    rules = router.rules_of(realm)
    role = rules.roles.get(operator.role or "") if rules else None
    if role is None or role.fixed is None:
        return role is not None
    role = role.fixed.for_name(operator.name)
    if name == "procedures":
        return role.judge("call", match, uri, mostly=True)[0]
    try:
        role.require_pattern("subscribe", match, uri)
    except NotAuthorized:
        return False
    return row.get("kind") != "history" or role.judge("call", EXACT, GET_EVENTS)[0]


def history_obstacle(router: Router, operator: Operator, realm: str, match: str, topic: str) -> str | None:
    """Return the reason why the configuration lets the operator read no history of this pattern, or None.

    A call that the router refused would count as a client's fault, and raise a note in the status.
    """
    rules = router.rules_of(realm)
    if rules is None:
        return None
    if not any(overlap(each.match, each.topic, match, topic) for each in rules.histories):
        return "No history is configured for this topic."
    role = rules.roles.get(operator.role or "")
    if role is None or role.fixed is None:
        return None
    is_allowed = role.fixed.for_name(operator.name).judge("call", EXACT, GET_EVENTS)[0]
    return None if is_allowed else f"Your role may not call {GET_EVENTS}."
