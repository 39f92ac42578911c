"""Lists the cluster's recent failures: failed calls, refused logins and refused requests (`routing/failures.py`).

GET /failures [?search=TEXT] [&realm=NAME]
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Any, Final

import attrs
from msgspec.structs import replace

from wampha.admin.http.server import HttpRequest, Respond, Routes
from wampha.admin.lists.searches import Wanted, matches
from wampha.admin.lists.shared_answers import SharedAnswers
from wampha.auth.dynamic import authenticator_outcome
from wampha.names.workers import nodes_in
from wampha.routing.failures import FAILURES_MAX, GROUPS, LOGINS, Failure, FailureKey, RecentFailures
from wampha.routing.ports import Audit
from wampha.routing.queries.cluster_queries import ClusterQueries, QueryResult, Question

LOGIN: Final = "login"
_REFUSALS: Final = {  # kind of audit record -> what was refused
    "authentication_failed": LOGIN,
    "renewal_refused": "renew",
    "resumption_refused": "resume",
    "handshake_refused": "connect",
    "origin_refused": "connect",
    "connection_refused": "connect",
    "mqtt_refused": "connect",  # a listener's record; extensions add the failures of their sessions themselves
    "violation": "protocol",
}
# The causes of these refusals reveal nothing about a user's credentials.
_HARMLESS: Final = frozenset(
    f"wamp.error.{name}"
    for name in ("no_such_realm", "no_matching_auth_method", "no_auth_method", "timeout", "unavailable")
)
HIDDEN: Final = "Only operators for all realms see the user and the cause."

_ByGroup = dict[str, list[Failure]]


@attrs.define(eq=False, repr=False)
class RefusalRecorder:
    """An audit log that also adds its refused connections and logins to the recent failures."""

    _audit: Audit
    _failures: RecentFailures

    def record(self, kind: str, fields: Mapping[str, Any]) -> None:
        self._audit.record(kind, fields)
        if kind in _REFUSALS:
            self._add(_REFUSALS[kind], {name: str(value) for name, value in fields.items() if value})

    def _add(self, request: str, fields: Mapping[str, str]) -> None:
        cause = fields.get("cause") or fields.get("message", "")
        if "limit" in fields:
            cause = f"This address has reached `{fields['limit']}`."
        cause = authenticator_outcome(cause) or cause
        subject = fields.get("authid") or fields.get("origin") or fields.get("path") or fields.get("address", "")
        key = FailureKey(fields.get("realm", ""), request, subject, fields.get("reason", ""), cause)
        self._failures.add(LOGINS, key, cause, peer=fields.get("peer", "").partition(" ")[0])


class FailuresOf(Question, frozen=True, tag="FailuresOf"):
    """Asks a node for its recent failures that match the search."""

    search: str  # casefolded; empty matches everything
    realm: str | None
    private: bool  # include the authids and causes of refused logins


@attrs.define(eq=False, repr=False)
class FailureList:
    """Collects the recent failures from all nodes, and reports this node's failures to them."""

    _failures: RecentFailures
    _cluster_queries: ClusterQueries
    _shared_answers: SharedAnswers

    def __attrs_post_init__(self) -> None:
        self._cluster_queries.answer(FailuresOf, self._answer, answers=_ByGroup)

    def routes(self, *, private: bool) -> Routes:
        """Return the HTTP route. Unless it is `private`, it hides who failed to log in, and why.

        A visitor could otherwise find out which users exist, or read a password that was typed as the user's name.
        It hides them from a confined operator too, because the realms share the listeners' users and tokens.
        """
        return {"/failures": {"GET": partial(self._on_request, private)}}

    def _on_request(self, private: bool, request: HttpRequest, respond: Respond) -> None:
        private = private and not request.is_confined
        question = FailuresOf(request.query.get("search", "").casefold(), request.query.get("realm") or None, private)
        self._shared_answers.ask(("/failures", question), partial(self._ask, question), respond, request.lifetime)

    def _ask(self, question: FailuresOf, _: Wanted, callback: Callable[[dict[str, Any]], None]) -> None:
        self._cluster_queries.ask(question, lambda result: callback(_to_json(result)))

    def _answer(self, question: FailuresOf) -> _ByGroup:
        def matching(failures: Iterable[Failure]) -> list[Failure]:
            return [
                each
                for each in (failures if question.private else map(_masked, failures))
                if question.realm in (None, each.key.realm)
                and matches(question.search, each.key.subject, each.key.error, each.cause, each.authid, each.peer)
            ]

        return {group: matching(self._failures.of(group)) for group in GROUPS}


def _masked(failure: Failure) -> Failure:
    """Return the failure without the authid and cause of a refused login, unless its cause is harmless."""
    key = failure.key
    if key.request != LOGIN:
        return failure
    if key.error in _HARMLESS:
        return replace(failure, key=replace(key, subject=""))
    return replace(failure, key=replace(key, subject="", variant=""), cause=HIDDEN)


def _to_json(result: QueryResult) -> dict[str, Any]:
    """Merge the nodes' answers. `missing` names the nodes without an answer."""
    return {**{group: _merged(group, result) for group in GROUPS}, "missing": nodes_in(result.missing)}


def _merged(group: str, result: QueryResult) -> list[dict[str, Any]]:
    """Return one row for each distinct failure of a group on any node, the latest first."""
    found: dict[FailureKey, list[tuple[str, Failure]]] = {}
    for member, answer in result.answers.items():
        for failure in reversed(answer.get(group, ())):
            found.setdefault(failure.key, []).append((member.name, failure))
    newest = sorted(found.values(), key=lambda parts: -max(failure.last_ms for _, failure in parts))
    return [_row(parts) for parts in newest[:FAILURES_MAX]]


def _row(parts: list[tuple[str, Failure]]) -> dict[str, Any]:
    failures = [failure for _, failure in parts]
    last = max(failures, key=lambda failure: failure.last_ms)
    return {
        **{name: getattr(last.key, name) for name in ("realm", "request", "subject", "error")},
        **{name: getattr(last, name) for name in ("cause", "authid", "peer", "last_ms")},
        "first_ms": min(failure.first_ms for failure in failures),
        "count": sum(failure.count for failure in failures),
        "nodes": sorted(nodes_in(name for name, _ in parts)),
    }
