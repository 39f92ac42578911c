"""`wampha rebalance` evens out the sessions, always ends, and harms no session (protocol rules 520-526)."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack
from typing import Any
from unittest.mock import patch

import msgspec
import pytest

from tests.simulation.marks import slow
from tests.simulation.moves.cluster import Machine
from tests.simulation.nodes.run import Setting, run
from tests.simulation.rebalance.cluster import HOST, BalancedCluster
from wampha.admin.actions.rebalance import run as coordinator
from wampha.admin.actions.rebalance.participant import SILENCE_S, Participant
from wampha.admin.actions.rebalance.questions import MoveSessions
from wampha.admin.actions.rebalance.report import HOSTS_MAX, Report
from wampha.admin.actions.rebalance.run import Run
from wampha.routing.clients.moves import STEP_S
from wampha.routing.queries.cluster_queries import ClusterQueries

Start = Callable[..., BalancedCluster]


@pytest.fixture
def start() -> Iterator[Start]:
    worlds: list[BalancedCluster] = []
    with ExitStack() as stack:

        def start(**options: Any) -> BalancedCluster:
            worlds.append(stack.enter_context(BalancedCluster(**options)))
            return worlds[-1]

        yield start
    assert [each for world in worlds for each in world.violations] == []


def obstacles(report: Report) -> list[str | None]:
    return [each.obstacle for each in report.processes]


def until_step(world: BalancedCluster, step: str) -> None:
    assert world.run(5, lambda: any(taken == step for taken, _ in world.steps))


@pytest.mark.parametrize("seed", [slow(9), pytest.param(43, marks=pytest.mark.release)])
def test_a_fault_during_a_run(seed: int) -> None:
    run(seed, Setting(rebalance=True))


def test_a_run_makes_only_the_needed_moves_and_a_second_one_none(start: Start) -> None:
    world = start()
    world.connect(8, "v0")
    world.connect(4, "v1")
    sessions = world.session_ids()
    survey = world.report("v2")
    assert (survey.outcome, survey.planned, world.counted("rebalance_offers")) == ("survey", 4, 0)
    assert msgspec.to_builtins(survey.hosts) == [{"host": HOST, "sessions": 12, "nodes": ["v0", "v1"]}]
    report = world.rebalance()
    assert (report.outcome, report.moved, world.counted("moves_arrived")) == ("even", 4, 4)
    assert [(each.before, each.after) for each in report.processes] == [(8, 4), (4, 4), (0, 4)]
    assert world.rebalance("v1").offers == 0
    assert world.session_ids() == sessions
    assert [world.counted(name) for name in ("hello_refused", "resumptions_refused", "moves_failed")] == [0, 0, 0]


@pytest.mark.slow
def test_both_connections_need_a_named_host(start: Start) -> None:
    world = start()
    world.connect(3, "v0", urls=("v0", "v1", "v2"))
    report = world.rebalance()
    assert (report.offers, report.processes[0].stayed) == (0, {"other_host": 3})
    report = world.rebalance(hosts="V0:8080,v1:8080")
    assert (world.spread(), report.unnamed_hosts) == ([2, 1, 0], ["v2:8080"])


@pytest.mark.slow
def test_the_others_get_even_beside_a_node_that_clients_cannot_reach(start: Start) -> None:
    world = start()
    world.connect(6, "v0")
    sessions = world.session_ids()
    world.behind_balancer.remove("v2")
    report = world.rebalance()
    assert (report.outcome, world.spread(), obstacles(report)) == ("uneven", [3, 3, 0], [None, None, "unreached"])
    assert report.processes[0].stayed == {"no_place": 3}
    assert world.session_ids() == sessions


@pytest.mark.slow
def test_a_small_node_keeps_room_for_new_clients(start: Start) -> None:
    world = start(v2={"limits": {"connections_max": 3}})
    world.connect(12, "v0")
    assert obstacles(world.rebalance()) == [None, None, "nearly_full"]
    assert world.spread() == [5, 5, 2]


@pytest.mark.slow
@pytest.mark.parametrize("obstacle", ["slow", "drained"])
def test_a_node_with_an_obstacle_gets_no_session(start: Start, obstacle: str) -> None:
    world = start()
    host = world.hosts["v2"]
    if obstacle == "slow":
        host.node.monitor.delays.status = lambda: {"cpu_s": 0.2}
    else:
        host.process.enter(host.node.set_drained, True)
    world.connect(4, "v0")
    assert obstacles(world.rebalance()) == [None, None, obstacle]
    assert world.spread() == [2, 2, 0]


def test_a_node_that_has_not_joined_reports_no_even_spread(start: Start) -> None:
    world = start()
    for name in world.names:
        world.kill(name)
    world.start("v0")
    world.run(1)
    for report in (world.rebalance(), world.report("v0")):
        assert report.outcome == "aborted"
        assert "v0 has no contact with its cluster" in report.message


def test_exactly_one_of_two_simultaneous_runs_continues(start: Start) -> None:
    world = start()
    world.connect(3, "v0")
    runs = {node: world.begin(node) for node in ("v1", "v2")}
    assert world.request("v1", "POST", "/rebalance", hosts=HOST).status == 409
    first, second = (world.result(each, node) for node, each in runs.items())
    assert (first.outcome, first.moved, second.outcome, second.offers) == ("even", 2, "aborted", 0)
    assert "another run is in progress, which was started at v1" in second.message


@pytest.mark.slow
def test_a_run_whose_end_was_lost_blocks_others_only_for_a_while(start: Start, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Participant, "_end", lambda *_: True)
    world = start()
    assert [world.rebalance(node).outcome for node in ("v0", "v1")] == ["even", "aborted"]
    world.run(SILENCE_S + 1)
    assert world.rebalance("v1").outcome == "even"


@pytest.mark.slow
def test_a_late_stay_does_not_cancel_the_offer_of_a_drain(start: Start) -> None:
    world = start()
    machines = world.connect(2, "v0")
    sessions = world.session_ids()
    for machine in machines:
        machine.process.stop()
    begun = world.begin("v1")
    until_step(world, "offer")
    world.run(STEP_S - 0.2)
    world.hosts["v0"].stop()
    world.run(1)
    for machine in machines:
        machine.process.wake()
    assert "v0 is stopping" in world.result(begun, "v1").message
    assert world.run(10, lambda: world.hosts["v0"].gone)
    assert (world.session_ids(), world.counted("moves_failed")) == (sessions, 0)


@pytest.mark.parametrize(
    ("role", "lasts_s", "is_running_before", "moved"),
    [
        pytest.param("caller", 5, True, 0, marks=pytest.mark.slow),
        pytest.param("caller", 5, False, 0, marks=pytest.mark.slow),
        pytest.param("caller", 0.3, False, 1, marks=pytest.mark.release),
        pytest.param("callee", 5, True, 0, marks=pytest.mark.release),
        pytest.param("callee", 5, False, 0, marks=pytest.mark.slow),
    ],
)
def test_a_session_leaves_no_call_behind(
    start: Start, role: str, lasts_s: float, is_running_before: bool, moved: int
) -> None:
    """Such a call would block the session's next move, so a stop of its new node would end it."""
    world = start()
    (other,) = world.connect(1, "v1", urls=("v1",))
    users = world.connect(2, "v0")
    for each in (other, *users):
        each.process.enter(each.client.register, each.name, lambda _, each=each: each.sleep(lasts_s))
    world.run(0.3)
    sessions = world.session_ids()
    results: list[object] = []

    def call(caller: Machine, callee: Machine) -> None:
        caller.process.enter(lambda: caller.client.call(callee.name).addBoth(results.append))

    def call_all() -> None:
        for user in users:
            if role == "caller":
                call(user, other)
            else:
                call(other, user)
        world.run(0.1)

    world.behind_balancer = ["v2"]
    if is_running_before:
        call_all()
    begun = world.begin()
    if not is_running_before:
        until_step(world, "offer")
        call_all()
    report = world.result(begun)
    assert (report.moved, report.processes[0].stayed) == (moved, {} if moved else {"busy": 2})
    assert (report.offers == 0) == is_running_before
    assert world.run(6, lambda: len(results) == 2)
    assert (results, world.session_ids()) == ([None, None], sessions)


@pytest.mark.slow
def test_a_session_that_ends_after_an_ignored_offer_is_forgotten(start: Start) -> None:
    world = start()
    machines = world.connect(2, "v0")
    for machine in machines:
        machine.process.stop()
    assert world.rebalance().processes[0].stayed == {"timeout": 2}
    for machine in machines:
        world.network.reset_between(machine.name, "v0")
    assert world.run(5, lambda: world.spread() == [0, 0, 0])
    assert not world.hosts["v0"].node.router.session_manager.moves._awaited_stays


@pytest.mark.release
@pytest.mark.parametrize("step", ["take", "adopt", "adopted"])
@pytest.mark.parametrize(("action", "cluster"), [("register", {}), ("subscribe", {"election_timeout_s": 2.0})])
def test_a_session_outlasts_a_hanging_third_node(start: Start, step: str, action: str, cluster: dict[str, Any]) -> None:
    """With the longer timeout, the migration waits for longer than its client does."""
    world = start(**{name: {"cluster": cluster} for name in ("v0", "v1", "v2")})
    giver = world.leader.name
    taker, third = world.followers
    for each in world.connect(2, giver):
        each.process.enter(getattr(each.client, action), each.name, print)
    world.run(0.5)
    sessions = world.session_ids()
    world.behind_balancer = [taker]
    begun = world.begin(giver)
    until_step(world, step)
    world.pause(third)
    assert third in world.result(begun, giver).message
    world.run(10)
    assert world.session_ids() == sessions


@pytest.mark.parametrize("fault", [slow("kill"), pytest.param("pause", marks=pytest.mark.release)])
def test_a_session_is_not_released_to_a_dead_node(start: Start, fault: str) -> None:
    world = start()
    giver = world.leader.name
    taker, _ = world.followers
    world.connect(3, giver)
    sessions = world.session_ids()
    world.behind_balancer = [taker]
    begun = world.begin(giver)
    until_step(world, "adopted")
    getattr(world, fault)(taker)
    assert world.result(begun, giver).outcome == "aborted"
    world.run(3)
    assert world.session_ids() == sessions


@pytest.mark.release
@pytest.mark.parametrize(("lasts_s", "outcome"), [(2, "even"), (7, "aborted")])
def test_a_missing_link_pauses_the_run_before_it_ends_it(start: Start, lasts_s: float, outcome: str) -> None:
    world = start()
    world.connect(3, "v0")
    with patch.object(world.hosts["v2"].node, "is_linked", lambda name: name != "v1"):
        begun = world.begin()
        world.run(lasts_s)
    assert world.counted("rebalance_offers") == 0
    assert world.result(begun).outcome == outcome


class Patient(Machine):
    heartbeat_s = 30.0


@pytest.mark.release
def test_the_offers_adapt_to_a_weak_load_balancer(start: Start) -> None:
    world = start()
    world.connect(24, "v0", Patient)
    world.behind_balancer = ["v1", "v2"]
    world.handshake_s = 0.4
    report = world.rebalance()
    assert (report.outcome, report.moved) == ("even", 16)
    assert report.offers <= 2 * report.moved


@pytest.mark.release
def test_slow_offers_do_not_multiply_until_they_time_out(start: Start) -> None:
    world = start()
    world.connect(36, "v0", Patient)
    world.behind_balancer = ["v1", "v2"]
    world.handshake_s = 0.25
    moves = world.hosts["v0"].node.router.session_manager.moves
    begun = world.begin()
    assert not world.run(6, lambda: moves.status()["offered"] * world.handshake_s > 1.5)
    assert world.result(begun).outcome == "even"


@pytest.mark.release
def test_a_callee_moves_last(start: Start) -> None:
    world = start()
    callee = min(world.connect(3, "v0"), key=lambda each: each.client.session.id)
    callee.process.enter(callee.client.register, "work", print)
    world.run(0.3)
    world.behind_balancer = ["v2"]
    world.begin()
    until_step(world, "offer")
    assert ("offer", callee.client.session.id) not in world.steps


@pytest.mark.release
def test_a_node_that_has_filled_up_since_the_count_takes_no_session(start: Start) -> None:
    world = start()
    world.connect(3, "v0")
    world.behind_balancer = ["v2"]
    begun = world.begin()
    until_step(world, "offer")
    with patch.object(world.hosts["v2"].node.client_listeners, "room", return_value=-1):
        assert world.result(begun).moved == 0


@pytest.mark.release
def test_sessions_that_arrive_together_do_not_exceed_the_goal(start: Start) -> None:
    world = start()
    world.connect(6, "v0")
    world.behind_balancer = ["v2"]
    world.network.path("v0", "v2").delay_s = (0.02, 0.02)  # so the migrations overlap
    world.begin()
    until_step(world, "welcome")
    world.run(0.5)
    assert world.spread() == [4, 0, 2]


@pytest.mark.release
def test_timeouts_are_not_blamed_on_the_hosts(start: Start) -> None:
    world = start()
    world.connect(15, "v0", Patient)
    world.handshake_s = STEP_S
    assert obstacles(world.rebalance()) == [None, "timeouts", "timeouts"]


class Distant(Machine):
    one_way_s = (0.1, 0.11)


@pytest.mark.slow
def test_a_pause_ends_before_the_queue_of_a_busy_subscriber_overflows(start: Start) -> None:
    world = start(v0={"limits": {"client_queue_bytes_max": 64 * 1024}})
    (publisher,) = world.connect(1, "v1", urls=("v1",))
    events: list[object] = []
    for each in world.connect(2, "v0", Distant):
        each.process.enter(each.client.subscribe, "news", events.append)
    world.run(0.5)
    sessions = world.session_ids()
    world.behind_balancer = ["v0"]
    begun = world.begin()
    for _ in range(80):
        publisher.process.enter(publisher.client.publish, "news", "x" * 4000)
        world.run(0.05)
    report = world.result(begun)
    world.run(2)
    assert (len(events), world.session_ids()) == (160, sessions)
    assert (report.offers, report.processes[0].stayed) == (2, {"heavy_traffic": 2})


@pytest.mark.limit("PASSES_MAX")  # the run ends, and reports the spread
@pytest.mark.slow
def test_a_run_has_a_last_pass(start: Start, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(coordinator, "PASSES_MAX", 1)
    world = start()
    world.connect(2, "v0")
    world.behind_balancer = ["v0"]
    report = world.rebalance()
    assert (report.outcome, report.offers) == ("uneven", 2)


@pytest.mark.limit("HOSTS_MAX")  # HTTP 400
def test_bad_requests_are_refused(start: Start) -> None:
    world = start()
    for hosts in ("ws://a", "a,", ",".join("a" * (HOSTS_MAX + 1))):
        assert world.request("v0", "POST", "/rebalance", hosts=hosts).status == 400
    assert world.request("v0", "POST", "/rebalance-stop", run="v0-1").status == 410


def traffic_of_a_round(observers: int) -> tuple[float, float]:
    """Return the average number of questions in a round, and their bytes with those of the answers."""
    sizes: list[int] = []
    ask = ClusterQueries.ask

    def measure(queries: ClusterQueries, question: Any, done: Callable[[Any], None], **options: Any) -> None:
        def on_result(result: Any) -> None:
            sizes.extend(len(msgspec.msgpack.encode((question, each))) for each in result.answers.values())
            done(result)

        ask(queries, question, on_result if isinstance(question, MoveSessions) else done, **options)

    with (
        BalancedCluster(observers=observers) as world,
        patch.object(ClusterQueries, "ask", measure),
        patch.object(Run, "_run_round", side_effect=Run._run_round, autospec=True) as rounds,
    ):
        world.connect(3, "v0")
        assert world.rebalance().moved == 2
    return len(sizes) / rounds.call_count, sum(sizes) / rounds.call_count


@pytest.mark.slow
def test_the_traffic_grows_linearly_with_the_nodes() -> None:
    few_questions, few_bytes = traffic_of_a_round(observers=0)
    many_questions, many_bytes = traffic_of_a_round(observers=3)
    assert (few_questions, many_questions) == (3, 6)
    assert many_bytes <= 2.1 * few_bytes
