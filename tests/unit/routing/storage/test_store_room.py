"""The cluster refuses stored events before they fill a node's memory (protocol rule 265)."""

import pytest

from tests.support.core import ALL, Cluster
from tests.support.default_rules import rules_with
from wampha.config.schema import Settings
from wampha.limits import MIB, Limits
from wampha.messages.model import Error, Published
from wampha.messages.payload import Payload
from wampha.node import store_size
from wampha.node.cores import cores
from wampha.routing.rules.permissions import Permissions
from wampha.state.commands import HistorySpec, KeptEvent
from wampha.state.stored_event import StoredEvent
from wampha.system.cgroups import Memory

LARGE = Payload.of(["x" * 60_000])


class Site:
    """Node c has 20 MiB, and never returns the memory of deleted events. A client of node a publishes."""

    def __init__(self, **limits):
        self.cluster = Cluster("a", "b", "c", limits=Limits(retained_bytes_max=100 * MIB, **limits))
        rules = rules_with(
            "realm1", {"user": Permissions((ALL,))}, histories=(HistorySpec("exact", "log", 50, 9 * MIB),)
        )
        for node in self.cluster.nodes.values():
            node.router.reconfigure([rules])
        self.limit, self.used, self.other = 20 * MIB, 0, 10 * MIB
        self.cluster["c"].router.store_room.read_memory = lambda: [(self.limit, self.limit - self.used - self.other)]
        self.client = self.cluster["a"].join()

    def run(self, seconds):
        for _ in range(2):
            for node in self.cluster.nodes.values():
                node.tick(seconds / 2)
            self.cluster.settle()

    def publish(self, topic, payload=LARGE, **options):
        self.client.publish(topic, payload, acknowledge=True, **options)
        self.run(0.2)
        self.used = max(self.used, self.cluster["a"].ledger.tables.kept.total_bytes())
        return self.client.one()

    def fill(self):
        return [type(self.publish(f"t.{number}", retain=True)) for number in range(170)]

    def problems(self):
        return [each.kind for each in self.cluster["a"].counters.problems.current()]


def test_a_full_node_makes_all_refuse_only_stored_events():
    site = Site()
    answers = site.fill()
    assert set(answers[answers.index(Error) :]) == {Error} and 6 * MIB < site.used < 8 * MIB
    assert "memory of node c" in site.publish("log").payload.args()[0]
    assert isinstance(site.publish("plain"), Published) and site.problems() == ["store_full"]


@pytest.mark.parametrize("remedy", ["deletion", "memory", "removal"])
def test_the_refusal_ends_with_its_cause(remedy):
    site = Site()
    assert site.fill()[-1] is Error
    if remedy == "deletion":
        for number in range(5):
            assert isinstance(site.publish(f"t.{number}", Payload.of([]), retain=True, _clear=True), Published)
    elif remedy == "memory":
        site.limit *= 100
    else:
        site.cluster.die("c")
        site.run(60)
        assert site.problems() == ["store_full"]
        site.run(60)
    site.run(1)
    assert isinstance(site.publish("log"), Published) and not site.problems()


def test_deleted_packed_events_leave_only_their_real_memory_to_other_events():
    def set_history(count):
        event = KeptEvent(1, "log", 0, 1, False, b"", b"", 0, 1, bytes(100))
        for node in site.cluster.nodes.values():
            archive = node.ledger.tables.kept.in_realm("realm1")
            archive.histories.clear()
            archive.history("exact", "log").load([StoredEvent(0, place, event) for place in range(count)], (), None)
        site.run(2)
        return site.problems()

    site = Site()
    site.used = 4 * MIB  # for 20,000 packed events, which count as 8 MB
    site.other = 13 * MIB
    site.limit *= 2
    assert not set_history(20_000)
    site.limit //= 2
    site.run(2)
    assert not set_history(1)
    assert [set_history(count) for count in (10_000, 15_000, 20_000)] == [[], [], []]  # the same events fit again
    set_history(1)
    site.cluster["c"].router.store_room.read_memory = lambda: [(site.limit, 3 * MIB)]
    assert 4 * MIB < site.fill().count(Published) * 60_000 < 6 * MIB


@pytest.mark.slow
def test_a_worker_that_copies_for_minutes_keeps_its_share_of_the_memory():
    filled = []
    for is_copying in (False, True):
        site = Site()
        site.cluster.add("worker-2.c")
        for number in range(20):
            site.publish(f"t.{number}", retain=True)
        if is_copying:
            site.cluster.die("worker-2.c")
        site.run(240)
        site.other = 11 * MIB
        site.cluster["c"].router.store_room.read_memory = lambda s=site: [(s.limit, s.limit - 2 * s.used - s.other)]
        filled.append(site.fill().count(Published))
    assert filled[0] == filled[1] < 170


@pytest.mark.slow
def test_the_reserve_can_be_turned_off():
    assert Error not in Site(memory_reserved_percent=0).fill()


def test_a_store_at_its_own_limit_is_not_refused_and_counts_its_drops():
    site = Site()
    for number in range(90):
        site.other = site.other if number < 50 else 17 * MIB
        assert isinstance(site.publish("log"), Published)
    router = site.cluster["b"].router
    assert router.store_room.stores(router.rules_of) == [
        ("realm1", "history exact log", site.used, 9 * MIB, 40),
        ("realm1", "retained", 0, 100 * MIB, 0),
    ]


@pytest.mark.parametrize(("workers", "notes"), [(1, 0), (2, 1)])
def test_limits_above_the_memory_get_a_note(monkeypatch, workers, notes):
    """Two workers of a standalone node have a third process, with its own copy."""
    monkeypatch.setattr(store_size, "all_memory_limits", lambda: [Memory(1024 * MIB, 0)])
    realm = {"name": "realm1", "history": [{"uri": "log", "bytes_max": 400 * MIB}]}
    settings = Settings.model_validate({"node": {"workers": workers}, "realms": [realm], "listeners": []})
    assert ["about 2040 MiB" in each.message for each in store_size.store_notes(settings)] == [True] * notes


@pytest.mark.parametrize(("limits", "estimate"), [({}, 0), ({"retained_bytes_max": 200 * MIB}, 3000 * MIB)])
def test_retained_events_count_only_if_their_limit_was_changed(limits, estimate):
    realms = [{"name": f"realm{number}"} for number in range(10)]
    settings = Settings.model_validate({"realms": realms, "limits": limits, "listeners": []})
    assert store_size.store_memory(settings) == estimate


@pytest.mark.parametrize(
    ("history", "stored"),
    [({}, 4_096_000), ({"limit": 100_000}, 32 * MIB), ({"limit": 10, "bytes_max": 20 * MIB}, 20 * MIB)],
)
def test_a_history_with_the_default_size_counts_by_its_events(history, stored):
    realm = {"name": "realm1", "history": [{"uri": "log", **history}]}
    settings = Settings.model_validate({"realms": [realm], "listeners": []})
    assert store_size.store_memory(settings) == 1.5 * stored


def test_automatic_workers_leave_room_for_their_stores(tmp_path, monkeypatch):
    monkeypatch.setattr("os.sched_getaffinity", lambda _: range(16), raising=False)
    (tmp_path / "memory.max").write_text(str(1024 * MIB))
    assert [cores(tmp_path, tmp_path / "none", size * MIB) for size in (0, 300, 900)] == [10, 2, 1]


def test_the_note_counts_a_template_and_explains_fewer_automatic_workers(monkeypatch):
    monkeypatch.setattr(store_size, "all_memory_limits", lambda: [Memory(1024 * MIB, 0)])
    monkeypatch.setattr(store_size, "cores", lambda store_bytes=0: 1 if store_bytes else 4)
    templates = [{"name": "tenants.*", "history": [{"uri": "log", "bytes_max": 400 * MIB}]}]
    data = {"node": {"workers": "auto"}, "realms": [{"name": "realm1"}], "realm_templates": templates, "listeners": []}
    (note,) = store_size.store_notes(Settings.model_validate(data))
    assert "about 2720 MiB" in note.message and "`auto` starts only 1" in note.message


def test_a_reading_of_the_memory_does_not_outlast_the_store():
    site = Site()
    room = site.cluster["c"].router.store_room
    for number in range(20):
        site.publish(f"t.{number}", retain=True)
    site.other = site.limit - site.used - MIB
    site.run(1)
    assert (room.uses_reserve, room.free_bytes) == (True, MIB)
    site.cluster["c"].ledger.tables.kept = type(site.cluster["c"].ledger.tables.kept)()
    site.run(1)
    assert not room.uses_reserve
    assert room.free_bytes > site.limit
