"""Adds the largest users of the fullest stores to the lists of stored events and of jobs, as the key `largest`."""

from __future__ import annotations

import heapq
from collections.abc import Callable, Generator
from operator import attrgetter
from typing import Any, Final

from wampha.admin.lists.searches import truncate
from wampha.routing.ports import Ledger
from wampha.routing.storage.store_users import ContentSize, LargestUser, StoreId, StoreUsage, StoreUsageByUser

_STORES_SHOWN: Final = 10

_Json = dict[str, Any]


def largest_users(
    ledger: Ledger, users: StoreUsageByUser, is_listed: Callable[[StoreId], bool]
) -> Generator[None, None, list[_Json]]:
    """Return a row for each of the fullest listed stores, the fullest first. Yield after each small step."""
    fills: list[StoreUsage] = []
    for realm in list(ledger.tables.kept.index.with_data):
        fills += (fill for fill in users.fills(realm) if is_listed(fill.store))
        yield
    rows = []
    for fill in heapq.nlargest(_STORES_SHOWN, fills, key=attrgetter("share")):
        user = yield from users.largest(fill)
        if user is not None:
            rows.append(_row(user))
    return rows


def _row(user: LargestUser) -> _Json:
    store = user.fill.store
    authid = user.publisher.authid
    publisher = {"authid": authid and truncate(authid), "session": user.publisher.session}
    topics = {"uri": truncate(user.topics.uri), "match": user.topics.match}
    return {
        "realm": truncate(store.realm),
        "kind": store.kind,
        "name": store.name,
        "store": store.label,
        "full": round(user.fill.share, 3),
        "is_estimate": user.is_estimate,
        "publisher": publisher | _figures(user.of_publisher),
        "topics": topics | _figures(user.of_topics),
    }


def _figures(amount: ContentSize) -> _Json:
    return {"events": amount.events, "bytes": amount.bytes, "share": round(amount.share, 3)}
