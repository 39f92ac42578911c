"""The acceptance of uplinks: all features and faults, with a line of 50 ms each way.

`make faults ONLY=uplinks` also runs the quick files about logins, rings, stops and the role of a site.
"""

from __future__ import annotations

import os
import shutil
import signal
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any, Final, NamedTuple

import pytest

from tests.chaos.proxy import Weather
from tests.integration.uplinks.streams import stream_of, wipe
from tests.integration.uplinks.talkers import CALLS, CALM, STORED, Traffic
from tests.support.nodes import START_S, NodeProcess, eventually
from tests.support.sites import Site, Sites, StateWatch
from tests.support.wampclient import (
    CALL,
    CANCEL,
    ERROR,
    EVENT,
    INTERRUPT,
    INVOCATION,
    PUBLISH,
    RESULT,
    YIELD,
    AnsweredError,
    Session,
)

pytestmark = pytest.mark.long("make faults ONLY=uplinks")

DISTANT: Final = Weather(delay_s=0.05)
HUB_LOG_LIMIT: Final = 400  # so small that other sites' events turn the hub's history over during an outage
LARGE: Final = {"limit": 200_000, "bytes_max": 200 << 20}
VALUES: Final = [[1, 2.5, "é", b"\0\xff", None, [{"a": 2**53}]], {"k": b"x"}]
SEALED: Final = b"\1\2"
FORGED: Final = [{"session": 1, "authid": "admin", "authrole": "admin"}]
NO_CALLEE: Final = "wamp.error.no_such_procedure"
QUIET_S: Final = 1.0  # an event that is going to cross has arrived by then


def prepared(folder: Path, *, hub_size: int = 1, edge_size: int = 1, hub_log_limit: int = HUB_LOG_LIMIT) -> Sites:
    """Return unstarted sites. The line avoids the last node of a hub's cluster, which has the hub's clients."""
    sites = Sites(folder, hub_size=hub_size, edge_size=edge_size)
    for site in sites.all:
        for history in site.realm["history"]:
            history.update(LARGE)
    sites.hub.realm["history"][0]["limit"] = hub_log_limit
    for node in sites.hub:
        node.settings["limits"] = {"message_bytes_max": 1 << 20}
    sites.uplink["urls"] = sites.wire.urls[:-1] or sites.wire.urls
    sites.uplink["export"]["topics"].append("forbidden.*")
    sites.uplink["export"]["procedures"].append("both.*")
    sites.uplink["import"]["procedures"] += ["office.exact", "both.*"]
    sites.wire.set(DISTANT)
    return sites


def arguments(session: Session, count: int) -> list[Any]:
    """Return the first argument of each of the next events."""
    return [session.next(EVENT, START_S)[4][0] for _ in range(count)]


def is_quiet(session: Session) -> bool:
    with suppress(TimeoutError):
        return not session.next(EVENT, QUIET_S)
    return True


def error_of(caller: Session, request: int, timeout_s: float = 20) -> list[Any]:
    with pytest.raises(AnsweredError) as raised:
        caller.answer(request, timeout_s)
    return raised.value.message


# ---- features


class Way(NamedTuple):
    """One direction, with each URI's prefix at both sites."""

    near: Site
    far: Site
    topics: dict[str, tuple[str, str]]  # by kind
    called: str
    served: str


@pytest.fixture(scope="module")
def sites(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sites]:
    with prepared(tmp_path_factory.mktemp("sites"), hub_size=3) as sites:
        sites.start().wait_until_linked()
        yield sites


@pytest.fixture(params=["edge to hub", "hub to edge"])
def way(request: pytest.FixtureRequest, sites: Sites) -> Way:
    if request.param == "edge to hub":
        topics = {"plain": ("sensor.", "site.ship1.sensor."), "stored": ("log.", "log.ship1.")}
        return Way(sites.edge, sites.hub, topics, "office.api.", "office.api.")
    topics = {"plain": ("office.news.", "office.news."), "stored": ("orders.ship1.", "orders.")}
    return Way(sites.hub, sites.edge, topics, "site.ship1.engine.", "engine.")


@pytest.fixture
def near(way: Way) -> Iterator[Session]:
    with way.near.session() as session:
        yield session


@pytest.fixture
def far(way: Way) -> Iterator[Session]:
    with way.far.session() as session:
        yield session


@pytest.mark.parametrize("kind", ["plain", "stored"])
class TestEvents:
    @pytest.fixture
    def topic(self, request: pytest.FixtureRequest, way: Way, far: Session, kind: str) -> str:
        """Subscribe `far` to a new topic, and return its name at the publisher's site."""
        far.subscribe(way.topics[kind][1] + request.function.__name__)
        return f"{way.topics[kind][0]}{request.function.__name__}"

    def test_values_and_bytes_arrive(self, near: Session, far: Session, topic: str) -> None:
        near.publish(topic, *VALUES)
        assert far.next(EVENT)[4:] == VALUES

    def test_receiver_lists_hold(self, way: Way, near: Session, far: Session, topic: str, kind: str) -> None:
        with way.far.session("bob") as bob:
            bob.subscribe(topic.replace(*way.topics[kind]))
            near.publish(topic, ["not for bob"], exclude_authid=["bob"])
            near.publish(topic, ["only for this site's bob"], eligible_authid=["bob"])
            near.publish(topic, ["last"])
            assert arguments(far, 2) == ["not for bob", "last"]
            assert arguments(bob, 1) == ["last"]

    def test_the_origin_is_named_and_cannot_be_claimed(self, near: Session, far: Session, topic: str) -> None:
        near.publish(topic, forward_for=FORGED)
        details = far.next(EVENT)[3]
        assert (details["forward_for"][0]["authid"], details["publisher_authid"]) == ("ann", "ship1")

    def test_a_retained_event_is_retained(self, way: Way, near: Session, far: Session, topic: str, kind: str) -> None:
        near.publish(topic, ["on"], retain=True)
        far.next(EVENT)
        with way.far.session("bob") as late:
            late.subscribe(topic.replace(*way.topics[kind]), get_retained=True)
            assert arguments(late, 1) == ["on"]

    def test_opaque_payloads_and_metadata_pass(self, near: Session, far: Session, topic: str) -> None:
        near.publish(topic, SEALED, enc_algo="mqtt", _trace="t")
        near.publish(topic, [SEALED], ppt_scheme="x_own")
        _, _, _, details, payload = far.next(EVENT)
        assert (details["enc_algo"], details["_trace"], payload) == ("mqtt", "t", SEALED)
        _, _, _, details, payload = far.next(EVENT)
        assert (details["ppt_scheme"], payload) == ("x_own", [SEALED])


class TestCalls:
    @pytest.fixture
    def procedure(self, request: pytest.FixtureRequest, way: Way, far: Session) -> str:
        """Register a new procedure for `far`, and return its name at the caller's site."""
        far.register(way.served + request.function.__name__)
        return f"{way.called}{request.function.__name__}"

    def test_a_call_works_right_after_registered(self, near: Session, far: Session, procedure: str) -> None:
        request = near.start(CALL, {}, procedure, *VALUES)
        far.answer_invocation()
        assert near.answer(request)[3:] == VALUES

    def test_an_error_stays_that_error(self, near: Session, far: Session, procedure: str) -> None:
        request = near.start(CALL, {}, procedure)
        error = ["app.error.own", [1], {"why": "because"}]
        far.connection.send([ERROR, INVOCATION, far.next(INVOCATION)[1], {}, *error])
        assert error_of(near, request)[4:] == error

    def test_a_missing_callee_is_reported(self, way: Way, near: Session) -> None:
        assert error_of(near, near.start(CALL, {}, way.called + "missing"), 2)[4] == NO_CALLEE

    def test_progressive_results_cross(self, near: Session, far: Session, procedure: str) -> None:
        near.start(CALL, {"receive_progress": True}, procedure)
        invocation = far.next(INVOCATION)[1]
        parts = [[{"progress": True}, [0]], [{"progress": True}, [1]], [{}, ["end"]]]
        far.connection.send_many([YIELD, invocation, *part] for part in parts)
        assert [near.next(RESULT)[2:] for _ in parts] == parts

    def test_a_cancel_reaches_the_callee(self, near: Session, far: Session, procedure: str) -> None:
        request = near.start(CALL, {}, procedure)
        invocation = far.next(INVOCATION)[1]
        near.connection.send([CANCEL, request, {}])
        assert far.next(INTERRUPT)[1] == invocation

    def test_a_timeout_reaches_the_callee(self, near: Session, far: Session, procedure: str) -> None:
        request = near.start(CALL, {"timeout": 500}, procedure)
        assert error_of(near, request)[4] == "wamp.error.timeout"
        assert far.next(INVOCATION)[1] == far.next(INTERRUPT)[1]

    def test_the_caller_is_named_and_cannot_be_claimed(self, near: Session, far: Session, procedure: str) -> None:
        near.start(CALL, {"forward_for": FORGED}, procedure)
        details = far.answer_invocation()[3]
        assert (details["forward_for"][0]["authid"], details["caller_authid"]) == ("ann", "ship1")

    def test_an_opaque_call_and_result_pass(self, near: Session, far: Session, procedure: str) -> None:
        request = near.start(CALL, {"enc_algo": "cryptobox"}, procedure, SEALED)
        invocation = far.next(INVOCATION)
        far.connection.send([YIELD, invocation[1], {"enc_algo": "cryptobox"}, invocation[4]])
        _, _, details, payload = near.answer(request)
        assert (details["enc_algo"], payload) == ("cryptobox", SEALED)


@pytest.fixture
def office(sites: Sites) -> Iterator[Session]:
    with sites.hub.session() as session:
        yield session


@pytest.fixture
def ship(sites: Sites) -> Iterator[Session]:
    with sites.edge.session() as session:
        yield session


@pytest.mark.parametrize("procedure", ["office.exact", "office.api.local"])
def test_a_local_callee_wins_while_it_exists(sites: Sites, office: Session, ship: Session, procedure: str) -> None:
    def check_is_served_by(callee: Session) -> None:
        request = ship.start(CALL, {}, procedure)
        callee.answer_invocation([callee.id])
        assert ship.answer(request)[3] == [callee.id]

    office.register(procedure)
    with sites.edge.session("bob") as local:
        check_is_served_by(office)
        registration = local.register(procedure)
        check_is_served_by(local)
        local.unregister(registration)
        check_is_served_by(office)


def test_a_pattern_that_crosses_both_ways_makes_no_loop(office: Session, ship: Session) -> None:
    for caller in (office, ship):
        assert error_of(caller, caller.start(CALL, {}, "both.missing"), 3)[4] == NO_CALLEE


def test_a_topic_that_crosses_both_ways_has_no_echo(office: Session, ship: Session) -> None:
    for session in (office, ship):
        session.subscribe("chat.room")
    office.publish("chat.room", ["hub"], exclude_me=False)
    ship.publish("chat.room", ["edge"], exclude_me=False)
    for session in (office, ship):
        assert sorted(arguments(session, 2)) == ["edge", "hub"]
        assert is_quiet(session)


def test_only_what_the_edge_lists_and_the_role_allows_crosses(office: Session, ship: Session) -> None:
    for topic in ("private.x", "forbidden.x"):
        office.subscribe(topic)
        ship.publish(topic)
    assert is_quiet(office)


def test_a_message_above_the_hubs_limit_fails_alone(office: Session, ship: Session) -> None:
    large = ["x" * (2 << 20)]
    office.subscribe("site.ship1.sensor.big")
    ship.publish("sensor.big", large)
    ship.publish("sensor.big", ["small"])
    assert arguments(office, 1) == ["small"]
    assert error_of(ship, ship.start(CALL, {}, "office.api.big", large))[4] == "wamp.error.payload_size_exceeded"


def test_a_long_silent_cut(sites: Sites, office: Session, ship: Session) -> None:
    with ExitStack() as stack:
        hub_log, edge_log = (stack.enter_context(site.session()) for site in (sites.hub, sites.edge))
        hub_bob, edge_bob = (stack.enter_context(site.session("bob")) for site in (sites.hub, sites.edge))
        for session in (hub_log, hub_bob):
            session.subscribe("log.ship1.late")
        for session in (edge_log, edge_bob):
            session.subscribe("orders.late")
        office.subscribe("site.ship1.sensor.last.", match="prefix")
        ship.publish("sensor.last.same", ["unchanged"], retain=True)
        assert arguments(office, 1) == ["unchanged"] and is_quiet(office)
        sites.wire.cut()
        cut_at = time.monotonic()
        ship.publish("sensor.last.other", ["changed"], retain=True)
        ship.publish("log.late", [1], exclude_authid=["bob"])
        office.publish("orders.ship1.late", [1], exclude_authid=["bob"])
        error = error_of(office, office.start(CALL, {}, "site.ship1.engine.any"))
        assert error[4] == "wamp.error.canceled", "the hub's call into a silent line ends"
        time.sleep(cut_at + 20 - time.monotonic())
        assert error_of(ship, ship.start(CALL, {}, "office.api.any"), 1)[4] == "wamp.error.unavailable"
        edge_bob.register("engine.alone")
        request = ship.start(CALL, {}, "engine.alone", [5])
        edge_bob.answer_invocation()
        assert ship.answer(request)[3] == [5], "the edge works alone"
        for site in sites.all:
            with StateWatch(site) as watch:
                watch.wait_for("down")
        sites.wire.mend()
        sites.wait_until_linked(within_s=15)
        assert arguments(office, 1) == ["changed"] and is_quiet(office)
        assert arguments(hub_log, 1) == arguments(edge_log, 1) == [1]
        assert is_quiet(hub_bob) and is_quiet(edge_bob), "the list also holds for events that have waited"


def test_stored_events_outlast_a_missing_permission_at_the_hub(sites: Sites, office: Session) -> None:
    stream = stream_of(sites, "export")
    office.subscribe(stream.far_topic)
    permissions = sites.hub.site_role["permissions"]
    sites.hub.site_role["permissions"] = [each for each in permissions if not each["uri"].startswith("log.")]
    sites.hub.reload()
    time.sleep(3)
    stream.publish(range(10))
    sites.edge.wait_for_problem("uplink_refused", r"export log\.")
    sites.hub.site_role["permissions"] = permissions
    sites.hub.reload()
    stream.publish(range(10, 20))
    assert arguments(office, 20) == list(range(20)) and is_quiet(office)


# ---- faults


def restart(node: NodeProcess) -> None:
    node.launch().wait_until_serving()
    time.sleep(8)  # a restarted voter has no vote at first


def turn_over(hub: Site) -> None:
    """Fill the hub's history with another site's events, as an outage of hours does."""
    with hub.session() as session:
        events = [[PUBLISH, {"acknowledge": True}, "log.ship2.n", [0]]] * (HUB_LOG_LIMIT + 100)
        for request in session.pipeline(*events):
            session.answer(request)


def check_returns(traffic: Traffic) -> None:
    assert traffic.flowing() < 20
    time.sleep(2)


def check_once_and_in_order(acknowledged: list[int], arrived: Callable[[], list[int]]) -> None:
    eventually(lambda: set(acknowledged) <= set(arrived()), START_S, "all stored events cross", poll_s=0.5)
    numbers = arrived()
    assert numbers == sorted(set(numbers))


def check_stored(sites: Sites, traffic: Traffic) -> None:
    """The hub's client has never been disconnected. The edge's has, so its site's history counts."""
    check_once_and_in_order(traffic.edge.acknowledged(STORED), traffic.hub.got[STORED].copy)
    check_once_and_in_order(traffic.hub.acknowledged(STORED), stream_of(sites, "import").arrived)


def test_faults_of_the_hub_the_line_and_the_edge(tmp_path: Path) -> None:
    with prepared(tmp_path, hub_size=3) as sites:
        sites.start().wait_until_linked()
        lines = dict(zip(sites.hub, sites.wire.lines, strict=True))
        edge = sites.edge.first

        def busiest() -> NodeProcess:
            return max(sites.hub, key=lambda node: lines[node].open_connections)

        traffic = Traffic(lambda: sites.edge.session(node=edge), sites.hub.session, stored=True)
        with traffic.running():
            traffic.begin("stop of a hub node")
            stopped = busiest()
            stopped.stop()
            restart(stopped)
            traffic.begin("kill of a hub node")
            killed = busiest()
            killed.kill()
            check_returns(traffic)
            restart(killed)
            traffic.begin("cut line")
            sites.wire.cut()
            time.sleep(2)
            turn_over(sites.hub)
            time.sleep(10)
            sites.wire.mend()
            check_returns(traffic)
            traffic.begin("kill of the edge")
            sites.wire.cut()  # as after a power failure, the hub's connections stay open
            edge.kill()
            sites.wire.mend()
            turn_over(sites.hub)
            edge.launch()
            check_returns(traffic)
            check_stored(sites, traffic)
        for direction in (traffic.up, traffic.down):
            print({phase: direction.sender.longest_pause_s(phase) for phase in set(direction.sender.phases)})
            direction.check(CALM, "stop of a hub node")


def test_faults_of_an_edge_with_three_nodes(tmp_path: Path) -> None:
    with prepared(tmp_path, edge_size=3) as sites:
        sites.start().wait_until_linked()
        clients_node = sites.edge.first
        traffic = Traffic(lambda: sites.edge.session(node=clients_node), sites.hub.session, stored=True)
        with traffic.running():
            for phase, how in (("kill", signal.SIGKILL), ("stop", signal.SIGTERM)):
                active, _ = sites.edge.active()
                traffic.begin("the client changes its node")
                clients_node = next(node for node in sites.edge if node is not active)
                traffic.edge.must_rejoin = True
                eventually(lambda: not traffic.edge.must_rejoin, START_S, "the client has joined again")
                traffic.flowing()
                traffic.begin(phase)
                os.kill(active.pid, how)
                active.wait_for_end()
                check_returns(traffic)
                restart(active)
            check_stored(sites, traffic)
        for direction in (traffic.up, traffic.down):
            print({phase: direction.sender.longest_pause_s(phase) for phase in ("kill", "stop")})
            direction.check("stop")
        office = traffic.hub
        outcomes = {each for number, each in office.outcomes[CALLS].items() if office.phases[number] == "kill"}
        assert NO_CALLEE not in outcomes, "the hub's callers wait for the successor"


def flood(site: Site) -> None:
    with site.session() as session:
        for number in range(1000):
            session.publish("sensor.n", [number, os.urandom(2000)])
            time.sleep(0.015)


def test_a_narrow_line_with_four_times_more_plain_events_than_it_can_carry(tmp_path: Path) -> None:
    with prepared(tmp_path, hub_log_limit=10_000) as sites, ExitStack() as stack:
        sites.start().wait_until_linked()
        ship = stack.enter_context(sites.edge.session())
        office, plain = (stack.enter_context(sites.hub.session()) for _ in range(2))
        office.register("office.api.n")
        plain.subscribe("site.ship1.sensor.", match="prefix")
        sites.wire.narrow(32_000)
        stream = stream_of(sites, "export")
        stream.publish(range(500), os.urandom(50).hex())
        flooding = threading.Thread(target=flood, args=(sites.edge,))
        flooding.start()
        stack.callback(flooding.join)
        while flooding.is_alive():
            began = time.monotonic()
            request = ship.start(CALL, {}, "office.api.n")
            office.answer_invocation()
            ship.answer(request)
            assert time.monotonic() - began < 2, "calls pass the flood"
            plain.synchronize()
        assert stream.arrived_until(499) == list(range(500))

        def has_fresh_event() -> bool:
            ship.publish("sensor.fresh", ["fresh"])
            plain.synchronize()
            return plain.inbox[-1][4] == ["fresh"]

        eventually(has_fresh_event, 30, "events are dropped, and not queued without end", poll_s=0.5)
        numbers = [each[4][0] for each in plain.inbox if each[4] != ["fresh"]]
        assert numbers == sorted(set(numbers)) and len(numbers) < 1000
        sites.edge.wait_for_problem("uplink_gap", "the line is too slow")


def test_a_backlog_and_then_an_edge_with_an_older_disk_and_with_none(tmp_path: Path) -> None:
    count = 20_000
    with prepared(tmp_path) as sites, sites.start().hub.session() as office:
        sites.wait_until_linked()
        up, down = (stream_of(sites, direction) for direction in ("export", "import"))
        edge = sites.edge.first
        data = Path(edge.settings["node"]["data_dir"])
        sites.wire.cut()
        for stream in (up, down):
            stream.publish(range(count), "x" * 80)
        office.subscribe(up.far_topic)
        sites.wire.mend()
        assert arguments(office, count) == down.arrived_until(count - 1) == list(range(count))

        def check_crosses(numbers: range) -> None:
            assert arguments(office, len(numbers)) == list(numbers) and is_quiet(office)
            turn_over(sites.hub)

        copy = shutil.copytree(data, tmp_path / "copy", ignore=shutil.ignore_patterns("*.sock"))
        up.publish(range(count, count + 20))
        check_crosses(range(count, count + 20))
        for numbers in (range(count + 20, count + 80), range(count + 80, count + 90)):
            edge.kill()
            wipe(sites.edge)
            if copy.exists():
                copy.rename(data)
            sites.wire.cut()
            sites.edge.start()
            up.publish(numbers)  # these may get the positions of lost events
            sites.wire.mend()
            check_crosses(numbers)
