"""A payload that the router cannot carry causes an ERROR for the waiting client, and all sessions stay open."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.core import EVERYTHING, Cluster, Node, Peer, RecorderClient, auth_for, refusal
from wampha.errors import InvalidArgument
from wampha.messages.model import (
    Abort,
    Call,
    Cancel,
    Error,
    Interrupt,
    InvalidPayload,
    Publish,
    Published,
    Result,
    Yield,
)
from wampha.messages.payload import NOTHING, Payload

WHY = InvalidArgument("The payload cannot be forwarded: it is odd.")
PUBLISH, CALL = 16, 48


def send(peer: Peer, message: Any) -> None:
    peer.receive(InvalidPayload(message, WHY))


def can_publish(peer: Peer) -> bool:
    """Return True if the session can still publish."""
    request = peer.publish("a.topic", acknowledge=True)
    answer = peer.take()[-1]
    return isinstance(answer, Published) and answer.request == request


def test_an_acknowledged_publication_gets_an_error_and_is_logged(node: Node) -> None:
    publisher, subscriber = node.join(), node.join()
    subscriber.subscribed("a.topic")
    send(publisher, Publish(7, {"acknowledge": True}, "a.topic", NOTHING))
    assert refusal(publisher.one(), PUBLISH, 7) == WHY.uri
    assert subscriber.take() == []
    assert can_publish(publisher)
    kind, fields = node.audit[-1]
    assert (kind, fields["session"], fields["topic"]) == ("payload_refused", publisher.session, "a.topic")
    assert fields["why"] == str(WHY)


def test_an_unacknowledged_publication_is_logged_and_counted(node: Node) -> None:
    publisher = node.join()
    send(publisher, Publish(7, {}, "a.topic", NOTHING))
    assert publisher.take() == []
    assert can_publish(publisher)
    assert [kind for kind, _ in node.audit].count("payload_refused") == 1
    assert node.counters["publishes_refused_silently"] == 1


def test_a_call_is_refused_and_reaches_no_callee(node: Node) -> None:
    callee, caller = node.join(), node.join()
    callee.registered("p")
    send(caller, Call(7, {}, "p", NOTHING))
    assert refusal(caller.one(), CALL, 7) == WHY.uri
    assert callee.take() == []
    assert can_publish(caller)


def test_a_cancel_with_a_wrong_option_cancels_in_the_default_mode(node: Node) -> None:
    callee, caller = node.join(features=EVERYTHING), node.join(features=EVERYTHING)
    callee.registered("p")
    request = caller.call("p")
    callee.take()
    send(caller, Cancel(request, {}))
    assert refusal(caller.one(), CALL, request) == "wamp.error.canceled"
    assert callee.one().options["mode"] == "killnowait"


def test_later_parts_of_a_refused_call_start_no_new_call(node: Node) -> None:
    callee, caller = node.join(features=EVERYTHING), node.join(features=EVERYTHING)
    callee.registered("p")
    send(caller, Call(7, {"progress": True}, "p", NOTHING))
    assert refusal(caller.one(), CALL, 7) == WHY.uri
    caller.call_on(7, "p", progress=True)
    caller.call_on(7, "p")
    assert caller.take() == callee.take() == []


@pytest.mark.parametrize("home", ["a", "b"])
def test_a_callee_keeps_its_procedures_after_such_an_answer(cluster: Cluster, home: str) -> None:
    caller, callee = cluster["a"].join(), cluster[home].join()
    callee.register("p")
    cluster.settle()
    callee.take()
    for answer in (lambda invocation: Yield(invocation, {}, NOTHING), lambda i: Error(68, i, {}, "an.error", NOTHING)):
        request = caller.call("p")
        cluster.settle()
        send(callee, answer(callee.one().request))
        cluster.settle()
        error = caller.one()
        assert refusal(error, CALL, request) == (WHY.uri if isinstance(answer(1), Yield) else "an.error")
        assert error.payload.args() == [str(WHY)]
    request = caller.call("p")
    cluster.settle()
    callee.result(callee.one().request, Payload.of([1]))
    cluster.settle()
    assert caller.one() == Result(request, {}, Payload.of([1]))


def test_such_a_progressive_result_ends_the_call_and_interrupts_the_callee(node: Node) -> None:
    callee, caller = node.join(features=EVERYTHING), node.join(features=EVERYTHING)
    callee.registered("p")
    request = caller.call("p", receive_progress=True)
    invocation = callee.one().request
    send(callee, Yield(invocation, {"progress": True}, NOTHING))
    assert refusal(caller.one(), CALL, request) == WHY.uri
    assert isinstance(callee.one(), Interrupt)
    callee.result(invocation, progress=True)
    callee.result(invocation)
    assert caller.take() == []
    assert can_publish(callee)


def test_such_a_part_ends_its_call(node: Node) -> None:
    callee, caller = node.join(features=EVERYTHING), node.join(features=EVERYTHING)
    callee.registered("p")
    request = caller.call("p", progress=True)
    callee.take()
    send(caller, Call(request, {"progress": True}, "p", NOTHING))
    assert refusal(caller.one(), CALL, request) == WHY.uri
    assert isinstance(callee.one(), Interrupt)
    send(caller, Call(request, {}, "p", NOTHING))
    assert caller.take() == []
    assert can_publish(caller)


def test_a_duplicate_request_id_is_still_a_violation(node: Node) -> None:
    callee, caller = node.join(), node.join()
    callee.registered("p")
    request = caller.call("p")
    send(caller, Call(request, {}, "p", NOTHING))
    assert isinstance(caller.take()[-1], Abort)


def test_before_the_session_is_open_it_is_a_violation_that_names_the_message(node: Node) -> None:
    client = RecorderClient()
    node.router.connected(client, auth_for("user")).receive(InvalidPayload(Publish(7, {}, "a.topic", NOTHING), WHY))
    assert client.take()[0].details["message"] == "Received PUBLISH before the session was opened."
