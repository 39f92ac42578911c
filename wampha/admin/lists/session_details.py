"""Describes one WAMP session of the cluster. It asks all nodes, and the one that has the session gives the details.

Only that node knows the session's subscriptions, queue and pending calls.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import islice
from typing import Any, Final

import attrs
import msgspec

from wampha.admin.lists.rates import NO_RATES, ClusterRates, Rates
from wampha.admin.lists.searches import truncate
from wampha.admin.lists.session_list import Extras, Listed, SessionList, Traits, session_json
from wampha.errors import Unavailable
from wampha.routing.ports import Ledger
from wampha.routing.queries.cluster_queries import QueryResult, Question
from wampha.routing.router import Router
from wampha.routing.tracing.traffic_meter import PROCEDURES, TOPICS

_URIS_SHOWN_MAX: Final = 100  # a session's subscriptions that are listed, and as many registrations


class DetailsOf(Question, frozen=True, tag="DetailsOf"):
    """Asks a node for a WAMP session's details, such as its subscriptions. The answer is None if it is not there."""

    session: int


class Details(msgspec.Struct, frozen=True, array_like=True):
    listed: Listed
    traits: Traits
    authmethod: str
    resumable: bool
    pending_calls: int  # calls that it made
    pending_invocations: int  # calls that it serves
    invocations: int  # since it joined
    topics: dict[int, str]  # subscription id -> URI
    procedures: dict[int, str]  # registration id -> URI
    extras: Extras = Extras()


@attrs.define(eq=False, repr=False, kw_only=True)
class SessionDetails:
    """Gets the details of a WAMP session on any node, and answers other nodes' queries about local sessions."""

    _ledger: Ledger
    _router: Router
    _session_list: SessionList
    _rates: ClusterRates

    def __attrs_post_init__(self) -> None:
        self._router.cluster_queries.answer(DetailsOf, self._answer, answers=Details | None)

    def ask(
        self, session: int, realm: str | None, callback: Callable[[dict[str, Any]], None], *, with_rates: bool
    ) -> None:
        """Call `callback` with a dict whose list `sessions` holds this session's details, or is empty if not found.

        With a `realm`, a session of any other realm counts as not found.
        `with_rates` makes all nodes measure rates for a while. Raises Unavailable if too many queries are pending.
        """

        def on_result(result: QueryResult) -> None:
            found = [(member.name, details) for member, details in result.answers.items() if details is not None]

            def finish(rates: Rates) -> None:
                sessions = [self._to_json(node, details, rates) for node, details in found[:1]] or self._offline(
                    session
                )
                sessions = [each for each in sessions if realm in (None, each["realm"])]
                callback({"sessions": sessions, "missing": list(result.missing)})

            if not with_rates:
                finish(NO_RATES)
                return
            try:
                self._rates.ask(finish)
            except Unavailable:
                finish(NO_RATES)

        self._router.cluster_queries.ask(DetailsOf(session), on_result)

    def _offline(self, session: int) -> list[dict[str, Any]]:
        """Return the details of the inbox that the session has left, if there is one."""
        if (left := self._router.inboxes.left_by(session)) is None:
            return []
        node, listed, traits, extras = self._session_list.offline(*left)
        details = self._to_json(node, Details(listed, traits, "-", False, 0, 0, 0, {}, {}, extras), NO_RATES)
        topics = [
            {
                "id": 0,
                "uri": truncate(each.pattern),
                "match": truncate(f"shared by {each.group}") if each.group else "filter",
                "per_s": None,
            }
            for each in left[1].filters[:_URIS_SHOWN_MAX]
        ]
        return [{**details, "topics": topics}]

    def _answer(self, question: DetailsOf) -> Details | None:
        session = self._router.session_manager.sessions.get(question.session)
        if session is None:
            return None
        return Details(
            listed=self._session_list.describe(session),
            traits=self._session_list.traits(session, with_rates=self._router.traffic_meter.has_rates()),
            authmethod=session.grant.authmethod,
            resumable=session.resumable,
            pending_calls=len(session.calls),
            pending_invocations=len(session.invocations),
            invocations=session.invoked,
            topics=_first(session.subscriptions),
            procedures=_first(session.registrations),
            extras=self._session_list.extras(session),
        )

    def _to_json(self, node: str, details: Details, rates: Rates) -> dict[str, Any]:
        tables = self._ledger.tables
        realm = details.listed.realm

        def rows(kind: str, uris: dict[int, str], find: Callable[[str, int], Any]) -> list[dict[str, Any]]:
            return [
                {"id": key, "uri": uri, "match": getattr(find(realm, key), "match", ""), "per_s": rates.of(kind, key)}
                for key, uri in uris.items()
            ]

        fields = msgspec.structs.asdict(details)
        return {
            **session_json(node, fields.pop("listed"), fields.pop("traits"), fields.pop("extras")),
            **fields,
            "topics": rows(TOPICS, details.topics, tables.subscription),
            "procedures": rows(PROCEDURES, details.procedures, tables.registered),
        }


def _first(uris: dict[int, str]) -> dict[int, str]:
    return {key: truncate(uri) for key, uri in islice(uris.items(), _URIS_SHOWN_MAX)}
