"""Attach presence to a node's realms, and answer `wampha.presence.list`."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial
from typing import Any, ClassVar

from twisted.internet import defer

from wampha.config.presence import PresenceSettings
from wampha.config.realms import RealmTemplate
from wampha.config.schema import Settings
from wampha.extensions.interface import Extension
from wampha.extensions.presence.feed import ACTION, pieces
from wampha.extensions.presence.peers import PresenceReceipt, PresenceUpdate
from wampha.extensions.presence.presence import BEAT_S, Entries, Presence, Section
from wampha.extensions.presence.table import Place
from wampha.names.patterns import PatternIndex
from wampha.names.uri import PRESENCE_LIST
from wampha.routing.proposals.reconciler import RowKey
from wampha.routing.pubsub.subscription import Observer
from wampha.routing.realms.realm import Realm
from wampha.routing.rpc.meta_procedures import MetaCall


class PresenceExtension(Extension):
    """Runs the realms' `presence`. It keeps the other nodes' users even after a reload has removed that setting."""

    COUNTERS: ClassVar = {
        "presence_lists": "whole presence lists sent to watchers",
        "presence_restarts": "times that this node sent all its users again, because a node missed a presence update",
        "presence_refused": "subscriptions refused because presence_users_max was reached",
    }

    _presence: Presence

    def prepare(self, settings: Settings) -> Callable[[], None]:
        entries = {
            Section(realm.name, isinstance(realm, RealmTemplate)): _indexed(realm.presence)
            for realm in (*settings.realms, *settings.realm_templates)
            if realm.presence
        }
        return lambda: self._apply(entries)

    def _apply(self, entries: Entries) -> None:
        if not hasattr(self, "_presence"):
            self._start(entries)
            # Unlike `answer`, this never replies "cannot answer", which must mean that a node has no presence.
            self.host.router.cluster_queries.answer_later(PresenceUpdate, self._receive, answers=PresenceReceipt)
        self._presence.entries = entries
        self.host.router.for_each_realm(self._attach)

    def _start(self, entries: Entries) -> None:
        self._presence = Presence(self.host, entries)
        self._presence.wake()

    def _attach(self, realm: Realm) -> None:
        if realm.subscriptions.observer_for is None:
            if self._presence.entries_of(realm.name) is None:
                return
            realm.subscriptions.observer_for = self._observer_for
            realm.procedures.add(PRESENCE_LIST, partial(self._list, realm.uris.check))
        self._presence.check(realm.subscriptions)

    def _observer_for(self, key: RowKey) -> Observer | None:
        return self._presence.observer_for(key)

    def _receive(self, update: PresenceUpdate, answer: Callable[[PresenceReceipt], None]) -> None:
        answer(self._presence.peers.receive(update))

    def _list(self, check_uri: Callable[[str], None], call: MetaCall) -> None:
        """Answer with the number of a topic's users, and as many names as fit into an event."""
        place = Place(call.caller.realm, call.text(0, "topic"))
        check_uri(place.topic)
        call.caller.permissions.require(ACTION, place.topic)
        self._presence.check_configured(place)
        self._answer_list(call, place)

    def _answer_list(self, call: MetaCall, place: Place) -> None:
        if self._presence.peers.is_complete:
            names = self._presence.table.names(place)
            users, more = next(pieces(names))
            call.answer({"count": len(names), "users": users, "more": more})
        elif not call.ended:
            self.host.clock.call_later(BEAT_S, self._answer_list, call, place)

    def on_fenced(self) -> None:
        """Forget all users. The other nodes send theirs again, and also those that this node had."""
        self._presence.stop()
        self._start(self._presence.entries)

    def stop(self) -> defer.Deferred[Any]:
        self._presence.stop()
        return defer.succeed(None)

    def summary(self) -> str | None:
        table = self._presence.table
        return f"{table.size} of at most {self.host.limits.presence_users_max} users, topics: {table.topics}"


def _indexed(entries: Iterable[PresenceSettings]) -> PatternIndex[PresenceSettings]:
    index: PatternIndex[PresenceSettings] = PatternIndex()
    for each in entries:
        index.add(each.match, each.uri, each)
    return index
