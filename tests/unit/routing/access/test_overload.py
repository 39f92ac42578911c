"""An overload of an authenticator or of the password check passes by itself, and others are not slowed down."""

from __future__ import annotations

import heapq
import itertools
import math
import random
from collections.abc import Callable
from functools import partial
from typing import Any
from unittest.mock import Mock

import pytest
from autobahn.wamp import message as autobahn

from tests.support.core import Cluster, Node, Peer, RecorderClient, hello
from tests.unit.routing.authenticators import AUTHENTICATOR, YES, authenticator, listener_auth
from tests.unit.routing.logins import LISTENER_AUTH
from wampha.auth.steps import CallProcedure, ProcedureResult
from wampha.base.problems import NOTES, Problems
from wampha.limits import Limits
from wampha.messages.model import Abort, Invocation, Welcome
from wampha.names.peer import ClientAddress
from wampha.routing.access import auth_calls
from wampha.routing.access.window import ConcurrencyWindow
from wampha.state.commands import Incarnation

STEP_S = 0.05
HANG_S = 8.0  # beyond the timeout


class Storm:
    """Clients that log in at several nodes, and retry 1 to 3 s after a refusal."""

    def __init__(self, nodes: int = 1, **limits: Any) -> None:
        self.cluster = Cluster(*"abcdefghijkl"[:nodes], limits=Limits(**limits))
        self.nodes = list(self.cluster.nodes.values())
        self.random = random.Random(1)
        self.auth = listener_auth()
        self.patience_s = math.inf  # of a client, for each attempt
        self.name = ""  # if set, all clients have this name and one address
        self.now = 0.0
        self.admitted = self.refused = 0
        self._events: list[tuple[float, int, Callable[[], None]]] = []
        self._numbers = itertools.count()
        self._opening: dict[int, tuple[RecorderClient, Any, float]] = {}

    def after(self, seconds: float, event: Callable[[], None]) -> None:
        heapq.heappush(self._events, (self.now + seconds, next(self._numbers), event))

    def callee(self, **options: Any) -> Peer:
        peer = self.nodes[0].join()
        peer.register(AUTHENTICATOR, invoke="roundrobin", **options)
        self.cluster.settle()
        return peer

    def blocking(self, check_s: float, batch: int = 100, **options: Any) -> None:
        """Add a callee that ignores INTERRUPT. Like Twisted, it sends the answers to one read together."""
        peer, unread = self.callee(**options), list[int]()

        def answer(requests: list[int]) -> None:
            for request in requests:
                peer.result(request, YES)
            unread.extend(invocations(peer))
            requests, unread[:batch] = unread[:batch], []
            self.after(len(requests) * check_s or STEP_S, partial(answer, requests))

        answer([])

    def concurrent(self, duration: Callable[[], float]) -> None:
        peer = self.callee()

        def read() -> None:
            for request in invocations(peer):
                self.after(duration(), partial(peer.result, request, YES))
            self.after(STEP_S, read)

        read()

    def run(self, clients: int, within_s: float = 0.0, limit_s: float = 100.0) -> float:
        """Let clients arrive evenly within that time. Return the seconds until all are in, or `limit_s`."""
        began, self.admitted = self.now, 0
        for number in range(clients):
            self.after(within_s * number / clients, partial(self._connect, number))
        while (self.admitted < clients or not clients) and self.now < began + limit_s:
            end = self.now + STEP_S
            while self._events and self._events[0][0] <= end:
                self.now, _, event = heapq.heappop(self._events)
                event()
            self.now = end
            self.cluster.settle()
            for node in self.nodes:
                node.tick(STEP_S)
            self.cluster.settle()
            self._observe()
        assert not self.count("authentications_failed") and not self.count("authentications_throttled")
        return self.now - began

    def count(self, counter: str) -> int:
        return sum(node.counters[counter] for node in self.nodes)

    def _connect(self, number: int) -> None:
        client = RecorderClient()
        if not self.name:
            client.peer = ClientAddress("tcp4", f"10.0.{number // 250}.{number % 250}")
        handler = self.random.choice(self.nodes).router.connected(client, self.auth)
        handler.receive(hello(authmethods=["ticket"], authid=self.name or "eva"))
        client.take()
        handler.receive(autobahn.Authenticate("geheim"))
        self._opening[number] = client, handler, self.now + self.patience_s

    def _observe(self) -> None:
        for number, (client, handler, leaves_at) in list(self._opening.items()):
            if client.sent or self.now >= leaves_at:
                del self._opening[number]
                kinds = {type(message) for message in client.sent}
                assert Abort not in kinds, "a refusal for overload is temporary"
                if Welcome in kinds:
                    self.admitted += 1
                else:
                    handler.lost()
                    self.refused += 1
                    self.after(self.random.uniform(1, 3), partial(self._connect, number))


class SlowPool:
    """A pool with one thread, in which each hash takes 0.2 s."""

    def __init__(self, storm: Storm, monkeypatch: pytest.MonkeyPatch) -> None:
        self.most = 0  # tasks at once
        self._storm, self._has_hashed = storm, False
        self._tasks: list[tuple[Callable[[], Any], Callable[[Any], None]]] = []
        monkeypatch.setattr("wampha.auth.ticket.verify", self._verify)
        monkeypatch.setattr(storm.nodes[0].router.session_manager.authentication, "threads", self)
        storm.auth = LISTENER_AUTH
        self._work()

    def run(self, work: Callable[[], Any], done: Callable[[Any], None]) -> bool:
        self._tasks.append((work, done))
        self.most = max(self.most, len(self._tasks))
        return True

    def _verify(self, *_: object) -> bool:
        self._has_hashed = True
        return True

    def _work(self) -> None:
        took_s, self._has_hashed = STEP_S, False
        if self._tasks:
            work, done = self._tasks.pop(0)
            result = work()
            self._storm.after(took_s := 0.2 * self._has_hashed, partial(done, result))
        self._storm.after(took_s, self._work)


def invocations(peer: Peer) -> list[int]:
    return [message.request for message in peer.take() if isinstance(message, Invocation)]


def decode(node: Node, results: list[ProcedureResult], count: int = 1) -> None:
    """Call the procedure as MQTT calls a decoder or encoder."""
    for _ in range(count):
        node.router.call_internally(CallProcedure("realm1", AUTHENTICATOR, ()), results.append)


def needless_failures(duration: Callable[[float], float], outage_s: float, copies: int = 1, **options: Any) -> int:
    """Make 20 calls a second to concurrent callees. Count the calls that fail although a callee would answer in time.

    `duration` maps a random number from 0 to 1 to a call's seconds. In the outage, all calls hang.
    """
    storm, results = Storm(), list[ProcedureResult]()
    decode(storm.nodes[0], [])  # the window is older than the callees, as after a restart
    peers = [storm.callee(**options) for _ in range(copies)]

    def step() -> None:
        took_s = HANG_S if 10 < storm.now < 10 + outage_s else duration(storm.random.random())
        ask = CallProcedure("realm1", AUTHENTICATOR, (took_s,))
        storm.nodes[0].router.call_internally(ask, (results if took_s < HANG_S else []).append)
        for peer in peers:
            for message in peer.take():
                if isinstance(message, Invocation):
                    storm.after(sum(message.payload.args()), partial(peer.result, message.request, YES))
        storm.after(STEP_S, step)

    step()
    storm.run(0, limit_s=60 + outage_s)
    assert len(results) > 250
    return sum(result.error is not None for result in results)


@pytest.mark.slow
@pytest.mark.parametrize(("nodes", "batch", "limit_s"), [(1, 1, 25), (1, 100, 45), (3, 100, 45), (6, 1, 45)])
def test_a_storm_of_logins_passes(nodes: int, batch: int, limit_s: float) -> None:
    storm = Storm(nodes)
    storm.blocking(0.05, batch)
    assert storm.run(400, within_s=3) < limit_s


@pytest.mark.slow
def test_a_storm_passes_although_the_first_window_is_far_too_large() -> None:
    storm = Storm()
    storm.blocking(0.3)
    assert storm.run(100, within_s=3) < 80


@pytest.mark.slow
def test_the_status_names_the_authenticator_until_the_overload_has_passed() -> None:
    storm = Storm()
    storm.blocking(0.05, 1)
    (node,) = storm.nodes
    node.counters.problems = Problems(node.clock.now)  # type: ignore[misc]
    storm.run(300)
    (note,) = node.counters.problems.current()
    assert note.kind in NOTES and f"{AUTHENTICATOR} in realm realm1 is overloaded" in note.message
    assert storm.count("overload_refusals") == storm.refused > 0
    node.run(31)
    assert not node.counters.problems.current()


def test_a_node_forgets_the_limit_of_a_procedure_that_is_gone(node: Node) -> None:
    peer = authenticator(node)
    decode(node, [], 60)
    node.run(1.5)
    for request in invocations(peer):
        peer.result(request, YES)
    peer.client_leaves()
    node.tick(61)
    peer = authenticator(node)
    decode(node, [], 100)
    assert len(invocations(peer)) == 65


@pytest.mark.slow
@pytest.mark.limit("_HASHES_MAX")
@pytest.mark.parametrize(
    ("name", "patience_s", "useful_share"),
    [
        ("", math.inf, 0.8),
        ("", 4, 0.8),
        ("eva", math.inf, 0.8),
        ("eva", 4, 0.42),  # the logins of one name keep their order, so the oldest starts first
    ],
)
def test_no_hash_starts_for_a_login_that_is_about_to_end(
    monkeypatch: pytest.MonkeyPatch, name: str, patience_s: float, useful_share: float
) -> None:
    storm = Storm()
    storm.name, storm.patience_s, pool = name, patience_s, SlowPool(storm, monkeypatch)
    assert storm.run(200, within_s=3) < 200 * 0.2 / useful_share
    assert pool.most <= 32


def test_a_hash_without_memory_is_a_temporary_refusal(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("wampha.auth.ticket.verify", Mock(side_effect=[*[MemoryError] * 40, *[True] * 40]))
    storm = Storm()
    storm.auth = LISTENER_AUTH
    assert storm.run(40) < 4


@pytest.mark.slow
def test_a_fast_authenticator_refuses_no_client_even_if_logins_may_not_wait() -> None:
    storm = Storm(logins_waiting_max=0)
    storm.blocking(0.001)
    assert storm.run(1000) < 1.3


@pytest.mark.parametrize(("shortest_s", "longest_s"), [(1, 1), (0.1, 3), (4.5, 4.5)])
def test_a_concurrent_authenticator_keeps_up_with_steady_logins(shortest_s: float, longest_s: float) -> None:
    storm = Storm()
    storm.concurrent(partial(storm.random.uniform, shortest_s, longest_s))
    assert storm.run(400, within_s=10) < 10.2 + longest_s


@pytest.mark.slow
def test_only_the_first_burst_at_a_concurrent_authenticator_takes_a_further_round() -> None:
    storm = Storm()
    storm.concurrent(lambda: 1.1)
    assert storm.run(500) < 2.5
    storm.run(0, limit_s=61)
    assert storm.run(500) < 1.3


def test_a_declared_concurrency_is_used_from_the_start(node: Node) -> None:
    peer = authenticator(node, concurrency=300)
    decode(node, [], 300)
    assert len(invocations(peer)) == 300


@pytest.mark.slow
@pytest.mark.parametrize("usual_s", [1.5, 2.2, 4])
def test_a_few_instant_answers_do_not_make_the_others_count_as_queued(usual_s: float) -> None:
    assert needless_failures(lambda chance: usual_s * (chance > 0.02), outage_s=10) == 0


@pytest.mark.slow
def test_calls_of_varying_duration_do_not_count_as_queued() -> None:
    assert needless_failures(lambda chance: 0.05 + 4.45 * chance, outage_s=10) == 0


@pytest.mark.slow
@pytest.mark.parametrize(("share", "copies"), [(0.5, 1), (0.7, 1), (0.7, 3)])
def test_calls_that_hang_leave_room_for_those_that_overtake_them(share: float, copies: int) -> None:
    assert needless_failures(lambda chance: HANG_S * (chance < share), outage_s=0, copies=copies) == 0


@pytest.mark.slow
def test_a_window_grows_again_after_a_long_outage() -> None:
    assert needless_failures(lambda chance: 2.2 * (chance > 0.02), outage_s=60) < 6 * 20


@pytest.mark.slow
@pytest.mark.parametrize("slow_s", [2.5, 3.5, 4.2])
@pytest.mark.parametrize("outages", [[], [(5, 20)], [(5, 20), (27, 35)]])
def test_an_authenticator_that_has_become_slower_is_not_throttled(slow_s: float, outages: list) -> None:
    storm = Storm()

    def duration() -> float:
        if any(start < storm.now < end for start, end in outages):
            return HANG_S
        return (0.3 if storm.now < 5 else slow_s) * storm.random.uniform(0.9, 1.1)

    storm.concurrent(duration)
    refused = []
    recovered_at = [0, 35, 85][len(outages)]  # a second outage may count as an overload
    storm.after(recovered_at, lambda: refused.append(storm.refused))
    storm.run(1000, within_s=100, limit_s=110)
    assert (storm.admitted, [storm.refused]) == (1000, refused)


@pytest.mark.slow
def test_an_authenticator_that_alternates_between_fast_and_slow_refuses_no_login() -> None:
    storm = Storm()
    storm.concurrent(partial(next, itertools.cycle([0.01, 4])))
    assert storm.run(600, within_s=15) < 19.5
    assert storm.refused == 0


@pytest.mark.slow
def test_a_declared_concurrency_outlasts_an_outage() -> None:
    assert needless_failures(lambda _: 2.2, outage_s=60, concurrency=200) == 0


def room_after_round(calls: int, *, answered: int, late: int) -> int:
    """Return the limit after some calls of one round have taken 4 s, and others have timed out. It was 64."""
    window = ConcurrencyWindow[None](64, timeout_s=5)
    starts = [window.start(0) for _ in range(calls)]
    for start in starts[:answered]:
        window.end()
        window.grow(4, start)
    for start in starts[answered : answered + late]:
        window.end()
        window.shrink(5, start)
    running = calls - answered - late
    while window.has_room:
        window.start(6)
        running += 1
    return running


def test_a_crowded_round_of_late_calls_halves_the_limit_once() -> None:
    assert room_after_round(34, answered=1, late=5) == 64 / 2 - 4


@pytest.mark.parametrize(("calls", "answered"), [(6, 1), (40, 0)], ids=["few calls", "outage"])
def test_other_late_calls_take_only_their_own_slots(calls: int, answered: int) -> None:
    assert room_after_round(calls, answered=answered, late=5) == 64 - 5


def test_an_answer_before_an_outage_does_not_make_its_round_crowded() -> None:
    window = ConcurrencyWindow[None](64, timeout_s=5)
    start = window.start(0)
    window.end()
    window.grow(1, start)
    starts = [window.start(2) for _ in range(40)]
    window.end()
    window.shrink(7, starts[-1])
    assert "39 of 63," in repr(window)


def test_a_call_that_was_overtaken_takes_only_its_own_slot() -> None:
    window = ConcurrencyWindow[None](64, timeout_s=5)
    starts = [window.start(0) for _ in range(40)]
    window.end()
    window.grow(4, starts[1])
    window.end()
    window.shrink(5, starts[0])
    assert "38 of 63," in repr(window)


def test_the_halving_spares_the_room_that_answers_have_proven() -> None:
    assert room_after_round(40, answered=6, late=1) == 6 * 8


@pytest.mark.slow
def test_a_faster_copy_does_not_hide_the_queues_of_the_others() -> None:
    storm = Storm()
    for check_s in (0.1, 0.2, 0.2):
        storm.blocking(check_s, 1)
    assert storm.run(500, within_s=3) < 55


@pytest.mark.slow
def test_a_frozen_copy_leaves_room_for_the_others() -> None:
    storm = Storm(3)
    storm.callee()
    storm.blocking(0.001)
    storm.blocking(0.001)
    storm.run(600, within_s=4, limit_s=4.5)
    assert storm.admitted >= 390


@pytest.mark.limit("_GROWTH_MAX")
def test_calls_that_have_timed_out_keep_their_slots_until_the_callee_answers_again(node: Node) -> None:
    peer, results = authenticator(node), list[ProcedureResult]()
    for _ in range(20):
        decode(node, results, 100)
        node.run(1)
    node.run(10.1)
    assert len(invocations(peer)) < 75
    assert len(results) == 2000 and not any(result.final for result in results)
    decode(node, results := [], 100)
    for size in (1, 8, 64, 27):
        requests = invocations(peer)
        assert len(requests) == size
        for request in requests:
            peer.result(request, YES)
        node.tick()
    assert [result.value for result in results] == ["user"] * 100


def test_a_decoder_at_twice_its_rate_still_answers_at_its_rate() -> None:
    storm, results = Storm(), list[ProcedureResult]()
    storm.blocking(0.05)
    for step in range(600):
        storm.after(step * STEP_S, partial(decode, storm.nodes[0], results, 2))
    storm.run(0, limit_s=30)
    assert sum(result.error is None for result in results) > 0.8 * 600


@pytest.mark.limit("_BACKLOG_MAX")
def test_the_calls_that_wait_for_a_window_are_limited(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(auth_calls, "_BACKLOG_MAX", 30)
    peer, results = authenticator(node), list[ProcedureResult]()
    decode(node, results, 100)
    assert (len(invocations(peer)), len(results), node.counters["overload_refusals"]) == (65, 5, 5)


def test_rule_4_a_fence_ends_the_calls_that_wait_for_a_window(node: Node) -> None:
    authenticator(node)
    decode(node, results := list[ProcedureResult](), 100)
    node.ledger.incarnation = Incarnation(node.incarnation.name, 99)
    node.router.fenced("the node was declared dead")
    assert [result.final for result in results] == [False] * 100


@pytest.mark.parametrize(("quiet_s", "room"), [(40, 400), (70, 65)])
def test_a_fast_procedure_loses_the_room_of_an_earlier_burst(node: Node, quiet_s: int, room: int) -> None:
    peer = authenticator(node)
    node.tick()
    for count in [65, 400] + [1] * quiet_s:
        decode(node, [], count)
        for request in invocations(peer):
            peer.result(request, YES)
        node.tick(1)
    decode(node, [], 1000)
    assert len(invocations(peer)) == room


def test_messages_that_wait_for_a_window_keep_their_order(node: Node) -> None:
    peer = authenticator(node)
    for number in range(100):
        node.router.call_internally(CallProcedure("realm1", AUTHENTICATOR, (number,)), lambda _: None)
    for request in invocations(peer):
        peer.result(request, YES)
    node.tick()
    assert [message.payload.args()[0] for message in peer.take()] == list(range(65, 100))
