"""The procedures that report an uplink's waiting and lost events (protocol rule 651). Each takes a receipt's topic."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from typing import Final

from wampha.errors import NotAuthorized
from wampha.names.patterns import covers, matcher
from wampha.names.uplinks import COUNT_BACKLOG, COUNT_LOSSES
from wampha.routing.ports import Ports
from wampha.routing.realms.realm import Realm
from wampha.routing.rpc.meta_procedures import MetaCall
from wampha.routing.runtime.work import Task
from wampha.routing.sessions.relays import is_own_bookkeeping, owns
from wampha.routing.storage.readers import DiskBacklog, LostEvents, Reader, Readers, unread_by, unread_on_disk
from wampha.routing.storage.unread_events import UnreadEvents
from wampha.routing.storage_settings.store_settings import Pattern
from wampha.state.stored_event import Order, weights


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
        """Answer with the events that wait. Each counts once, even if several histories have it.

        Omit the topics of the readers in `without`. Segments add an estimate, because only their files know the topics.
        """
        of_realm = self._unread.readers_of(realm).values()
        others = {each.by_name[other] for each in of_realm for other in without if other in each.by_name}
        matchers = [matcher(each.match, each.uri) for each in others]
        counted: set[Order] = set()
        size = 0
        age_ms = 0
        on_disk: list[DiskBacklog] = []
        for pattern, readers in histories.items():
            if (reader := readers.by_name.get(name)) is None:
                continue
            reader = reader._replace(position=max(reader.position, after))
            history = self._unread.history(realm, pattern)
            is_omitted = any(covers(each.match, each.uri, reader.match, reader.uri) for each in others)
            if history.segments and not is_omitted and (backlog := unread_on_disk(reader, history.segments)):
                on_disk.append(backlog)
            for unread in unread_by(reader, history):
                events = [each for each in unread if not any(matches(each.event.topic) for matches in matchers)]
                if events := [each for each in events if each.order not in counted]:
                    counted.update(each.order for each in events)
                    size += sum(weights(events))
                    age_ms = max(age_ms, self._ports.ledger.time.now_ms() - events[0].event.time_ms)
                yield
        count = len(counted)
        if on_disk:
            most = max(on_disk)  # overlapping histories have the same events
            count += most.events
            size += most.bytes
            age_ms = max(age_ms, self._ports.ledger.time.now_ms() - most.first_ms)
        call.answer({"events": count, "bytes": size, "age_ms": age_ms})

    def _count_losses(self, realm: str, call: MetaCall) -> None:
        """Answer with the least number of events that are in no history, and with the newest one's position."""
        name, after = _arguments(call)
        found = self._histories(realm, name, call, is_fresh=True)
        histories = [each for pattern, each in found.items() if self._gets_all(realm, pattern, each.by_name[name])]
        losses = [each.losses_of(each.by_name[name]) for each in histories]
        after = max([after, *(each.by_name[name].position for each in histories)])
        fewest = min(losses, key=lambda each: each.count_after(after), default=LostEvents())
        call.answer({"events": fewest.count_after(after), "newest": fewest.newest})

    def _gets_all(self, realm: str, pattern: Pattern, reader: Reader) -> bool:
        """Return True if a history gets all of a reader's new events. An earlier one cannot tell which are lost."""
        is_in_effect = self._ports.stores.of(realm).history_index.get(*pattern) is not None
        return is_in_effect and covers(*pattern, reader.match, reader.uri)

    def _histories(self, realm: str, name: str, call: MetaCall, *, is_fresh: bool) -> dict[Pattern, Readers]:
        """Return the histories that have this reader. Raise NotAuthorized if another site may no longer read them.

        This site's own uplink has permissions only for its present patterns, but must count a former one's events.
        """
        found = {}
        for pattern, readers in self._unread.readers_of(realm, is_fresh=is_fresh).items():
            if reader := readers.by_name.get(name):
                if not is_own_bookkeeping(call.caller, name):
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
