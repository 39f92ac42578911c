"""A history keeps the events that an uplink has yet to pass on (protocol rules 650, 651)."""

from __future__ import annotations

from dataclasses import replace
from typing import Any, Final

import pytest

from tests.support.core import Cluster, Peer
from wampha.config.realms import Realm
from wampha.config.rules import realm_rules
from wampha.messages.model import Error, Published, Result
from wampha.messages.payload import Payload
from wampha.names.uplinks import COUNT_BACKLOG, COUNT_LOSSES, own_prefix
from wampha.routing.storage import readers, receipts
from wampha.routing.storage.excess_data import ExcessData
from wampha.routing.storage.history_limits import count_deletions
from wampha.routing.storage.readers import DiskBacklog, LostEvents, Reader, Readers, unread_on_disk
from wampha.routing.storage.surplus import Oldest, _deletion, find_surplus
from wampha.state.history import DROPS_MAX
from wampha.state.segments import Segment, Segments
from wampha.state.stored_event import LARGE_BYTES, POSITION_MIN, position_at

ALLOW = dict.fromkeys(("call", "register", "publish", "subscribe"), True)
LIMIT = 10
KEPT = 11  # with the reserve
BYTES_MAX = 200_000
PATTERN = ("prefix", "log.")
FULL = "wamp.error.unavailable"
DENIED = "wamp.error.not_authorized"


class Site:
    """Three nodes with one ordered history. With `exports`, their files list the relay's pattern `log.a.*`."""

    def __init__(self, *, exports: bool = False, names: str = "abc", **history: Any) -> None:
        self.cluster: Final = Cluster(*names, reports_sessions=True)
        self.permitted = "log.*"  # for the role of the relays
        self._history = {"uri": "log.*", "ordered": True, "limit": LIMIT, "bytes_max": BYTES_MAX, **history}
        self._exports: dict[str, tuple[str, str]] = {}
        for node in self.cluster.nodes.values():
            node.ledger.serve(True)
            node.router.stores.is_standalone = len(names) == 1
        self.reload()
        self.relay: Final = self.cluster["a"].join(role="site")
        self.user: Final = self.cluster[names[len(names) // 2]].join()
        if exports:
            self._exports = {self.receipt_topic(self.relay, "exported"): ("prefix", "log.a.")}
            self.reload()
        self._direction = "exported" if exports else "imported"

    def reload(self, *further: dict[str, Any], **history: Any) -> None:
        """Change the first history, and list `further` ones behind it."""
        self._history |= history
        roles = [
            {"name": "user", "permissions": [{"uri": "*", "allow": ALLOW}]},
            {"name": "site", "relay": True, "permissions": [{"uri": self.permitted, "allow": ALLOW}]},
        ]
        histories = [self._history, *further]
        rules = realm_rules(Realm.model_validate({"name": "realm1", "roles": roles, "history": histories}))
        for node in self.cluster.nodes.values():
            node.router.reconfigure([replace(rules, exports=self._exports)])
        self.run()

    def run(self, seconds: float = 0.1) -> None:
        for _ in range(max(round(seconds / 0.25), 2)):
            self.cluster.settle()
            for node in self.cluster.nodes.values():
                node.tick(min(seconds / 2, 0.25))
        self.cluster.settle()

    def receipt_topic(self, relay: Peer, direction: str = "") -> str:
        return f"{own_prefix(relay.authid)}{direction or self._direction}.key"

    def confirm(self, read: int = POSITION_MIN, relay: Peer | None = None, uri: str = "log.a.", **more: Any) -> Any:
        """Publish a receipt, as an uplink that subscribes to the pattern."""
        relay = relay or self.relay
        relay.subscribe(uri, match="prefix")
        self.run()
        fields = {"match": "prefix", "uri": uri, "taken": {"position": read}, "read": read, **more}
        relay.publish(self.receipt_topic(relay), Payload.of([], fields), acknowledge=True, retain=True)
        self.run()
        return relay.take()[-1]

    def publish(self, count: int, topic: str = "log.a.n", size: int = 0) -> list[int | str]:
        """Return each event's position, or its error."""
        answers = []
        for _ in range(count):
            self.user.publish(topic, Payload.of(["x" * size]), acknowledge=True)
            self.cluster.settle()
            for node in self.cluster.nodes.values():
                node.tick(0.01)
            self.cluster.settle()
            answer = self.user.one()
            answers.append(answer.publication if isinstance(answer, Published) else answer.error)
        return answers

    def kept(self) -> list[int]:
        """Return the positions in the history, once it has been trimmed."""
        self.run(2)
        history = self.cluster["a"].ledger.tables.kept.of("realm1").histories[PATTERN]
        return [each.event.publication for each in history.events]

    def ask(self, procedure: str, *args: Any, relay: Peer | None = None, **kwargs: Any) -> Any:
        relay = relay or self.relay
        relay.take()
        relay.ask(procedure, *args, **kwargs)
        self.run()
        answer = relay.take()[-1]
        return next(iter(answer.payload.args()), None) if isinstance(answer, Result) else answer.error

    def advice(self) -> list[str]:
        found = []
        for _ in range(2):
            self.run(1)
            found = [each for node in self.cluster.nodes.values() for each in node.counters.problems.current()]
        return sorted({each.message for each in found if each.kind == "uplink_backlog"})

    def beginning(self, relay: Peer, uri: str) -> list[int]:
        """Return the positions that a new pattern gets."""
        relay.subscribe(uri, match="prefix")
        self.run()
        subscription = relay.take()[-1].subscription
        no_epoch = f"{0:08x}-{0:016x}"
        page = self.ask("wampha.history.resume", subscription, POSITION_MIN, no_epoch, relay=relay, last=POSITION_MIN)
        return [each["publication"] for each in page["events"]]


@pytest.mark.parametrize("exports", [False, True])
def test_limit_drops_only_the_events_that_have_crossed(exports: bool) -> None:
    site = Site(exports=exports)
    site.confirm()
    positions = site.publish(40)
    assert site.kept() == positions
    site.confirm(positions[9])
    assert site.kept() == positions[10:]
    site.confirm(positions[-1])
    assert site.kept() == positions[-KEPT:]


def test_an_export_holds_its_events_before_the_first_contact() -> None:
    site = Site(exports=True)
    positions = site.publish(30)
    assert site.kept() == positions


def test_a_receipt_of_the_last_release_holds_the_events_that_have_not_left() -> None:
    site = Site()
    site.confirm()
    positions = site.publish(30)
    site.confirm(taken={"position": positions[4]}, read=None)
    assert site.kept() == positions[5:]


def test_a_reader_holds_no_other_topics_before_its_first_event() -> None:
    site = Site()
    site.confirm()
    site.publish(20, "log.b")
    waiting = site.publish(1) + site.publish(20, "log.b")
    assert site.kept() == waiting


@pytest.mark.parametrize("end", [{"holds": False}, {"match": "other"}, {"read": "1"}])
def test_a_released_or_unreadable_receipt_holds_nothing(end: dict[str, Any]) -> None:
    site = Site()
    site.confirm()
    site.publish(30)
    assert isinstance(site.confirm(**{"read": POSITION_MIN, **end}), Published)
    site.run(1)
    site.publish(1)
    assert len(site.kept()) == LIMIT


def test_deleting_a_removed_sites_topics_releases_its_events() -> None:
    site = Site()
    site.confirm()
    site.publish(30)
    site.relay.publish(site.receipt_topic(site.relay), retain=True, _clear=True)
    site.run(1)
    site.publish(1)
    assert len(site.kept()) == LIMIT


@pytest.mark.parametrize(("size", "count"), [(20_000, 10), (LARGE_BYTES, 16)])  # large events have their own room
def test_a_full_site_refuses_its_publishers_until_events_have_crossed(size: int, count: int) -> None:
    site = Site(exports=True, limit=2)
    answers = site.publish(count + 2, size=size)
    taken = answers[:count]
    assert answers == [*taken, FULL, FULL]
    assert site.publish(1, "log.local") == [FULL]
    assert site.kept() == taken
    (advice,) = site.advice()
    assert "100 % full" in advice and site.relay.authid in advice and "refuses" in advice
    assert isinstance(site.confirm(taken[-1]), Published)
    assert FULL not in site.publish(1)
    site.run(1)
    assert site.advice() == []


def test_a_full_history_of_all_topics_admits_the_receipt_that_frees_it() -> None:
    site = Site(exports=True, uri="*")
    site.confirm()
    site.publish(10, size=20_000)
    site.run(2)
    answers = site.publish(3, size=20_000)
    assert answers[-1] == FULL
    history = site.cluster["a"].ledger.tables.kept.of("realm1").histories["prefix", ""]
    assert isinstance(site.confirm(history.events[-1].event.publication), Published)
    assert FULL not in site.publish(1)


def test_confirmed_events_make_room_for_waiting_ones() -> None:
    site = Site(exports=True, limit=1000)
    site.confirm(site.publish(9, size=20_000)[-1])
    waiting = site.publish(10, size=20_000)
    assert site.kept() == waiting


def test_a_full_hub_drops_the_oldest_events_and_counts_them() -> None:
    site = Site()
    site.confirm()
    site.publish(1)
    site.run(1)
    positions = site.publish(14, size=20_000)
    assert site.kept() == positions[-9:]
    name = site.receipt_topic(site.relay)
    assert site.ask(COUNT_LOSSES, name, 0) == {"events": 6, "newest": positions[4]}
    assert site.ask(COUNT_LOSSES, name, positions[2])["events"] == 2
    assert site.ask(COUNT_BACKLOG, name)["events"] == 9
    (advice,) = site.advice()
    assert "at least 6 events" in advice and site.relay.authid in advice
    site.confirm(positions[-1])
    assert site.advice() == []


def test_the_status_warns_once_waiting_events_fill_half_of_the_history() -> None:
    site = Site(limit=1000)
    site.confirm(site.publish(9, size=20_000)[-1])
    site.publish(4, size=20_000)
    assert site.advice() == []
    site.publish(1, size=20_000)
    (advice,) = site.advice()
    assert "50 % full" in advice and f"the site '{site.relay.authid}'" in advice and "drops the oldest" in advice


def test_the_backlog_has_only_the_readers_events_that_still_exist() -> None:
    site = Site(exports=True, topic_limit=3)
    site.publish(5, size=1000)
    site.publish(2, "log.b")
    site.run(2)
    backlog = site.ask(COUNT_BACKLOG, site.receipt_topic(site.relay))
    assert backlog["events"] == 3
    assert 3900 < backlog["bytes"] < 4200
    assert 2000 <= backlog["age_ms"] < 3000


def test_a_backlog_can_omit_the_topics_of_another_own_pattern() -> None:
    site = Site()
    site.confirm(uri="log.")
    wide = site.receipt_topic(site.relay)
    site._direction = "exported"
    site.confirm()
    site.publish(2)
    site.publish(3, "log.b")
    assert site.ask(COUNT_BACKLOG, wide, without=[site.receipt_topic(site.relay), 7])["events"] == 3


def test_a_widened_pattern_leaves_no_backlog_in_a_narrower_history() -> None:
    site = Site()
    roles = [
        {"name": "user", "permissions": [{"uri": "*", "allow": ALLOW}]},
        {"name": "site", "relay": True, "permissions": [{"uri": "log.*", "allow": ALLOW}]},
    ]
    histories = [{"uri": uri, "ordered": True} for uri in ("log.*", "log.a.*")]
    rules = realm_rules(Realm.model_validate({"name": "realm1", "roles": roles, "history": histories}))
    for node in site.cluster.nodes.values():
        node.router.reconfigure([rules])
    site.confirm()
    narrow = site.receipt_topic(site.relay)
    site._direction = "exported"
    site.confirm(uri="log.")
    site.publish(2)
    assert site.ask(COUNT_BACKLOG, narrow, without=[site.receipt_topic(site.relay)])["events"] == 0


@pytest.mark.parametrize("keeps_history", [False, True])
def test_a_widened_reader_gets_and_counts_the_events_of_the_earlier_history(keeps_history: bool) -> None:
    site = Site(uri="log.a.*")
    site.confirm()
    positions = site.publish(30)
    narrow = {"uri": "log.a.*", "ordered": True, "limit": LIMIT}
    site.reload(*[narrow][:keeps_history], uri="log.*")
    site.confirm(uri="log.")
    positions += site.publish(2, "log.b") + site.publish(3)
    site.run(2)
    assert site.beginning(site.relay, "log.") == positions
    assert site.ask(COUNT_BACKLOG, site.receipt_topic(site.relay))["events"] == 35
    assert site.beginning(site.cluster["c"].join(role="site"), "log.") == positions[30:]


def test_an_earlier_history_gets_its_limit_back_once_the_reader_has_reached_its_own() -> None:
    site = Site()
    site.permitted = "*"
    site.confirm()
    site.publish(30)
    site.reload({"uri": "*", "ordered": True})
    site.confirm(uri="")
    (position,) = site.publish(1)
    assert len(site.kept()) == 31
    site.confirm(position, uri="")
    site.publish(30)
    assert len(site.kept()) <= KEPT


def test_a_narrower_history_that_is_no_older_keeps_its_limit() -> None:
    site = Site(uri="other.*")
    site.permitted = "*"
    site.reload({"uri": "*", "ordered": True}, uri="log.*")
    site.confirm(uri="")
    site.publish(30)
    assert len(site.kept()) <= KEPT


def test_an_earlier_history_does_not_hide_the_losses_of_the_present_one() -> None:
    site = Site(uri="log.a.*")
    site.confirm()
    site.publish(1)
    site.reload(uri="log.*")
    site.run(1)
    site.publish(1)
    site.run(1)
    positions = site.publish(30, size=10_000)
    lost = 1 + len(set(positions) - set(site.kept()))
    assert site.ask(COUNT_LOSSES, site.receipt_topic(site.relay))["events"] == lost > 5


def test_a_deadline_still_drops_a_waiting_event() -> None:
    site = Site(exports=True, age_s=5)
    site.publish(20)
    site.run(4)
    young = site.publish(1)
    assert site.kept() == young
    assert site.ask(COUNT_LOSSES, site.receipt_topic(site.relay), 0)["events"] == 20


def test_a_testament_drops_no_waiting_event() -> None:
    site = Site(exports=True)
    positions = site.publish(30)
    device = site.cluster["c"].join()
    device.ask("wamp.session.add_testament", "log.a.will", [], {})
    site.run()
    device.client_handler.lost()
    assert site.kept()[:-1] == positions


def test_a_receipt_holds_nothing_once_its_realm_has_no_relay_role() -> None:
    site = Site()
    site.confirm()
    site.publish(30)
    history = [{"uri": "log.*", "ordered": True, "limit": LIMIT}]
    user = {"name": "user", "permissions": [{"uri": "*", "allow": ALLOW}]}
    realms = [
        {"name": "realm1", "roles": [user], "history": history},
        {"name": "realm2", "roles": [{**user, "relay": True}]},
    ]
    for node in site.cluster.nodes.values():
        node.router.reconfigure([realm_rules(Realm.model_validate(each)) for each in realms])
    site.run(1)
    assert site.cluster["a"].router.unread_events.readers_of("realm1") == {}
    site.publish(1)
    assert len(site.kept()) <= KEPT


def test_a_new_site_gets_only_what_limit_would_have_kept() -> None:
    site = Site()
    site.confirm()
    positions = site.publish(30)
    assert site.beginning(site.cluster["b"].join(role="site"), "log.a.") == positions[-LIMIT:]
    assert site.beginning(site.relay, "log.") == positions, "an edited pattern gets what its own site holds"


def test_a_new_site_gets_the_reserve_of_quiet_topics() -> None:
    site = Site()
    site.confirm()
    positions = [site.publish(1, f"log.a.n{number}")[0] for number in range(30)]
    assert site.beginning(site.cluster["b"].join(role="site"), "log.a.") == positions[-KEPT:]


@pytest.mark.parametrize("exports", [False, True])
def test_without_memory_only_an_export_holds_its_events(exports: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    site = Site(exports=exports)
    site.confirm(site.publish(5)[-1])
    waiting = site.publish(5 if exports else 30)
    for node in site.cluster.nodes.values():
        monkeypatch.setattr(node.router.store_room, "_decide", lambda *_: None)
        node.router.store_room.is_short = True
        node.router.store_room.refusal = "The memory is full."
    assert site.publish(1) == [FULL]
    assert isinstance(site.confirm(waiting[0] - 1), Published), "a receipt is always admitted"
    site.run(5)
    assert site.kept() == (waiting if exports else waiting[-KEPT:])


def test_a_backlog_is_no_excess_and_no_preview_deletes_it() -> None:
    site = Site(exports=True, limit=1000)
    site.confirm(site.publish(20)[-1])
    site.publish(30)
    node = site.cluster["a"]
    unread = node.router.unread_events
    stores = node.router.stores
    (section,) = stores.own.sections
    site.reload(limit=LIMIT)
    archive = node.ledger.tables.kept.of("realm1")
    assert section != stores.own.sections[0]
    assert sum(count_deletions(archive, stores, "realm1", node.ledger.time, unread.readers_of("realm1"))) == (
        len(archive.histories[PATTERN].events) - 30
    )
    assert len(site.kept()) == 30
    excess = ExcessData(node.router._ports, unread)
    assert list(excess._history_notes("realm1")) == []


def test_sites_with_one_pattern_each_learn_of_their_own_losses() -> None:
    site = Site()
    other = site.cluster["c"].join(role="site")
    site.confirm()
    site.confirm(site.publish(3, size=20_000)[-1], other)
    site.run(1)
    site.publish(11, size=20_000)
    assert site.ask(COUNT_LOSSES, site.receipt_topic(site.relay), 0)["events"] == 5
    assert site.ask(COUNT_LOSSES, site.receipt_topic(other), 0, relay=other)["events"] == 2


def test_a_full_site_refuses_although_the_times_of_two_nodes_interleave(monkeypatch: pytest.MonkeyPatch) -> None:
    """Node b stamps the first waiting event before node c stamps two others, but its batch reaches the log later."""
    site = Site(exports=True)
    other = site.cluster["c"].join()
    site.run()
    with monkeypatch.context() as patch:
        now_ms = site.cluster["c"].ledger.time.now_ms()
        for peer, name, time_ms in ((other, "c", now_ms + 1), (other, "c", now_ms + 2), (site.user, "b", now_ms)):
            patch.setattr(site.cluster[name].clock, "wall_ms", lambda time_ms=time_ms: time_ms)
            peer.publish("log.a.n")
            site.run()
    site.confirm(site.kept()[1])
    assert site.publish(12, size=20_000)[10:] == [FULL] * 2


@pytest.mark.slow
def test_a_history_is_trimmed_although_one_event_is_slightly_ahead_of_many(monkeypatch: pytest.MonkeyPatch) -> None:
    """The clock goes back by 0.9 s, or two nodes' clocks differ by that. A burst follows."""
    site = Site(exports=True, names="a")
    clock = site.cluster["a"].clock
    with monkeypatch.context() as patch:
        ahead_ms = clock.wall_ms() + 900
        patch.setattr(clock, "wall_ms", lambda: ahead_ms)
        site.publish(1, "log.local")
    for number in range(DROPS_MAX + 100):
        site.user.publish("log.local")
        if number % 20 == 0:
            site.run(0.002)
    site.run(5)
    site.publish(50, "log.local", 20_000)
    assert len(site.kept()) <= KEPT


@pytest.mark.limit("TESTAMENTS_SHARE_MAX")
def test_a_full_site_stores_due_testaments_and_finally_refuses_new_ones() -> None:
    site = Site(exports=True)
    sales = site.publish(10, size=20_000)
    answers = []
    for _ in range(22):
        device = site.cluster["c"].join()
        answers.append(site.ask("wamp.session.add_testament", "log.a.will", ["x" * 10_000], {}, relay=device))
        device.client_handler.lost()
        site.run()
    assert answers.count(FULL) == 2
    assert (len(kept := site.kept()), kept[:10]) == (30, sales)


def test_at_a_standalone_site_large_events_displace_only_large_ones_that_have_crossed() -> None:
    site = Site(exports=True, limit=1000, names="a")
    small = site.publish(3, "log.local")
    photos = site.publish(6, "log.local", LARGE_BYTES)
    assert site.kept() == small + photos[-3:]
    waiting = site.publish(4, size=LARGE_BYTES)
    assert site.kept() == small + waiting
    assert site.publish(1, size=LARGE_BYTES) == [FULL]


# ---- a captured site


def test_a_site_stores_no_other_data_while_the_memory_is_full() -> None:
    site = Site()
    site.confirm()
    site.cluster["a"].router.store_room.refusal = "The memory is full."
    prefix = own_prefix(site.relay.authid)
    for topic, size in ((f"{prefix}junk", 1), (f"{prefix}imported.new", 1), (site.receipt_topic(site.relay), 20_000)):
        site.relay.publish(topic, Payload.of(["x" * size]), acknowledge=True, retain=True)
        assert site.relay.one().error == FULL


@pytest.mark.limit("RECEIPT_BYTES_MAX")
def test_a_huge_receipt_holds_nothing() -> None:
    site = Site()
    site.confirm(junk="x" * receipts.RECEIPT_BYTES_MAX)
    site.publish(30)
    assert len(site.kept()) == LIMIT


@pytest.mark.parametrize("procedure", [COUNT_BACKLOG, COUNT_LOSSES])
def test_a_pattern_without_a_receipt_has_no_backlog_and_no_losses(procedure: str) -> None:
    site = Site()
    site.confirm()
    site.publish(3)
    assert site.ask(procedure, site.receipt_topic(site.relay, "exported"))["events"] == 0


@pytest.mark.parametrize("procedure", [COUNT_BACKLOG, COUNT_LOSSES])
def test_a_site_counts_no_events_after_it_has_lost_its_permission(procedure: str) -> None:
    site = Site()
    site.confirm()
    site.permitted = "other.*"
    site.reload()
    assert site.ask(procedure, site.receipt_topic(site.relay)) == DENIED


def test_a_receipt_needs_a_subscription() -> None:
    site = Site()
    assert site.confirm(uri="other.").error == DENIED


def test_a_testament_is_no_receipt() -> None:
    site = Site()
    error = site.ask("wamp.session.add_testament", site.receipt_topic(site.relay), [], {})
    assert error == "wamp.error.invalid_argument"


def test_a_false_confirmation_affects_no_other_site() -> None:
    site = Site()
    site.confirm()
    captured = site.cluster["c"].join(role="site")
    site.confirm(1 << 53, captured)
    positions = site.publish(30)
    assert site.kept() == positions
    assert site.ask(COUNT_BACKLOG, site.receipt_topic(site.relay), relay=captured) == DENIED


def test_no_other_site_can_make_the_hub_refuse() -> None:
    site = Site()
    site._direction = "exported"
    assert not isinstance(site.confirm(), Error)
    assert FULL not in site.publish(15, size=20_000)


@pytest.mark.limit("RECEIPTS_MAX")
def test_a_site_has_a_limited_number_of_readers(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(receipts, "RECEIPTS_MAX", 1)
    site = Site()
    site.confirm(uri="log.b.")
    site.run(1)
    site._direction = "exported"
    site.confirm()
    site.publish(30)
    assert len(site.kept()) == KEPT


# ---- the parts


@pytest.mark.limit("LOSS_RUNS_MAX")
def test_many_losses_are_counted_in_runs(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(readers, "LOSS_RUNS_MAX", 4)
    lost = LostEvents()
    for position in (1, 2, 3, 4):
        lost.add(position)
    assert [lost.count_after(each) for each in range(5)] == [4, 3, 2, 1, 0]
    for position in (6, 5, 7):
        lost.add(position)
    assert [lost.count_after(each) for each in range(8)] == [7, 5, 5, 3, 3, 1, 1, 0]
    assert lost.newest == 7


@pytest.mark.parametrize(
    ("times_ms", "staying_ms", "deletion"),
    [
        ([1, 2, 3], 4, Oldest(4, 3)),
        ([1, 3, 2], 3, Oldest(3, 1)),
        ([3, 1], 3, None),
        ([900, 1], 3, None),
        ([9000, 1], 3, Oldest(9001, 2, is_repeatable=False)),
        ([900, 901, *[1] * (DROPS_MAX - 2)], 3, Oldest(902, 2, is_repeatable=False)),
        ([3] * DROPS_MAX, 3, Oldest(4, DROPS_MAX // 2, is_repeatable=False)),
    ],
)
def test_a_repeated_deletion_stops_before_the_event_that_stays(
    times_ms: list[int], staying_ms: int, deletion: Oldest | None
) -> None:
    assert _deletion(times_ms, staying_ms) == deletion


def test_the_search_for_a_surplus_ends_after_one_deletions_worth(monkeypatch: pytest.MonkeyPatch) -> None:
    site = Site(exports=True, names="a")
    site.publish(2 * LIMIT)
    node = site.cluster["a"]
    history = node.router.unread_events.history("realm1", PATTERN)
    spec = node.router.stores.of("realm1").history_index.get(*PATTERN)
    monkeypatch.setattr("wampha.routing.storage.surplus.DROPS_MAX", 3)
    surplus = find_surplus(history, spec, Readers(), node.router.stores, lacks_memory=False)
    assert surplus.oldest == Oldest(list(history.events)[3].event.time_ms, 3)


@pytest.mark.parametrize(
    ("read_index", "backlog"),
    [
        (0, DiskBacklog(200, 20_000, 1000)),
        (50, DiskBacklog(151, 15_051, 1494)),
        (100, DiskBacklog(100, 10_000, 2000)),
        (200, None),
    ],
)
def test_the_backlog_in_segments_is_estimated_from_their_rows(read_index: int, backlog: DiskBacklog | None) -> None:
    segments = Segments()
    segments.append(Segment(b"a", (1, 0), (100, 0), 100, 10_000, 1000, 2000, is_numbered=True))
    segments.append(Segment(b"b", (101, 0), (200, 0), 100, 10_000, 2000, 3000, is_numbered=True))
    reader = Reader("shop", "prefix", "log.", position_at(read_index, 0), may_refuse=True)
    assert unread_on_disk(reader, segments) == backlog
