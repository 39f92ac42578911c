"""Which node dials which peer, and at which address."""

from __future__ import annotations

import random
from types import SimpleNamespace

import pytest
from twisted.internet.defer import Deferred
from twisted.internet.error import ConnectError, ConnectionDone, DNSLookupError
from twisted.internet.error import TimeoutError as ConnectTimeoutError
from twisted.python.failure import Failure

from tests.unit.links.harness import VOTERS, Peer, settle
from wampha.links.dialer import Contacts
from wampha.links.handshake import Channel, Membership
from wampha.links.last_addresses import ADDRESSES_MAX, SHORT_WAIT_S, LastAddresses
from wampha.links.refusal_log import RefusalLog
from wampha.state.commands import Incarnation
from wampha.system.clock import ReactorClock


def test_the_voter_with_the_greater_name_dials_control_then_data(network):
    peers = [Peer(network, name).start() for name in VOTERS]
    settle(network.clock, 2)
    assert sorted(network.dials) == ["one:1"] * 4 + ["two:1"] * 2
    assert [peer.links.connected() for peer in peers] == [["n2", "n3"], ["n1", "n3"], ["n1", "n2"]]


def test_observers_dial_voters_and_each_other_at_the_address_in_the_table(network):
    voter, first, second = (Peer(network, name).start() for name in ("n1", "a", "b"))
    settle(network.clock)
    first.links.set_address("b", "b:1")
    second.links.set_address("a", "a:1")
    voter.links.set_address("a", "a:1")
    settle(network.clock)
    assert (first.links.connected(), second.links.connected()) == (["b", "n1"], ["a", "n1"])
    assert network.dials.count("a:1") == 2 and "b:1" not in network.dials


def test_the_configured_address_of_a_voter_is_not_changed_by_the_table(network):
    Peer(network, "n1").start()
    two = Peer(network, "n2")
    two.links.set_address("n1", "elsewhere:1")
    two.start()
    settle(network.clock)
    assert two.links.connected() == ["n1"]


def test_a_voter_is_dialled_at_once_at_its_reloaded_address(network):
    three = Peer(network, "n3").start()
    Peer(network, "n1", advertise="elsewhere:1").start()
    Peer(network, "n2").start()
    settle(network.clock, 5)  # the backoff has reached its maximum
    assert three.links.connected() == ["n2"]
    three.links.set_voters({"n1": "elsewhere:1", "n2": "nowhere:1", "n3": "three:1"})
    settle(network.clock, 0.01)
    assert three.links.connected() == ["n1", "n2"]
    assert "nowhere:1" not in network.dials


def test_a_voter_that_came_up_is_dialled_without_backoff(network):
    three = Peer(network, "n3").start()
    settle(network.clock, 5)  # the backoff has reached its maximum
    Peer(network, "n1").start()
    three.links.set_address("n1", "one:1")
    settle(network.clock, 0.01)
    assert three.links.connected() == ["n1"]


def test_an_observer_that_left_is_no_longer_dialled(network):
    second = Peer(network, "b").start()
    second.links.set_address("a", "a:1")
    settle(network.clock, 1)
    second.links.set_address("a", None)
    dials = network.dials.count("a:1")
    settle(network.clock, 3)
    assert dials >= 3
    assert network.dials.count("a:1") == dials


def test_observers_missing_from_a_new_member_table_are_no_longer_dialled(network):
    second = Peer(network, "d").start()
    second.links.set_address("a", "a:1")
    second.links.set_address("c", "c:1")
    settle(network.clock, 1)
    second.links.replace_members([Incarnation("c", 1)])
    network.dials.clear()
    settle(network.clock, 3)
    assert set(network.dials) == {*VOTERS.values(), "c:1"}


# ---- dial requests


@pytest.fixture
def contacts(clock):
    """Return a function that builds a node's `Contacts` and the list of its attempts as (address, Deferred)."""

    def make(name):
        def connect(address, *_):
            attempts.append((address, Deferred()))
            return attempts[-1][1]

        attempts = []
        made = Contacts(
            membership=Membership(
                cluster="demo", name=name, voters=frozenset(VOTERS), configuration=b"", address="", secrets=[b""]
            ),
            voters=VOTERS,
            clock=ReactorClock(clock),
            rng=random.Random(1),
            connections=SimpleNamespace(dial=connect),
            refusals=RefusalLog(),
            current={},
        )
        made.start()
        return made, attempts

    return make


def open_control_link(made, name, *, dialled):
    link = SimpleNamespace(handshake=SimpleNamespace(expects=name if dialled else ""), via="", is_pinned=False)
    made._current[name, Channel.CONTROL] = link
    made.keep_connected(name)


def test_dial_requests_are_sent_after_2_and_4_seconds_and_then_every_8(contacts):
    made, attempts = contacts("n1")
    open_control_link(made, "n3", dialled=False)
    asked_at = []
    for tick in range(1, 51):
        made.tick()
        asked_at += [(tick / 2, address) for address, _ in attempts]
        attempts.clear()
    assert asked_at == [(seconds, "two:1") for seconds in (2, 4, 8, 16, 24)]


def test_stop_cancels_the_dial_requests_that_are_still_connecting(contacts):
    made, attempts = contacts("n1")
    for _ in range(8):
        made.tick()
    assert [attempt.called for _, attempt in attempts[-2:]] == [False, False]
    made.stop()
    assert [attempt.called for _, attempt in attempts] == [True] * 4


def test_a_dial_request_overrides_the_address_until_dialling_fails(contacts, clock):
    made, attempts = contacts("n2")
    assert [address for address, _ in attempts] == ["one:1"]  # an old address, which does not answer
    made.on_dial_request("n1", "10.0.0.7")
    assert [address for address, _ in attempts] == ["one:1", "[10.0.0.7]:1"]
    open_control_link(made, "n1", dialled=True)
    assert attempts.pop()[0] == "[10.0.0.7]:1"
    attempts[1][1].errback(ConnectionRefusedError())
    clock.advance(1)
    assert attempts[2][0] == "one:1"


def test_dial_requests_from_peers_that_this_node_does_not_dial_are_ignored(contacts):
    made, attempts = contacts("n1")
    made.on_dial_request("n2", "10.0.0.7")
    made.on_dial_request("stranger", "10.0.0.7")
    assert attempts == []


def test_a_peer_that_does_not_answer_is_described_plainly(contacts):
    made, attempts = contacts("n2")
    attempts[0][1].errback(ConnectTimeoutError())
    assert made.describe_direct("n1") == ": one:1 cannot be reached: no answer within 2 s"


def test_a_socket_that_fails_while_it_connects_is_described_without_a_traceback(contacts):
    made, attempts = contacts("n2")
    attempts[0][1].errback(ConnectError(string=Failure(ConnectionDone())))  # as in `tcp.Client.connectionLost`
    assert made.describe_direct("n1") == ": one:1 cannot be reached: the connection attempt failed"


# ---- DNS outages


def test_a_peer_is_dialled_at_its_last_address_only_while_dns_fails(contacts, clock):
    made, attempts = contacts("n2")
    made.on_linked("n1", "10.0.0.7")
    for error in (ConnectionRefusedError(), DNSLookupError(), ConnectionRefusedError(), ConnectionRefusedError()):
        attempts[-1][1].errback(error)
        if attempts[-1][1].called:
            clock.advance(1)
    assert [address for address, _ in attempts] == ["one:1", "one:1", "[10.0.0.7]:1", "one:1", "one:1"]


def test_attempts_alternate_between_a_short_and_a_full_wait_for_dns(contacts, clock):
    made, attempts = contacts("n2")
    made.on_linked("n1", "10.0.0.7")
    open_control_link(made, "n1", dialled=True)
    clock.advance(SHORT_WAIT_S)
    assert [address for address, _ in attempts[1:]] == ["one:1", "[10.0.0.7]:1"]
    attempts[-1][1].errback(ConnectionRefusedError())
    clock.pump([1, 10])
    assert [address for address, _ in attempts[3:]] == ["one:1"], "a slow DNS server may know a new address"
    made.stop()
    assert len(attempts) == 4 and clock.getDelayedCalls() == []


@pytest.mark.limit("ADDRESSES_MAX")
def test_the_number_of_remembered_addresses_is_limited(clock):
    addresses = LastAddresses(None, ReactorClock(clock))
    for number in range(ADDRESSES_MAX + 1):
        addresses.remember(f"observer-{number}:1", "10.0.0.7")
    assert len(addresses._known) == ADDRESSES_MAX
