"""Log the largest user of each store that is nearly full. All nodes have the same tables, so only the leader does."""

from __future__ import annotations

import math
from collections.abc import Iterator
from typing import Final

import attrs

from wampha.names.uri import EXACT
from wampha.routing.ports import Ports
from wampha.routing.runtime.life_cycle import Part
from wampha.routing.runtime.work import Steps, Task
from wampha.routing.storage.store_conditions import NEARLY_FULL
from wampha.routing.storage.store_users import HISTORY, LargestUser, StoreId, StoreUsage, StoreUsageByUser

_LOOK_S: Final = 2.0  # between two looks at the sizes of the changed stores
_REALM_S: Final = 0.001  # that pause grows by this much for each realm
_SEARCHES_PER_LOOK: Final = 3
_REST_S: Final = 60.0  # between two searches of one store
_REPEAT_S: Final = 3600.0  # between two records that name the same user
_NOTE_S: Final = 300.0
_MOST: Final = 0.5  # of a store; among smaller users, the largest one changes by chance


@attrs.define(eq=False, repr=False)
class _Watched:
    """The state of a store at the last look."""

    topics: int = 0  # of a history
    dropped: int = 0  # as in `History`
    has_lost_topics: bool = False  # since the last search, its limits have taken the last event of some topics
    searched_at: float = -math.inf
    logged_at: float = -math.inf
    logged: object = None  # the result of `_dominant` for the last record


class FullStores(Part):
    def __init__(self, ports: Ports, users: StoreUsageByUser) -> None:
        self._watched: dict[str, dict[StoreId, _Watched]] = {}  # by realm and store
        self._ports: Final = ports
        self._users: Final = users
        self._look_at = 0.0

    def ticked(self) -> None:
        ports = self._ports
        if ports.clock.now() < self._look_at or self in ports.work:
            return
        tables = ports.ledger.tables
        self._look_at = ports.clock.now() + _LOOK_S + _REALM_S * len(tables.kept.index.with_data)
        is_leader = tables.leader in ("", ports.ledger.incarnation.name)
        if is_leader and tables.kept.index.with_data:
            ports.work.run(self, Task(self._look()))
        else:
            self._watched = {}

    def _look(self) -> Steps:
        index = self._ports.ledger.tables.kept.index
        if len(self._watched) > len(index.with_data):
            self._watched = {realm: stores for realm, stores in self._watched.items() if realm in index.with_data}
        agenda = index.agenda(FullStores, self._ports.stores.version)
        now = self._ports.clock.now()
        due: list[tuple[StoreUsage, _Watched]] = []
        for realm in agenda.due(now):
            nearly_full = self._watch(realm)
            due += ((fill, state) for fill, state in nearly_full if now >= state.searched_at + _REST_S)
            agenda.postpone(realm, min((state.searched_at + _REST_S for _, state in nearly_full), default=math.inf))
            yield None
        due.sort(key=lambda each: each[1].searched_at)
        for fill, state in due[:_SEARCHES_PER_LOOK]:
            yield from self._search(fill, state)

    def _watch(self, realm: str) -> list[tuple[StoreUsage, _Watched]]:
        """Update the states of a realm's stores. Return those that are nearly full."""
        former = self._watched.pop(realm, {})
        nearly_full = []
        for fill in self._users.fills(realm):
            state = former.get(fill.store) or _Watched()
            self._watched.setdefault(realm, {})[fill.store] = state
            if fill.store.kind == HISTORY:
                self._follow_history(fill, state)
            if fill.share > NEARLY_FULL:
                nearly_full.append((fill, state))
        return nearly_full

    def _follow_history(self, fill: StoreUsage, state: _Watched) -> None:
        store = fill.store
        history = self._ports.ledger.tables.kept.archives[store.realm].histories[store.match, store.name]
        is_displacing = fill.share > NEARLY_FULL and history.dropped > state.dropped and history.segments is None
        if is_displacing and len(history.topics) < state.topics:
            state.has_lost_topics = True
        state.topics = len(history.topics)
        state.dropped = history.dropped

    def _search(self, fill: StoreUsage, state: _Watched) -> Iterator[None]:
        state.searched_at = self._ports.clock.now()
        user = yield from self._users.largest(fill)
        if user is None:
            return
        if state.has_lost_topics and user.of_topics.share > _MOST:
            self._note_crowded(user)
        state.has_lost_topics = False
        if _dominant(user) != state.logged or state.searched_at >= state.logged_at + _REPEAT_S:
            state.logged = _dominant(user)
            state.logged_at = state.searched_at
            self._log(user)

    def _log(self, user: LargestUser) -> None:
        publisher = user.publisher
        fields = {
            "realm": user.fill.store.realm,
            "store": user.fill.store.label,
            "full_percent": round(100 * user.fill.share),
            **({"session": publisher.session} if publisher.authid is None else {"publisher": publisher.authid}),
            "publisher_percent": round(100 * user.of_publisher.share),
            "topic": user.topics.uri,
            "match": user.topics.match,
            "topic_percent": round(100 * user.of_topics.share),
        }
        self._ports.audit.record("store_largest_user", fields)

    def _note_crowded(self, user: LargestUser) -> None:
        """Show a note. It names no topic or tenant, because the status may be public."""
        store = user.fill.store
        subject = f"the history {store.name} of {self._ports.stores.public_name(store.realm)}"
        message = (
            f"has dropped all events of some topics in {subject}, where one "
            f"{'topic' if user.topics.match == EXACT else 'prefix'} takes {user.of_topics.share:.0%}; `wampha stored` "
            "names its largest user. To limit each topic, give the history a topic_limit and an event_bytes_max"
        )
        self._ports.counters.problems.report("history_crowded", message, subject, for_s=_NOTE_S)


def _dominant(user: LargestUser) -> object:
    """Return a value that changes when another publisher or topic begins to take most of the store."""
    publisher = user.publisher if user.of_publisher.share > _MOST else None
    topics = user.topics if user.of_topics.share > _MOST else None
    return publisher, topics
