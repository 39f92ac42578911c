"""At most one session of a realm holds a key, and taking it ends the earlier holder (protocol rules 160-165)."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.core import ALL, Peer
from tests.unit.routing.meta.keyed import STATUS, Devices, says, session_of, texts
from tests.unit.routing.resuming import RULES, token_of
from wampha.auth.anonymous import NAMED, UNNAMED
from wampha.auth.fixed import FixedLogin
from wampha.auth.steps import Grant, Proved
from wampha.errors import InvalidArgument, NotAuthorized, Unavailable
from wampha.limits import Limits
from wampha.messages.model import Goodbye, Result
from wampha.messages.payload import Payload
from wampha.names.uri import SESSION_CLAIM
from wampha.routing.meta.session_keys import KEY_BYTES_MAX
from wampha.routing.rules.permissions import Permissions
from wampha.routing.sessions import kill
from wampha.routing.sessions.end_reasons import LOST, REPLACED
from wampha.state.session_table import NAME_KIND


@pytest.fixture
def devices() -> Devices:
    return Devices()


def will(devices: Devices, peer: Peer, text: str = "offline", topic: str = STATUS) -> Any:
    options = {"retain": True, "exclude_me": False}
    return devices.node_of(peer).router.testaments.build(session_of(peer), topic, Payload.of([text]), options)


def was_replaced(peer: Peer) -> bool:
    return [each.reason for each in peer.take() if isinstance(each, Goodbye)] == [REPLACED]


@pytest.mark.parametrize("node", "ab")
def test_taking_a_key_ends_the_holder_and_publishes_its_testament_once(devices: Devices, node: str) -> None:
    watchers = [devices.watch(each) for each in "abc"]
    first, second = devices.device("a", "k"), devices[node].join()
    second.ask(SESSION_CLAIM, "k")
    says(second, "online", retain=True)
    devices.run()
    assert isinstance(second.one(), Result) and was_replaced(first)
    assert [texts(each) for each in watchers] == [["offline", "online"]] * 3
    assert (devices.holder("k"), devices.retained()) == (second.session, ["online"])
    assert devices.ask(second, "wamp.session.get", second.session)[0]["session_key"] == "k"


def test_of_simultaneous_requests_exactly_one_session_remains(devices: Devices) -> None:
    peers = [devices[node].join() for node in "abcabc"]
    outcomes = [devices.take(peer, "k") for peer in peers]
    devices.run()
    (winner,) = [peer for peer in peers if not was_replaced(peer)]
    assert devices.holder("k") == winner.session
    assert outcomes[peers.index(winner)] == [None] and max(map(len, outcomes)) == 1


def test_a_key_is_granted_only_when_its_holder_has_ended_with_many_others(
    devices: Devices, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(kill, "_STEP_SESSIONS", 1)
    holders = [devices.device("a", f"k{number}") for number in range(20)]
    devices["a"].use_up_slices()
    still_open: list[bool] = []
    for number, holder in enumerate(holders):
        devices["b"].router.session_keys.take(
            session_of(devices["b"].join()),
            f"k{number}",
            lambda _, holder=holder: still_open.append(holder.client_handler.established),
        )
    devices.run()
    devices["a"].finish_work()
    devices.run()
    assert still_open == [False] * 20


def test_a_session_has_one_key_which_ends_with_it(devices: Devices) -> None:
    peer = devices["a"].join()
    assert [devices.ask(peer, SESSION_CLAIM, key) for key in ("k", "k", "other")] == [[], [], []]
    assert (devices.holder("k"), devices.holder("other")) == (None, peer.session)
    assert devices.take(devices["b"].join(realm="realm2"), "other") == []
    devices.run()
    assert not peer.take()
    peer.client_leaves()
    assert devices["a"].router.session_keys.holder("realm1", "other") is None  # before the log knows
    devices.run()
    assert devices.holder("other") is None


def test_only_the_same_user_may_take_a_key() -> None:
    devices = Devices(roles={"guest": Permissions((ALL,))})
    holder = devices.user("a", "joe", "user")
    devices.take(holder, "k")
    stranger = devices.user("b", "ann", "guest")
    refused = devices.take(stranger, "k", testament=will(devices, stranger))  # its node does not know the holder yet
    devices.run()
    assert [type(each) for each in refused] == [NotAuthorized]
    with pytest.raises(NotAuthorized):
        devices["b"].router.session_keys.check(session_of(stranger), "k")
    stranger.client_leaves()
    devices.run()
    assert (holder.take(), devices.holder("k"), devices.retained()) == ([], holder.session, [])
    for name, role in (("joe", "guest"), ("any", "guest")):  # the same name, then anonymous in the same role
        peer = devices.user("c", name, role)
        outcome = devices.take(peer, "k")
        devices.run()
        assert (outcome, devices.holder("k")) == ([None], peer.session)


LOGINS = {
    "ann": Grant("ann", "user", "ticket", "static", verified=True),
    "ann, by an authenticator": Grant("ann", "guest", "tls", "dynamic", verified=True),
    "unverified ann": Grant("ann", "user", "ticket", "dynamic"),
    "unverified ann, by a cookie": Grant("ann", "user", "ticket", "cookie"),
    "everybody is ann": Grant("ann", "user", "anonymous", "static"),
    "bob": Grant("bob", "guest", "ticket", "static", verified=True),
    "carl": Grant("carl", "user", "anonymous", "dynamic", proved=Proved("anonymous", NAMED, b""), verified=True),
    "dora": Grant("dora", "user", "anonymous", "dynamic", proved=Proved("anonymous", NAMED, b""), verified=True),
    "nameless": Grant("1f", "user", "anonymous", "dynamic", proved=Proved("anonymous", UNNAMED, b""), verified=True),
}


def logged_in(devices: Devices, node: str, login: str) -> Peer:
    return devices.admitted(node, FixedLogin("realm1", LOGINS[login]))


@pytest.mark.parametrize(
    ("first", "second", "is_replaced"),
    [
        ("ann", "ann, by an authenticator", True),
        ("ann", "unverified ann", False),
        ("ann, by an authenticator", "unverified ann", False),
        ("ann", "unverified ann, by a cookie", False),
        ("ann", "everybody is ann", False),
        ("unverified ann", "unverified ann, by a cookie", True),
        ("unverified ann", "ann", True),
        ("unverified ann", "bob", False),
        ("carl", "nameless", False),
        ("carl", "ann", False),
        ("carl", "dora", True),
        ("nameless", "everybody is ann", True),
        ("nameless", "ann", True),
        ("nameless", "bob", False),
    ],
)
@pytest.mark.parametrize("is_race", [False, True])
def test_taking_a_key_knows_if_a_name_is_verified(first: str, second: str, is_replaced: bool, is_race: bool) -> None:
    devices = Devices(roles={"guest": Permissions((ALL,))})
    holder, other = logged_in(devices, "a", first), logged_in(devices, "b", second)
    devices.run()
    devices.take(holder, "k")
    if not is_race:
        devices.run()
    outcome = devices.take(other, "k")
    devices.run(0.3)
    assert [type(each) for each in outcome] == [type(None) if is_replaced else NotAuthorized]
    assert (was_replaced(holder), devices.holder("k")) == (is_replaced, (other if is_replaced else holder).session)
    assert devices.retained() == []  # and all tables are equal


def test_clients_can_neither_see_nor_change_the_kind_of_a_name(devices: Devices) -> None:
    holder, admin = logged_in(devices, "a", "unverified ann"), devices["b"].join()
    devices.take(holder, "k")
    devices.run()
    assert NAME_KIND not in devices.ask(admin, "wamp.session.get", holder.session)[0]
    for value in ("verified", None):
        changed = devices.ask(admin, "wamp.session.modify_details", holder.session, {NAME_KIND: value})
        assert changed == InvalidArgument.uri


def test_the_procedure_needs_an_explicit_permission() -> None:
    devices = Devices(permissions=(ALL,))
    assert devices.ask(devices["a"].join(), SESSION_CLAIM, "k") == NotAuthorized.uri


@pytest.mark.limit("KEY_BYTES_MAX")
def test_a_key_is_a_string_of_limited_size(devices: Devices) -> None:
    peer = devices["a"].join()
    for key in ("", "ä" * (KEY_BYTES_MAX // 2) + "x", 7, None):
        assert devices.ask(peer, SESSION_CLAIM, key) == InvalidArgument.uri
    assert [type(each) for each in devices.take(peer, "\ud800")] == [InvalidArgument]
    assert devices.ask(peer, SESSION_CLAIM, "x" * KEY_BYTES_MAX) == []


def test_taking_a_key_can_expect_a_holder_and_discard_its_testaments(devices: Devices) -> None:
    watcher, first, second = devices.watch("c"), devices.device("a", "k"), devices["b"].join()
    for expected in (0, first.session + 1):
        outcome = devices.take(second, "k", expected=expected, testament=will(devices, second, "refused"))
        devices.run()
        assert [type(each) for each in outcome] == [Unavailable] and not first.take()
    outcome = devices.take(second, "k", expected=first.session, silent=True, testament=will(devices, second, "last"))
    devices.run()
    assert (outcome, was_replaced(first), texts(watcher)) == ([None], True, [])
    second.client_leaves()
    devices.run()
    assert (texts(watcher), devices.retained()) == (["last"], ["last"])


def test_testaments_that_the_holder_has_just_discarded_stay_unpublished(devices: Devices) -> None:
    watcher, first, second = devices.watch("c"), devices.device("b", "k"), devices["a"].join()
    devices.run()
    devices["b"].router.testaments.discard(session_of(first))
    first.goodbye()
    outcome = devices.take(second, "k")  # node a's proposals would enter the log first
    devices.run()
    assert (outcome, texts(watcher), devices.retained()) == ([None], [], [])


def test_the_holder_may_be_on_a_dead_node_that_is_not_declared_so(devices: Devices) -> None:
    watcher, _, second = devices.watch("c"), devices.device("a", "k"), devices["b"].join()
    frozen = devices.nodes.pop("a")
    second.ask(SESSION_CLAIM, "k")
    says(second, "online", retain=True)
    devices.run(5.0)
    assert isinstance(second.one(), Result)
    devices.nodes["a"] = frozen
    devices.die("a")
    devices.run()
    assert (texts(watcher), devices.retained()) == (["offline", "online"], ["online"])


@pytest.mark.parametrize("retain", [False, True])
@pytest.mark.parametrize("linked", [True, False])
def test_nothing_overtakes_a_testament_that_still_waits_at_some_node(retain: bool, linked: bool) -> None:
    devices = Devices()
    watcher, first, second = devices.watch("c"), devices.device("a", "k", retain=retain), devices["b"].join()
    devices.run()
    if not linked:  # node b cannot ask node c then, and waits only until that node has applied the entry
        devices["b"].local_node.unlinked.add("c")
    says(first, "last")
    first.client_leaves()
    devices["a"].tick()
    devices.commit()
    outcome = devices.take(second, "k")
    for _ in range(3):
        devices.commit()
        devices.hear("b")
    assert (outcome, texts(watcher)) == ([] if linked else [None], [])  # node c still lacks "last"
    if not linked:
        says(second, "online")
        devices.carry("b", "c")
    devices.run()
    if linked:
        says(second, "online")
        devices.run()
    assert (outcome, texts(watcher)) == ([None], ["last", "offline", "online"])


def test_the_holders_last_retained_event_cannot_overwrite_that_of_its_successor(devices: Devices) -> None:
    devices.watch("c")
    first, second = devices.device("a", "k"), devices["a"].join()
    says(first, "plain")
    says(first, "old", retain=True)  # it waits for node c to confirm the plain event
    devices["a"].local_node.unlinked.add("c")
    devices["a"].router.session_keys.take(session_of(second), "k", lambda _: says(second, "new", retain=True))
    devices.hold("c")
    devices.run(0.5)
    devices.held.clear()
    devices.run()
    assert was_replaced(first) and devices.retained() == ["new"]


@pytest.mark.parametrize("end", ["stored", "timeout", "no lease"])
def test_a_node_confirms_once_when_the_wait_for_an_ended_sessions_events_ends(devices: Devices, end: str) -> None:
    node, answers = devices["a"], []
    peer = node.join()
    devices.run()
    says(peer, "old", retain=True)
    devices.hear("a")
    proposal = node.ledger.forget()
    peer.client_handler.dismiss(LOST)
    node.router.session_keys._asked(0, lambda: answers.append(node.clock.now()))
    devices.run(Limits().order_wait_s - 0.2)
    assert not answers
    if end == "stored":
        node.ledger.queue.append(proposal)
    node.ledger.serve(end != "no lease")
    devices.run(0.3 if end == "timeout" else 0.1)
    assert len(answers) == 1
    devices.run(1)
    assert len(answers) == 1


def test_a_key_follows_a_session_that_migrates() -> None:
    devices = Devices(resumption=RULES)
    peer = devices["a"].join(resumable=True)
    assert devices.ask(peer, SESSION_CLAIM, "k") == []
    moved = devices["b"].join(resume_session=peer.session, resume_token=token_of(peer), after=peer._request)
    devices.run(0.5)
    holder = devices["c"].router.session_keys.holder("realm1", "k")
    assert holder is not None and (holder.id, holder.owner.name) == (peer.session, "b")
    assert devices.ask(devices["c"].join(), SESSION_CLAIM, "k") == []
    assert was_replaced(moved)


@pytest.mark.slow
def test_many_requests_share_entries_and_queries(devices: Devices) -> None:
    count, watcher = 1200, devices.watch("c")
    for node in "ab":
        entries, queries = len(devices.log.entries), devices[node].counters["gathers"]
        peers = [devices[node].join() for _ in range(count)]
        outcomes = [
            devices.take(peer, f"k{n}", testament=will(devices, peer, topic=f"dev.{n}")) for n, peer in enumerate(peers)
        ]
        devices.run(0.5)
        assert outcomes == [[None]] * count
        assert len(devices.log.entries) - entries < 20 and devices[node].counters["gathers"] - queries < 20
    assert len(texts(watcher)) == count


def test_a_bug_in_one_answer_does_not_stop_later_requests(devices: Devices) -> None:
    devices["a"].router.session_keys.take(session_of(devices["a"].join()), "k", lambda _: 1 / 0)
    with pytest.raises(ZeroDivisionError):
        devices.run()
    outcomes = devices.take(devices["a"].join(), "other")
    devices.run()
    assert outcomes == [None]
