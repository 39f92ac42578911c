"""Wrong variants of how nodes combine their settings. The simulation must notice each."""

from __future__ import annotations

from typing import Any, NamedTuple

from msgspec.structs import replace

from wampha.extensions.mqtt.durable import Durable
from wampha.routing.storage import settings_exchange
from wampha.routing.storage_settings import stores
from wampha.routing.storage_settings.stores import RealmStores, Stores

_wider = stores._wider
_leaves_message = Durable._leaves_message
_set_others = Stores.set_others


class Mutant(NamedTuple):
    """A replacement for an attribute of a class or module."""

    owner: object
    name: str
    value: Any
    rules: tuple[str, ...]  # one of them must be violated


def _own(field: str, *rules: str) -> Mutant:
    """Return a mutant in which a node takes this setting of a history from its own file."""

    def wider(own: Any, other: Any) -> Any:
        return replace(_wider(own, other), **{field: getattr(own, field)})

    return Mutant(stores, "_wider", wider, rules)


def _own_queues(self: RealmStores, topic: str) -> Any:
    return tuple(queue.spec for index in self._queue_indexes[:1] for queues in index.match(topic) for queue in queues)


def _all_queues(ours: Any, theirs: Any) -> Any:
    return tuple(stores._without(theirs, ours))


def _running_readers(self: Stores) -> dict[str, bytes]:
    return {each.name: each.settings.readers for each in self.others if each.is_running}


def _leaves_only_to_running(self: Durable, event: Any) -> bool:
    running = _running_readers(self._wamp.host.router.stores)
    return any(node in running for node in self._permitting(event)) and _leaves_message(self, event)


def _takes_all_for_running(self: Stores, others: Any, unknown: Any) -> None:
    _set_others(self, [each._replace(is_running=True) for each in others], unknown)


def _own_limit(self: Stores, name: str) -> int:
    return self.own.limits.get(name, 0)


def _forgets_nothing(self: Stores, others: Any, unknown: Any) -> None:
    _set_others(self, list(dict.fromkeys((*self.others, *others))), unknown)


def _ignores_unknown(self: Stores, others: Any, _: Any) -> None:
    _set_others(self, others, ())


_LOSSES = ("lost", "unstored", "refused", "unordered")
MUTANTS = {
    "own-limit": _own("events_max", "lost"),
    "own-bytes": _own("bytes_max", "lost"),
    "own-topic-limit": _own("topic_events_max", "lost"),
    "own-age": _own("age_ms", "lost"),
    "own-order": _own("ordered", "unordered"),
    "own-queues": Mutant(RealmStores, "queues_of", _own_queues, _LOSSES),
    "all-queues": Mutant(stores, "_added_queues", _all_queues, ("doubled",)),
    "no-added-queues": Mutant(stores, "_added_queues", lambda *_: (), ("unstored",)),
    "absent-voter-keeps-no-filter": Mutant(Stores, "other_readers", _running_readers, ("lost",)),
    "absent-voter-keeps-no-begun-message": Mutant(Durable, "_leaves_message", _leaves_only_to_running, ("lost",)),
    "absent-voter-adds-stores": Mutant(Stores, "set_others", _takes_all_for_running, ("unasked",)),
    "own-limits": Mutant(Stores, "highest", _own_limit, _LOSSES),
    "own-roles": Mutant(Stores, "other_readers", lambda _: {}, _LOSSES),
    "absent-voter-is-ignored": Mutant(settings_exchange, "ABSENT_S", 0.0, _LOSSES),
    "unknown-voter-is-ignored": Mutant(Stores, "set_others", _ignores_unknown, ("cut",)),
    "former-file-counts": Mutant(Stores, "set_others", _forgets_nothing, ("followed", "unasked")),
}
