"""The links learn from the ledger's events whether this node is still joining, because they hide gaps until then."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from tests.unit.routing.order.stored import make
from wampha.node.cluster import LedgerEventDispatcher
from wampha.state.commands import Incarnation


@pytest.mark.parametrize("is_listed", [True, False])
def test_a_snapshot_that_lists_this_node_ends_its_joining(is_listed: bool) -> None:
    ledger = make()["a"].ledger
    parts, links = Mock(), Mock()
    parts.router.counters = {"stored_events_skipped": 0}
    parts.ledger.tables = ledger.tables
    parts.ledger.incarnation = ledger.incarnation if is_listed else Incarnation("a", 987654321)
    LedgerEventDispatcher("a", parts, links).installed()
    links.set_joining.assert_called_once_with(not is_listed)
