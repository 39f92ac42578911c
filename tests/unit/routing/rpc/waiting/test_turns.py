"""Users and realms take turns in queues of calls, at authorizers and at revocations (protocol rules 126, 390-392)."""

from __future__ import annotations

import random
from collections import Counter
from dataclasses import replace
from unittest.mock import patch

import pytest

from tests.support import core
from tests.support.core import ALL, Cluster, Node
from tests.support.default_rules import procedure_with, rules_with
from tests.unit.routing.backends import UNAVAILABLE, Scene, Shop, invoked
from tests.unit.routing.policies import AUTHORIZE, REVOCABLE, allowed
from wampha.auth.anonymous import Anonymous
from wampha.auth.listener_methods import ListenerAuth
from wampha.messages.model import Call, Error, Invocation, Result, Subscribed, SubscriptionRevoked
from wampha.messages.payload import Payload
from wampha.routing.access import auth_calls
from wampha.routing.meta.authorizers import PURGE
from wampha.routing.rules.permissions import Authorizer, Permissions
from wampha.routing.runtime.fair_queue import FairQueue

FULL = "crossbar.error.max_concurrency_reached"
BOTH_QUEUES = pytest.mark.parametrize("invoke", ["single", "roundrobin"])


def join(node, authid, role="user", **options):
    with patch.object(core, "auth_for", return_value=ListenerAuth({"anonymous": Anonymous(role, authid)})):
        return node.join(**options)


# ---- the structure


def drain(turns):
    while turns:
        item = turns.first()
        turns.end_turn(item)
        turns.remove(item)
        yield item


def test_users_take_turns_and_so_do_the_sessions_of_each():
    turns = FairQueue()
    for item in ("a1x", "a1y", "a1z", "a2x", "b1x", "b1y"):
        turns.add(item, (item[0], item[1]))
    assert list(drain(turns)) == ["a1x", "b1x", "a2x", "b1y", "a1y", "a1z"]
    assert not turns.owners and turns.size_of() == 0


def test_a_returned_item_regains_its_place_among_those_of_its_owner():
    turns = FairQueue()
    for order in (5, 7, 3, 6):
        turns.add(order, ("a",), order=order)
    turns.remove(6)
    assert list(drain(turns)) == [3, 5, 7]


def test_the_largest_owner_is_known_after_any_changes():
    chance, turns, sizes = random.Random(1), FairQueue(), Counter()
    for number in range(3000):
        item = (chance.randrange(9), chance.randint(1, 5), number)
        if len(turns) > chance.randrange(60):
            item = chance.choice(list(turns))
            turns.remove(item)
            sizes[item[0]] -= item[1]
        else:
            turns.add(item, item[:1], size=item[1])
            sizes[item[0]] += item[1]
        if turns and chance.random() < 0.3:
            assert turns.largest().size == sizes[turns.largest().key] == max(sizes.values())


# ---- a procedure's queue


def user(shop, node, authid):
    return join(shop.cluster[node], authid)


def flood(shop, sessions, count):
    for number in range(count):
        shop.send(sessions[number % len(sessions)])
        shop.cluster.settle()
    shop.run(0.1)


@BOTH_QUEUES
@pytest.mark.parametrize("nodes", ["bbb", "aaa", "abc"])
def test_without_a_setting_calls_run_in_their_order_of_arrival(invoke, nodes):
    shop = Shop("b", invoke=invoke, concurrency=1, queue=100)
    callers = [user(shop, node, f"user{place}") for place, node in enumerate(nodes)]
    for place in (0, 0, 0, 0, 1, 0, 2, 2, 2, 1):
        shop.call(callers[place])
    assert shop.work(shop.copies[0]) == list(range(1, 11))


@BOTH_QUEUES
@pytest.mark.parametrize("node", "abc")
def test_users_that_take_turns_do_not_overtake_the_oldest_calls_of_a_gateway(invoke, node):
    shop = Shop("b", invoke=invoke, concurrency=1, queue=100, turns=True)
    flood(shop, [join(shop.cluster[node], "web", "gateway")], 6)
    flood(shop, [user(shop, "a", "careless")], 10)
    shop.call(user(shop, "c", "ann"))
    numbers = shop.work(shop.copies[0])
    assert numbers[:6] == [1, 2, 3, 4, 5, 6]
    assert 17 in numbers[6:8]


@BOTH_QUEUES
@pytest.mark.parametrize("turns", [False, True])
def test_a_full_queue_displaces_no_call_of_a_gateway(invoke, turns):
    shop = Shop("b", invoke=invoke, concurrency=1, queue=4, turns=turns)
    flood(shop, [join(shop.cluster["a"], "web", "gateway")], 5)
    ann = user(shop, "a", "ann")
    shop.call(ann)
    assert ann.one().error == FULL
    assert shop.work(shop.copies[0]) == [1, 2, 3, 4, 5]


@BOTH_QUEUES
def test_a_reload_lets_the_queued_calls_take_turns(invoke):
    shop = Shop("b", invoke=invoke, concurrency=1, queue=100)
    flood(shop, [user(shop, "a", "careless")], 20)
    shop.call(user(shop, "c", "ann"))
    shop.configure(100, turns=True)
    assert shop.work(shop.copies[0]).index(21) <= 3


@pytest.mark.slow
@BOTH_QUEUES
@pytest.mark.parametrize("node", "abc")
@pytest.mark.parametrize("careless", ["a", "b", "a" * 20, "abc" * 7], ids=["far", "near", "sessions", "everywhere"])
def test_a_call_waits_for_at_most_two_of_a_careless_user(invoke, careless, node):
    shop = Shop("b", invoke=invoke, concurrency=1, queue=100, turns=True)
    flood(shop, [user(shop, each, "careless") for each in careless], 42)
    shop.call(user(shop, node, "ann"))
    numbers = shop.work(shop.copies[0])
    assert numbers.index(43) <= 2
    assert sorted(numbers) == list(range(1, 44))
    for session in range(len(careless)):
        own = [each for each in numbers if each < 43 and (each - 1) % len(careless) == session]
        assert own == sorted(own)


@BOTH_QUEUES
@pytest.mark.parametrize("node", "abc")
def test_sessions_with_one_authid_take_turns(invoke, node):
    shop = Shop("b", invoke=invoke, concurrency=1, queue=100, turns=True)
    flood(shop, [user(shop, "a", "anonymous")], 20)
    shop.call(user(shop, node, "anonymous"))
    assert shop.work(shop.copies[0]).index(21) <= 2


@BOTH_QUEUES
def test_a_stream_of_new_users_does_not_starve_a_batch(invoke):
    shop = Shop("b", invoke=invoke, concurrency=1, queue=100, turns=True)
    flood(shop, ["a"], 10)
    shop.call(user(shop, "c", "first"))
    served = []
    for number in range(30):
        if number % 4:
            shop.call(user(shop, "c", f"user{number}"))
        invocation = shop.copies[0].one()
        served += invocation.payload.args()
        shop.copies[0].result(invocation.request)
        shop.cluster.settle()
    assert sum(each <= 10 for each in served) >= 7


@BOTH_QUEUES
@pytest.mark.parametrize("node", "ab")
def test_a_full_queue_refuses_and_names_its_largest_user(invoke, node):
    shop = Shop("b", invoke=invoke, concurrency=1, queue=4, turns=True)
    careless = user(shop, node, "careless")
    requests = [shop.call(careless) for _ in range(6)]
    ann = user(shop, node, "ann")
    for _ in range(3):
        shop.call(ann)
    assert [(each.request, each.error) for each in careless.take()] == [(each, FULL) for each in requests[:2:-1]]
    assert ann.one().error == FULL  # both have half of the queue now
    assert sorted(shop.work(shop.copies[0])) == [1, 2, 3, 7, 8]
    lines = [fields for each in shop.cluster.nodes.values() for kind, fields in each.audit if kind == "call_queue_full"]
    assert lines == [{"realm": "realm1", "procedure": "p", "calls": 4, "caller": "careless", "caller_percent": 100}]


@BOTH_QUEUES
def test_a_full_queue_counts_the_hundred_sessions_of_a_user_together(invoke):
    shop = Shop("b", invoke=invoke, concurrency=1, queue=99, turns=True)
    sessions = [user(shop, "a", "careless") for _ in range(100)]
    flood(shop, sessions, 100)
    assert not any(each.take() for each in sessions), "a sole user takes the whole queue"
    ann = user(shop, "a", "ann")
    for _ in range(3):
        shop.call(ann)
    assert ann.take() == []
    assert [answer.error for each in sessions for answer in each.take()] == [FULL] * 3


@BOTH_QUEUES
@pytest.mark.parametrize("authid", ["anonymous", None], ids=["shared", "random"])
def test_a_full_queue_of_anonymous_users_refuses_its_largest_session(invoke, authid):
    shop = Shop("b", invoke=invoke, concurrency=1, queue=4, turns=True)
    careless = user(shop, "a", authid)
    flood(shop, [careless], 5)
    ordinary = user(shop, "a", authid)
    shop.call(ordinary)
    assert careless.one().error == FULL
    assert shop.work(shop.copies[0]).index(6) <= 2


def test_a_user_keeps_its_turns_after_the_death_of_a_node_with_its_calls():
    shop = Shop("b", concurrency=1, queue=100, turns=True)
    flood(shop, [user(shop, "b", "careless")], 20)
    shop.call(user(shop, "a", "ann"))
    shop.cluster.die("a")
    shop.run(0.5)
    shop.call(user(shop, "c", "ann"))
    assert shop.work(shop.copies[0]).index(22) <= 2


def test_a_queue_that_stays_full_names_its_largest_user_once_in_ten_seconds():
    shop = Shop("b", invoke="single", concurrency=1, queue=2, turns=True)
    node = shop.cluster["b"]
    careless = user(shop, "b", "careless")
    counts = []
    for pause_s in (0, 9, 2):
        node.clock.advance(pause_s)
        for _ in range(5):
            shop.call(careless)
        counts.append(sum(kind == "call_queue_full" for kind, _ in node.audit))
    assert counts == [1, 1, 2]


# ---- calls that wait for a failover


def deploying(**limits):
    """Return a cluster with two realms whose procedure `p` has just lost its callee."""
    scene = Scene(**limits)
    rules = rules_with("realm1", {"user": Permissions((ALL,))}, procedures=(procedure_with("exact", "p", wait_s=9),))
    for node in scene.nodes.values():
        node.router.reconfigure([rules, replace(rules, name="realm2")])
    for realm in ("realm1", "realm2"):
        backend = scene["b"].join(realm=realm)
        backend.register("p")
        scene.settle()
        backend.client_leaves()
    scene.run(0.2)
    return scene


def test_a_large_waiting_call_makes_room_for_another_realm():
    scene = deploying(calls_waiting_bytes_max=10_000)
    careless = join(scene["a"], "careless", realm="realm2")
    careless.call("p", Payload.of(["x" * 11_000]))
    scene.call("p", 1)
    assert careless.one().error == UNAVAILABLE
    assert invoked_after_deployment(scene) == [1]
    line = {"realm": "realm2", "calls": 1, "caller": "careless", "caller_percent": 100}
    assert ("calls_waiting_full", line) in scene["a"].audit


def test_the_later_parts_of_a_waiting_call_count_for_its_user():
    scene = deploying(calls_waiting_bytes_max=10_000)
    careless = join(scene["a"], "careless", features={"caller": ("progressive_call_invocations",)})
    request = careless.call("p", progress=True)
    careless.receive(Call(request, {"progress": True}, "p", Payload.of(["x" * 11_000])))
    assert not careless.take()
    scene.call("p", "y" * 1000)
    assert careless.one().error == UNAVAILABLE
    assert invoked_after_deployment(scene) == ["y" * 1000]


def test_a_realm_with_many_users_gets_no_more_waiting_calls_than_another():
    scene = deploying(calls_waiting_max=10)
    for _ in range(12):
        scene["a"].join(realm="realm2").call("p", Payload.of([0]))
    scene.call("p", *range(8))
    waiting = invoked_after_deployment(scene)
    assert waiting in (list(range(4)), list(range(5)))
    assert scene["a"].counters["calls_crowded_out"] == 10


def invoked_after_deployment(scene):
    backend = scene.backend("b", "p")
    scene.run(0.5)
    return invoked(backend)


# ---- an authorizer


class Guarded:
    """A node whose members need an authorizer. Each session asks about a new room as soon as it has an answer."""

    def __init__(self, queue=0, **options):
        self.node = Node(roles={"member": Authorizer(AUTHORIZE)}, call_queue_max=queue)
        self.authorizer = self.node.join()
        self.authorizer.registered(AUTHORIZE, **options)
        self.asked = 0

    def open_rooms(self, authid, sessions=1, rooms=1):
        for _ in range(sessions):
            member = join(self.node, authid, "member")
            for _ in range(rooms):
                self.asked += 1
                member.subscribe(f"room.{self.asked}")
        self.node.tick(0)
        return member

    def work(self, at_once=1):
        """Answer the next questions after 30 ms. Return their number."""
        questions = self.authorizer.client.sent[:at_once]
        del self.authorizer.client.sent[:at_once]
        self.node.tick(0.03)
        for each in questions:
            self.authorizer.result(each.request, Payload.of([True]))
        for _ in range(3):
            self.node.tick(0)
        return len(questions)

    def rounds_to_enter(self, at_once=1):
        ann = self.open_rooms("ann")
        for rounds in range(1, 200):
            assert self.work(at_once) == at_once
            if ann.client.sent:
                assert type(ann.one()) is Subscribed
                return rounds
        raise AssertionError("the user is still waiting")


def test_a_page_with_many_rooms_hardly_delays_others_at_a_blocking_authorizer():
    guarded = Guarded()
    guarded.open_rooms("careless", rooms=300)
    for _ in range(100):
        assert guarded.work()
    assert guarded.rounds_to_enter() <= 5


@pytest.mark.slow
def test_many_pages_share_the_few_early_questions_at_a_blocking_authorizer():
    guarded = Guarded()
    for number in range(20):
        guarded.open_rooms(f"user{number}", rooms=20)
    for _ in range(100):
        assert guarded.work()
    assert guarded.rounds_to_enter() <= 20 + 4


def test_a_question_passes_the_early_ones_in_the_queue_of_an_authorizer():
    guarded = Guarded(1000, concurrency=1)
    guarded.open_rooms("careless", rooms=300)
    for _ in range(20):
        assert guarded.work()
    assert guarded.rounds_to_enter() <= 3


@pytest.mark.slow
@pytest.mark.parametrize("queue", [0, 1000])
def test_no_session_of_a_user_starves_at_an_authorizer_with_one_slot(queue):
    guarded = Guarded(queue, concurrency=1)
    guarded.open_rooms("careless", 100, 3)
    while guarded.work():
        pass
    assert (guarded.node.counters["authorizations_asked"], guarded.node.counters["authorizations_failed"]) == (300, 0)


@pytest.mark.parametrize("queue", [0, 1000])
def test_users_take_turns_from_the_start_at_an_authorizer_with_concurrency(queue):
    guarded = Guarded(queue, concurrency=4)
    guarded.open_rooms("careless", 100, 5)
    assert guarded.rounds_to_enter(4) <= 3


def test_a_user_with_many_sessions_may_use_all_of_an_authorizer_that_does_not_block():
    guarded = Guarded()
    guarded.open_rooms("fleet", 60, 1)
    assert guarded.work(1000) == 60
    guarded.open_rooms("fleet", 200, 1)
    assert guarded.work(1000) == 200


def test_a_gateway_keeps_all_of_an_asynchronous_authorizer_that_has_become_slower():
    guarded = Guarded()
    guarded.open_rooms("gateway")
    assert guarded.work() == 1
    guarded.open_rooms("gateway", sessions=8)
    guarded.node.tick(0.12)
    assert guarded.work(1000) == 8
    guarded.open_rooms("gateway", sessions=50)
    assert guarded.work(1000) == 50


@pytest.mark.slow
def test_a_full_backlog_of_questions_refuses_its_largest_user(monkeypatch):
    monkeypatch.setattr(auth_calls, "_BACKLOG_MAX", 5)
    guarded = Guarded()
    last = guarded.open_rooms("careless", 71)
    assert type(last.one()) is Error
    assert guarded.rounds_to_enter() < 70


# ---- revocations


class Tenants:
    """Two realms with an authorizer each. The first has a member with 300 rooms, and the second one with a single."""

    def __init__(self):
        self.cluster = Cluster("a")
        self.node = self.cluster["a"]
        self.configure()
        self.backends = [self.node.join(realm=realm) for realm in ("realm1", "realm2")]
        self.members = []
        for backend, realm, rooms in zip(self.backends, ("realm1", "realm2"), (300, 1), strict=True):
            backend.register(AUTHORIZE)
            self.run()
            backend.take()
            self.members.append(self.node.join(realm=realm, role="member", features=REVOCABLE))
            for number in range(rooms):
                self.members[-1].subscribe(f"room.{number}")
            self.answer(backend, is_allowed=True)
            assert len(self.members[-1].take()) == rooms

    def configure(self, static="news"):
        roles = {
            "user": Permissions((ALL, allowed(PURGE, "call", match="exact"))),
            "reader": Permissions((allowed(static),)),
            "member": Authorizer(AUTHORIZE),
        }
        self.node.router.reconfigure([rules_with("realm1", roles), rules_with("realm2", roles)])

    def run(self):
        for _ in range(10):
            self.node.tick(0.001)
            self.cluster.settle()

    def answer(self, backend, *, is_allowed):
        self.run()
        while questions := [each for each in backend.client.sent if type(each) is Invocation]:
            for each in questions:
                backend.client.sent.remove(each)
                backend.result(each.request, Payload.of([is_allowed]))
            self.run()

    def purge(self, place):
        self.backends[place].ask(PURGE, self.members[place].authid, True)
        self.run()


def test_a_removal_does_not_wait_for_the_authorizer_of_another_realm():
    tenants = Tenants()
    tenants.purge(0)
    tenants.purge(1)
    tenants.answer(tenants.backends[1], is_allowed=False)
    assert type(tenants.members[1].one()) is SubscriptionRevoked
    result = tenants.backends[1].one()
    assert type(result) is Result and result.payload.elements() == [[1]]


@pytest.mark.parametrize("realm", ["realm1", "realm2"])
def test_a_changed_static_permission_waits_for_no_authorizer(realm):
    tenants = Tenants()
    reader = tenants.node.join(realm=realm, role="reader", features=REVOCABLE)
    reader.subscribe("news")
    tenants.purge(0)
    assert type(reader.one()) is Subscribed
    tenants.configure(static="weather")
    tenants.run()
    assert type(reader.one()) is SubscriptionRevoked
