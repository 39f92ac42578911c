"""The router on a standalone node's ledger, which decides before `propose` returns."""

from __future__ import annotations

import random
from typing import Any

from tests.support.core import ALL, AtOnce, FakeClock, Peer, Reconnect, RecorderClient, RecorderOutbox, auth_for, hello
from wampha.auth.steps import RandomSource
from wampha.ledger.local import LocalLedger
from wampha.limits import Limits
from wampha.messages.model import Welcome
from wampha.metrics import Counters
from wampha.names.uri import Ids
from wampha.node.cluster import LedgerEventDispatcher, LedgerListener
from wampha.routing.access.permissions import Permissions
from wampha.routing.ports import Ports
from wampha.routing.realm_rules import RealmRules
from wampha.routing.router import Router
from wampha.state.commands import Owner
from wampha.state.machine import Machine


class Unmoved(LedgerListener):
    """A ledger listener that ignores all events."""


class Alone:
    """A node without peers."""

    def __init__(self) -> None:
        self.counters, self.clock = Counters(), FakeClock()
        self.lifecycle = Unmoved()
        ledger_event_dispatcher = LedgerEventDispatcher("a", self, None)
        self.ledger = LocalLedger(
            machine=Machine(self.counters), owner=Owner("a", 1), clock=self.clock, events=ledger_event_dispatcher
        )
        self.router = Router(
            Ports(
                ledger=self.ledger,
                outbox=RecorderOutbox(),
                clock=self.clock,
                ids=Ids(random.Random(1)),
                limits=Limits(),
                counters=self.counters,
            ),
            realms=[RealmRules("realm1", {"user": Permissions([ALL])})],
            workers=AtOnce(),
            random_source=RandomSource(random.Random(1).randbytes, lambda: ""),
            listener_auths=(),
            agent="wampha-test",
        )
        self.ledger.start()


def test_everything_is_answered_within_the_request() -> None:
    node = Alone()
    ours, theirs = Peer(node), Peer(node)
    for _ in range(3):
        subscription = ours.subscribed("com.topic")
        theirs.publish("com.topic")
        assert ours.one().subscription == subscription
        ours.unsubscribe(subscription)
        assert len(ours.take()) == 1
        registration = ours.registered("com.procedure")
        theirs.call("com.procedure")
        ours.result(ours.take()[-1].request)
        assert len(theirs.take()) == 1
        ours.unregister(registration)
        assert len(ours.take()) == 1
    assert node.ledger.tables.routes == {}
    assert node.ledger.tables.registrations == {}
    assert node.counters["proposals"] == 12
    assert node.counters["rows_doubted"] == 0


def test_welcome_is_sent_before_the_tables_show_the_session() -> None:
    node = Alone()
    shown: list[tuple[type, int]] = []

    class Client(RecorderClient):
        def send(self, message: Any) -> None:
            shown.append((type(message), len(node.ledger.tables.session_table)))

    node.router.connected(Client(), auth_for("user")).receive(hello())
    node.clock.advance(0)
    assert shown == [(Welcome, 0)]
    assert len(node.ledger.tables.session_table) == 1


def test_a_clean_stop_ends_every_connection_and_leaves() -> None:
    node = Alone()
    peer = Peer(node)
    peer.subscribed("com.topic")
    node.clock.advance(0)
    node.router.close()
    node.ledger.leave(lambda: None)
    assert isinstance(peer.one(), Reconnect)
    assert node.ledger.tables.up == {}
    node.ledger.stop()
    assert node.clock.pending() == 0
