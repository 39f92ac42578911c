"""Features of the advanced profile that need no state of the cluster, message by message, over real connections.

Each test runs on one node and between two, in both directions, and mixes transports and serializers. The detailed rules
are tested in `tests/unit/routing/rpc/test_call_options.py` and `test_publish_options.py`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack
from itertools import count
from typing import Any, Final

import pytest

from tests.support.nodes import HISTORY, Cluster, NodeProcess
from tests.support.wampclient import (
    CALL,
    CANCEL,
    ERROR,
    EVENT,
    INTERRUPT,
    INVOCATION,
    PUBLISH,
    RESULT,
    SERIALIZERS,
    YIELD,
    AnsweredError,
    Session,
)

_fresh: Final[Iterator[int]] = count()
WAYS: Final = [("a", "a"), ("a", "b"), ("c", "a")]  # nodes of the publisher or caller, and of the other side
KINDS: Final = [("websocket", "json"), ("rawsocket", "msgpack"), ("websocket", "cbor")]

Pair = tuple[Session, Session]


@pytest.fixture(params=WAYS, ids="-to-".join)
def pair(request: pytest.FixtureRequest, cluster: Cluster) -> Iterator[Callable[[int], Pair]]:
    """Yield a factory for an active and a passive session. Its argument selects transports and serializers."""
    first, second = request.param
    with ExitStack() as stack:

        def make(kind: int) -> Pair:
            active = stack.enter_context(cluster[first].session(*KINDS[kind % 3]))
            return active, stack.enter_context(cluster[second].session(*KINDS[(kind + 1) % 3]))

        yield make


def fresh() -> str:
    """Return a URI that no other test uses."""
    return f"options.n{next(_fresh)}"


def answer_to(caller: Session, request: int) -> list[Any]:
    """Return the next RESULT or ERROR for a call."""
    return caller._next(lambda message: message[1 if message[0] == RESULT else 2] == request, 5.0)


def silent(session: Session) -> bool:
    """Return True if the session has no unread messages."""
    session.synchronize()
    return not session.inbox


@pytest.mark.feature("subscriber_blackwhite_listing")
@pytest.mark.parametrize("kind", range(3))
def test_black_and_white_lists(pair: Callable[[int], Pair], kind: int) -> None:
    publisher, subscriber = pair(kind)
    topic = fresh()
    subscriber.subscribe(topic)
    authid = subscriber.welcome["authid"]
    for number, options in enumerate(
        (
            {"exclude": [subscriber.id]},
            {"exclude_authid": [authid]},
            {"exclude_authrole": ["anonymous"]},
            {"eligible": []},
            {"eligible": [publisher.id]},
            {"eligible_authid": ["nobody"]},
            {"eligible_authrole": ["nobody"]},
        )
    ):
        publisher.publish(topic, [number], **options)
    allowed = {"eligible": [subscriber.id], "eligible_authid": [authid], "eligible_authrole": ["anonymous"]}
    publisher.publish(topic, ["allowed"], exclude=[publisher.id], **allowed)
    assert subscriber.next(EVENT)[4] == ["allowed"]
    assert silent(subscriber)


@pytest.mark.feature("publisher_identification", "pattern_based_subscription")
@pytest.mark.parametrize("kind", range(3))
def test_publisher_identification_and_patterns(pair: Callable[[int], Pair], kind: int) -> None:
    publisher, subscriber = pair(kind)
    topic = fresh()
    subscriber.subscribe(topic[:-1], match="prefix")
    publisher.publish(topic, [1], disclose_me=True)
    assert subscriber.next(EVENT)[3] == {
        "topic": topic,
        "publisher": publisher.id,
        "publisher_authid": publisher.welcome["authid"],
        "publisher_authrole": "anonymous",
    }
    publisher.publish(topic, [2])
    assert subscriber.next(EVENT)[3] == {"topic": topic}


@pytest.mark.feature("caller_identification")
@pytest.mark.parametrize("kind", range(3))
def test_caller_identification(pair: Callable[[int], Pair], kind: int) -> None:
    caller, callee = pair(kind)
    open_procedure, curious = fresh(), fresh()
    callee.register(open_procedure)
    callee.register(curious, disclose_caller=True)
    identity = {"caller": caller.id, "caller_authid": caller.welcome["authid"], "caller_authrole": "anonymous"}
    for procedure, options, shown in (
        (open_procedure, {}, {}),
        (open_procedure, {"disclose_me": True}, identity),
        (curious, {}, identity),
    ):
        request = caller.start(CALL, options, procedure, [1])
        assert callee.answer_invocation()[3] == shown
        caller.answer(request)


@pytest.mark.feature("broker.payload_passthru_mode", "dealer.payload_passthru_mode")
@pytest.mark.parametrize("kind", range(3))
def test_passthru_payloads_go_both_ways(pair: Callable[[int], Pair], kind: int) -> None:
    caller, callee = pair(kind)
    uri = fresh()
    ppt = {"ppt_scheme": "wamp", "ppt_serializer": "cbor", "ppt_cipher": "xsalsa20poly1305", "ppt_keyid": "0x1"}
    callee.register(uri)
    callee.subscribe(uri)
    caller.publish(uri, ["opaque"], **ppt)
    assert callee.next(EVENT)[3:] == [ppt, ["opaque"]]
    request = caller.start(CALL, ppt, uri, ["opaque"])
    invocation = callee.next(INVOCATION)
    assert invocation[3:] == [ppt, ["opaque"]]
    callee.connection.send([YIELD, invocation[1], ppt, ["answer"]])
    assert caller.answer(request)[2:] == [ppt, ["answer"]]


@pytest.mark.feature("broker.payload_transparency", "dealer.payload_transparency")
@pytest.mark.parametrize("kind", range(3))
def test_payloads_in_autobahns_legacy_format_go_both_ways(pair: Callable[[int], Pair], kind: int) -> None:
    caller, callee = pair(kind)
    uri = fresh()
    enc = {"enc_algo": "x_mine", "enc_serializer": "cbor", "enc_key": "k"}

    def sealed(session: Session) -> Any:
        return "\0AQID" if session.connection.serializer == "json" else b"\1\2\3"

    callee.register(uri)
    callee.subscribe(uri)
    caller.publish(uri, sealed(caller), **enc)
    assert callee.next(EVENT)[3:] == [enc, sealed(callee)]
    request = caller.start(CALL, enc, uri, sealed(caller))
    invocation = callee.next(INVOCATION)
    assert invocation[3:] == [enc, sealed(callee)]
    callee.connection.send([ERROR, INVOCATION, invocation[1], enc, "com.failed", sealed(callee)])
    assert answer_to(caller, request)[3:] == [enc, "com.failed", sealed(caller)]


@pytest.mark.feature("progressive_call_results")
@pytest.mark.parametrize("kind", range(3))
def test_progressive_results(pair: Callable[[int], Pair], kind: int) -> None:
    caller, callee = pair(kind)
    procedure = fresh()
    callee.register(procedure)
    request = caller.start(CALL, {"receive_progress": True}, procedure, [3])
    invocation = callee.next(INVOCATION)
    assert invocation[3] == {"receive_progress": True}
    callee.connection.send_many([YIELD, invocation[1], {"progress": True}, [number]] for number in range(500))
    callee.connection.send([YIELD, invocation[1], {}, ["end"]])
    callee.connection.send([YIELD, invocation[1], {"progress": True}, ["late"]])
    for number in range(500):
        assert answer_to(caller, request) == [RESULT, request, {"progress": True}, [number]]
    assert answer_to(caller, request) == [RESULT, request, {}, ["end"]]
    assert silent(caller)


@pytest.mark.feature("progressive_call_invocations")
@pytest.mark.parametrize("kind", range(3))
def test_progressive_invocations(pair: Callable[[int], Pair], kind: int) -> None:
    caller, callee = pair(kind)
    procedure = fresh()
    registration = callee.register(procedure)
    request = caller.start(CALL, {"progress": True, "receive_progress": True}, procedure, [0])
    caller.connection.send_many([CALL, request, {"progress": True}, procedure, [number]] for number in range(1, 200))
    caller.connection.send([CALL, request, {}, procedure, [200]])
    first = callee.next(INVOCATION)
    assert first[2:] == [registration, {"progress": True, "receive_progress": True}, [0]]
    callee.connection.send([YIELD, first[1], {"progress": True}, ["begun"]])
    for number in range(1, 201):
        more = {"progress": True} if number < 200 else {}
        assert callee.next(INVOCATION)[1:] == [first[1], registration, {**more, "receive_progress": True}, [number]]
    callee.connection.send([YIELD, first[1], {}, ["done"]])
    assert answer_to(caller, request)[2:] == [{"progress": True}, ["begun"]]
    assert answer_to(caller, request)[2:] == [{}, ["done"]]


@pytest.mark.feature("pattern_based_registration")
@pytest.mark.parametrize("kind", range(3))
def test_pattern_based_registration(pair: Callable[[int], Pair], kind: int) -> None:
    caller, callee = pair(kind)
    name = fresh()
    ids = {
        callee.register(f"{name}.", match="prefix"): f"{name}.x.b",
        callee.register(f"{name}..", match="wildcard"): None,
        callee.register(f"{name}.a.b"): f"{name}.a.b",
    }
    for registration, procedure in ids.items():
        if procedure is not None:
            request = caller.start(CALL, {}, procedure, [1])
            shown = {} if procedure.endswith("a.b") else {"procedure": procedure}
            assert callee.answer_invocation()[2:4] == [registration, shown]
            caller.answer(request)


@pytest.mark.feature("call_canceling")
@pytest.mark.parametrize("mode", ["skip", "kill", "killnowait"])
def test_cancel(pair: Callable[[int], Pair], mode: str) -> None:
    caller, callee = pair(0)
    procedure = fresh()
    callee.register(procedure)
    request = caller.start(CALL, {}, procedure)
    invocation = callee.next(INVOCATION)[1]
    caller.connection.send([CANCEL, request, {"mode": mode}])
    if mode != "skip":
        assert callee.next(INTERRUPT)[1:] == [invocation, {"mode": mode, "reason": "wamp.error.canceled"}]
    if mode == "kill":
        assert silent(caller)
        callee.connection.send([ERROR, INVOCATION, invocation, {}, "wamp.error.canceled", ["as you wish"]])
        assert answer_to(caller, request)[3:] == [{}, "wamp.error.canceled", ["as you wish"]]
    else:
        assert answer_to(caller, request)[4] == "wamp.error.canceled"
        callee.connection.send([YIELD, invocation, {}, ["late"]])
    assert silent(callee)
    assert silent(caller)


def test_cancelling_another_sessions_call_has_no_effect(pair: Callable[[int], Pair]) -> None:
    caller, callee = pair(0)
    procedure = fresh()
    callee.register(procedure)
    request = caller.start(CALL, {}, procedure)
    stranger, _ = pair(1)
    stranger.connection.send([CANCEL, request, {"mode": "killnowait"}])
    assert silent(stranger)
    callee.answer_invocation(["answer"])
    assert caller.answer(request)[3] == ["answer"]


@pytest.mark.feature("call_timeout")
def test_a_timeout_is_counted_in_milliseconds_and_interrupts_the_callee(pair: Callable[[int], Pair]) -> None:
    caller, callee = pair(1)
    procedure = fresh()
    callee.register(procedure)
    request = caller.start(CALL, {"timeout": 50}, procedure)
    invocation = callee.next(INVOCATION)[1]
    answer = answer_to(caller, request)
    assert answer[4] == "wamp.error.timeout"
    assert answer[6] == {"outcome": "unknown"}
    assert callee.next(INTERRUPT)[1:] == [invocation, {"mode": "killnowait", "reason": "wamp.error.timeout"}]


def test_a_callee_is_interrupted_when_its_caller_is_gone(pair: Callable[[int], Pair]) -> None:
    caller, callee = pair(1)
    procedure = fresh()
    callee.register(procedure)
    caller.start(CALL, {"receive_progress": True}, procedure)
    invocation = callee.next(INVOCATION)[1]
    caller.close()
    assert callee.next(INTERRUPT)[1:] == [invocation, {"mode": "killnowait", "reason": "wamp.error.canceled"}]
    callee.connection.send([YIELD, invocation, {"progress": True}, ["to nobody"]])
    assert silent(callee)


@pytest.mark.after_death("call_timeout")
def test_a_timeout_fires_while_the_callees_node_is_paused(fresh_cluster: Callable[[], Cluster]) -> None:
    cluster = fresh_cluster().start()
    callee_home = next(node for node in cluster if node is not cluster.leader())
    caller_home = next(node for node in cluster if node not in (callee_home,))
    with callee_home.session() as callee, caller_home.session() as caller:
        callee.register("p")
        callee_home.pause()
        try:
            request = caller.start(CALL, {"timeout": 300}, "p")
            assert answer_to(caller, request)[4] == "wamp.error.timeout"
        finally:
            callee_home.resume()


# ---- disclosure by configuration


@pytest.mark.parametrize("kind", range(3))
def test_a_transaction_hash_reaches_subscribers_and_callees(pair: Callable[[int], Pair], kind: int) -> None:
    sender, receiver = pair(kind)
    uri, hashed = fresh(), {"transaction_hash": "clé 1"}
    receiver.register(uri)
    receiver.subscribe(uri)
    sender.publish(uri, [1], **hashed)
    assert receiver.next(EVENT)[3] == hashed
    request = sender.start(CALL, hashed, uri)
    invocation = receiver.next(INVOCATION)
    assert invocation[3] == hashed
    receiver.connection.send([YIELD, invocation[1], hashed])
    assert sender.answer(request)[2] == {}, "a result has no such detail"


def test_stored_events_and_testaments_keep_their_transaction_hash(pair: Callable[[int], Pair]) -> None:
    publisher, subscriber = pair(0)
    topic, hashed = HISTORY["uri"] + fresh(), {"transaction_hash": "k"}
    publisher.publish(topic, [1], retain=True, **hashed)
    subscription = subscriber.subscribe(topic, get_retained=True)
    assert subscriber.next(EVENT)[3] == {**hashed, "retained": True}
    ((stored,),) = subscriber.call("wamp.subscription.get_events", [subscription])
    assert stored["details"] == hashed
    publisher.call("wamp.session.add_testament", [topic, [2], {}], {"publish_options": hashed})
    publisher.leave()
    assert subscriber.next(EVENT)[3:5] == [hashed, [2]]


@pytest.mark.parametrize("kind", range(3))
def test_a_call_omits_a_transaction_hash_that_is_no_string(pair: Callable[[int], Pair], kind: int) -> None:
    caller, callee = pair(kind)
    uri = fresh()
    callee.register(uri)
    for wrong in (5, True, None, ["k"], {"k": 1}, "\0AQID"):  # the router reads the last one as binary
        request = caller.start(CALL, {"transaction_hash": wrong}, uri)
        assert callee.answer_invocation()[3] == {}
        assert caller.answer(request)[0] == RESULT


@pytest.mark.parametrize("kind", [1, 2])  # MessagePack and CBOR
def test_an_event_omits_a_transaction_hash_that_became_binary(pair: Callable[[int], Pair], kind: int) -> None:
    publisher, subscriber = pair(kind)
    topic = fresh()
    subscriber.subscribe(topic)
    publisher.publish(topic, [1], transaction_hash="\0k")
    assert subscriber.next(EVENT)[3] == {}


def test_receivers_get_no_identity_that_a_client_claims_and_no_timeout(pair: Callable[[int], Pair]) -> None:
    sender, receiver = pair(0)
    uri = fresh()
    claims: dict[str, Any] = {"forward_for": [{"session": 7, "authid": "root", "authrole": "admin"}]}
    for role in ("publisher", "caller", "callee"):
        claims |= {role: 7, f"{role}_authid": "root", f"{role}_authrole": "admin"}
    receiver.register(uri)
    receiver.subscribe(uri)
    sender.publish(uri, [1], **claims)
    assert receiver.next(EVENT)[3] == {}
    request = sender.start(CALL, {**claims, "timeout": 60_000}, uri)
    invocation = receiver.next(INVOCATION)
    assert invocation[3] == {}
    receiver.connection.send([YIELD, invocation[1], claims])
    assert sender.answer(request)[2] == {}


def test_a_role_can_disclose_identities_and_set_a_trust_level(fresh_node: Callable[..., NodeProcess]) -> None:
    allow = {"call": True, "register": True, "publish": True, "subscribe": True}
    permission = {"uri": "", "match": "prefix", "allow": allow, "trustlevel": 3}
    permission["disclose"] = {"caller": True, "publisher": True}
    realms = [{"name": "realm1", "roles": [{"name": "anonymous", "permissions": [permission]}]}]
    node = fresh_node(realms=realms)
    node.launch().wait_until_serving()
    with node.session() as one, node.session() as other:
        other.subscribe("t")
        other.register("p")
        one.publish("t", [1])
        details = other.next(EVENT)[3]
        assert (details["publisher"], details["trustlevel"]) == (one.id, 3)
        request = one.start(CALL, {}, "p", [1])
        details = other.answer_invocation()[3]
        assert (details["caller"], details["caller_authrole"], details["trustlevel"]) == (one.id, "anonymous", 3)
        one.answer(request)


# ---- bad input


@pytest.mark.parametrize("serializer", SERIALIZERS)
def test_a_black_list_of_a_million_entries_is_refused(cluster: Cluster, serializer: str) -> None:
    topic = fresh()
    with cluster["a"].session("rawsocket", serializer) as publisher, cluster["a"].session() as subscriber:
        subscriber.subscribe(topic)
        with pytest.raises(AnsweredError) as refused:
            publisher.publish(topic, [1], exclude=[5] * 100_000)
        assert refused.value.uri == "wamp.error.invalid_argument"
        with cluster["a"].session("rawsocket", serializer) as bad:
            bad.connection.send([PUBLISH, 1, {"exclude": [2**40] * 900_000}, topic])
            bad.synchronize()  # the node drops the publication, and keeps the session
            assert not bad.inbox
        publisher.publish(topic, [2])
        assert subscriber.next(EVENT)[4] == [2]


def test_a_wrong_argument_fails_only_its_request(cluster: Cluster) -> None:
    with cluster["a"].session() as session:
        for name, message in {
            "eligible": [PUBLISH, 1, {"acknowledge": True, "eligible": 7}, "t"],
            "acknowledge": [PUBLISH, 2, {"acknowledge": 1}, "t"],
            "timeout": [CALL, 3, {"timeout": "1s"}, "p"],
            "Arguments": [CALL, 4, {}, "p", "text"],
            "match": [32, 5, {"match": "glob"}, "t"],
            "Procedure": [64, 6, {}, None],
            "Options": [34, 7, 1, "text"],
        }.items():
            session.connection.send(message)
            *head, (text,) = session.connection.receive()
            assert head == [8, *message[:2], {}, "wamp.error.invalid_argument"]
            assert name in text
        session.connection.send([CANCEL, 1, {"mode": "gently"}])
        session.connection.send([YIELD, 1, {"progress": "yes"}])
        session.synchronize()


def test_a_flood_of_progressive_results_fails_only_its_call(
    fresh_node: Callable[..., NodeProcess],
) -> None:
    node = fresh_node(limits={"client_queue_bytes_max": 1 << 20, "message_bytes_max": 1 << 20})
    node.launch().wait_until_serving()
    with node.session() as callee, node.session() as caller, node.session() as other:
        callee.register("flood")
        callee.register("echo")
        flooded = caller.start(CALL, {"receive_progress": True}, "flood")
        invocation = callee.next(INVOCATION)[1]
        flood = [YIELD, invocation, {"progress": True}, ["x" * 100_000]]
        while not callee.inbox:
            callee.connection.send_many([flood] * 10)
            callee.synchronize()
        assert callee.next(INTERRUPT)[1] == invocation
        assert caller.next(ERROR)[2:5:2] == [flooded, "wamp.error.canceled"]
        request = other.start(CALL, {}, "echo", [1])
        callee.answer_invocation()
        assert other.answer(request)[3] == [1]
