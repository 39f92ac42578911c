"""A copy enters only the named inboxes, and brings its own room (protocol rule 560)."""

from __future__ import annotations

import msgspec
import pytest

from tests.unit.state.commands import ANN, LIMITS, Log, posted
from wampha.state.apply_inboxes import cost_of
from wampha.state.commands import VERSION, InboxStoreBatch, Incarnation, Outcome, Posted, Up
from wampha.state.inbox_requests import AnyInboxRequest, Filter, Listen, Open, Save
from wampha.state.inbox_table import InboxChanges, InboxTable
from wampha.state.stored_event import INBOX_COPY, StoredEvent, is_inbox_copy, weight

OWNER = Incarnation("a", 1)


class Inboxes:
    """The inboxes x, y and z with the filter `a`, and `other` with the filter `b`."""

    def __init__(self) -> None:
        self.log = Log()
        self.log(Up(OWNER, (), "", "", VERSION))
        for name, pattern in {"x": "a", "y": "a", "z": "a", "other": "b"}.items():
            self.apply(Open("realm1", name, 0, 1, ANN, 9, True, LIMITS), Listen("realm1", name, 1, (Filter(pattern),)))

    @property
    def table(self) -> InboxTable:
        return self.log.machine.tables.kept.inboxes["realm1"]

    def apply(self, *requests: AnyInboxRequest | Posted) -> None:
        number = self.log.machine.tables.kept.handled_of(OWNER).number + 1
        assert self.log(InboxStoreBatch(OWNER, number, 0, 0, requests)) is Outcome.OK


def only_for(*names: str, lists: dict[str, object] | None = None) -> Posted:
    """Return a copy, or an event with other lists of receivers."""
    request = posted(1)
    event = msgspec.structs.replace(request.event, lists=msgspec.msgpack.encode(lists or {INBOX_COPY: True}))
    return msgspec.structs.replace(request, event=event, names=names, is_only=True)


def test_a_copy_enters_the_named_inboxes_with_a_matching_filter_and_is_no_loss_for_the_others() -> None:
    table = Inboxes().table
    request = only_for("x", "other", "unknown")
    changes = InboxChanges()
    assert table.post(StoredEvent(9, 0, request.event), changes, request)
    assert [name for name, inbox in table.inboxes.items() if inbox.count] == ["x"]
    assert not changes.dropped
    assert changes.references == 3


def test_a_copy_for_a_deleted_inbox_takes_a_serial() -> None:
    inboxes = Inboxes()
    inboxes.apply(only_for("unknown"))
    assert inboxes.table.serial == 1
    assert inboxes.table.copy_bytes == 0


def test_only_a_copy_costs_nothing_for_the_other_inboxes() -> None:
    inboxes = Inboxes()
    kept = inboxes.log.machine.tables.kept
    copy = only_for("x")
    ordinary = only_for("x", lists={"eligible": [1]})
    copy_cost = cost_of(kept, copy)
    ordinary_cost = cost_of(kept, ordinary)
    inboxes.apply(Listen("realm1", "other", 1, (Filter("a"),)))
    assert cost_of(kept, copy) == copy_cost
    assert cost_of(kept, ordinary) > ordinary_cost


@pytest.mark.parametrize(("names", "receivers"), [((), []), (("x",), ["x"])])
def test_an_ordinary_event_for_some_inboxes_is_reported_for_the_others(
    names: tuple[str, ...], receivers: list[str]
) -> None:
    table = Inboxes().table
    request = only_for(*names, lists={"eligible": [1]})
    changes = InboxChanges()
    table.post(StoredEvent(9, 0, request.event), changes, request)
    assert [name for name, inbox in table.inboxes.items() if inbox.count] == receivers
    assert [(count, cause) for _, _, count, cause in changes.dropped] == [(3 - len(receivers), "forbidden")]
    assert table.copy_bytes == 0


@pytest.mark.parametrize("is_restored", [False, True])
def test_a_copy_adds_room_until_its_last_inbox_frees_it(is_restored: bool) -> None:
    inboxes = Inboxes()
    usual_bytes = inboxes.table.queue_bytes_max
    request = only_for("x", "y")
    inboxes.apply(only_for("x", lists={"eligible": [1]}), request)
    if is_restored:
        inboxes.log.machine.restore(inboxes.log.machine.snapshot())
    inboxes.apply(Save("realm1", "x", 1, 2, b""))
    assert inboxes.table.queue_bytes_max == usual_bytes + weight(request.event)
    inboxes.apply(Save("realm1", "y", 1, 2, b""))
    assert inboxes.table.queue_bytes_max == usual_bytes


def test_a_receiver_with_the_name_of_the_mark_makes_no_copy() -> None:
    assert not is_inbox_copy(only_for("x", lists={"eligible_authid": [INBOX_COPY]}).event)
