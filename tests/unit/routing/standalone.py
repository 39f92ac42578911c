"""A router on the ledger of a standalone node."""

from __future__ import annotations

import random
from unittest.mock import Mock

from tests.support.core import (
    ALL,
    AtOnce,
    FakeClock,
    FakeLocalNode,
    RecorderOutbox,
)
from tests.support.default_rules import limits_with, rules_with
from wampha.auth.steps import RandomSource
from wampha.base.metrics import Counters
from wampha.ledger.local import LocalLedger
from wampha.names.uri import Ids
from wampha.node.cluster import LedgerEventDispatcher
from wampha.node.lifecycle import Lifecycle
from wampha.routing.ports import Ports
from wampha.routing.router import Router
from wampha.routing.rules.permissions import Permissions
from wampha.routing.runtime.work import Work
from wampha.routing.storage_settings.stores import Stores
from wampha.state.commands import HistorySpec, Incarnation
from wampha.state.machine import Machine


class Alone:
    """A node without peers, and without a data directory."""

    def __init__(self, *histories: HistorySpec, **limits: int) -> None:
        self.counters, self.clock = Counters(), FakeClock()
        self.lifecycle, self.is_reading = Mock(Lifecycle), False
        self.delivery = Mock()
        ledger_event_dispatcher = LedgerEventDispatcher("a", self, None)
        self.ledger = LocalLedger(
            machine=Machine(self.counters),
            incarnation=Incarnation("a", 1),
            clock=self.clock,
            events=ledger_event_dispatcher,
            flush_follows=lambda: self.is_reading,
        )
        self.router = Router(
            Ports(
                ledger=self.ledger,
                outbox=RecorderOutbox(),
                clock=self.clock,
                work=Work(self.clock, self.ledger),
                ids=Ids(random.Random(1)),
                limits=limits_with(acknowledge_on_disk=False, **limits),
                counters=self.counters,
                node=FakeLocalNode(),
                stores=Stores(is_standalone=True),
                standalone=True,
            ),
            realms=[rules_with("realm1", {"user": Permissions([ALL])}, histories=histories)],
            threads=AtOnce(),
            random_source=RandomSource(random.Random(1).randbytes, lambda: ""),
            listener_auths=(),
            agent="wampha-test",
        )
        self.ledger.start()
