"""Inboxes keep acknowledged events for absent clients (protocol rules 220-229)."""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from typing import Any

import pytest

from tests.support.core import ALL
from tests.support.tiny_blocks import use_tiny_blocks
from tests.unit.routing.inboxes.holders import JOBS, LIMITS, Fleet, Holder, post, user
from tests.unit.routing.meta.keyed import says, session_of
from wampha.auth.fixed import FixedLogin
from wampha.auth.steps import Grant
from wampha.errors import NodeBehind, NotAuthorized
from wampha.messages.model import Error, Event, Published
from wampha.messages.payload import Payload
from wampha.routing.inboxes.inboxes import InboxesFull
from wampha.routing.rules.permissions import Permissions
from wampha.routing.storage.erasures import Target
from wampha.routing.storage.retention import details_of
from wampha.state import apply_testaments
from wampha.state.commands import HistorySpec, InboxStoreBatch, UseInboxes, decode
from wampha.state.inbox_requests import Filter, InboxLimits, Listen
from wampha.state.inbox_table import Inbox, InboxChanges

STATE = b"\x92\x01\x02"  # [1, 2] in MessagePack


@pytest.fixture
def fleet() -> Fleet:
    return Fleet()


def live_copies(holder: Holder, shared: Filter | None = None) -> list[Any]:
    """Return a list that gets the live events that the holder would take."""
    taken: list[Any] = []

    def send(message: Any) -> None:
        if isinstance(message, Event) and holder.held.takes_live(message.publication, shared):
            taken.append(message.payload.args()[0])

    holder.peer.subscribe("jobs." if shared else "dev.", match="prefix")
    holder.peer.client.send = send  # type: ignore[method-assign]
    return taken


def test_an_inbox_gets_each_matching_acknowledged_event_once_and_outlives_its_node(fleet: Fleet) -> None:
    first = fleet.open("b", "d7", "dev..d7.#", "dev.x.d7", Filter("dev.#", queues=False))
    publisher = fleet["a"].join()
    post(publisher, 1, "dev.x.d7")
    says(publisher, "plain", "dev.x.d7")
    post(publisher, "of a neighbour", "dev.x.d8.cmd")
    fleet.run()
    assert (first.held.present, first.texts(), first.changes) == (False, [1], 1)
    fleet.die("b")
    post(publisher, 2, "dev.y.d7.cmd")
    fleet.run()
    assert [type(each) for each in publisher.take()] == [Published] * 3
    second = fleet.open("c", "d7")
    assert (second.held.present, second.texts(), len(second.held.filters)) == (True, [1, 2], 3)
    (serial, event), (last, _) = second.held.read(0, 2)
    assert (details_of(event), second.held.last) == ({"_acknowledge": True}, last)
    second.held.save(serial, STATE)
    fleet.run()
    assert (second.texts(), second.held.state, second.held.epoch) == ([2], STATE, first.held.epoch)
    assert fleet.open("a", "d7", clean=True).held.filters == ()
    assert fleet.queued() == {"d7": []} and not second.held.is_held
    closed: list[Holder] = []
    for holder in (second, third := fleet.open("a", "d7")):
        holder.held.close(0, partial(closed.append, holder))
    assert closed == [second]
    fleet.run()
    assert closed == [second, third] and fleet.table is None


def test_only_events_for_an_inbox_take_the_log_and_only_after_a_first_inbox(fleet: Fleet) -> None:
    publisher = fleet["a"].join()
    post(publisher, 1, retain=True)
    fleet.run()
    assert 5 not in {entry[0] for entry in fleet.log.entries}
    fleet.open("b", "d", "dev.cmd")
    assert [type(decode(entry)) for entry in fleet.log.entries if entry[0] == 5] == [
        UseInboxes,
        InboxStoreBatch,
        InboxStoreBatch,
    ]
    length = len(fleet.log.entries)
    post(publisher, 2, "dev.other")
    fleet.run()
    assert len(fleet.log.entries) == length


def test_a_stored_event_also_enters_inboxes_and_a_refused_one_does_not() -> None:
    fleet = Fleet(histories=[HistorySpec("prefix", "dev.", 10, 10_000)])
    for node in fleet.nodes.values():
        object.__setattr__(node.router.stores.limits, "retained_topics_max", 1)
    holder, publisher = fleet.open("b", "d", "dev.#"), fleet["a"].join()
    post(publisher, 1, "dev.status", retain=True)
    post(publisher, 2, "dev.other", retain=True)
    fleet.run()
    assert [type(each) for each in publisher.take()] == [Published, Error]
    archive = fleet["c"].ledger.tables.kept.archives["realm1"]
    assert (holder.texts(), fleet.retained(), len(archive.histories["prefix", "dev."].events)) == ([1], [1], 1)


def test_filters_are_confirmed_once_all_nodes_have_them_and_events_once_they_are_committed(fleet: Fleet) -> None:
    holder, publisher, confirmed = fleet.open("b", "d", "dev.cmd"), fleet["b"].join(), []
    fleet.run()
    post(publisher, 1)
    fleet["b"].clock.advance(0)
    assert not publisher.take()
    fleet["b"].ledger.commit()
    assert isinstance(publisher.one(), Published)
    holder.held.listen([Filter("dev.other")], [Filter("dev.cmd")], lambda: confirmed.append(True))
    fleet["b"].clock.advance(0)
    fleet["b"].ledger.commit()
    assert not confirmed
    fleet.run()
    assert confirmed and holder.held.filters == (Filter("dev.other"),)


def test_a_holder_takes_the_live_copy_of_exactly_those_events_that_its_inbox_lacks(fleet: Fleet) -> None:
    holder, other, publisher = fleet.open("b", "d", "dev.cmd"), fleet.open("c", "e", "dev.#"), fleet["a"].join()
    taken = live_copies(holder)
    fleet.run()
    other.leave()
    fleet.run()
    post(publisher, "queued")
    post(publisher, "for another inbox", "dev.other")
    says(publisher, "retained", "dev.cmd", retain=True)
    fleet.run(1.1)
    assert (taken, holder.texts()) == (["for another inbox", "retained"], ["queued"])
    assert not fleet["b"].router.inboxes.queued


def test_a_receipt_is_stored_with_its_event_and_only_for_the_holder(fleet: Fleet) -> None:
    fleet.open("c", "reader", "dev.cmd")
    first = fleet.open("a", "d")
    for receipt, topic in ((7, "dev.cmd"), (8, "dev.unheard")):
        first.held.expect(first.peer._request + 1, receipt)
        post(first.peer, receipt, topic)
    fleet.run()
    first.held.save(0, b"", released=[8])
    fleet.run()
    fleet.hold("a")
    first.held.expect(first.peer._request + 1, 9)
    post(first.peer, 9)
    fleet["a"].clock.advance(0)
    late = fleet["a"].ledger.forget()
    fleet.held.clear()
    second = fleet.open("b", "d")
    fleet["a"].ledger.queue.append(late)
    first.held.save(0, STATE, released=[7])
    fleet.run()
    assert (second.held.receipts, second.held.state, fleet.queued()["reader"]) == ((7,), b"", [7])
    assert not fleet.problems()


def test_a_node_that_skips_its_own_batch_by_a_snapshot_answers_and_notifies_once(fleet: Fleet) -> None:
    holder, publisher, saved = fleet.open("b", "d", "dev.status"), fleet["b"].join(), []
    taken = live_copies(holder)
    fleet.run()
    post(publisher, 1, "dev.status", retain=True)
    holder.held.save(0, STATE, done=lambda: saved.append(holder.held.state))
    fleet["b"].clock.advance(0)
    fleet.log.append(fleet["b"].ledger.forget()[0])
    fleet["a"].ledger.apply()
    fleet["b"].ledger.install(fleet["a"].ledger.machine, len(fleet.log.entries))
    fleet.run()
    assert isinstance(publisher.one(), Published) and saved == [STATE]
    assert (holder.texts(), holder.changes, fleet.queued()) == ([1], 1, {"d": [1]})
    assert 1 not in taken and not fleet["b"].router.inboxes.queued


@pytest.mark.parametrize("retain", [True, False])
def test_after_a_snapshot_a_holder_takes_the_events_that_only_other_inboxes_have(fleet: Fleet, retain: bool) -> None:
    fleet.open("a", "other", "dev.status").leave()
    taken = live_copies(fleet.open("b", "d", "dev.cmd"))
    fleet.run()
    post(fleet["a"].join(), 1, "dev.status", retain=retain)
    fleet["a"].clock.advance(0)
    fleet["a"].ledger.commit()
    fleet["b"].ledger.install(fleet["a"].ledger.machine, len(fleet.log.entries))
    fleet.run()
    assert 1 in taken and fleet["b"].counters["stored_events_skipped"]


def skip(fleet: Fleet, texts: Iterable[int], topic: str = "dev.cmd") -> None:
    """Post each event in its own entry, and let node b install a snapshot instead of those entries."""
    node = fleet["a"]
    publisher = node.join()
    for text in texts:
        post(publisher, text, topic)
        for _ in range(2):  # a link flush may come first
            node.clock.advance(0)
            fleet.hear("a")
            node.ledger.commit()
            node.ledger.claim()
        assert isinstance(publisher.one(), Published)
    fleet["b"].ledger.install(fleet["a"].ledger.machine, len(fleet.log.entries))


@pytest.fixture
def small_portions(monkeypatch: pytest.MonkeyPatch) -> None:
    use_tiny_blocks(monkeypatch)
    monkeypatch.setattr("wampha.routing.order.log_delivery._PORTION_EVENTS_MAX", 3)


@pytest.mark.usefixtures("small_portions")
def test_skipped_events_are_noted_in_portions_and_read_only_after_their_delivery(fleet: Fleet) -> None:
    holder = fleet.open("b", "d", "dev.cmd")
    taken = live_copies(holder)
    fleet.run()
    inboxes = fleet["b"].router.inboxes
    skip(fleet, range(60))
    skip(fleet, range(60, 120))  # before the first snapshot's events are delivered
    for _ in range(12):
        assert 0 < len(inboxes.queued) <= 12
        assert holder.held.is_early(50)
        fleet["b"].clock.run_iteration(0)
        inboxes.ticked()
    for _ in range(12):
        fleet["b"].clock.run_iteration(0)
    assert not holder.held.is_early(60)
    assert holder.held.is_early(120)
    fleet.run()
    assert (taken, holder.texts(), holder.held.last) == ([], list(range(120)), 120)
    assert not inboxes.queued
    assert not inboxes._recoveries


@pytest.mark.usefixtures("small_portions")
@pytest.mark.parametrize("queues", [True, False])
def test_the_filters_of_the_snapshot_decide_which_skipped_events_a_holder_takes(fleet: Fleet, queues: bool) -> None:
    fleet.open("a", "other", "dev.cmd").leave()
    holder = fleet.open("b", "d", Filter("dev.cmd", queues=queues), Filter("dev.#", "workers"))
    taken = live_copies(holder)
    fleet.run()
    skip(fleet, range(60))
    table = fleet["b"].router.inboxes.table("realm1")
    assert table is not None
    table.apply(Listen("realm1", "d", holder.held.session.id, (Filter("dev.cmd", queues=not queues),)), InboxChanges())
    assert len(taken) < 10
    fleet.run()
    assert taken == ([] if queues else list(range(60)))


@pytest.mark.usefixtures("small_portions")
def test_a_holder_with_unchanged_filters_needs_no_index_of_its_own_for_skipped_events(fleet: Fleet) -> None:
    """Building one for each of 10,000 devices takes 0.1 s."""
    fleet.open("a", "other", "dev.#").leave()
    taken = [live_copies(fleet.open("b", name, f"dev.{name}.#")) for name in ("cmd", "status")]
    fleet.run()
    skip(fleet, range(60))
    (recovery,) = fleet["b"].router.inboxes._recoveries
    fleet.run()
    assert taken == [[], list(range(60))]
    assert not recovery._filters._indexes


@pytest.mark.usefixtures("small_portions")
def test_a_holder_takes_no_skipped_event_of_its_inbox_after_the_next_snapshot_has_freed_the_table(fleet: Fleet) -> None:
    taken = live_copies(fleet.open("b", "d", "dev.cmd"))
    fleet.run()
    skip(fleet, range(60))
    former = fleet["b"].router.inboxes.table("realm1")
    assert former is not None
    skip(fleet, range(60, 70))
    former.inboxes.clear()  # as `DeferredCleanup` does with a large one
    fleet.run()
    assert taken == []


def test_a_member_takes_no_skipped_event_that_its_group_has_queued(fleet: Fleet) -> None:
    holder = fleet.open("b", "d", JOBS)
    taken = live_copies(holder, JOBS)
    fleet.run()
    skip(fleet, range(3), "jobs.mail")
    fleet.run()
    assert (taken, holder.texts(JOBS)) == ([], [0, 1])


@pytest.mark.usefixtures("small_portions")
def test_a_reset_ends_the_recovery_of_skipped_events(fleet: Fleet) -> None:
    live_copies(fleet.open("b", "d", "dev.cmd"))
    fleet.run()
    skip(fleet, range(60))
    fleet["b"].router.fenced("a test")
    inboxes = fleet["b"].router.inboxes
    assert not inboxes._recoveries
    assert not fleet["b"].router._order.log_delivery._unread
    inboxes.adopt_tables()
    assert inboxes.index == fleet["b"].ledger.applied


def test_another_user_gets_neither_the_inbox_nor_its_events(fleet: Fleet) -> None:
    fleet.open(user(fleet, "a", "ann"), "d", "dev.cmd").leave()
    fleet.open("a", "anonymous", "dev.cmd").leave()
    post(fleet["a"].join(), 1)
    fleet.run()
    bob = user(fleet, "b", "bob")
    with pytest.raises(NotAuthorized):
        fleet["b"].router.inboxes.check(session_of(bob), "d")
    outcomes: list[Any] = [fleet.open(bob, "d").held]
    fleet["b"].router.inboxes.discard(session_of(bob), "d", outcomes.append)
    assert [type(each) for each in outcomes] == [NotAuthorized] * 2
    assert not fleet.open(bob, "anonymous").held.present
    assert fleet.queued() == {"d": [1], "anonymous": []}
    ann = user(fleet, "c", "ann")
    assert fleet.open(ann, "d").texts() == [1]
    fleet["c"].router.inboxes.discard(session_of(ann), "d", outcomes.append)
    fleet.run()
    assert outcomes[2:] == [None] and list(fleet.queued()) == ["anonymous"]


def test_a_device_that_gets_a_name_and_another_role_may_replace_its_anonymous_inbox() -> None:
    fleet = Fleet(roles={"named": Permissions([ALL])})
    fleet.open("a", "d", "dev.cmd").leave()
    login = FixedLogin("realm1", Grant("ann", "named", "ticket", "static", verified=True))
    assert isinstance(fleet.open(fleet.admitted("b", login), "d").held, NotAuthorized)
    login.admits_anybody_as = lambda role: role == "user"  # type: ignore[method-assign]
    assert not fleet.open(fleet.admitted("b", login), "d").held.present


def test_the_leader_closes_the_inboxes_of_a_dead_node_and_deletes_expired_ones(fleet: Fleet) -> None:
    fleet.open("b", "dead", "dev.cmd", expiry_s=3)
    fleet.open("c", "left", expiry_s=1000).leave(1)
    fleet.open("c", "connected", expiry_s=0)
    fleet.die("b")
    fleet.run(2)
    assert list(fleet.queued()) == ["dead", "connected"]
    fleet.run(2)
    assert list(fleet.queued()) == ["connected"]


def test_an_expired_inbox_starts_empty_even_before_the_sweep(fleet: Fleet) -> None:
    fleet.open("b", "d", "dev.cmd", expiry_s=5).leave()
    fleet.run()
    fleet["c"].clock.epoch_ms += 5000
    assert fleet.open("c", "d").held.filters == ()


@pytest.mark.limit("REFERENCES_MAX")  # inboxes lose the entry's further testaments, which is counted
def test_acknowledged_testaments_enter_inboxes_up_to_a_limit(fleet: Fleet, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(apply_testaments, "REFERENCES_MAX", 2)
    holder = fleet.open("a", "d", "dev.status")
    for number in range(4):
        peer = fleet["b"].join()
        options = {"_acknowledge": True} if number else {}
        will = fleet["b"].router.testaments.build(session_of(peer), "dev.status", Payload.of([number]), options)
        fleet.take(peer, f"key{number}", testament=will)
        fleet.run()
    fleet.die("b")
    fleet.run()
    assert (holder.texts(), holder.changes, fleet.total("inbox_events_dropped")) == ([1, 2], 1, 1)


def test_a_group_deals_in_turn_passes_a_slow_member_and_takes_back_the_events_of_a_dead_one(fleet: Fleet) -> None:
    slow, quick, publisher = fleet.open("b", "slow", JOBS), fleet.open("c", "quick", JOBS), fleet["a"].join()
    for number in range(7):
        post(publisher, number, "jobs.print")
    fleet.run()
    assert (slow.texts(JOBS), quick.texts(JOBS), slow.texts()) == ([1, 3], [0, 2], [])
    done: list[Any] = []

    def work() -> None:
        while dealt := quick.held.dealt(JOBS):
            done.extend(quick.texts(JOBS))
            changes = quick.changes
            quick.held.save(0, b"", finished={JOBS: [serial for serial, _ in dealt]})
            fleet.run()
            assert quick.changes > changes or not quick.texts(JOBS)

    work()
    fleet.die("b")
    fleet.run()
    work()
    assert done == [0, 2, 4, 5, 6, 1, 3]
    assert (table := fleet.table) and not table.events and not table.queue_bytes


def test_a_group_lasts_while_a_member_has_its_filter_and_one_member_takes_each_plain_event(fleet: Fleet) -> None:
    members, publisher = [fleet.open(node, node, JOBS) for node in "bc"], fleet["a"].join()
    taken = [live_copies(each, JOBS) for each in members]
    fleet.run()
    for number in range(20):
        says(publisher, number, "jobs.print")  # type: ignore[arg-type]
    post(publisher, 20, "jobs.print")
    fleet.run()
    assert all(taken) and sorted(taken[0] + taken[1]) == list(range(20))
    members[0].leave()
    members[1].leave(0)
    fleet.run()
    back = fleet.open("a", "b", JOBS)
    assert back.texts(JOBS) == [20]
    back.held.listen((), [JOBS], lambda: None)
    fleet.run()
    assert fleet.queued() == {"b": []}


@pytest.mark.parametrize("wanted", [Filter("#"), Filter("#", "unread")])
def test_a_full_inbox_drops_its_oldest_events_and_stays(wanted: Filter) -> None:
    fleet = Fleet(InboxLimits(10, 1000, 1 << 20))
    fleet.open("b", "d", wanted).leave()
    fleet.run()
    publisher = fleet["a"].join()
    for number in range(10):
        post(publisher, number)
    fleet.run(1.1)
    assert max(fleet.queued().values()) == [7, 8, 9] and len(publisher.take()) == 10
    assert fleet.total("inbox_events_dropped") == 7
    assert fleet.problems() == {"inbox_events_dropped", "queue_filling", "mqtt_messages_missed"}
    assert sum(fields["events"] for kind, fields in fleet["a"].audit if kind == "inbox_events_dropped") == 7
    assert fleet.open("c", "d").held.present


@pytest.mark.slow
@pytest.mark.parametrize("flooded", [1, 40])
def test_a_flood_for_one_user_leaves_the_events_of_others_and_limits_the_memory(flooded: int) -> None:
    fleet = Fleet(InboxLimits(100, 1 << 20, 100_000))
    fleet.open(user(fleet, "b", "ann"), "short", "dev.cmd").leave()
    for number in range(flooded):
        fleet.open(user(fleet, "b", "bob"), f"d{number}", f"flood.{number}").leave()
    publisher, waits = fleet["c"].join(), 0
    for number in range(20):
        post(publisher, number)
    for number in range(300):
        try:
            post(publisher, "x" * 1000, f"flood.{number % flooded}")
        except NodeBehind:
            waits += 1
            fleet.run(0.2)
            assert fleet["c"].incarnation in fleet["c"].outbox.reliefs
        fleet["c"].clock.advance(0)
        fleet.commit()
        assert fleet["c"].ledger.tables.kept.inboxes["realm1"].queue_bytes < 130_000
    fleet.run(0.5)
    table, queued = fleet.table, fleet.queued()
    assert table and 50_000 < table.queue_bytes + table.record_bytes <= 100_000 and waits
    assert queued.pop("short") == list(range(20))
    assert sum(map(len, queued.values())) + fleet.total("inbox_events_dropped") + waits == 300


def test_a_full_realm_refuses_further_inboxes() -> None:
    fleet = Fleet(InboxLimits(2, LIMITS.inbox_bytes_max, LIMITS.bytes_max))
    outcomes = [fleet.open("b", name).held for name in "xyz"]
    assert isinstance(outcomes[2], InboxesFull) and list(fleet.queued()) == ["x", "y"]
    assert fleet.total("inboxes_refused") == 1 and fleet.problems() == {"inboxes_full"}
    assert not fleet.open("a", "x", clean=True).held.present


@pytest.mark.limit("_FILTER_BYTES_MAX", "_REQUEST_BYTES_MAX")
def test_no_request_exceeds_a_log_entry(fleet: Fleet) -> None:
    filters = [Filter(f"dev.{number}", data=bytes(15_000)) for number in range(40)]
    holder = fleet.open("b", "d", *filters, Filter("dev.cmd", "x" * 300_000))
    assert list(holder.held.filters) == filters and max(map(len, fleet.log.entries)) < 130 * 1024


def test_many_small_filters_share_a_request_because_each_request_copies_all_filters(fleet: Fleet) -> None:
    holder = fleet.open("b", "d", *(f"dev.{number}" for number in range(1000)))
    batches = [each for each in map(decode, fleet.log.entries) if isinstance(each, InboxStoreBatch)]
    assert len(holder.held.filters) == 1000 and sum(len(each.requests) for each in batches) < 5


@pytest.mark.parametrize(("count", "queued_bytes"), [(50_000, 0), (1500, LIMITS.inbox_bytes_max)])
def test_a_batch_ends_at_the_limit_of_references_and_sooner_for_full_queues(
    fleet: Fleet, count: int, queued_bytes: int
) -> None:
    publisher = fleet.open("a", "d", "dev.cmd").peer
    table = fleet["a"].router.inboxes.table("realm1")
    assert table is not None
    table.index.match("dev.cmd")[0].update(dict.fromkeys(map(str, range(count)), table.inboxes["d"]))
    table.inboxes["d"].event_bytes = queued_bytes
    for number in range(5):
        post(publisher, number)
    fleet["a"].clock.advance(0)
    assert [len(each.requests) for each, _ in fleet["a"].ledger.queue if isinstance(each, InboxStoreBatch)] == [2]


@pytest.mark.slow
@pytest.mark.limit("_AHEAD_BYTES_MAX")  # inboxes: the next batch waits for the slowest node
def test_a_node_writes_only_a_limited_amount_of_work_ahead_of_the_slowest_node(fleet: Fleet) -> None:
    publisher, node = fleet.open("a", "d", "dev.cmd").peer, fleet["a"]
    table = node.router.inboxes.table("realm1")
    assert table is not None
    table.index.match("dev.cmd")[0].update(dict.fromkeys(map(str, range(100_000)), Inbox("x", table.inboxes["d"].user)))
    for number in range(5):
        post(publisher, number)
    for written in (3, 5):
        for _ in range(5):
            node.clock.advance(0)
            node.ledger.commit()
        assert table.serial == written
        node.ledger.claim()


def test_a_holder_reads_no_event_before_its_turn_among_the_live_ones(fleet: Fleet) -> None:
    holder, publisher, seen = fleet.open("b", "d", "dev.cmd"), fleet["a"].join(), list[int]()
    holder.peer.subscribe("dev.cmd")
    fleet.run()

    def send(event: Any) -> None:
        if holder.held.takes_live(event.publication):
            seen.append(holder.held.last)

    holder.peer.client.send = send  # type: ignore[method-assign]
    for number in range(8):
        says(publisher, str(number), "dev.cmd", acknowledge=not number % 2)
    fleet.run(1)
    assert seen == [1, 2, 3, 4] and holder.held.last == 4


def test_deleting_a_realms_data_deletes_its_inboxes_and_notifies_their_holders(fleet: Fleet) -> None:
    holder, outcomes = fleet.open("b", "d", "dev.cmd"), list[Any]()
    fleet["a"].router.erasures.erase(Target("realm1"), outcomes.append)
    fleet.run()
    assert (outcomes, fleet.table, holder.held.is_held, holder.changes) == ([None], None, False, 1)


def test_an_unverified_owner_of_an_inbox_replaces_no_other_user():
    fleet = Fleet()
    fleet.open("a", "k").leave()
    fleet.run()
    granted = fleet.take(user(fleet, "b", "bob"), "k")
    fleet.run()
    refused = fleet.take(fleet["a"].join(), "k")
    fleet.run()
    assert granted == [None] and isinstance(refused[0], NotAuthorized)
