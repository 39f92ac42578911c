"""Bad options fail their request, and their session continues."""

from __future__ import annotations

import json

import cbor2
import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.support.core import EVERYTHING, Node
from tests.support.disruptions import disruption_counts
from tests.support.wire import ENCODE, FAMILIES, Wire
from wampha.errors import ProtocolViolation
from wampha.limits import Limits
from wampha.messages.bare_requests import bare_request
from wampha.messages.model import Published
from wampha.messages.options import RECEIVER_LISTS
from wampha.messages.payload import Family

WIRE = Wire(limits=Limits(options_bytes_max=4096, message_elements_max=1000, nesting_depth_max=10))
LONG = {"_key": "k" * 5000}
BAD = {
    "options_bytes_max": LONG,
    "deeper than 10": {"_key": json.loads("[" * 20 + "]" * 20)},
    "more than 1000 lists": {"_key": [0] * 1500},
}
INVALID = "wamp.error.invalid_argument"
MISSPELT = ("eligible_authids", "eligibleAuthid", "Eligible", "excluded", "excludeMe", "exclude_me_too")
SLIPS = [*({name: ["ann"]} for name in MISSPELT), *({name: None} for name in sorted(RECEIVER_LISTS))]


def serve(node):
    callee = node.join(features=EVERYTHING)
    callee.register("work")
    callee.take()
    return callee


@pytest.mark.parametrize("family", FAMILIES)
@pytest.mark.parametrize("cause", BAD)
@pytest.mark.parametrize(("code", "payload"), [(16, []), (16, [[1]]), (32, []), (48, [[1]])])
def test_only_the_request_fails(family, cause, code, payload):
    peer = Node().join()
    request = peer.request()
    peer.receive(WIRE.parse(family, [code, request, {**BAD[cause], "acknowledge": True}, "a.b", *payload]))
    error = peer.one()
    assert (error.request_type, error.request, error.error) == (code, request, INVALID)
    assert cause in error.payload.args()[0]
    peer.publish("a.b", acknowledge=True)
    assert isinstance(peer.one(), Published)


@pytest.mark.parametrize("family", FAMILIES)
@pytest.mark.parametrize("options", [*BAD.values(), {**LONG, "acknowledge": False}], ids=range(4))
def test_an_unacknowledged_publication_is_dropped_without_an_answer(family, options):
    node = Node()
    peer = node.join()
    peer.subscribe("a.b")
    peer.take()
    peer.receive(WIRE.parse(family, [16, peer.request(), {**options, "exclude_me": False}, "a.b", [1]]))
    assert disruption_counts(node.counters) == {"requests_refused": 1}
    peer.publish("a.b", acknowledge=True)
    assert isinstance(peer.one(), Published)


@pytest.mark.parametrize("family", FAMILIES)
@pytest.mark.parametrize("slip", SLIPS, ids=str)
def test_a_misspelt_or_null_receiver_list_fails_the_publication(family, slip):
    node = Node()
    subscriber = node.join()
    subscriber.subscribed("a.b")
    publisher = node.join()
    publisher.receive(WIRE.parse(family, [16, publisher.request(), slip, "a.b", [1]]))
    assert not subscriber.take() and not publisher.take()
    assert disruption_counts(node.counters) == {"requests_refused": 1}
    publisher.receive(WIRE.parse(family, [16, publisher.request(), {**slip, "acknowledge": True}, "a.b", [1]]))
    error = publisher.one()
    assert error.error == INVALID and next(iter(slip)) in error.payload.args()[0]
    assert not subscriber.take()


def test_an_undefined_receiver_list_fails_the_publication():
    refusal = WIRE[Family.CBOR].parse(cbor2.dumps([16, 7, {"eligible_authid": cbor2.undefined}, "a.b"]))
    assert refusal.error.uri == INVALID


def test_other_options_may_be_null_or_unknown():
    options = {"exclude_me": None, "retain": None, "_eligible": 1, "x_exclude": 2}
    assert WIRE.parse(Family.JSON, [16, 7, options, "a.b"]).options == {"_eligible": 1, "x_exclude": 2}


def test_a_key_that_is_invalid_binary_fails_only_its_request():
    refusal = WIRE[Family.JSON].parse(rb'[ 16, 7, {"transaction_hash": "\u0000?", "acknowledge" : true}, "a", [1]]')
    assert (refusal.message.request, refusal.error.uri) == (7, INVALID)


@pytest.mark.parametrize("family", FAMILIES)
@pytest.mark.parametrize("answer", [[70, 1, LONG], [8, 68, 1, LONG, "app.error"]], ids=["result", "error"])
def test_a_callees_bad_options_fail_its_call(family, answer):
    node = Node()
    callee = serve(node)
    caller = node.join()
    caller.call("work")
    callee.receive(WIRE.parse(family, answer))
    assert caller.one().error == INVALID
    assert callee.client_handler.established


@pytest.mark.parametrize("family", FAMILIES)
def test_the_rest_of_a_refused_upload_starts_no_call(family):
    node = Node()
    callee = serve(node)
    caller = node.join(features=EVERYTHING)
    request = caller.request()
    caller.receive(WIRE.parse(family, [48, request, {**LONG, "progress": True}, "work", [1]]))
    caller.call_on(request, "work")
    assert caller.one().error == INVALID
    assert callee.take() == []


@pytest.mark.parametrize("family", FAMILIES)
@pytest.mark.parametrize(
    "message",
    [
        [64, 7, LONG, "a"],
        [48, 2**53 + 1, BAD["more than 1000 lists"], "a"],
        [48, "7", BAD["more than 1000 lists"], "a"],
        [8, 48, 7, BAD["more than 1000 lists"], "a"],
    ],
)
def test_other_messages_end_the_session(family, message):
    with pytest.raises(ProtocolViolation):
        WIRE.parse(family, message)


@given(st.sampled_from(FAMILIES), st.integers(0, 2**53), st.integers(0, 25))
def test_a_cut_message_never_names_another_request(family, request_id, length):
    data = ENCODE[family]([70, request_id, {}, ["result"]])
    found = bare_request(family, data[:length])
    assert found is None or found.request == request_id
    assert bare_request(family, data).request == request_id
