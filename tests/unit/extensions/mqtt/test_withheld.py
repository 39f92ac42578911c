"""A durable session remembers the queued messages that it has skipped (protocol rule 177)."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from tests.unit.extensions.mqtt.durable import (
    allowing,
    durable,
    inboxes,
    publish,
    returned,
    stalled,
    subscriber,
    successor,
)
from wampha.extensions.mqtt.withheld import Withheld


def test_a_second_rewind_keeps_the_unexamined_messages() -> None:
    withheld = Withheld(Mock())
    withheld.keep(7)
    withheld.rewind()
    withheld.rewind()
    assert withheld.saved_position(9) == 6


def test_discarded_tables_leave_the_messages_unexamined() -> None:
    withheld = Withheld(Mock(is_held=False, read=lambda *_: []), serials=[7])
    assert withheld.next_unexamined() is None
    assert withheld.saved_position(9) == 6


def test_a_session_that_ends_without_tables_frees_no_withheld_message(monkeypatch: pytest.MonkeyPatch) -> None:
    node = durable()
    subscriber(node, "secret").disconnect()
    publish(node, "withheld", topic="secret")
    node = successor(node, permissions=allowing("cmd"))
    node.core.router.stores.set_others((), ("c",))
    monkeypatch.setattr(node.core.router.stores, "set_others", lambda *_: None)
    device = returned(node)
    node.pass_time(1)
    with stalled(node), monkeypatch.context() as discarded:
        discarded.setattr(node.core.router.inboxes, "table", lambda _: None)
        device.disconnect()
        node.pass_time(0.2)
    node.pass_time(1)
    assert inboxes(node)["device"].count == 1
