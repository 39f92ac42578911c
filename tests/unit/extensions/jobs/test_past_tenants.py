"""A tenant that is gone takes no place among the realms, no memory and no periodic work. It can still return."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support import presence
from tests.support.core import Peer
from tests.support.jobs import QUEUE, World, finish, realm_with
from wampha.admin.actions.stored_deletion import StoredDeletion
from wampha.admin.http.server import HttpRequest, HttpResponse
from wampha.limits import Limits
from wampha.messages.payload import Payload
from wampha.routing.storage.event_keys import KEY_LIFETIME_S
from wampha.state import apply_histories
from wampha.state.event_table import Archive

AGE_S = 20
HISTORIES = [{"uri": "log.*", "limit": 2, "age_s": AGE_S}, {"uri": "chat.*", "age_s": AGE_S, "ordered": True}]
TEMPLATE = realm_with(QUEUE, name="tenant.*", history=HISTORIES, linger_s=0)


class Tenants(World):
    """Two nodes with room for two tenants."""

    def __init__(self) -> None:
        presence.World.__init__(self, "a", "b", realm=realm_with(), limits=Limits(dynamic_realms_max=2))

    def reload(self, name: str, realm: Any, template: Any = TEMPLATE) -> None:
        super().reload(name, realm, realm_templates=[template])

    def leave(self, *peers: Peer) -> None:
        for peer in peers:
            peer.client_handler.lost()
        self.run(3, 0.5)

    def run_job(self, realm: str, **options: Any) -> bool:
        """Let a tenant come, publish a job and leave. Return True if the job has run."""
        client, worker = self.client("b", realm=realm), self.worker("a", realm=realm)
        self.publish(client, 1, **options)
        done = finish(self, worker)
        self.leave(client, worker)
        return done == [1]

    def store(self, realm: str, topic: str, **options: Any) -> None:
        client = self.client("b", realm=realm)
        self.publish(client, 1, topic=topic, **options)
        self.leave(client)

    def skip(self, seconds: float) -> None:
        self.run(seconds, seconds / 4)
        self.run(1)

    def archives(self) -> list[str]:
        first, second = (sorted(self[name].ledger.tables.kept.archives) for name in "ab")
        assert first == second
        return first

    def delete(self, **query: str) -> int:
        """Ask for a deletion as `wampha stored --delete` does, and return the HTTP status."""
        node = self["a"]
        responses = list[HttpResponse]()
        action = StoredDeletion(node.ledger, node.router, node.clock).routes()["/stored/delete"]["POST"]
        action(HttpRequest(query, ""), responses.append)
        self.run(0.5)
        return responses[0].status

    def resume(self, realm: str, *position: Any) -> Any:
        client = self.client("b", realm=realm)
        client.subscribe("chat.1")
        self.run(0.2)
        client.take()
        (route,) = self["b"].ledger.tables.routes[realm]
        client.call("wampha.history.resume", Payload.of([route.id, *position]))
        self.run(0.2)
        page = client.one().payload.args()[0]
        self.leave(client)
        return page


@pytest.fixture
def world() -> Tenants:
    return Tenants()


def test_keys_take_no_place_among_the_realms_but_events_do(world: Tenants) -> None:
    assert all(world.run_job(f"tenant.{number}", _key="k") for number in range(4))
    assert not world["b"].counters.problems.current()
    world.store("tenant.x", "state", retain=True)
    world.store("tenant.y", "jobs.mail.new")
    assert not presence.Tab(world["b"], "ann", realm="tenant.z").session
    (problem,) = world["b"].counters.problems.current()
    assert problem.kind == "realms_full" and "have 2 realms" in problem.message and "tenant.z" not in problem.message


def test_new_tenants_leave_room_for_those_that_return_to_their_keys(world: Tenants) -> None:
    assert all(world.run_job(f"tenant.{number}", _key="k") for number in range(3))
    admitted = [name for name in "xyz012" if presence.Tab(world["b"], "ann", realm=f"tenant.{name}").session]
    assert admitted == ["x", "y", "0", "1"]


@pytest.mark.parametrize(
    ("change", "query", "typo"),
    [
        ({"name": "other.*"}, {}, {"realm": "tenamt.1"}),
        ({"history": []}, {"history": "log."}, {"history": "lug."}),
        ({"history": []}, {"history": "log.", "match": "prefix"}, {"match": "wildcard"}),
    ],
)
def test_expired_events_can_be_erased_from_the_journals_after_their_settings_are_gone(
    world: Tenants, change: dict[str, Any], query: dict[str, str], typo: dict[str, str]
) -> None:
    world.store("tenant.1", "log.1")
    world.skip(AGE_S)
    for name in "ab":
        world.reload(name, world.realm, TEMPLATE | change)
    world.run(1)
    assert not world.archives()
    assert world.delete(**{"realm": "tenant.1", **query, **typo}) == 404
    assert world.delete(realm="tenant.1", **query) == 200
    assert world["b"].ledger.tables.kept.erased


@pytest.mark.slow
def test_only_marked_keys_expire_and_never_early(world: Tenants) -> None:
    world.skip(KEY_LIFETIME_S - 30)
    assert world.run_job("tenant.gone", _key="random", x_key_expires=True)
    assert world.run_job("tenant.mixed", _key="own")
    assert world.run_job("tenant.mixed", _key="random", x_key_expires=True)
    world.skip(30)
    world.skip(KEY_LIFETIME_S - 60)
    assert not world.run_job("tenant.gone", _key="random")  # as through a node of an earlier release
    world.skip(90)
    assert world.archives() == ["tenant.mixed"]
    assert not world.run_job("tenant.mixed", _key="own", x_key_expires=True)
    assert world.run_job("tenant.mixed", _key="random")


def test_no_periodic_work_reads_an_idle_realm(world: Tenants, monkeypatch: pytest.MonkeyPatch) -> None:
    world.run_job("tenant.keys", _key="own")
    world.store("tenant.state", "state", retain=True)
    world.store("tenant.log", "log.1")
    reads = []
    with monkeypatch.context() as patch:
        patch.setattr(Archive, "__getattribute__", lambda *read: reads.append(read) or object.__getattribute__(*read))
        world.run(AGE_S - 4)
    assert not reads
    world.run(2)
    assert world.archives() == ["tenant.keys", "tenant.state"]


def test_a_shorter_age_reaches_an_idle_realm(world: Tenants) -> None:
    world.store("tenant.1", "log.1")
    for name in "ab":
        world.reload(name, world.realm, TEMPLATE | {"history": [{"uri": "log.*", "age_s": 1}]})
    world.run(3)
    assert not world.archives()


def test_the_metrics_of_a_store_outlast_its_realms(world: Tenants) -> None:
    for realm in ["tenant.1", "tenant.2"] * 3:
        world.store(realm, "log.1")
    router = world["a"].router
    before = router.store_room.stores(router.rules_of)
    world.skip(AGE_S)
    assert not world.archives() and sum(store.dropped for store in before) == 2
    assert router.store_room.stores(router.rules_of) == [store._replace(bytes=0) for store in before]


@pytest.mark.slow
@pytest.mark.parametrize("topic", ["log.1", "chat.1"])
def test_a_tenant_that_returns_during_its_removal_loses_nothing(world: Tenants, topic: str) -> None:
    for tenths in range(-2, 10):
        world.store("tenant.1", topic)
        world.run(AGE_S - 4, 1)
        world.run(1 + tenths / 10)
        world["a"].router.ticked()  # a deletion may now be on its way to the log
        world.store("tenant.1", topic)
        for name in "ab":
            (history,) = world[name].ledger.tables.kept.archives["tenant.1"].histories.values()
            assert len(history.events) == 1
        world.skip(AGE_S)


def test_a_subscriber_that_resumes_in_a_dropped_realm_learns_of_its_gap(
    world: Tenants, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(apply_histories, "EMPTY_HISTORIES_MAX", 1)
    before = world.resume("tenant.1")
    world.store("tenant.1", "chat.1")
    after = world.resume("tenant.1")
    world.store("tenant.2", "chat.1")
    world.skip(AGE_S)
    assert world.archives() == ["tenant.2"]
    assert world.resume("tenant.1", before["position"], before["epoch"])["missed"]
    assert not world.resume("tenant.1", after["position"], after["epoch"])["missed"]
