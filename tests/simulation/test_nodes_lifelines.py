"""A proven exit moves the routing at once, but ends nothing earlier than the usual wait (protocol rules 460-464)."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

import pytest

from tests.simulation import lifelines
from tests.simulation.file_site import ALLOW_ALL, LISTENER, FileSite, realm
from tests.simulation.marks import RECORDED, slow
from tests.simulation.nodes.run import Setting, run
from tests.simulation.nodes.sockets import Socket
from tests.support.wampclient import CALL, EVENT, INVOCATION, PUBLISH, ConnectionEndedError
from wampha.extensions.jobs.queue_locks import MAIN_LOCK
from wampha.links.lifelines import Lifeline
from wampha.node import crash_forecast
from wampha.routing.proposals.singletons import Singletons
from wampha.routing.relay import Relay
from wampha.routing.resume.takeover import Takeovers
from wampha.system import sealed_sockets

AT_ONCE_S = 0.4  # with an election
USUAL_S = 1.45
RIGHTS = [{"uri": "*", "allow": {**ALLOW_ALL, "presence": True}}, {"uri": "wamp.*", "allow": ALLOW_ALL}]
REALM = realm(
    roles=[{"name": "user", "permissions": RIGHTS}, {"name": "guest", "authorizer": "authorize"}],
    resumable_sessions={"grace_s": 1},
    presence=[{"uri": "room", "leave_s": 1}],
    procedures=[{"uri": f"waits.{wait_s}", "repeatable": True, "wait_s": wait_s} for wait_s in (0, 0.5, 10)],
    queues=[{"name": "mail", "uri": "jobs.mail", "call": "mail.send", "attempts": 1}],
)
LISTENERS = [
    {**LISTENER, "protocols": ["rawsocket", "mqtt"], "mqtt": {"durable_sessions": True}},
    {"endpoint": "tcp:8081", "auth": {"anonymous": {"role": "guest"}}},
]
Condition = Callable[[], bool]


class Site(FileSite):
    """Three voters. `x` and `y` follow the leader `z`."""

    def __init__(self, without: tuple[str, ...] = (), **cluster: float) -> None:
        self._without = without
        super().__init__(3, realms=[REALM], listeners=LISTENERS, cluster=cluster)
        self.run(1.5)
        self.x, self.y = self.followers
        self.z = self.leader.name

    def draw_lifelines(self, name: str) -> bool:
        return name not in self._without

    def time_until(self, holds: Condition) -> float:
        began = self.timeline.time
        while not holds():
            assert self.timeline.time < began + 20
            self.run(0.02)
        return self.timeline.time - began

    def crash(self, name: str) -> float:
        """Kill a node, and return the seconds until it is declared dead."""
        incarnation = self.hosts[name].node.ledger.incarnation
        self.kill(name)
        return self.time_until(lambda: incarnation in self.watch.buried)

    def obstacles(self, name: str) -> set[str | None]:
        return {link["no_lifeline"] for link in self.hosts[name].node.links.status().values()}

    def crash_wait(self, name: str) -> str | None:
        self.run(0.3)
        host = self.hosts[name]
        found = []
        host.process.enter(lambda: found.append(host.node.status()["crash_wait"]))
        assert self.run(1, lambda: bool(found))
        return found[0]

    def lifelines_of(self, name: str) -> list[Lifeline]:
        protocols = (socket.protocol for socket in self.network.sockets if socket.here == name)
        return [each for each in protocols if isinstance(each, Lifeline)]

    def reset_links(self, name: str) -> None:
        for other in self.names:
            self.network.reset_between(name, other)


@pytest.fixture
def site() -> Iterator[Site]:
    with Site() as world:
        yield world


# ---- the declaration


@pytest.mark.parametrize("role", ["x", "z"], ids=["follower", "leader"])
def test_a_crashed_node_is_dead_at_once(site: Site, role: str) -> None:
    assert site.obstacles(site.y) == {None}
    assert site.crash(getattr(site, role)) < AT_ONCE_S
    counters = site.leader.node.router.counters
    assert counters["exits_proven"] == counters["early_deaths"] == 1


@pytest.mark.slow
@pytest.mark.parametrize("certified", [False, True])
def test_a_node_that_restarts_at_once_is_not_taken_for_its_predecessor(site: Site, certified: bool) -> None:
    former = site.hosts[site.z].node.ledger.incarnation
    site.kill(site.z)
    site.start(site.z, certified=certified)
    assert site.run(AT_ONCE_S, lambda: former in site.watch.buried)
    site.run(4)
    assert list(site.watch.buried) == [former]
    assert site.crash(site.z) < AT_ONCE_S


def test_the_last_events_on_a_slow_link_still_arrive(site: Site) -> None:
    site.network.reset_loss = 0
    publisher = site.join(site.x)
    subscriber = site.join(site.y)
    subscriber.subscribe("topic")
    site.network.path(site.x, site.y).delay_s = (0.2, 0.2)
    publisher.publish("topic", ["last"])
    site.run(0.01)
    assert site.crash(site.x) < AT_ONCE_S
    assert subscriber.next(EVENT)[4] == ["last"]


@pytest.mark.parametrize(("owner", "method"), [(Relay, "delays"), (Takeovers, "asks")])
def test_the_death_waits_for_unhandled_input(site: Site, owner: type, method: str) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(owner, method, lambda *_: site.timeline.current.name == site.y)
        site.kill(site.x)
        site.run(0.5)
    assert not site.watch.buried
    assert site.run(0.2, lambda: bool(site.watch.buried))


@pytest.mark.parametrize("topic", ["last.words", "wampha.cluster.on_node_down"])
def test_a_subscriber_on_the_crashed_node_still_gets_the_events_of_its_death(site: Site, topic: str) -> None:
    site.join(site.x).call("wamp.session.add_testament", ["last.words", [], {}])
    site.join(site.x).subscribe(topic)
    site.kill(site.x)
    site.run(1)
    subscriber = site.join(site.y)
    subscriber.subscribe(topic)
    assert subscriber.next(EVENT)
    assert len(site.logged("only after the usual wait")) == 1


@pytest.mark.slow
def test_a_subscriber_on_another_node_gets_a_testament_at_once(site: Site) -> None:
    site.join(site.x).call("wamp.session.add_testament", ["last.words", [], {}])
    subscriber = site.join(site.y)
    subscriber.subscribe("last.words")
    assert site.crash(site.x) < AT_ONCE_S
    assert subscriber.next(EVENT)


@pytest.mark.slow
@RECORDED
def test_a_crash_during_a_move_fails_no_call(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(lifelines.LifelineChoice, "draw", lambda _: True)
    run(171, Setting(moves=True))


# ---- the forecast in the status


@pytest.mark.parametrize(("prefix", "reason"), [("bridge.", crash_forecast.SUBSCRIBER), ("bridge.set.", None)])
def test_the_status_predicts_the_wait_for_a_clients_own_testament(site: Site, prefix: str, reason: str | None) -> None:
    bridge = site.join(site.x)
    bridge.call("wamp.session.add_testament", ["bridge.state", [], {}])
    bridge.subscribe(prefix, match="prefix")
    site.join(site.y).subscribe("bridge.state")
    assert [site.crash_wait(name) for name in (site.x, site.y)] == [reason, None]
    assert (site.crash(site.x) < AT_ONCE_S) == (reason is None)


@pytest.mark.slow
def test_the_status_predicts_the_wait_for_a_callee_until_it_has_a_second_instance(site: Site) -> None:
    site.join(site.x).register("api.get", invoke="roundrobin")
    site.join(site.y).register("api.", match="prefix")
    assert site.crash_wait(site.x) == crash_forecast.CALLEE
    site.join(site.y).register("api.get", invoke="roundrobin")
    assert site.crash_wait(site.x) is None
    assert site.crash(site.x) < AT_ONCE_S


# ---- no false proof


def test_resets_and_closes_by_a_running_node_prove_nothing(site: Site) -> None:
    for line in site.lifelines_of(site.x):
        line.close()
    site.run(1.5)
    assert site.obstacles(site.x) == {None}
    site.reset_links(site.x)
    site.run(2)
    assert not site.watch.buried
    assert site.crash(site.x) < AT_ONCE_S


@pytest.mark.slow
def test_a_false_proof_fails_the_run_and_a_handshake_withdraws_it(site: Site) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Socket, "say_farewell", lambda _: None)
        for line in site.lifelines_of(site.x):
            line.close()
        with pytest.raises(AssertionError, match="is proved, but its process runs"):
            site.run(0.1)
    site.violations.clear()
    site.run(1.5)
    site.reset_links(site.x)
    site.run(2)
    assert not site.watch.buried


# ---- without a proof


def test_a_node_without_lifelines_keeps_the_usual_wait() -> None:
    with Site(without=("v1",)) as site:
        (obstacle,) = site.obstacles("v1")
        assert obstacle and obstacle.startswith("the system of v1 cannot sign packets")
        assert not site.lifelines_of("v1")
        assert site.crash("v1") > USUAL_S


def drop_signed_packets(socket: Socket, *_: object) -> None:
    socket._push()
    socket.arrived = lambda *_: None


@pytest.mark.slow
@pytest.mark.parametrize(
    ("function", "replacement", "reason", "dials"),
    [
        ("route", lambda socket: socket.here, "NAT or a proxy", 0),
        ("route", lambda _: None, "cannot sign packets", 0),
        ("seal", drop_signed_packets, "TCP option 19", 4),  # the second and third attempt, for two peers
    ],
    ids=["nat", "fips", "stripped"],
)
def test_an_obstacle_shows_only_in_the_status(
    site: Site, function: str, replacement: Any, reason: str, dials: int
) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(sealed_sockets, function, replacement)
        site.reset_links(site.x)
        site.run(3)
        lines = len(site.trace)
        last_port = site.network.free_port()
        site.run(130 if dials else 12)
        assert site.network.free_port() - last_port - 1 == dials
        assert site.trace[lines:] == []
        assert not site.lifelines_of(site.x)
        assert all(reason in each for each in site.obstacles(site.x))
        assert not any(link["fault"] for link in site.leader.node.links.status().values())
        assert site.crash(site.x) > USUAL_S
        assert site.leader.node.ledger.grace_delay_s() == 0


@pytest.mark.slow
def test_a_power_failure_leaves_no_lifeline_behind(site: Site) -> None:
    site.kill(site.x, power=True)
    site.run(9)
    assert [line.peer.name for line in site.lifelines_of(site.z)] == [site.y]


# ---- grace periods: each function starts something on the victim, and returns the test for its expiry


def group_queue(site: Site, victim: str) -> Condition:
    site.device(victim, "member").subscribe("$share/g/cmd", options=1)
    site.publish(site.y, b"queued")
    tables = site.hosts[site.y].node.ledger.tables
    return lambda: not any(table.inboxes for table in tables.kept.inboxes.values())


def singleton(site: Site, victim: str) -> Condition:
    winners: list[str] = []
    for name in (victim, site.y):
        candidate = SimpleNamespace(won=partial(winners.append, name), lost=None)
        site.hosts[name].node.router.singletons.want("it", candidate)
        site.run(1)
    return lambda: site.y in winners


def running_job(site: Site, victim: str) -> Condition:
    worker = site.join(victim)
    worker.register("mail.send", invoke="roundrobin", _job_runs=[])
    spare = site.join(site.y)
    spare.publish("jobs.mail")
    worker.next(INVOCATION)
    spare.register("mail.send", invoke="roundrobin")
    site.run(3)

    def runs_again() -> bool:
        spare.synchronize()
        return bool(spare.inbox)

    return runs_again


def authorization(site: Site, victim: str) -> Condition:
    site.join(victim).register("authorize")
    guest = site.join(site.y, port=8081)
    guest.start(PUBLISH, {"acknowledge": True}, "topic")
    return lambda: bool(guest.connection.socket.unread)


def site_whose_leader_dispatches_jobs(without: tuple[str, ...]) -> Site:
    """Decide the race for the lock. A lost job waits 2 s if its dispatcher has died too, and otherwise 10 s."""
    with patch.object(Singletons, "_is_free", return_value=False):
        site = Site(without)
    singletons = site.leader.node.router.singletons
    site.leader.process.enter(singletons.ticked)
    assert site.run(1, lambda: singletons.home(MAIN_LOCK) == site.z)
    return site


@pytest.mark.parametrize(
    ("start", "role", "hang_s"),
    [
        (group_queue, "x", 0),
        *(slow(start, "x", 0) for start in (singleton, running_job, authorization)),
        *(slow(start, "z", 0) for start in (group_queue, running_job)),
        slow(group_queue, "x", 0.8),  # rule 26 then waits for D
    ],
)
def test_a_grace_period_ends_as_without_lifelines(
    start: Callable[[Site, str], Condition], role: str, hang_s: float
) -> None:
    def expiry_s(without: tuple[str, ...]) -> float:
        with site_whose_leader_dispatches_jobs(without) as site:
            victim = getattr(site, role)
            has_expired = start(site, victim)
            site.run(0.3)
            assert not has_expired()
            if hang_s:
                site.pause(victim)
                site.run(hang_s)
            death_s = site.crash(victim)
            assert death_s > USUAL_S if without else death_s < AT_ONCE_S
            return death_s + site.time_until(has_expired)

    usual_s = expiry_s(("v0", "v1", "v2"))
    assert usual_s - 0.15 < expiry_s(()) < usual_s + 0.5  # the runs differ in their elections and ticks


def test_a_shorter_limit_of_silence_shortens_the_delay() -> None:
    with Site(dead_after_s=2) as site:
        has_moved = singleton(site, site.x)
        site.pause(site.x)
        site.run(0.8)
        assert site.crash(site.x) < AT_ONCE_S
        assert 1.8 < 0.8 + site.time_until(has_moved) < 2.5


@pytest.mark.parametrize(
    ("wait_s", "without"),
    [slow(0, ()), (0.5, ()), (10, ()), slow(0, ("v0", "v1", "v2")), slow(0.5, ("v0", "v1", "v2"))],
)
def test_a_running_call_outlasts_a_short_failover_wait(wait_s: float, without: tuple[str, ...]) -> None:
    procedure = f"waits.{wait_s}"
    with Site(without) as site:
        callee = site.join(site.x)
        callee.register(procedure, invoke="roundrobin")
        caller = site.join(site.y)
        request = caller.start(CALL, {}, procedure)
        callee.next(INVOCATION)
        site.kill(site.x)
        site.run(0.9)
        was_early = bool(site.watch.buried)
        returned = site.join(site.z)
        returned.register(procedure, invoke="roundrobin")
        site.run(0.2)
        assert without or site.watch.buried
        returned.answer_invocation(["done"])
        assert caller.answer(request)[3] == ["done"]
        assert was_early == (wait_s == 10)


@pytest.mark.parametrize("procedure", ["api.users", slow("waits.0")])
def test_a_new_call_reaches_a_callee_that_returns_within_the_usual_wait(site: Site, procedure: str) -> None:
    site.join(site.z).register("api.", match="prefix")
    site.join(site.x).register(procedure, invoke="roundrobin")
    caller = site.join(site.y)
    site.kill(site.x)
    site.run(AT_ONCE_S)
    request = caller.start(CALL, {}, procedure)
    site.run(0.5)
    returned = site.join(site.z)
    returned.register(procedure, invoke="roundrobin")
    returned.answer_invocation(["done"])
    assert caller.answer(request)[3] == ["done"]


@pytest.mark.slow
def test_a_pattern_delays_no_death_unless_it_would_take_calls(site: Site) -> None:
    lost = site.join(site.x)
    lost.register("own.", match="prefix")
    lost.register("own.users")
    lost.register("api.users", invoke="roundrobin")
    survivor = site.join(site.y)
    survivor.register("api.", match="prefix")
    survivor.register("api.users", invoke="roundrobin")
    assert site.crash(site.x) < AT_ONCE_S


@pytest.mark.slow
def test_a_job_loses_no_attempt_with_its_workers_node(site: Site) -> None:
    worker = site.join(site.x)
    worker.register("mail.send")
    site.join(site.y).publish("jobs.mail")
    worker.next(INVOCATION)
    assert site.crash(site.x) < AT_ONCE_S
    site.run(0.5)
    returned = site.join(site.y)
    returned.register("mail.send")
    assert returned.next(INVOCATION)


def test_a_user_stays_present_for_the_usual_time(site: Site) -> None:
    site.join(site.x).subscribe("room")
    watcher = site.join(site.y)
    site.run(0.3)
    assert site.crash(site.x) < AT_ONCE_S
    assert site.time_until(lambda: watcher.call("wampha.presence.list", ["room"])[0][0]["count"] == 0) > USUAL_S + 1


def test_a_resumable_session_has_its_usual_time(site: Site) -> None:
    sessions = [site.join(site.x, details={"resumable": True}) for _ in range(2)]
    first, second = ({"resume-session": each.id, "resume-token": each.welcome["resume_token"]} for each in sessions)
    site.run(0.3)
    assert site.crash(site.x) < AT_ONCE_S
    site.run(USUAL_S + 1)
    assert site.join(site.y, details=first).id == sessions[0].id
    site.run(0.5)
    with pytest.raises(ConnectionEndedError):
        site.join(site.y, details=second)
