"""A start publishes the retained testaments and wills that a crash has left (G12, G16; protocol rules 587-590)."""

from __future__ import annotations

from collections.abc import Iterator
from io import BytesIO
from typing import Any
from unittest.mock import Mock, patch

import pytest

from tests.simulation.acknowledged import DiskSite
from tests.simulation.file_site import BlockingLine
from tests.simulation.mqtt_site import KEPT
from tests.support.mqtt import Message
from tests.support.wampclient import CALL, EVENT, AnsweredError, Session
from wampha.errors import StartError
from wampha.ledger.disk.backup_file import Origin, backup_parts
from wampha.ledger.disk.journal import HURRY_S
from wampha.ledger.disk.journal_file import FILE
from wampha.ledger.disk.restore import restore
from wampha.ledger.disk.stored_data import describe_content
from wampha.ledger.disk.stored_file import read_stored_file
from wampha.ledger.founding.bootstrap import Bootstrap
from wampha.routing.meta import left_testaments
from wampha.routing.meta.ordered_testaments import OrderedTestaments
from wampha.routing.storage.erasures import Target
from wampha.state.tables import Tables

ADD = "wamp.session.add_testament"
FLUSH = "wamp.session.flush_testaments"


class Fleet(DiskSite):
    """Voters with disks, and an ordered history on the topics `ordered.*`."""

    def __init__(self, voters: int) -> None:
        super().__init__(voters=voters)
        self.realm["history"].append({"uri": "ordered.*", "limit": 100, "ordered": True})

    def grow(self) -> None:
        """Start the other voters beside `v0`, which has run as a standalone node."""
        self.names = list(self.voters)
        first = self.hosts["v0"]
        first.process.enter(first.node.reload)
        self.serve()

    @property
    def tables(self) -> Tables:
        return self.hosts["v0"].node.ledger.tables

    def join(self) -> Session:
        return Session(0, "rawsocket", connected=self.dial("v0", BlockingLine(self)))

    def online(self, topic: str, last_words: str = "offline") -> Session:
        """Log a device in, as the manual recommends."""
        device = self.join()
        device.call(ADD, [topic, [last_words], {}, {"retain": True}])
        device.publish(topic, ["online"], retain=True)
        return device

    def crash(self) -> None:
        self.cut_power()
        self.serve()

    def states(self, prefix: str = "device.") -> dict[str, str]:
        """Return the retained states that a new subscriber gets."""
        page = self.join()
        page.subscribe(prefix, match="prefix", get_retained=True)
        self.run(0.5)
        page.synchronize()
        return {event[3]["topic"]: event[4][0] for event in page.inbox if event[0] == EVENT}

    def ordered_events(self) -> list[tuple[int, str]]:
        """Return the publication id and the state of each event in the ordered history, oldest first."""
        page = self.join()
        subscription = page.subscribe("ordered.", match="prefix")
        events = page.call("wamp.subscription.get_events", [subscription])[0]
        return sorted((each["publication"], each["args"][0]) for each in events)

    def erase(self, target: Target) -> None:
        host = self.hosts["v0"]
        errors: list[Any] = []
        host.process.enter(host.node.router.erasures.erase, target, errors.append)
        self.run(3)
        assert errors == [None]

    def files_have(self, text: str) -> list[bool]:
        return [text.encode() in disk.synced_content(FILE) for disk in self.disks.values()]


@pytest.fixture(params=[1, 3], ids=["standalone", "cluster"])
def fleet(request: pytest.FixtureRequest) -> Iterator[Fleet]:
    with Fleet(request.param) as fleet:
        fleet.serve()
        yield fleet
        fleet.check()


def test_a_start_publishes_the_testaments_of_the_sessions_that_were_still_open(fleet: Fleet) -> None:
    fleet.online("device.absent")
    fleet.online("device.replaced").leave()
    fleet.join().publish("device.replaced", ["repaired"], retain=True)
    plain = fleet.join()
    plain.call(ADD, ["device.plain", ["offline"], {}])
    plain.call(ADD, ["device.withdrawn", ["offline"], {}, {"retain": True}])
    plain.publish("device.withdrawn", ["asleep"], retain=True)
    plain.call(FLUSH)
    fleet.crash()
    expected = {"device.absent": "offline", "device.replaced": "repaired", "device.withdrawn": "asleep"}
    assert fleet.states() == expected

    fleet.join().publish("device.absent", ["scrapped"], retain=True)
    fleet.crash()
    assert fleet.states() == {**expected, "device.absent": "scrapped"}


def test_a_founder_takes_the_next_step_without_waiting_for_a_tick() -> None:
    publish = Bootstrap.publish_testaments
    steps_at: list[float] = []

    def timed(bootstrap: Bootstrap, now: float) -> bool:
        are_more_due = publish(bootstrap, now)
        if are_more_due:
            steps_at.append(now)
        return are_more_due

    with Fleet(3) as fleet:
        fleet.serve()
        for number in range(5):
            fleet.online(f"device.{number}")
        with patch.object(left_testaments, "_STEP_BYTES", 1), patch.object(Bootstrap, "publish_testaments", timed):
            fleet.crash()
    assert len(steps_at) > 2
    assert steps_at[-1] - steps_at[0] < len(steps_at) * HURRY_S


@pytest.mark.slow
def test_a_withdrawal_that_no_disk_confirms_fails(fleet: Fleet) -> None:
    device = fleet.join()
    for disk in fleet.disks.values():
        disk.hanging = True
    device.pipeline([CALL, {}, ADD, ["device.a", ["offline"], {}, {"retain": True}]])
    for _ in range(2):  # the second attempt finds no testament in the tables
        with pytest.raises(AnsweredError, match="a start after a crash may still publish"):
            device.call(FLUSH)
    plain = fleet.join()
    plain.call(ADD, ["device.a", ["offline"], {}])
    plain.call(FLUSH)  # no journal has that testament


@pytest.mark.slow
def test_left_testaments_enter_ordered_histories_once_and_in_steps(fleet: Fleet) -> None:
    device = fleet.online("ordered.a")
    device.call(ADD, ["ordered.b", ["second"], {}, {"retain": True}])
    fleet.online("ordered.c", "third")
    before = fleet.ordered_events()
    with patch.object(left_testaments, "_STEP_BYTES", 1):
        fleet.crash()
    fleet.join().publish("ordered.a", ["later"])
    history = fleet.ordered_events()
    assert history[:2] == before
    assert [state for _, state in history[2:]] == ["offline", "second", "third", "later"]
    assert fleet.states("ordered.") == {"ordered.a": "offline", "ordered.b": "second", "ordered.c": "third"}
    fleet.crash()
    assert fleet.ordered_events() == history


@pytest.mark.slow
@pytest.mark.parametrize("interruption", ["stop", "crash", "growth"])
def test_a_standalone_start_can_be_interrupted_between_its_steps(interruption: str) -> None:
    with Fleet(3) as fleet:
        fleet.operated = True
        fleet.names = ["v0"]
        fleet.serve()
        topics = [f"ordered.{number}" for number in range(9)]
        for topic in topics:
            fleet.online(topic)
        fleet.cut_power()
        with patch.object(left_testaments, "_STEP_BYTES", 1):
            fleet.start("v0")
            host = fleet.hosts["v0"]
            assert len(fleet.tables.session_table.testators) == len(topics) - 1
            assert not host.node.listeners.open_to_clients
            if interruption == "stop":
                host.process.enter(host.node.stop)
                fleet.run(5)
                fleet.kill("v0")
            elif interruption == "crash":
                fleet.kill("v0")
            else:
                fleet.names = list(fleet.voters)
                with pytest.raises(StartError, match="still starting"):
                    host.node._growth.prepare(fleet.settings("v0", certified=True))
                fleet.names = ["v0"]
            fleet.serve()
        assert [state for _, state in fleet.ordered_events()] == ["online"] * len(topics) + ["offline"] * len(topics)
        assert fleet.states("ordered.") == dict.fromkeys(topics, "offline")


@pytest.mark.slow
@pytest.mark.parametrize("is_stored", [False, True])
def test_an_ordered_testament_is_left_until_its_own_entry_has_stored_it(fleet: Fleet, is_stored: bool) -> None:
    device = fleet.online("ordered.a")
    with patch.object(OrderedTestaments, "_send", OrderedTestaments._send if is_stored else Mock()):
        device.leave()
        fleet.run(2)
        fleet.cut_power()
    fleet.serve()
    assert [state for _, state in fleet.ordered_events()] == ["online", "offline"]
    assert fleet.states("ordered.") == {"ordered.a": "offline"}


@pytest.mark.slow
def test_left_wills_and_testaments_reach_an_absent_mqtt_subscriber(fleet: Fleet) -> None:
    subscriber = fleet.device("v0", "dashboard", **KEPT)
    subscriber.subscribe("device/#", options=1)
    subscriber.disconnect()
    properties = {"content_type": "text/plain", "user": [("site", "north")]}
    will = Message("device/five", b"offline", 1, True, {**properties, "will_delay": 3600})
    fleet.device("v0", "five", will=will, **KEPT)
    fleet.device("v0", "cleared", version=4, will=Message("device/cleared", b"", 0, True)).publish(
        "device/cleared", "online", retain=True
    )
    fleet.device("v0", "left", will=Message("device/left", b"offline", 1, True)).disconnect()
    fleet.online("device.wamp")
    fleet.crash()

    queued = fleet.device("v0", "dashboard", **KEPT)
    online, five, offline = (queued.message() for _ in range(3))
    assert not queued.pending()
    assert (five.topic, five.payload, five.properties) == ("device/five", b"offline", properties)
    assert (online.topic, offline.topic) == ("device/wamp", "device/wamp")
    assert b"offline" in offline.payload
    assert list(fleet.tables.kept.archives["realm1"].retained) == ["device.five", "device.wamp"]


@pytest.mark.slow
def test_testaments_count_as_no_stored_events_until_a_start_finds_room_for_them(fleet: Fleet) -> None:
    device = fleet.online("device.a")
    device.call(ADD, ["device.b", ["offline"], {}, {"retain": True}])
    device.publish("device.a", ["online"], retain=True)
    journal = read_stored_file(BytesIO(fleet.disks["v0"].synced_content(FILE))).data.tables
    assert describe_content(journal) == describe_content(fleet.tables) == "1 retained topic(s)"
    fleet.limits["retained_topics_max"] = 1
    fleet.crash()
    assert fleet.states() == {"device.a": "offline"}
    assert sum(host.node.counters["events_not_retained"] for host in fleet.running) == 1


@pytest.mark.parametrize("target", [Target("realm1"), Target("realm1", "prefix", "device.", is_retained=True)])
@pytest.mark.slow
def test_erasing_removes_published_and_withdrawn_testaments_from_the_files(fleet: Fleet, target: Target) -> None:
    fleet.online("device.left", "secret of a session that has left").leave()
    fleet.online("device.withdrawn", "secret of a withdrawn testament").call(FLUSH)
    fleet.online("device.open", "gone")
    assert any(fleet.files_have("secret"))
    fleet.erase(target)
    assert not any(fleet.files_have("secret"))
    fleet.crash()
    assert fleet.states() == {"device.open": "gone"}  # the new file has kept this testament


@pytest.mark.slow
def test_a_restored_backup_has_the_testaments_of_its_time(fleet: Fleet) -> None:
    device = fleet.online("device.a")
    index = fleet.hosts["v0"].node.ledger.applied
    origin = Origin(cluster=None, node="v0", voters=(), release="", time_ms=1, generation=0, log_index=index)
    parts = backup_parts(fleet.tables, origin)
    device.call(FLUSH)
    backup = read_stored_file(BytesIO(b"".join(parts)), only_whole=True)
    now_ms = fleet.hosts["v0"].node.ledger.time.now_ms()
    fleet.cut_power()
    restore(fleet._new_directory("v0"), backup.data, now_ms)
    fleet.serve()
    assert fleet.states() == {"device.a": "offline"}


@pytest.mark.slow
def test_the_last_voter_publishes_the_testaments_after_the_others_have_crashed() -> None:
    with Fleet(3) as fleet:
        fleet.serve()
        fleet.online("device.a")
        fleet.kill("v1")
        fleet.kill("v2")
        fleet.run(10)
        fleet.serve()
        assert fleet.states() == {"device.a": "offline"}
        fleet.check()


@pytest.mark.slow
def test_a_voter_that_rejoins_outdates_no_testament() -> None:
    with Fleet(3) as fleet:
        fleet.serve()
        fleet.online("device.a")
        for name in ("v1", "v2"):
            fleet.kill(name)
            fleet.run(5)
            fleet.serve()
            fleet.run(5)
        assert fleet.device("v1").publish("other", "x", 1, retain=True) == 0
        assert fleet.states() == {"device.a": "online"}
        fleet.crash()
        assert fleet.states() == {"device.a": "offline"}
        fleet.check()


@pytest.mark.slow
def test_growth_into_a_cluster_keeps_the_testaments_of_the_open_sessions() -> None:
    with Fleet(3) as fleet:
        fleet.operated = True
        fleet.names = ["v0"]
        fleet.serve()
        fleet.online("device.a")
        fleet.grow()
        fleet.run(1)
        assert fleet.states() == {"device.a": "online"}
        assert fleet.files_have("offline") == [True, True, True]
        fleet.crash()
        assert fleet.states() == {"device.a": "offline"}
        fleet.check()
