"""Keeps an operator with a `realm` inside that realm. Each route of the monitoring port has one rule here.

`operators.py` passes each request of such a *confined* operator through `confined`, before any handler sees it. A route
without a rule is refused, and fails `tests/simulation/test_confined_routes.py`.
"""

from __future__ import annotations

import enum
from functools import cache
from typing import Final

from wampha.admin import monitor
from wampha.admin.http.actions import Action
from wampha.admin.http.server import Handler, HttpRequest

Route = tuple[str, str]  # method, path


class Rule(enum.Enum):
    """The access of a confined operator to a route."""

    OPEN = enum.auto()  # it shows and changes nothing of any realm, except for the sender's own login and watches
    OWN_REALM = enum.auto()  # its parameter `realm` limits the response, and always gets the operator's realm
    NAMED_REALM = enum.auto()  # the request itself must name the operator's realm, or one of its sessions
    ALL_REALMS = enum.auto()  # it is only for operators without a `realm`


_ROUTES: Final[dict[Rule, dict[str, tuple[str, ...]]]] = {  # rule -> method -> paths
    Rule.OPEN: {
        "GET": ("/livez", "/startupz", "/readyz", "/healthz", "/journals", "/login", "/events"),
        "POST": ("/login", "/logout", "/unwatch"),
    },
    Rule.OWN_REALM: {
        "GET": (
            "/sessions",
            "/session",
            "/topics",
            "/procedures",
            "/stored",
            "/sites",
            "/failures",
            "/jobs",
            "/job",
            "/settings",
            "/trace",
        ),
        "POST": ("/trace",),
    },
    Rule.NAMED_REALM: {
        "POST": (
            "/watch",
            "/publish",
            "/call",
            "/kill",
            "/kill-durable",
            "/stored/delete",
            "/jobs/repeat",
            "/jobs/delete",
        ),
    },
    Rule.ALL_REALMS: {
        "GET": ("/status", "/history", "/problems", "/metrics", "/node", "/rebalance"),
        "POST": ("/drain-clients", "/take-back", "/forget", "/rebalance", "/rebalance-stop"),
    },
}


class OutsideRealm(Exception):
    """A confined operator's request that may concern another realm. The message says what to do."""


@cache
def rules() -> dict[Route, Rule]:
    """Return the rule of each route, including the dashboard's files."""
    found = {("GET", path): Rule.OPEN for path in monitor.routes()}
    for rule, methods in _ROUTES.items():
        for method, paths in methods.items():
            found.update({(method, path): rule for path in paths})
    return found


def confined(realm: str, route: Route, handler: Handler, request: HttpRequest) -> HttpRequest:
    """Return the request that `handler` may get from an operator who is confined to `realm`. Raises OutsideRealm."""
    rule = rules().get(route, Rule.ALL_REALMS)
    if rule is Rule.ALL_REALMS:
        raise OutsideRealm(f"{' '.join(route)} concerns all realms, so it needs an operator without a `realm`.")
    if rule is Rule.OPEN:
        return request
    if rule is Rule.OWN_REALM and request.query.get("realm", "") in ("", realm):
        return request._replace(query={**request.query, "realm": realm})
    if rule is Rule.NAMED_REALM and Action.of(handler).stays_within(realm, request):
        return request
    raise OutsideRealm("Name that realm or one of its current sessions, or ask an operator without a `realm`.")
