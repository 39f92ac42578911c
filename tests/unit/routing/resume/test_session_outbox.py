"""The outbox of a resumable session, with connections that accept frames (`Client.group`)."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.core import FakeClock
from tests.support.fakerouter import JsonStandIn
from tests.support.transports import Bench
from tests.unit.transport.subscribers import event, messages
from wampha.base.shared_bytes import SharedBytes
from wampha.routing.resume.session_outbox import SessionOutbox
from wampha.routing.rules.slow_policy import SlowPolicy
from wampha.routing.runtime.work import Work

SUBSCRIBED = [33, 5, 50]  # as the stand-in serializer writes it


class FixedLimit:
    """Grants a fixed number of bytes."""

    room_bytes = 10_000

    def __init__(self) -> None:
        self.overflows = 0

    def queue_changed(self) -> None:
        pass

    def call_queued(self) -> None:
        pass

    def overflowed(self) -> None:
        self.overflows += 1


class Session:
    """The attributes of a session that `Delivery` uses."""

    def __init__(self, client: Any) -> None:
        self.client = client


class Fixture:
    """A session outbox on a real connection without a socket."""

    def __init__(self) -> None:
        self.serializer = JsonStandIn()
        self.bench = Bench(serializers=[self.serializer])
        self.transports = [self.bench.open_rawsocket(), self.bench.open_rawsocket()]
        self.clients = [client_handler.client for client_handler in self.bench.router.conversations]
        self.owner = FixedLimit()
        self.clock = FakeClock()
        self.session_outbox = SessionOutbox(
            client=self.clients[0],
            policy=SlowPolicy.DISCONNECT,
            owner=self.owner,
            clock=self.clock,
            work=Work(self.clock, None),  # type: ignore[arg-type]  # a replay needs no lease
            shared=SharedBytes(),
        )
        self._session: Any = Session(self.session_outbox)

    def deliver(self, *publications: int) -> None:
        for publication in publications:
            self.bench.delivery.deliver([self._session], event(publication=publication))

    def publications(self, connection: int) -> list[int]:
        """Return the publication id, or else the request id, of each message sent since the last call."""
        self.bench.delivery.flush()
        seen = [message[2] if message[0] == 36 else -message[1] for message in messages(self.transports[connection])]
        self.transports[connection].writes.clear()
        return seen


@pytest.fixture
def attached() -> Fixture:
    return Fixture()


def test_events_are_framed_once_with_those_of_other_sessions_and_written_at_once(attached: Fixture) -> None:
    plain: Any = Session(attached.clients[1])
    attached.bench.delivery.deliver([attached._session, plain], event(publication=1))
    attached.deliver(2)
    attached.bench.delivery.flush()
    assert attached.serializer.encoded == 2
    assert len(attached.transports[0].writes) == 1
    assert (attached.publications(0), attached.publications(1)) == ([1, 2], [1])
    assert attached.session_outbox.sent == 2


def test_messages_and_events_of_one_iteration_keep_their_order(attached: Fixture) -> None:
    attached.deliver(1)
    attached.session_outbox.send(SUBSCRIBED)
    attached.deliver(2)
    assert attached.publications(0) == [1, -5, 2]
    assert attached.session_outbox.sent == 3


def test_an_event_delivered_during_the_loss_is_sent_or_queued_but_never_both(attached: Fixture) -> None:
    session_outbox = attached.session_outbox
    attached.deliver(1)
    session_outbox.detach()
    attached.deliver(2, 3)
    assert (session_outbox.group is attached.clients[0].group, session_outbox.sent) == (False, 1)
    session_outbox.attach(attached.clients[1])
    attached.deliver(4)
    assert attached.publications(1) == [2, 3, 4]
    assert session_outbox.sent == 4


def test_messages_are_queued_while_the_connection_closes(attached: Fixture) -> None:
    session_outbox = attached.session_outbox
    attached.deliver(1)
    attached.clients[0].group = None
    attached.deliver(2)
    session_outbox.send(SUBSCRIBED)
    attached.bench.delivery.flush()
    assert (session_outbox.sent, session_outbox.queued) == (1, 2)
    session_outbox.detach()
    session_outbox.attach(attached.clients[1])
    assert attached.publications(1) == [2, -5]


def test_nothing_overtakes_a_queued_event_within_one_iteration(attached: Fixture) -> None:
    session_outbox = attached.session_outbox
    session_outbox.detach()
    attached.deliver(1)
    session_outbox._client = attached.clients[
        0
    ]  # simulate a connection that recovers before the batched events are flushed
    attached.deliver(2)
    assert attached.publications(0) == [1, 2]


def test_events_delivered_during_a_replay_follow_it(attached: Fixture) -> None:
    session_outbox = attached.session_outbox
    session_outbox.detach()
    attached.owner.room_bytes = 1_000_000
    attached.deliver(*range(600))
    session_outbox.attach(attached.clients[1])
    attached.deliver(600)
    attached.bench.delivery.flush()
    attached.clock.advance(0.01)
    assert attached.publications(1) == list(range(601))


def test_an_ended_outbox_discards_all_messages(attached: Fixture) -> None:
    session_outbox = attached.session_outbox
    session_outbox.detach()
    attached.deliver(1)
    session_outbox.end()
    attached.deliver(2)
    session_outbox.send(SUBSCRIBED)
    session_outbox.attach(attached.clients[1])
    assert attached.publications(1) == []
    assert (session_outbox.queued, session_outbox.used_bytes, attached.owner.overflows) == (0, 0, 0)


@pytest.mark.logs_errors
def test_a_failed_flush_ends_the_session(attached: Fixture) -> None:
    def fail() -> None:
        try:
            raise ValueError("ours")
        except ValueError:
            attached.session_outbox.failed()

    fail()
    assert attached.owner.overflows == 1
    assert attached.transports[0].aborted
    attached.session_outbox.detach()
    fail()
    assert attached.owner.overflows == 1
