"""A paused node delays only the clients that send to it, and no loss goes unreported (P5, P10).

Reliability matrix, rows 5, 8, 9 and 19.
"""

from __future__ import annotations

import contextlib
import threading
import time
from collections.abc import Callable
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any, Final

import pytest

from tests.support.nodes import Cluster, NodeProcess, eventually
from tests.support.wampclient import (
    CALL,
    EVENT,
    INVOCATION,
    PUBLISH,
    YIELD,
    ConnectionEndedError,
    Session,
)

pytestmark = [pytest.mark.alone, pytest.mark.leases]
MIB: Final = 1024 * 1024
FLOOD: Final = 1500
FEEDERS: Final = 6
EXCHANGES_MIN: Final = 10
LARGE: Final = 4  # messages per feeder
PAYLOAD: Final = "x" * 32_768  # 48 MiB in total: more than the socket buffers and the link's high-water mark


def started(fresh_cluster: Callable[[], Cluster], **limits: int) -> tuple[NodeProcess, NodeProcess, NodeProcess]:
    """Start a cluster with these limits. Return the leader, followed by the two other nodes."""
    cluster = fresh_cluster()
    for node in cluster:
        node.settings["limits"] = limits
    leader = cluster.start().leader()
    return (leader, *(node for node in cluster if node is not leader))  # type: ignore[return-value]


@contextmanager
def flooding(publisher: Session, topic: str) -> Any:
    """Publish as fast as possible in a thread."""

    def publish() -> None:
        for number in range(FLOOD):
            publisher.connection.send([PUBLISH, 1 + number, {}, topic, [number, PAYLOAD]])

    with sending([publish]) as (thread,):
        yield thread


@contextmanager
def sending(senders: list[Callable[[], None]]) -> Any:
    """Run each sender in a thread."""
    threads = [threading.Thread(target=send) for send in senders]
    for thread in threads:
        thread.start()
    try:
        yield threads
    finally:
        for thread in threads:
            thread.join(30)


def exchange_events(publisher: Session, bystander: Session, *, until: float) -> int:
    """Publish to the bystander until this time, check that each event arrives promptly, and return their number."""
    count = 0
    while time.monotonic() < until:
        publisher.publish("test.cool", [count], acknowledge=True)
        assert bystander.next(EVENT, timeout_s=1.0)[4] == [count]
        count += 1
        if count > EXCHANGES_MIN:
            time.sleep(0.01)
    return count


def resident_bytes(node: NodeProcess) -> int:
    pages = int(Path(f"/proc/{node.pid}/statm").read_text().split()[1])
    return pages * 4096


@pytest.mark.parametrize("pause_s", [1.5, 3.5], ids=["the link stays", "the link is cut and resumes"])
def test_publishers_to_a_paused_node_wait_and_all_events_arrive_in_order(
    fresh_cluster: Callable[[], Cluster], pause_s: float
) -> None:
    here, there, other = started(fresh_cluster, link_queue_bytes_max=34 * MIB)
    with (
        here.session("rawsocket", "msgpack") as feeder,
        there.session("rawsocket", "msgpack") as subscriber,
        here.session() as publisher,
        other.session() as bystander,
    ):
        subscriber.subscribe("test.hot")
        bystander.subscribe("test.cool")
        before = resident_bytes(here)
        there.pause()
        try:
            with flooding(feeder, "test.hot") as thread:
                began = time.monotonic()
                eventually(lambda: here.status()["counters"].get("clients_paused"), 1.4, "the feeder is paused")
                count = exchange_events(publisher, bystander, until=began + pause_s)
                assert thread.is_alive(), "the feeder was not made to wait"
                assert resident_bytes(here) - before < 64 * MIB
                assert count > EXCHANGES_MIN
                there.resume()
                heard = [subscriber.next(EVENT)[4][0] for _ in range(FLOOD)]
        finally:
            there.resume()
        assert heard == list(range(FLOOD))
    assert not here.status()["counters"].get("link_gaps")


@pytest.mark.parametrize("kind", ["events", "calls"])
def test_many_publishers_of_large_messages_to_a_slow_node_lose_nothing(
    fresh_cluster: Callable[[], Cluster], kind: str
) -> None:
    here, there, other = started(fresh_cluster, client_queue_bytes_max=400 * MIB)
    large = "x" * (15 * MIB)
    with (
        contextlib.ExitStack() as stack,
        there.session("rawsocket", "msgpack") as target,
        here.session() as publisher,
        other.session() as bystander,
    ):
        feeders = [stack.enter_context(here.session("rawsocket", "msgpack")) for _ in range(FEEDERS)]
        target.subscribe("test.large")
        target.register("test.large")
        bystander.subscribe("test.cool")
        before = resident_bytes(here)
        there.pause()
        try:
            code = PUBLISH if kind == "events" else CALL
            with sending([partial(send_some, feeder, code, number, large) for number, feeder in enumerate(feeders)]):
                exchange_events(publisher, bystander, until=time.monotonic() + 1.7)
                # Each client's message may be in memory twice: in pieces and whole. All messages would take 360 MiB.
                assert resident_bytes(here) - before < (2 * FEEDERS + 6) * 16 * MIB
                there.resume()
                heard = [taken(target, kind) for _ in range(FEEDERS * LARGE)]
        finally:
            there.resume()
        for feeder in range(FEEDERS):
            assert [message for sender, message in heard if sender == feeder] == list(range(LARGE))
    counters = here.status()["counters"]
    assert not counters.get("link_gaps") and not counters.get("link_queue_resets")
    assert counters.get("clients_paused")


def send_some(feeder: Session, code: int, sender: int, filler: str) -> None:
    for number in range(LARGE):
        feeder.connection.send([code, 1 + number, {}, "test.large", [sender, number, filler]])


def taken(target: Session, kind: str) -> list[int]:
    """Return the sender and number of the next message."""
    if kind == "events":
        return target.next(EVENT)[4][:2]  # type: ignore[no-any-return]
    invocation = target.next(INVOCATION)
    target.connection.send([YIELD, invocation[1], {}])
    return invocation[4][:2]  # type: ignore[no-any-return]


def test_a_publisher_continues_once_the_paused_node_is_declared_dead(fresh_cluster: Callable[[], Cluster]) -> None:
    here, there, _ = started(fresh_cluster, link_queue_bytes_max=34 * MIB)
    with here.session("rawsocket", "msgpack") as feeder, there.session("rawsocket", "msgpack") as subscriber:
        subscriber.subscribe("test.hot")
        there.pause()
        try:
            with flooding(feeder, "test.hot") as thread:
                eventually(lambda: here.status()["counters"].get("clients_paused"), 1.4, "the feeder is paused")
                thread.join(12)
                assert not thread.is_alive()
            # Its queued data may be dropped slightly earlier, while it could still return with its sessions.
            eventually(lambda: not is_member(there, here), 10, "the node is declared dead")
        finally:
            there.resume()
        feeder.synchronize()
        assert subscriber.is_sent_away()


def test_a_node_paused_during_a_dial_blocks_no_other_node_and_is_dialled_again(
    fresh_cluster: Callable[[], Cluster],
) -> None:
    cluster = fresh_cluster().start()
    leader = cluster.leader()
    still = next(node for node in cluster if node is not leader)
    still.pause()
    try:
        late = cluster.observer("d").launch()
        late.wait_until_serving()
        late.wait_for_log(rf"peer {still.name} at .* handshake timed out")
    finally:
        still.resume()
    with late.session() as publisher:
        late.wait_for_log(rf"data link to {still.name} at .* is up")
        eventually(lambda: serves_again(still, publisher), 10, "events from one to the other")


def is_member(node: NodeProcess, asked: NodeProcess) -> bool:
    """Return True if `asked` lists `node` as a live member."""
    return any(member.startswith(f"{node.name}/") for member in asked.status()["members"])


def serves_again(node: NodeProcess, publisher: Session) -> bool:
    """Return True if an event reaches a subscriber on the node."""
    try:
        with node.session() as subscriber:
            subscriber.subscribe("test.again")
            publisher.publish("test.again", [1], acknowledge=True)
            return bool(subscriber.next(EVENT)[4] == [1])
    except (OSError, ConnectionEndedError):
        return False
