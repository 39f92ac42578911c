"""An ordered history for the testaments of `keyed.Devices`."""

from __future__ import annotations

from types import SimpleNamespace
from unittest.mock import patch

from wampha.routing.storage.retention import payload_of
from wampha.state.commands import ExtendedHistorySpec

HISTORY = ExtendedHistorySpec("prefix", "dev.", 100, 10**6, ordered=True)


def slow(node):
    """Return a context in which the node proposes no testament."""
    return patch.object(node.router.testaments.ordered, "_declarations", SimpleNamespace(holds=True))


def stored(devices):
    """Return the texts in the history, and check that nothing is left to do."""
    assert len({node.ledger.machine.digest() for node in devices.nodes.values()}) == 1
    assert not any(node.router.testaments.ordered.pending for node in devices.nodes.values())
    archive = next(iter(devices.nodes.values())).ledger.tables.kept.of("realm1")
    events = archive.histories["prefix", "dev."].events if archive else ()
    assert all(each.is_numbered for each in events)
    return [payload_of(each.event).args()[0] for each in events]
