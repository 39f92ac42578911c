"""Sessions end on every node when their principal is removed or changed, and cannot be resumed."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.core import ALL, Cluster, Node, Reconnect
from tests.unit.routing.browsers import approve_everybody, path
from tests.unit.routing.logins import COOKIE, EVA, JOE, Client, listener
from tests.unit.routing.policies import rules
from tests.unit.routing.resuming import RULES
from tests.unit.routing.steps import reported, run
from wampha.auth.steps import BrowserCookie
from wampha.messages.model import Abort, Challenge, Goodbye, Welcome
from wampha.routing.access.revalidation import NO_SUCH_PRINCIPAL
from wampha.routing.rules.permissions import Permissions

CHANGES: dict[str, Any] = {
    "gone": {"eva": EVA},
    "another ticket": {"eva": EVA, "joe": {**JOE, "ticket": "new"}},
    "another role": {"eva": EVA, "joe": {**JOE, "role": "other"}},
    "another realm": {"eva": EVA, "joe": {**JOE, "realm": "realm2"}},
}


def change(node: Node, principals: Any = None, **methods: Any) -> None:
    """Replace the principals in a node's configuration."""
    node.listener_auths[0].replace(listener(principals, **methods))
    node.router.reconfigure(rules(node))


@pytest.fixture
def cluster() -> Cluster:
    roles = {"other": Permissions((ALL,))}
    cluster = Cluster("a", "b", "c", resumption=RULES, reports_sessions=True, roles=roles)
    for node in cluster.nodes.values():
        node.listener_auths[:] = [listener()]
    return cluster


@pytest.mark.parametrize("changed", CHANGES.values(), ids=CHANGES)
def test_only_the_sessions_of_a_changed_principal_end(cluster: Cluster, changed: Any) -> None:
    node = cluster["a"]
    joe, eva = Client(node), Client(node, "eva", "eva's")
    change(node, changed)
    goodbye = joe.last
    assert isinstance(goodbye, Goodbye) and goodbye.reason == NO_SUCH_PRINCIPAL
    assert "the configuration has changed" in goodbye.details["message"]
    assert isinstance(eva.last, Welcome) and not eva.client.finished
    assert node.router.sessions() == 1
    (fields,) = [fields for kind, fields in node.audit if kind == "expelled"]
    assert (fields["authid"], fields["reason"]) == ("joe", NO_SUCH_PRINCIPAL)


def test_an_unrelated_change_keeps_the_session(cluster: Cluster) -> None:
    joe = Client(cluster["a"])
    change(cluster["a"], {"joe": JOE, "new": EVA}, wampcra={"users": {"joe": {"secret": "s", "role": "user"}}})
    assert isinstance(joe.last, Welcome)


@pytest.mark.parametrize("changed", ["another ticket", "another role"])
def test_a_login_in_progress_retries_with_the_new_principals(cluster: Cluster, changed: str) -> None:
    node = cluster["a"]
    joe = Client(node, ticket="")
    assert isinstance(joe.last, Challenge)
    change(node, CHANGES[changed])
    joe.say("right")
    assert isinstance(joe.last, Reconnect) and node.router.sessions() == 0
    again = Client(node)
    if changed == "another role":
        assert again.welcome.details["authrole"] == "other"
    else:
        assert isinstance(again.last, Abort) and again.last.reason == "wamp.error.authentication_failed"


def test_the_same_principal_at_another_listener_does_not_keep_the_session(cluster: Cluster) -> None:
    node = cluster["a"]
    node.listener_auths.append(listener())
    here, there = Client(node), Client(node, at=node.listener_auths[1])
    change(node, CHANGES["gone"])
    assert isinstance(here.last, Goodbye)
    assert isinstance(there.last, Welcome)


def test_a_session_without_connection_ends_too_and_cannot_be_resumed(cluster: Cluster) -> None:
    node = cluster["a"]
    joe, eva = Client(node, resumable=True), Client(node, "eva", "eva's", resumable=True)
    for each in (joe, eva):
        each.client_handler.lost()
    assert node.router.session_manager.resumes.status()["sessions"] == 2
    change(node, CHANGES["gone"])
    assert node.router.session_manager.resumes.status()["sessions"] == 1
    assert joe.back(node).last.reason == "wamp.error.no_such_session"
    assert isinstance(eva.back(node).last, Welcome)


@pytest.mark.parametrize("changed", CHANGES.values(), ids=CHANGES)
def test_a_node_with_a_changed_principal_refuses_the_migration(cluster: Cluster, changed: Any) -> None:
    joe = Client(cluster["a"], resumable=True)
    run(cluster)
    joe.client_handler.lost()
    change(cluster["b"], changed)
    there = joe.back(cluster["b"])
    run(cluster)
    assert isinstance(there.last, Abort) and there.last.reason == NO_SUCH_PRINCIPAL, "another attempt would fail too"
    assert cluster["b"].router.sessions() == 0
    back = joe.back(cluster["c"])
    run(cluster)
    assert isinstance(back.last, Welcome), "that one has not read its file yet"
    change(cluster["c"], changed)
    assert isinstance(back.last, Goodbye) and back.last.reason == NO_SUCH_PRINCIPAL


def test_a_migrated_session_is_revalidated_by_its_new_node(cluster: Cluster) -> None:
    joe = Client(cluster["a"], resumable=True)
    run(cluster)
    moved = joe.back(cluster["b"])
    run(cluster)
    assert isinstance(moved.last, Welcome)
    change(cluster["b"])
    assert isinstance(moved.last, Welcome)
    again = moved.back(cluster["c"])
    run(cluster)
    assert isinstance(again.last, Welcome)
    change(cluster["c"], CHANGES["another role"])
    assert isinstance(again.last, Goodbye) and again.last.reason == NO_SUCH_PRINCIPAL


@pytest.mark.parametrize("changed", CHANGES.values(), ids=CHANGES)
def test_a_session_that_migrates_during_a_reload_ends(cluster: Cluster, changed: Any) -> None:
    joe = Client(cluster["a"], resumable=True)
    run(cluster)
    joe.client_handler.lost()
    there = joe.back(cluster["b"])
    takeovers = cluster["b"].router.session_manager.resumes._takeovers._takeovers
    while not hasattr(takeovers[joe.welcome.session], "resumption"):  # until it is validated and migrating
        for wire in list(cluster.wires):
            cluster.carry(*wire)
        for node in cluster.nodes.values():
            node.clock.advance(0.001)
    change(cluster["b"], changed)
    run(cluster)
    assert not isinstance(there.last, Welcome)
    assert cluster["b"].router.sessions() == 0


@pytest.mark.parametrize("changed", CHANGES.values(), ids=CHANGES)
def test_a_dead_nodes_session_is_not_recovered_if_its_principal_changed(cluster: Cluster, changed: Any) -> None:
    joe, eva = Client(cluster["a"], resumable=True), Client(cluster["a"], "eva", "eva's", resumable=True)
    reported(cluster)
    cluster.die("a")
    for name in "bc":
        change(cluster[name], changed)
    refused, revived = joe.back(cluster["b"]), eva.back(cluster["b"])
    reported(cluster)
    assert isinstance(refused.last, Abort) and refused.last.reason == NO_SUCH_PRINCIPAL
    assert isinstance(revived.last, Welcome)
    change(cluster["b"], {"new": EVA})
    assert isinstance(revived.last, Goodbye)


@pytest.mark.parametrize("where", ["same node", "other node", "after the node died"])
@pytest.mark.parametrize("dynamic", [False, True], ids=["static", "dynamic"])
def test_a_token_works_only_at_a_path_that_accepts_its_login(cluster: Cluster, where: str, dynamic: bool) -> None:
    approve_everybody(cluster["a"])
    first, same = (path("customers") if dynamic else listener() for _ in range(2))
    other = path("staff") if dynamic else listener(CHANGES["another ticket"])
    node = cluster["a" if where == "same node" else "b"]
    node.listener_auths[:] = [other, same]
    joe = Client(cluster["a"], at=first, resumable=True)
    reported(cluster)
    joe.client_handler.lost()
    if where == "after the node died":
        cluster.die("a")
    refused = joe.back(node, other)
    run(cluster)
    assert isinstance(refused.last, Abort) and refused.last.reason == NO_SUCH_PRINCIPAL
    resumed = joe.back(node, same)
    run(cluster)
    assert resumed.welcome.session == joe.welcome.session


def test_messages_to_other_nodes_and_the_log_reveal_no_secret(cluster: Cluster) -> None:
    """A reader of them cannot test guessed tickets."""
    joe = Client(cluster["a"], resumable=True)
    credential_digest = next(iter(cluster["a"].listener_auths[0]._methods["ticket"].current_digests("joe", "realm1")))
    run(cluster)
    seen: list[Any] = []
    for node in cluster.nodes.values():
        network = node.outbox.network
        assert network is not None

        def watched(peer: Any, relayed: Any, network: Any = network) -> bool:
            seen.append(relayed)
            return bool(network(peer, relayed))

        node.outbox.network = watched
    moved = joe.back(cluster["b"])
    run(cluster)
    assert isinstance(moved.last, Welcome)
    assert seen
    for text in (str(seen), str(cluster.log.entries)):
        assert str(credential_digest)[2:-1] not in text and "right" not in text


@pytest.mark.parametrize("changed", CHANGES.values(), ids=CHANGES)
def test_a_cookie_session_ends_with_its_principal_and_the_cookie_stops_working(cluster: Cluster, changed: Any) -> None:
    first = Client(cluster["a"], cookie=BrowserCookie(COOKIE.value, COOKIE.lifetime_s, is_new=True))
    run(cluster)
    second = Client(cluster["b"], None, cookie=COOKIE)
    assert second.welcome.details["authmethod"] == "cookie"
    for name in "abc":
        change(cluster[name], changed)
    for each in (first, second):
        assert isinstance(each.last, Goodbye) and each.last.reason == NO_SUCH_PRINCIPAL
    for name in "abc":
        assert isinstance(Client(cluster[name], None, cookie=COOKIE).last, Abort)


def test_many_sessions_end_in_batches_and_have_no_permissions_meanwhile(cluster: Cluster) -> None:
    node = cluster["a"]
    clients = [Client(node) for _ in range(900)]
    change(node, CHANGES["gone"])
    assert node.router.sessions() == 0
    node.clock.advance(0.1)
    assert all(isinstance(each.last, Goodbye) for each in clients)
