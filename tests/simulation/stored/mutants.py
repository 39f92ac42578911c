"""Wrong variants of the delivery of stored events. The simulation must notice each."""

from __future__ import annotations

import dataclasses
from collections.abc import Callable
from typing import Any, NamedTuple

import pytest
from msgspec.structs import replace

from tests.simulation.stored.run import Setting
from wampha.messages.model import Event
from wampha.routing.meta.history_resume import ResumeApi
from wampha.routing.order.early_events import EarlyEventWaits
from wampha.routing.order.link_order import LinkOrder
from wampha.routing.order.log_delivery import LogDelivery
from wampha.routing.pubsub.broker import Broker
from wampha.routing.pubsub.subscription import Subscription
from wampha.routing.realms import skipped_events
from wampha.routing.storage import event_batch
from wampha.routing.storage.retention import Retention

Patch = pytest.MonkeyPatch
CALM = Setting(seconds=8.0, faults=0.0, small_log=False, small_history=False, mix=(("stall", 0), ("lag", 0)))
STALLS = dataclasses.replace(CALM, mix=(("stall", 10), ("lag", 0)))
TESTAMENTS = dataclasses.replace(CALM, mix=(*CALM.mix, ("unstorable", 0), ("testament", 10)))
MOVES = dataclasses.replace(CALM, mix=(("stall", 0), ("lag", 0), ("reconnect", 30)), lag_s=0.35)
LAGS = dataclasses.replace(CALM, small_log=True, mix=(("stall", 0), ("lag", 10), ("reconnect", 0)))
OVERFLOWS = dataclasses.replace(LAGS, small_history=True)


class Mutant(NamedTuple):
    apply: Callable[[Patch], None]
    setting: Setting
    rules: tuple[str, ...]  # one of them must be violated


def _set(owner: object, name: str, value: Any) -> Callable[[Patch], None]:
    return lambda patch: patch.setattr(owner, name, value)


def _wrap(owner: object, name: str, wrapper: Callable[..., Any]) -> Callable[[Patch], None]:
    """Replace a method with `wrapper`, which gets the original as its first argument."""
    original = getattr(owner, name)
    return _set(owner, name, lambda *args, **kwargs: wrapper(original, *args, **kwargs))


def _retain_skips_history(prepare: Any, self: Retention, publication: Any, specs: Any, posts: bool) -> Any:
    return prepare(self, publication, () if publication.retained else specs, posts)


def _ignores_size(_self: Retention, _event: Any, _options: Any, specs: Any, **_: Any) -> Any:
    return specs


def _position_ignores_backlog(init: Any, self: ResumeApi, *args: Any, **kwargs: Any) -> None:
    init(self, *args, **kwargs)
    at_once = {"when_delivered": staticmethod(lambda _, answer: answer()), "is_settled": staticmethod(lambda _: True)}
    self._log_delivery = type("AtOnce", (), at_once)  # type: ignore[misc, assignment]


def _move_ignores_log(asked: Any, self: LinkOrder, question: Any, answer: Any) -> None:
    asked(self, replace(question, asker=None), answer)


def _skips_publisher(deliver: Any, self: Broker, stored: Any, publisher: Any, _: Any) -> None:
    deliver(self, replace(stored, event=replace(stored.event, to_publisher=False)), publisher, iter(()))


def _also_forwards(kept: Any, index: int, publication: int, _: bool) -> Any:
    return kept(index, publication, False)


def _only_forwards(patch: Patch) -> None:
    _wrap(event_batch, "StoreResult", _also_forwards)(patch)
    _wrap(LogDelivery, "add", lambda add, self, entries: add(self, (replace(e, events=()) for e in entries)))(patch)


def _keeps_random_id(kept: Any, index: int, _: int, delivered: bool) -> Any:
    return kept(index, 0, delivered)


def _ignores_lists(specs: Any, self: Retention, topic: str, options: Any) -> Any:
    return () if "exclude" in options else specs(self, topic, options)


_ANY = ("lost", "order")
MUTANTS = {
    "events-take-the-links": Mutant(_only_forwards, CALM, _ANY),
    "events-also-take-the-links": Mutant(_wrap(event_batch, "StoreResult", _also_forwards), CALM, ("P3", "order")),
    "log-overtakes-link": Mutant(_set(LinkOrder, "confirm", lambda _, __, done: done()), CALM, ("P3",)),
    "link-overtakes-log": Mutant(_set(LinkOrder, "applied", lambda *_: None), CALM, ("P3",)),
    "early-event-ignores-its-turn": Mutant(_set(EarlyEventWaits, "holds", lambda *_: False), CALM, ("P3",)),
    "large-event-is-delivered": Mutant(
        _set(Retention, "_specs_with_room", _ignores_size), CALM, ("unstored", "acknowledged")
    ),
    "session-ids-are-accepted": Mutant(_wrap(Retention, "specs", _ignores_lists), CALM, ("unstored", "acknowledged")),
    "testament-is-not-sealed": Mutant(
        _set(Retention, "is_ordered", lambda *_: False), TESTAMENTS, ("unstored", "order")
    ),
    "retain-skips-the-history": Mutant(_wrap(Retention, "prepare", _retain_skips_history), CALM, _ANY),
    "slow-client-loses-events": Mutant(_set(Event, "is_ordered", False), STALLS, ("lost",)),
    "snapshot-delivers-nothing": Mutant(_set(skipped_events, "still_stored", lambda *_: ()), LAGS, ("lost",)),
    "snapshot-disconnects-nobody": Mutant(_set(skipped_events, "missing_ordered", lambda *_: ()), OVERFLOWS, ("lost",)),
    "position-overtakes-portions": Mutant(_wrap(ResumeApi, "__init__", _position_ignores_backlog), CALM, ("lost",)),
    "move-ignores-the-log": Mutant(_wrap(LinkOrder, "_asked", _move_ignores_log), MOVES, ("P3", *_ANY)),
    "publisher-misses-its-event": Mutant(_wrap(Broker, "deliver_stored", _skips_publisher), CALM, ("lost",)),
    "published-has-another-id": Mutant(_wrap(event_batch, "StoreResult", _keeps_random_id), CALM, ("acknowledged",)),
    "retained-event-is-repeated": Mutant(_set(Subscription, "record_retained", lambda *_: None), CALM, ("order",)),
}
