"""A full job queue refuses its large users first (protocol rule 321)."""

from __future__ import annotations

import pytest

from tests.support.core import Peer
from tests.support.jobs import QUEUE, World, finish, realm_with
from tests.support.presence import FOUR
from wampha.admin.job_queues import JobQueues
from wampha.messages.model import Published
from wampha.routing.storage import store_users

BYTES_MAX = 256 * 1024
TEXT = "x" * 1000
JOB_BYTES = 1400  # a little more than such a job counts for


def publish_until_refused(world: World, publisher: Peer, text: str = TEXT) -> int:
    count = 0
    while isinstance(world.publish(publisher, count, text), Published):
        count += 1
    return count


def stored_bytes(world: World) -> int:
    (queue,) = JobQueues(world["a"].ledger, world["a"].router).queues()
    return queue.bytes


@pytest.mark.parametrize("sample", [500, 20])
def test_others_can_publish_in_a_queue_that_one_user_has_filled(monkeypatch, sample):
    monkeypatch.setattr(store_users, "_QUICK_SAMPLE_EVENTS", sample)
    role = {"name": "user", "permissions": [{"uri": "*", "allow": FOUR, "disclose": {"publisher": True}}]}
    world = World("a", "b", realm=realm_with(QUEUE | {"bytes_max": BYTES_MAX}, roles=[role]))
    tabs = [world.client(node, "carl") for node in "aba"]
    count = sum(publish_until_refused(world, tab) for tab in tabs)
    assert BYTES_MAX - JOB_BYTES < stored_bytes(world) <= BYTES_MAX
    for node, name in (("a", "ann"), ("b", "bob")):
        assert isinstance(world.publish(world.client(node, name), name, TEXT), Published)
    assert publish_until_refused(world, tabs[0], "") == 0
    assert finish(world, world.worker("b", concurrency=200)) == [*range(count), "ann", "bob"]


def test_a_small_sample_still_shows_that_a_user_is_large(monkeypatch):
    monkeypatch.setattr(store_users, "_QUICK_SAMPLE_EVENTS", 1)
    world = World("a", bytes_max=BYTES_MAX)
    carl = world.client("a", "carl")
    publish_until_refused(world, carl)
    publish_until_refused(world, carl, "")
    world.run(11, step_s=1)
    assert publish_until_refused(world, carl, "") == 0


def test_a_second_large_user_leaves_the_reserve_to_the_others():
    world = World("a", bytes_max=BYTES_MAX)
    publish_until_refused(world, world.client("a", "carl"))
    second = world.client("a", "dora")
    assert publish_until_refused(world, second) == 1
    world.run(21, step_s=1)
    assert publish_until_refused(world, second) == 0


def test_many_small_users_exceed_the_limit_by_a_tenth():
    world = World("a", bytes_max=BYTES_MAX)
    publish_until_refused(world, world.client("a", "carl"))
    for number in range(30):
        world.publish(world.client("a", f"user{number}"), number, TEXT)
    assert 1.1 * BYTES_MAX - JOB_BYTES < stored_bytes(world) <= 1.1 * BYTES_MAX


def test_a_user_is_small_again_once_its_jobs_have_run():
    world = World("a", bytes_max=BYTES_MAX)
    carl = world.client("a", "carl")
    publish_until_refused(world, carl)
    finish(world, world.worker("a", concurrency=200))
    publish_until_refused(world, world.client("a", "dora"))
    world.run(11, step_s=1)
    assert publish_until_refused(world, carl) == 1
