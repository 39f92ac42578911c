"""A reload updates very many realms in slices, but no new session gets the former rules (protocol rule 212)."""

from __future__ import annotations

import pytest

from tests.support.core import ALL, Node, Peer
from tests.support.default_rules import rules_with
from tests.unit.routing.policies import REVOCABLE, allowed, realm1
from wampha.errors import SessionRefused
from wampha.messages.model import Goodbye, SubscriptionRevoked
from wampha.routing.clients import history_upkeep
from wampha.routing.realms import realms
from wampha.routing.rules.permissions import Permission, Permissions
from wampha.routing.rules.realm_rules import RealmTemplate
from wampha.routing.runtime.work import NEW_RULES
from wampha.state.commands import HistorySpec

LAST = "tenant.t9"


def configure(node: Node, permission: Permission, *histories: HistorySpec) -> None:
    rules = rules_with("tenant.*", {"user": Permissions([permission])}, linger_s=0, histories=histories)
    node.router.reconfigure([realm1()], [RealmTemplate("prefix", "tenant.", rules)])


@pytest.fixture
def node(monkeypatch: pytest.MonkeyPatch) -> Node:
    made = Node()
    configure(made, ALL)
    monkeypatch.setattr(realms, "_STEP_REALMS", 2)
    monkeypatch.setattr(history_upkeep, "_STEP_REALMS", 2)
    return made


@pytest.fixture
def tenants(node: Node) -> list[Peer]:
    """Return a subscriber in each of ten realms. From now on, each step of a job takes a whole slice."""
    peers = [node.join(realm=f"tenant.t{number}", features=REVOCABLE) for number in range(10)]
    for peer in peers:
        peer.subscribed("com.secret")
    node.use_up_slices()
    return peers


@pytest.mark.parametrize("reloads", [1, 2])
def test_a_revocation_reaches_new_sessions_at_once_and_all_others_in_slices(
    node: Node, tenants: list[Peer], reloads: int
) -> None:
    configure(node, allowed("com.plain"))
    newcomer = node.join(realm=LAST)
    newcomer.subscribe("com.secret")
    assert newcomer.one().error == "wamp.error.not_authorized"
    assert node.router._realms["tenant.t8"].rules.roles["user"].same_as(Permissions([ALL]))
    assert NEW_RULES in node.router.work
    for _ in range(1, reloads):
        configure(node, allowed("com.plain"))
    node.finish_work()
    assert {type(peer.one()) for peer in tenants} == {SubscriptionRevoked}


def test_a_new_history_stores_at_once_in_all_realms(node: Node, tenants: list[Peer]) -> None:
    configure(node, ALL, HistorySpec("exact", "com.order", 10, 10_000))
    tenants[-1].publish("com.order")
    node.finish_work()
    assert list(node.ledger.tables.kept.archives) == [LAST]


def test_a_removed_template_is_unknown_at_once_and_all_its_sessions_end(node: Node, tenants: list[Peer]) -> None:
    node.router.reconfigure([realm1()])
    assert node.router.rules_of(LAST) is None
    assert node.router.realms()["dynamic"] == 0
    with pytest.raises(SessionRefused):
        node.router._clients.realms.check(LAST)
    node.finish_work()
    assert {type(peer.take()[-1]) for peer in tenants} == {Goodbye}


def test_a_revocation_reaches_the_sessions_of_realms_that_logins_have_updated(node: Node, tenants: list[Peer]) -> None:
    configure(node, allowed("com.plain"))
    for name in list(node.router._realms):
        node.join(realm=name)
    node.finish_work()
    assert {type(peer.one()) for peer in tenants} == {SubscriptionRevoked}


def test_a_second_reload_of_another_role_keeps_a_pending_revocation(
    node: Node, tenants: list[Peer], monkeypatch: pytest.MonkeyPatch
) -> None:
    configure(node, allowed("com.plain"))
    node.join(realm=LAST)
    monkeypatch.setattr(realms, "_STEP_REALMS", 20)
    roles = {"user": Permissions([allowed("com.plain")]), "added": Permissions([ALL])}
    rules = rules_with("tenant.*", roles, linger_s=0)
    node.router.reconfigure([realm1()], [RealmTemplate("prefix", "tenant.", rules)])
    node.finish_work()
    assert type(tenants[-1].one()) is SubscriptionRevoked


def test_an_empty_realm_that_becomes_static_is_not_dropped_before_its_slice(node: Node) -> None:
    for number in range(10):
        node.join(realm=f"tenant.t{number}").goodbye()
    node.clock.advance(2)
    node.use_up_slices()
    node.router.reconfigure([realm1(), rules_with(LAST, {"user": Permissions([ALL])})])
    node.router.ticked()
    node.finish_work()
    assert node.router._clients.realms.has(LAST)
