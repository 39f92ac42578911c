"""Histories on disk lose no event and return none twice, whatever happens to disks and links (rules 660-666)."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from functools import partial
from itertools import permutations, repeat
from random import Random
from typing import Any
from unittest.mock import patch

import pytest

from tests.simulation.marks import slow
from tests.simulation.nodes.run import Setting, first_found, run
from tests.simulation.segments.cluster import (
    GET_EVENTS,
    OBSERVER,
    RESUME,
    ROOMY,
    UNAVAILABLE,
    RefusedError,
    SegmentCluster,
    Session,
)
from tests.support.wampclient import CALL, PUBLISH
from wampha.ledger import segment_copies
from wampha.ledger.context import LedgerContext
from wampha.ledger.disk import journal, segment_files
from wampha.ledger.disk.segment_cleaning import Cleaning
from wampha.ledger.disk.segment_directory import SegmentDirectory, path_of
from wampha.ledger.disk.segment_files import SegmentFiles
from wampha.ledger.founding import cluster_identity
from wampha.ledger.founding.bootstrap import Bootstrap
from wampha.ledger.segment_copies import SegmentCopies
from wampha.limits import KIB
from wampha.routing.storage import erasures
from wampha.state.segments import Hidden

HISTORY = {"uri": "h.*", "limit": 1, "ordered": True, "disk_bytes_max": ROOMY}
RING = HISTORY | {"disk_bytes_max": 800}  # two segments of `fill`
SEGMENTS = Setting(segments=True)
QUERIES = Setting(queries=True)


def fill(cluster: SegmentCluster, values: range, node: str = "v0") -> list[int]:
    """Publish events, wait for their segments, and return their publication ids."""
    session = Session(cluster, node)
    ids = session.publish("h.a", [f"value {number:03}" for number in values])
    session.close()
    cluster.run(1.5)
    return ids


def read(cluster: SegmentCluster, node: str = "v0") -> list[int]:
    return [int(value.split()[1]) for value in Session(cluster, node).values("h.")]


def segments_of(cluster: SegmentCluster, node: str) -> SegmentFiles:
    return cluster.hosts[node].node.ledger.journal.segments


# ---- seeds


@pytest.mark.parametrize("seed", [4, slow(0), slow(1), slow(2), slow(3)])
def test_all_queries_agree_with_a_plain_list(seed: int) -> None:
    counts = run(seed, QUERIES).counts
    assert counts["segments"] and counts["complete resumes"]


@pytest.mark.parametrize("seed", [3, slow(1), slow(2), slow(4), slow(7), slow(343), slow(750)])
def test_crashes_and_lost_disks_cost_no_acknowledged_event(seed: int) -> None:
    counts = run(seed, SEGMENTS).counts
    assert counts["segments"] and counts["erased"]


@pytest.mark.release
@pytest.mark.parametrize("first", range(0, 1000, 10))
def test_many_seeds_of_crashes_and_lost_disks(first: int) -> None:
    for seed in range(first, first + 10):
        run(seed, SEGMENTS)


@pytest.mark.release
@pytest.mark.parametrize("first", range(0, 200, 10))
def test_many_seeds_of_queries(first: int) -> None:
    for seed in range(first, first + 10):
        run(seed, QUERIES)


@pytest.mark.release
@pytest.mark.parametrize(
    ("setting", "owner", "name", "replacement"),
    [
        (QUERIES, Hidden, "visible", lambda _, events: events),
        (SEGMENTS, SegmentDirectory, "clean", lambda *_: True),
        (SEGMENTS, SegmentDirectory, "remove", lambda *_: None),
        (SEGMENTS, SegmentCopies, "on_want", lambda *_: None),
    ],
)
def test_the_seeds_notice_a_broken_rule(
    setting: Setting, owner: type, name: str, replacement: Callable[..., object], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(owner, name, replacement)
    assert first_found(setting, 1, range(30)) is not None


# ---- full and hanging disks


@pytest.mark.limit("UNWRITTEN_BYTES_MAX")
@pytest.mark.parametrize("fault", ["full", slow("hanging")])
def test_one_failed_disk_stops_no_publisher_and_fills_no_memory(fault: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(segment_copies, "UNWRITTEN_BYTES_MAX", 1000)
    with SegmentCluster([HISTORY]) as cluster:
        sick = cluster.leader.name
        setattr(cluster.disks[sick], fault, True)
        fill(cluster, range(20), sick)
        cluster.run(12)
        fill(cluster, range(20, 100), sick)
        assert segments_of(cluster, sick).unwritten_bytes() <= 1000
        assert len(cluster.rows(sick)) >= 22
        assert read(cluster, sick) == read(cluster, OBSERVER) == list(range(100))
        cluster.mend_disk(sick)
        assert cluster.run(30, lambda: cluster.has_exact_files(sick) and not cluster.problems(sick))


@pytest.mark.parametrize(("voters", "fault"), [(1, "full"), slow(1, "hanging"), slow(3, "full"), slow(3, "hanging")])
def test_without_any_disk_a_history_refuses_events_and_routing_continues(voters: int, fault: str) -> None:
    history = HISTORY | {"bytes_max": 128 * KIB, "limit": 1000}
    with SegmentCluster([history], voters=voters, segment_events=100, segment_bytes=20 * KIB) as cluster:
        cluster.unsynced.update(cluster.names)
        cluster.reload_nodes([*cluster.voters, *cluster.observers])
        session = Session(cluster, [*cluster.voters, *cluster.observers][-1])
        for disk in cluster.disks.values():
            setattr(disk, fault, True)
        accepted = []
        with pytest.raises(RefusedError, match=UNAVAILABLE):
            for number in range(100):
                session.publish("h.a", [f"value {number} {'x' * 10_000}"])
                accepted.append(number)
                cluster.run(1)
        kept = cluster.hosts["v0"].node.ledger.tables.kept
        assert kept.history_named(("realm1", "prefix", "h.")).bytes < 128 * KIB + 5 * 20 * KIB
        assert session.publish("other.topic", [1])
        for name in cluster.voters:
            cluster.mend_disk(name)
        cluster.run(15)
        fill(cluster, range(100, 101))
        assert read(cluster) == [*accepted, 100]
        assert cluster.rows("v0") and all(map(cluster.has_exact_files, cluster.voters))


@pytest.mark.parametrize("voters", [1, slow(3)])
def test_queries_fail_in_time_while_all_disks_hang(voters: int) -> None:
    with SegmentCluster([HISTORY], voters=voters) as cluster:
        fill(cluster, range(20))
        sessions = [Session(cluster, "v0") for _ in range(20)]
        subscription, *_ = [session.subscription("prefix", "h.") for session in sessions]
        for disk in cluster.disks.values():
            disk.hanging = True
        began = cluster.time
        requests = [session.send(CALL, {}, GET_EVENTS, [subscription]) for session in sessions]
        for session, request in zip(sessions, requests, strict=True):
            with pytest.raises(RefusedError, match="No disk can read"):
                session.wait(request)
        assert cluster.time - began < 25
        for name in cluster.voters:
            cluster.mend_disk(name)
        cluster.run(1)
        assert read(cluster) == list(range(20))


@pytest.mark.limit("_SEGMENTS_MAX")
def test_a_hundred_searches_for_a_topic_without_events_all_end() -> None:
    with SegmentCluster([HISTORY], voters=1, segment_events=1) as cluster:
        fill(cluster, range(70))  # more than one read takes
        session = Session(cluster, "v0")
        subscription = session.subscription("exact", "h.quiet")
        requests = [session.send(CALL, {}, GET_EVENTS, [subscription]) for _ in range(100)]
        assert not any(any(session.wait(request)[3:]) for request in requests)


@pytest.mark.limit("_UNWRITTEN_BYTES_MAX")
def test_a_node_adds_no_segment_while_its_last_ones_wait_for_the_disk(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(journal, "_UNWRITTEN_BYTES_MAX", 500)
    with SegmentCluster([HISTORY], voters=1) as cluster:
        cluster.disks["v0"].hanging = True
        session = Session(cluster, "v0")
        for number in range(30):
            session.send(PUBLISH, {}, "h.a", [f"value {number:03}"])
        cluster.run(1)
        assert len(cluster.rows("v0")) == 2
        cluster.mend_disk("v0")
        cluster.run(3)
        assert len(cluster.rows("v0")) == 7


@pytest.mark.limit("_DELETIONS_ON_DISK_MAX")
def test_after_too_many_deletions_only_the_whole_history_can_go(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(erasures, "_DELETIONS_ON_DISK_MAX", 1)
    with SegmentCluster([HISTORY], voters=1) as cluster:
        first, second, *_ = fill(cluster, range(5))
        session = Session(cluster, "v0")
        session.call("wampha.history.delete", "h.a", {"publication": first})
        with pytest.raises(RefusedError, match="Nothing was deleted"):
            session.call("wampha.history.delete", "h.a", {"publication": second})
        assert read(cluster) == [1, 2, 3, 4]
        session.call("wampha.history.clear", "h.", {"match": "prefix"})
        cluster.run(3)
        assert not [name for name in cluster.disks["v0"].files if name.startswith("segments")]


# ---- missing and damaged files


@pytest.mark.limit("_RECHECKS_MAX")
def test_a_standalone_node_finds_a_file_that_was_put_back_behind_lost_ones(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(segment_files, "_RECHECKS_MAX", 1)
    with SegmentCluster([HISTORY], voters=1) as cluster:
        fill(cluster, range(13))
        files = cluster.disks["v0"].files
        *_, (path, file) = [(path_of(row.name), files.pop(path_of(row.name))) for row in cluster.rows("v0")]
        with pytest.raises(RefusedError, match="No disk can read"):
            read(cluster)
        cluster.run(1)
        assert "cannot read 12 events" in cluster.problems("v0")["segments_lost"]
        files[path] = file
        cluster.run(4 * segment_files.CHECK_S)
        assert "cannot read 8 events" in cluster.problems("v0")["segments_lost"]


@pytest.mark.slow
def test_an_interrupted_copy_on_a_narrow_link_sends_each_part_about_once(monkeypatch: pytest.MonkeyPatch) -> None:
    sent = Counter[str]()
    answer = SegmentCopies._answer

    def count(copies: SegmentCopies, peer: str, want: Any, part: Any) -> None:
        sent[peer] += len(part.data) if part else 0
        answer(copies, peer, want, part)

    monkeypatch.setattr(SegmentCopies, "_answer", count)
    with SegmentCluster([HISTORY], segment_events=20, segment_bytes=1000 * KIB) as cluster:
        chance = Random(1)
        Session(cluster, "v0").publish("h.a", [f"value {n} {chance.randbytes(20_000).hex()}" for n in range(61)])
        cluster.run(2)
        copying = cluster.followers[0]
        file_bytes = sum(len(cluster.disks[copying].files[path_of(row.name)].data) for row in cluster.rows(copying))
        term = cluster.watch.term(cluster.leader)
        cluster.switch_off(copying)
        cluster.wipe(copying)
        links = [pair for pair in permutations(cluster.voters, 2) if copying in pair]
        cluster.network.limit_bandwidth(links, 100_000)
        cluster.switch_on(copying)
        assert cluster.run(30, lambda: sent[copying] > 0)
        assert "segments_missing" in cluster.problems(copying)
        interruptions = 0
        while not cluster.run(2.5, lambda: not segments_of(cluster, copying).missing):  # a file needs over 4 s
            interruptions += 1
            assert interruptions < 30, "the copy makes no progress"
            for link in links:
                cluster.network.reset_between(*link)
        assert interruptions >= 3
        assert file_bytes <= sent[copying] < 1.15 * file_bytes
        assert cluster.has_exact_files(copying) and cluster.watch.term(cluster.leader) == term


def test_a_standalone_node_skips_a_lost_file_only_after_the_operator_gives_it_up() -> None:
    with SegmentCluster([HISTORY], voters=1) as cluster:
        first, *_ = fill(cluster, range(13))
        cluster.damage_segment("v0", cluster.rows("v0")[1].name)
        with pytest.raises(RefusedError, match="No disk can read"):
            read(cluster)
        cluster.run(1)
        assert "cannot read 4 events" in cluster.problems("v0")["segments_lost"]
        host = cluster.hosts["v0"]
        problems = host.node.router.segment_problems
        host.process.enter(problems.give_up, list(problems.lost_ranges()), lambda _: None)
        assert read(cluster) == [*range(4), *range(8, 13)]
        session = Session(cluster, "v0")
        ((now,), _) = session.call("wampha.history.position")
        ((page,), _) = session.call(RESUME, session.subscription("prefix", "h."), first, now["epoch"])
        assert page["missed"]


def test_a_history_keeps_its_events_when_it_gets_the_setting() -> None:
    with SegmentCluster([{"uri": "h.*", "limit": 10}], voters=1) as cluster:
        session = Session(cluster, "v0")
        for number in range(10):
            session.subscription("exact", f"other.{number}")  # the journal of a plain history omits these log indexes
            session.publish("h.a", [f"value {number}"])
        cluster.histories[0]["disk_bytes_max"] = ROOMY
        cluster.reload_nodes(["v0"])
        cluster.run(1)
        fill(cluster, range(10, 30))
        cluster.restart("v0")
        cluster.run(1)
        assert read(cluster) == list(range(30))
        assert cluster.has_exact_files("v0")


def test_a_standalone_node_with_segments_stores_large_events() -> None:
    with SegmentCluster([HISTORY], voters=1) as cluster:
        fill(cluster, range(5))
        Session(cluster, "v0").publish("h.a", [f"value {number} {'x' * 200_000}" for number in (5, 6)])
        assert read(cluster) == list(range(7))


def test_a_segment_that_a_full_disk_refuses_displaces_no_file() -> None:
    with SegmentCluster([RING], voters=1) as cluster:
        fill(cluster, range(12))
        Session(cluster, "v0").publish("h.a", ["value 012"])
        cluster.disks["v0"].full = True
        cluster.run(1)
        assert segments_of(cluster, "v0").unwritten_bytes()
        cluster.switch_off("v0")
        cluster.histories[0]["limit"] = 100  # so that the start does not repeat the two changes
        cluster.switch_on("v0")
        assert read(cluster) == list(range(13))


def test_a_search_omits_a_deleted_event_whose_segment_is_dropped_during_the_read(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    with SegmentCluster([RING | {"disk_bytes_max": 1200}], voters=1) as cluster:
        first, *_ = fill(cluster, range(5))
        session = Session(cluster, "v0")
        session.call("wampha.history.delete", "h.a", {"publication": first, "erase": False})
        fill(cluster, range(5, 13))
        search = SegmentFiles.search

        def search_slowly(files: SegmentFiles, query: Any, unwritten: Any, done: Any) -> None:
            search(files, query, unwritten, partial(cluster.timeline.after, 4, done))

        monkeypatch.setattr(SegmentFiles, "search", search_slowly)
        subscription = session.subscription("prefix", "h.")
        events, _ = session.call(GET_EVENTS, subscription, reverse=True, meanwhile=lambda: fill(cluster, range(13, 21)))
        assert [event["args"][0] for event in events] == [f"value {number:03}" for number in range(12, 7, -1)]


def test_a_start_writes_a_damaged_file_again_while_the_journal_has_its_events() -> None:
    with SegmentCluster([HISTORY], voters=1) as cluster:
        fill(cluster, range(9))
        damaged, whole = (cluster.disks["v0"].files[path_of(row.name)] for row in cluster.rows("v0"))
        damaged.data[-1] ^= 1
        cluster.restart("v0")
        cluster.run(1)
        assert read(cluster) == list(range(9))
        assert cluster.has_exact_files("v0") and whole in cluster.disks["v0"].files.values()


def test_a_file_that_returns_during_a_stop_loses_its_erased_events() -> None:
    with SegmentCluster([HISTORY], voters=1) as cluster:
        first, *_ = fill(cluster, range(9))
        disk = cluster.disks["v0"]
        path = path_of(cluster.rows("v0")[0].name)
        file = disk.files.pop(path)
        Session(cluster, "v0").call("wampha.history.delete", "h.a", {"publication": first})
        cluster.run(3)
        assert cluster.hosts["v0"].node.ledger.journal.status()["erased"] == 0
        cluster.crash("v0")
        disk.files[path] = file
        cluster.start("v0")
        cluster.run(3)
        assert read(cluster) == list(range(1, 9))
        assert cluster.files_with("v0", "value 001") == [path]
        assert cluster.files_with("v0", "value 000") == []


def test_a_segment_no_longer_counts_as_lost_once_a_further_voter_can_be_asked(monkeypatch: pytest.MonkeyPatch) -> None:
    with SegmentCluster([HISTORY]) as cluster:
        fill(cluster, range(5))
        Session(cluster, "v0").call("wampha.history.clear", "h.b")  # the journals are rewritten without the events
        cluster.run(3)
        away, asking = cluster.followers
        for name in (asking, cluster.leader.name):
            cluster.damage_segment(name, cluster.rows(name)[0].name)
        cluster.switch_off(away)
        cluster.run(3)
        with pytest.raises(RefusedError, match="No disk can read"):
            read(cluster, asking)
        cluster.run(1)
        assert "segments_lost" in cluster.problems(asking)
        with monkeypatch.context() as slow_copy:
            on_want = SegmentCopies.on_want
            slow_copy.setattr(SegmentCopies, "on_want", lambda *args: cluster.timeline.after(3, on_want, *args))
            cluster.switch_on(away)
            cluster.run(2)
            assert "segments_lost" not in cluster.problems(asking)  # `wampha accept-loss` would drop it
        assert cluster.run(30, lambda: all(map(cluster.has_exact_files, cluster.voters)))


@pytest.mark.slow
def test_one_unreadable_file_makes_a_voter_look_at_all_others() -> None:
    with SegmentCluster([HISTORY], segment_events=1) as cluster:
        fill(cluster, range(6))
        cluster.run(6 * segment_files.CHECK_S)  # today's check ends
        files = cluster.disks["v0"].files
        *deleted, damaged = (path_of(row.name) for row in cluster.rows("v0"))
        files[damaged].data[-1] ^= 1
        for path in deleted:
            del files[path]
        session = Session(cluster, "v0")
        assert session.call(GET_EVENTS, session.subscription("prefix", "h."), 1)[0]
        assert cluster.run(3, lambda: files.keys() >= set(deleted))
        cluster.run(7 * segment_files.CHECK_S)
        assert cluster.has_exact_files("v0")


def lose_the_only_file(cluster: SegmentCluster, meanwhile: Callable[[], None] = lambda: None) -> str:
    """Lose the leader's disk while both followers still copy a segment. Return the one whose journal has its events."""
    leader = cluster.leader.name
    holder, other = cluster.followers
    cluster.switch_off(other)
    cluster.run(3)
    Session(cluster, leader).publish("h.a", [f"value {number:03}" for number in range(5)])
    cluster.disks[holder].hanging = True
    meanwhile()
    cluster.run(1)
    assert cluster.rows(leader)
    with patch.object(SegmentCopies, "on_want", lambda *_: None):
        cluster.switch_on(other)
        cluster.run(5)
        cluster.switch_off(holder)
        cluster.switch_on(holder)
        cluster.run(5)
        assert segments_of(cluster, holder).missing and segments_of(cluster, other).missing
        cluster.switch_off(leader)
    cluster.wipe(leader)
    cluster.switch_on(leader)
    cluster.until_ready(cluster.voters)
    return holder


def test_a_voter_makes_a_lost_segment_again_from_its_journal() -> None:
    with SegmentCluster([HISTORY]) as cluster:
        holder = lose_the_only_file(cluster)
        assert read(cluster, holder) == list(range(5))
        assert cluster.run(35, lambda: all(map(cluster.has_exact_files, cluster.voters)))
        assert "journal_unused" not in cluster.problems(holder)


@pytest.mark.slow
def test_a_voter_keeps_a_journal_that_has_only_some_events_of_a_lost_segment() -> None:
    with SegmentCluster([HISTORY], segment_events=6) as cluster:

        def publish_without_acknowledgement() -> None:
            session = Session(cluster, cluster.leader.name)
            for number in (5, 6):
                session.start_publishing("h.a", f"value {number:03}")

        holder = lose_the_only_file(cluster, meanwhile=publish_without_acknowledgement)
        cluster.run(2)
        assert cluster.problems(holder).keys() >= {"segments_lost", "journal_unused"}
        assert any(name.startswith("journal.unused") for name in cluster.files_with(holder, "value 004"))


# ---- a lagging voter that frees its data (rule 250)


def unload_follower(cluster: SegmentCluster, missed: range) -> str:
    """Let a follower miss these events, and free its data for a snapshot. Return its name. It is partitioned again."""

    def lacks_room(context: LedgerContext, *_: object) -> bool:
        if context.name == lagging:
            cluster.split([lagging])
        return context.name == lagging

    lagging = cluster.followers[0]
    leader = cluster.leader.name
    own_journal = cluster.hosts[lagging].node.ledger.journal
    cluster.split([lagging])
    cluster.run(6)
    for number in missed:
        fill(cluster, range(number, number + 1), leader)
    with (
        patch.object(cluster_identity, "lacks_room", lacks_room),
        patch.object(Bootstrap, "is_dispensable", lambda *_: True),  # so short a copy may precede the voters' reports
    ):
        cluster.split([])
        assert cluster.run(10, lambda: own_journal.tables is None)
    return lagging


@pytest.mark.slow
def test_a_voter_that_has_freed_its_data_copies_only_the_new_segments() -> None:
    with SegmentCluster([HISTORY]) as cluster:
        fill(cluster, range(9))
        former = {path: file for path, file in cluster.disks[cluster.followers[0]].files.items() if "/" in path}
        lagging = unload_follower(cluster, range(9, 21))
        cluster.split([])
        cluster.until_ready(cluster.voters)
        assert cluster.run(5, lambda: cluster.has_exact_files(lagging))
        assert former and all(cluster.disks[lagging].files[path] is file for path, file in former.items())
        assert read(cluster, lagging) == list(range(21))
        assert not cluster.problems(lagging)


@pytest.mark.slow
def test_a_voter_that_has_freed_its_data_still_has_its_unwritten_segments() -> None:
    with SegmentCluster([HISTORY]) as cluster:
        fill(cluster, range(5))
        with patch.object(journal.Journal, "takes_segments", False):
            fill(cluster, range(5, 9))
            assert segments_of(cluster, cluster.followers[0]).unwritten_bytes()
            lagging = unload_follower(cluster, range(9, 21))
        others = [name for name in cluster.voters if name != lagging]
        for name in others:
            cluster.switch_off(name)
        cluster.split([])
        for name in others:
            cluster.wipe(name)
            cluster.switch_on(name)
        cluster.until_ready(cluster.voters, 60)
        assert read(cluster, lagging) == list(range(9))
        assert cluster.run(5, lambda: all(map(cluster.has_exact_files, cluster.voters)))


@pytest.mark.slow
def test_freeing_the_data_completes_no_erasure() -> None:
    with SegmentCluster([HISTORY]) as cluster, patch.object(Cleaning, "_clean_history", lambda *_: repeat(None)):
        first, *_ = fill(cluster, range(9))
        Session(cluster, "v0").call("wampha.history.delete", "h.a", {"publication": first})
        cluster.run(3)
        lagging = unload_follower(cluster, range(9, 21))
        cluster.run(1)
        assert cluster.files_with(lagging, "value 000")
        assert cluster.hosts[lagging].node.ledger.journal.status()["erased"] == 0
