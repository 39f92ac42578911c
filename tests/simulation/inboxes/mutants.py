"""Wrong variants of the inboxes, or of the session that uses them. The simulation must notice each."""

from __future__ import annotations

import tempfile
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from functools import partial, partialmethod
from pathlib import Path
from typing import Any, Final
from unittest.mock import patch

from msgspec.structs import replace

from tests.simulation.inboxes.world import World
from wampha.auth.users import User
from wampha.ledger.disk.journal import Journal
from wampha.routing.inboxes import sweep
from wampha.routing.inboxes.inboxes import Inboxes
from wampha.routing.storage import event_batch
from wampha.state import apply_testaments
from wampha.state.commands import InboxStoreBatch
from wampha.state.event_table import EventTable
from wampha.state.inbox_requests import Close, Open, Save, Trim
from wampha.state.inbox_table import Inbox, InboxTable, seat_name


def _wrap(owner: type, name: str, wrapper: Callable[..., Any]) -> Callable[[], Any]:
    """Replace a method with `wrapper`, which gets the instance, the original method and the arguments."""
    return lambda: patch.object(owner, name, partialmethod(wrapper, getattr(owner, name)))


def _returns(owner: object, name: str, result: object) -> Callable[[], Any]:
    return partial(patch.object, owner, name, lambda *_: result)


def _saves_for_any_holder(table: InboxTable, apply: Any, request: Any, changes: Any) -> None:
    if isinstance(request, Save) and request.name in table.inboxes:
        request = replace(request, holder=table.inboxes[request.name].holder)
    apply(table, request, changes)


def _ignores_clean(table: InboxTable, apply: Any, request: Any, changes: Any) -> None:
    apply(table, replace(request, clean=False) if isinstance(request, Open) else request, changes)


def _empties_seat(table: InboxTable, leave: Any, inbox: Inbox, shared: Any, changes: Any) -> None:
    if (seat := table.inboxes.get(seat_name(shared, inbox.name))) is not None:
        table._free(seat.queue[seat.head :], changes)
        seat.head, seat.event_bytes = len(seat.queue), 0
    leave(table, inbox, shared, changes)


def _closes_not_for_open(table: InboxTable, close: Any, request: Close, inbox: Inbox, changes: Any) -> None:
    if request.time_ms or not request.expiry_s:
        close(table, request, inbox, changes)


def _omits_close(journal: Journal, add: Any, index: int, command: Any) -> None:
    if isinstance(command, InboxStoreBatch):
        command = replace(command, requests=tuple(each for each in command.requests if not isinstance(each, Close)))
    add(journal, index, command)


def _trims_oldest(table: InboxTable) -> Iterator[Trim]:
    oldest = list(table.events)[:8]
    for inbox in list(table.inboxes.values()):
        if inbox.count and inbox.queue[inbox.head] in oldest:
            yield Trim(table.realm, inbox.name, 0, inbox.event_bytes // 2)


# name -> (the kind of run that notices it, a patch of the product); without a patch, the session makes the mistake
MUTANTS: Final[dict[str, tuple[str, Callable[[], Any] | None]]] = {
    "puback-before-commit": ("deaths", None),
    "suback-before-all-nodes-know": ("deaths", _returns(event_batch, "_needs_all_nodes", False)),
    "cursor-past-unacknowledged": ("deaths", None),
    "unacknowledged-freed": ("deaths", None),
    "qos2-publish-before-save": ("deaths", None),
    "pubrel-before-save": ("deaths", None),
    "receipt-in-later-entry": ("deaths", None),
    "pubcomp-before-commit": ("deaths", None),
    "former-holder-saves": ("deaths", _wrap(InboxTable, "apply", _saves_for_any_holder)),
    "former-holder-publishes": ("deaths", _returns(EventTable, "is_of_former_holder", False)),
    "seat-not-returned": ("deaths", _wrap(InboxTable, "_leave_seat", _empties_seat)),
    "open-keeps-seats": ("deaths", _wrap(InboxTable, "_close", _closes_not_for_open)),
    "no-sweep": ("deaths", _returns(sweep.Sweep, "start_if_due", None)),
    "dropped-id-not-released": ("overflow", None),
    "drop-oldest-of-all": ("overflow", partial(patch.object, sweep, "_trims", _trims_oldest)),
    "close-not-in-journal": ("restarts", _wrap(Journal, "add", _omits_close)),
    "receipt-without-digest": ("power", None),
    "free-ids-not-released": ("power", None),
    "will-not-queued": ("deaths", _returns(apply_testaments, "_post", None)),
    "will-not-in-journal": ("restarts", _returns(Journal, "add_testaments", None)),
    "no-expiry": ("calm", _returns(Inbox, "has_expired", False)),
    "clean-start-ignored": ("deaths", _wrap(InboxTable, "apply", _ignores_clean)),
    "user-not-checked": ("calm", _returns(User, "may_replace", True)),
    "no-notice-after-snapshot": ("calm", _returns(Inboxes, "adopt_tables", None)),
}


def run(seed: int, kind: str, wrong: str = "") -> tuple[Counter[str], Counter[str]]:
    """Return the broken promises of one run, and the counts of what it did."""

    def drop(table: InboxTable, original: Any, inbox: Inbox, bytes_max: int, *more: Any) -> None:
        events, before = [table.events[serial] for serial in inbox.queue[inbox.head :]], inbox.dropped
        original(table, inbox, bytes_max, *more)
        world.on_dropped(inbox, events[: inbox.dropped - before])

    with ExitStack() as stack:
        stack.enter_context(_wrap(InboxTable, "_drop", drop)())
        if wrong and (mutate := MUTANTS[wrong][1]):
            stack.enter_context(mutate())
        world = World(seed, kind, Path(stack.enter_context(tempfile.TemporaryDirectory())), wrong)
        return world.run(), world.counts
