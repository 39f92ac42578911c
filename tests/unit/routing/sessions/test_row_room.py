"""The cluster refuses the largest user's subscriptions and registrations before they fill a node (rule 265)."""

from unittest.mock import patch

import msgspec
import pytest

from tests.support.core import Cluster, Peer
from wampha.auth.anonymous import Anonymous
from wampha.auth.listener_methods import ListenerAuth
from wampha.limits import MIB, Limits
from wampha.messages.model import Error
from wampha.routing.queries.cluster_queries import Question
from wampha.routing.storage.store_room import StoreCeiling

LIMIT = 20 * MIB
LONG = "x" * 60_000
ENOUGH = 150  # so many long URIs exceed the free memory


class Site:
    """One node has 6 MiB free, and never returns the memory of removed rows."""

    def __init__(self, small="b", **limits):
        self.cluster = Cluster("a", "b", limits=Limits(uri_bytes_max=65535, **limits))
        self.room = self.cluster[small].router.store_room
        self.room.read_memory = lambda: [(LIMIT, self.free - self.used)]
        self.free = 6 * MIB
        self.used = 0

    def join(self, authid, node="a"):
        node = self.cluster[node]
        with patch("tests.support.core.auth_for", lambda role: ListenerAuth({"anonymous": Anonymous(role, authid)})):
            return node.join()

    def run(self, seconds=0.5):
        self.cluster.settle()
        self.used = max(self.used, self.room.rows.table_bytes() + self.room.rows.local_bytes)
        for node in self.cluster.nodes.values():
            node.tick(seconds)
        self.cluster.settle()

    def refusal(self, peer, uri, request=Peer.subscribe):
        """Return the error message for the request, or None if it succeeds."""
        request(peer, uri)
        self.run()
        answer = peer.one()
        return answer.payload.args()[0] if isinstance(answer, Error) else None

    def fill(self, peer, request=Peer.subscribe):
        """Add rows, and return the first error message."""
        refusals = (self.refusal(peer, f"t{number}.{LONG}", request) for number in range(ENOUGH))
        return next(filter(None, refusals), None)


@pytest.mark.parametrize("request_row", [Peer.subscribe, Peer.register])
def test_another_nodes_memory_stops_the_largest_user_and_not_the_others(request_row):
    site = Site()
    assert "node b is short of memory" in site.fill(site.join("ann"), request_row)
    assert 4 * MIB < site.used < site.free
    assert site.refusal(site.join("ann"), "from.her.second.session")
    for node in "ab":
        assert not site.refusal(site.join("bob", node), f"topic.{node}")
        assert not site.refusal(site.join("backend", node), f"procedure.{node}", Peer.register)
    counters = site.cluster["a"].counters
    assert counters["requests_refused_memory"] == 2
    assert "requests_unavailable" in [each.reason.kind for each in counters.problems.disruptions.fresh()]


def test_many_small_users_are_refused_at_last_but_a_backend_is_not():
    site = Site()
    assert any(site.refusal(site.join(f"user{number}"), f"t{number}.{LONG}") for number in range(ENOUGH))
    assert 5 * MIB < site.used < site.free
    assert not site.refusal(site.join("backend"), "procedure", Peer.register)


def test_a_node_that_is_full_of_clients_does_not_stop_small_users():
    site = Site()
    site.room.read_memory = lambda: [(LIMIT, 0.09 * LIMIT)]
    assert not any(site.refusal(site.join(f"user{number}"), f"t{number}.{LONG}") for number in range(50))
    assert site.room.rows.left.bytes < 0
    assert site.fill(site.join("ann", "b"))


def test_another_nodes_memory_does_not_stop_further_subscribers_of_a_topic():
    site = Site()
    assert site.fill(site.join("fleet"))
    assert not site.refusal(site.join("fleet"), f"t0.{LONG}")


def test_many_subscribers_of_one_topic_count_on_their_own_node():
    site = Site(small="a")
    assert any(site.refusal(site.join("ann"), LONG) for _ in range(ENOUGH))
    assert not site.refusal(site.join("bob"), LONG)
    assert site.cluster["b"].router.store_room.rows.left.bytes < MIB


@pytest.mark.slow
@pytest.mark.parametrize("remedy", ["departure", "memory", "removal"])
def test_the_refusal_ends_with_its_cause(remedy):
    site = Site()
    ann = site.join("ann")
    assert site.fill(ann)
    if remedy == "departure":
        ann.goodbye()
    elif remedy == "memory":
        site.free = LIMIT
    else:
        site.cluster.die("b")
        site.run(120)
    site.run()
    site.run()
    assert not any(site.refusal(site.join("ann"), f"u{number}.{LONG}") for number in range(6))


@pytest.mark.slow
def test_the_guard_can_be_turned_off():
    site = Site(memory_reserved_percent=0)
    assert not site.fill(site.join("ann"))


def test_each_way_to_lose_a_row_frees_its_room():
    site = Site(small="a")
    ann = site.join("ann")
    for uri in ("removed", "revoked", "left", "left"):
        ann.subscribe(uri)
        ann.register(uri)
        site.run()
    session = ann.client_handler.session
    removed, revoked, _ = session.subscriptions
    ann.unsubscribe(removed)
    assert site.cluster["a"].router._realms["realm1"].subscriptions.revoke(revoked, session.id, "a.reason")
    ann.unregister(next(iter(session.registrations)))
    site.join("bob", "b").register("revoked", force_reregister=True)
    site.run()
    assert site.room.rows.local_bytes == 2 * (300 + len("left"))
    ann.goodbye()
    site.cluster.die("b")
    site.run()
    assert site.room.rows.local_bytes == site.room.rows.table_bytes() == 0


def test_a_node_without_the_second_ceiling_still_exchanges_the_first():
    class Former(Question, frozen=True, tag="StoreCeiling"):
        name: str
        bytes_max: float

    codec = msgspec.msgpack
    assert codec.decode(codec.encode(StoreCeiling("a", 1.0, 2.0)), type=Former) == Former("a", 1.0)
    assert codec.decode(codec.encode(Former("a", 1.0)), type=StoreCeiling) == StoreCeiling("a", 1.0, float("inf"))
