"""The procedures that report an uplink's waiting and lost events (protocol rule 651). Each takes a receipt's topic."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from typing import Final

from wampha.errors import NotAuthorized
from wampha.names.patterns import matcher
from wampha.names.uplinks import COUNT_BACKLOG, COUNT_LOSSES
from wampha.routing.ports import Ports
from wampha.routing.realms.realm import Realm
from wampha.routing.rpc.meta_procedures import MetaCall
from wampha.routing.runtime.work import Task
from wampha.routing.sessions.relays import owns
from wampha.routing.storage.readers import LostEvents, Readers, unread_by
from wampha.routing.storage.unread_events import UnreadEvents
from wampha.routing.storage_settings.store_settings import Pattern
from wampha.state.stored_event import weights


class BacklogApi:
    """Answers from this node's tables. Only the events after the argument `after` count."""

    def __init__(self, ports: Ports, unread: UnreadEvents) -> None:
        self._ports: Final = ports
        self._unread: Final = unread

    def add_procedures(self, realm: Realm) -> None:
        realm.procedures.add(COUNT_BACKLOG, partial(self._count_backlog, realm.name))
        realm.procedures.add(COUNT_LOSSES, partial(self._count_losses, realm.name))

    def _count_backlog(self, realm: str, call: MetaCall) -> None:
        name, after = _arguments(call)
        histories = self._histories(realm, name, call, is_fresh=False)
        steps = self._counting(realm, histories, call, name=name, after=after, without=_without(call))
        self._ports.work.run(self, Task(steps, lambda: not call.ended, call.caller.client.failed, takes_turns=True))
        if not call.ended:
            call.let_pass()

    def _counting(
        self, realm: str, histories: dict[Pattern, Readers], call: MetaCall, *, name: str, after: int, without: set[str]
    ) -> Iterator[None]:
        """Answer with the events that wait. If several histories have them, the most complete one counts.

        Omit the topics of the readers in `without`.
        """
        of_realm = self._unread.readers_of(realm).values()
        others = {each.by_name[other] for each in of_realm for other in without if other in each.by_name}
        matchers = [matcher(each.match, each.uri) for each in others]
        most = {"events": 0, "bytes": 0, "age_ms": 0}
        for pattern, readers in histories.items():
            if (reader := readers.by_name.get(name)) is None:
                continue
            found = {"events": 0, "bytes": 0, "age_ms": 0}
            reader = reader._replace(position=max(reader.position, after))
            for unread in unread_by(reader, self._unread.history(realm, pattern)):
                events = [each for each in unread if not any(matches(each.event.topic) for matches in matchers)]
                if events and not found["events"]:
                    found["age_ms"] = max(self._ports.ledger.time.now_ms() - events[0].event.time_ms, 0)
                found["events"] += len(events)
                found["bytes"] += sum(weights(events))
                yield
            most = max(most, found, key=lambda each: each["events"])
        call.answer(most)

    def _count_losses(self, realm: str, call: MetaCall) -> None:
        """Answer with the least number of events that are in no history, and with the newest one's position."""
        name, after = _arguments(call)
        histories = self._histories(realm, name, call, is_fresh=True).values()
        losses = [each.losses_of(each.by_name[name]) for each in histories]
        after = max([after, *(each.by_name[name].position for each in histories)])
        fewest = min(losses, key=lambda each: each.count_after(after), default=LostEvents())
        call.answer({"events": fewest.count_after(after), "newest": fewest.newest})

    def _histories(self, realm: str, name: str, call: MetaCall, *, is_fresh: bool) -> dict[Pattern, Readers]:
        """Return the histories that have this reader. Raise NotAuthorized if the caller may no longer read them."""
        found = {}
        for pattern, readers in self._unread.readers_of(realm, is_fresh=is_fresh).items():
            if reader := readers.by_name.get(name):
                call.caller.permissions.require_pattern("subscribe", reader.match, reader.uri)
                found[pattern] = readers
        return found


def _arguments(call: MetaCall) -> tuple[str, int]:
    name = call.text(0, "receipt")
    if not owns(call.caller, name):
        raise NotAuthorized(f"{call.procedure} is only for uplinks, and for their own patterns.")
    return name, call.optional(1, "after", int, "a position") or 0


def _without(call: MetaCall) -> set[str]:
    names = call.optional(-1, "without", list, "a list of receipts") or ()
    return {name for name in names if type(name) is str and owns(call.caller, name)}
