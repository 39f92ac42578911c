"""Helpers shared by the subscription and registration meta APIs."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any

from wampha.errors import NoSuchSession, PayloadSizeExceeded, Unavailable
from wampha.names.patterns import PatternIndex
from wampha.names.uri import EXACT, MATCHES, check_match
from wampha.names.workers import nodes_in
from wampha.routing.queries.cluster_queries import QueryResult
from wampha.routing.rpc.meta_procedures import MetaCall
from wampha.state.route_index import RouteIndex
from wampha.state.tables import Registration, Route


def ids_by_match[Kind: (Route, Registration)](
    rows: PatternIndex[Kind] | None, ids_max: int, listed: Callable[[Kind], bool] | None = None
) -> dict[str, list[int]]:
    """Return the subscription or registration ids by match policy, filtered by `listed` if given.

    Raises PayloadSizeExceeded if there are more than `ids_max` entries before filtering.
    """
    lists: dict[str, list[int]] = {match: [] for match in MATCHES}
    if rows is not None:
        if len(rows) > ids_max:
            raise PayloadSizeExceeded(
                f"The list is too long to return: {len(rows)} entries; `limits.meta_list_max` allows {ids_max}."
            )
        ordered: Iterable[Any] = rows.in_order() if isinstance(rows, RouteIndex) else rows  # the same on all nodes (P9)
        for row in ordered:
            if listed is None or listed(row):
                lists[row.match].append(row.id)
    return lists


def match_of(call: MetaCall) -> str:
    """Return the match policy from a call's optional second argument, `options`. The default is `exact`."""
    options = call.optional(1, "options", dict, "an object") or {}
    return check_match(options.get("match") or EXACT)


def answer_removal(call: MetaCall, silent: str, absent: str, result: QueryResult) -> None:
    """Answer a call that removes a callee or subscriber. `silent` and `absent` describe the two possible failures."""
    if any(result.answers.values()):
        call.answer()
    elif result.partial:
        call.refuse(Unavailable(f"Cannot confirm the removal; {silent}: {', '.join(nodes_in(result.missing))}."))
    else:
        call.refuse(NoSuchSession(absent))
