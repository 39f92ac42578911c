"""A copy on a narrow link sends each piece once, and continues after an interruption (protocol rule 253)."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from itertools import permutations
from typing import Any

import pytest

from tests.simulation.file_site import FileSite
from tests.simulation.marks import slow
from wampha.ledger.consensus.transfer import QUERY
from wampha.ledger.founding.cluster_identity import ClusterIdentity
from wampha.ledger.frames import AnyFrame, Piece, Raft

EVENTS = 4
EVENT_BYTES = 1_500_000
BYTES_PER_S = 200_000
COPY_S = EVENTS * EVENT_BYTES / BYTES_PER_S
SENDERS = ["founder", "leader"]


class NarrowSite(FileSite):
    """Three voters with large events."""

    def __init__(self) -> None:
        super().__init__(3, ledger_options={"log_bytes_max": 100_000})
        self.sent = Counter[tuple[str, int]]()  # by receiver and number, without the first piece and the queries
        publisher = self.join()
        for number in range(EVENTS):
            publisher.publish(f"large.{number}", ["x" * EVENT_BYTES], retain=True)
        self.run(2.0)

    def begin_copy(self, sender: str, bytes_per_s: int = BYTES_PER_S) -> str:
        """Restart all voters for a copy by the founder, or one for a copy by the leader. Return a receiver."""
        names = self.voters if sender == "founder" else self.followers[:1]
        for name in names:
            self.kill(name)
        links = [link for link in permutations(self.voters, 2) if set(link) & set(names)]
        self.network.limit_bandwidth(links, bytes_per_s)
        self.sent.clear()
        for name in names:
            self.start(name)
        assert self.run(10.0, lambda: bool(self.sent))
        return next(iter(self.sent))[0]

    def reason(self, name: str) -> str:
        return str(self.hosts[name].node.lifecycle.waits_for())

    def run_until_received(self, name: str, megabytes: float) -> None:
        assert self.run(COPY_S, lambda: f"% of its data ({megabytes} MB)" in self.reason(name)), self.reason(name)


@pytest.fixture
def site(monkeypatch: pytest.MonkeyPatch) -> Iterator[NarrowSite]:
    send = ClusterIdentity.send

    def count(self: ClusterIdentity, peer: str, frame: AnyFrame) -> Any:
        if isinstance(frame, Raft) and isinstance(frame.body, Piece) and frame.body.number not in (0, QUERY):
            site.sent[peer, frame.body.number] += 1
        return send(self, peer, frame)

    monkeypatch.setattr(ClusterIdentity, "send", count)
    with NarrowSite() as site:
        yield site
        site.run(1.0)
        site.watch.check_equal_tables()


@pytest.mark.parametrize("sender", SENDERS)
def test_each_piece_is_sent_once_and_the_journal_is_loaded_once(site: NarrowSite, sender: str) -> None:
    receiver = site.begin_copy(sender)
    site.run_until_received(receiver, 1.5)
    storage = site.hosts[receiver].node.ledger._cluster_identity.storage
    assert not site.run(COPY_S / 3, lambda: storage.has_events), "it has its own data beside the copy"
    if sender == "founder":
        assert any(f"{receiver} has received 3.0 MB" in site.reason(name) for name in site.voters)
    site.until_serving(seconds=COPY_S / 2)
    assert set(site.sent.values()) == {1}


@pytest.mark.slow
@pytest.mark.parametrize("sender", SENDERS)
def test_a_copy_ends_if_a_small_piece_outlasts_a_pledge(sender: str, site: NarrowSite) -> None:
    publisher = site.join()
    for number in range(EVENTS):
        publisher.publish(f"large.{number}", ["x" * 50_000], retain=True)
    site.run(2.0)
    site.begin_copy(sender, 30_000)
    site.until_serving(seconds=12.0)
    assert set(site.sent.values()) == {1}


@pytest.mark.parametrize("sender", SENDERS)
@pytest.mark.parametrize("cut_s", [slow(0), 6])
def test_an_interrupted_copy_continues(site: NarrowSite, sender: str, cut_s: float) -> None:
    receiver = site.begin_copy(sender)
    site.run_until_received(receiver, 3.0)
    arrived = [number for name, number in site.sent if name == receiver][:2]
    site.network.cut("test", permutations(site.voters, 2) if sender == "founder" else links_of(site, receiver))
    if cut_s:
        storage = site.hosts[receiver].node.ledger._cluster_identity.storage
        assert not site.run(cut_s, lambda: storage.has_events), "it has its own data beside the copy"
        assert ("does not respond" if sender == "founder" else "has interrupted the copy") in site.reason(receiver)
    for link in links_of(site, receiver):
        site.network.reset_between(*link)
    site.network.heal("test")
    site.until_serving(seconds=COPY_S / 2 + 8)
    assert [site.sent[receiver, number] for number in arrived] == [1, 1]


@pytest.mark.slow
def test_a_copy_continues_although_its_leader_loses_its_majority_with_each_piece(site: NarrowSite) -> None:
    """The only other voter is the receiver, so the leader's heartbeats wait behind the pieces."""
    source, (receiver, other) = site.leader.name, site.followers
    site.network.cut("test", links_of(site, receiver))
    site.run(6.0)
    for _ in range(2):
        site.join(source).publish("large.0", ["y" * EVENT_BYTES], retain=True)
    site.kill(other)
    site.network.limit_bandwidth(links_of(site, receiver), BYTES_PER_S)
    site.network.heal("test")
    site.until_serving([source, receiver], seconds=2 * COPY_S)
    assert site.leader.node.ledger.status()["term"] > 2
    assert max(site.sent.values()) <= 2  # a fence resets the links once


def links_of(site: NarrowSite, name: str) -> list[tuple[str, str]]:
    return [(one, other) for one, other in permutations(site.voters, 2) if name in (one, other)]
