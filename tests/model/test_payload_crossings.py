"""Model test of payloads: whatever a client sends, clients of every family get the same values."""

from __future__ import annotations

import datetime
import json
from typing import Any

import cbor2
import msgpack
import pytest
from autobahn.wamp import serializer as autobahn_serializer
from hypothesis import assume, given, settings
from hypothesis import strategies as st

from tests.support.wire import FAMILIES, Wire
from tests.unit.routing.meta.ordered import RESUME, Place
from wampha.messages.model import NO_OPTIONS, Event, InvalidPayload, Invocation, Result
from wampha.messages.payload import Family, Payload

# In JSON, a leading NUL marks binary data. Such text can be neither sent nor delivered as JSON.
TEXT = st.text(max_size=8).filter(lambda text: not text.startswith("\0"))
VALUES = st.recursive(
    st.none()
    | st.booleans()
    | st.integers(-(2**63), 2**64 - 1)
    | st.floats(allow_nan=False, allow_infinity=False)
    | TEXT
    | st.binary(max_size=8),
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(TEXT, inner, max_size=4),
    max_leaves=20,
)
ANY_FAMILY = st.sampled_from(FAMILIES)
KWARGS = st.dictionaries(TEXT, VALUES, max_size=4)

# Use Autobahn's serializers, so that encoding matches real clients, including binary data in JSON.
CLIENTS = {
    Family.JSON: autobahn_serializer.JsonObjectSerializer(),
    Family.MSGPACK: autobahn_serializer.MsgPackObjectSerializer(),
    Family.CBOR: autobahn_serializer.CBORObjectSerializer(),
}
WIRE = Wire()


def same(left: Any, right: Any) -> bool:
    """Return True if value and type are equal: 1, 1.0 and True all differ."""
    if type(left) is not type(right):
        return False
    if isinstance(left, list):
        return len(left) == len(right) and all(map(same, left, right))
    if isinstance(left, dict):
        return left.keys() == right.keys() and all(same(left[key], right[key]) for key in left)
    return bool(left == right)


@settings(max_examples=300, deadline=None)
@given(source=ANY_FAMILY, args=st.lists(VALUES, max_size=4), kwargs=KWARGS)
def test_every_family_gets_what_was_published(source: Family, args: list[Any], kwargs: dict[str, Any]) -> None:
    sent = [args, kwargs] if kwargs else [args]
    payload = WIRE[source].parse(CLIENTS[source].serialize([16, 1, {}, "a.topic", *sent])).payload
    assert same([payload.args(), payload.kwargs()], [args, kwargs])
    for target in FAMILIES:
        [seen] = CLIENTS[target].unserialize(WIRE[target].encode(Event(1, 2, NO_OPTIONS, payload)))
        assert same(seen, [36, 1, 2, {}, *sent])


@settings(max_examples=300, deadline=None)
@given(first=ANY_FAMILY, second=ANY_FAMILY, args=st.lists(VALUES, max_size=4))
def test_a_value_survives_a_call_there_and_back(first: Family, second: Family, args: list[Any]) -> None:
    call = WIRE[first].parse(CLIENTS[first].serialize([48, 1, {}, "a.echo", args]))
    [invocation] = CLIENTS[second].unserialize(WIRE[second].encode(Invocation(5, 6, NO_OPTIONS, call.payload)))
    answer = WIRE[second].parse(CLIENTS[second].serialize([70, 5, {}, invocation[4]]))
    [result] = CLIENTS[first].unserialize(WIRE[first].encode(Result(1, NO_OPTIONS, answer.payload)))
    assert same(result[3], args)


# ---- values that only some families can encode

SCALARS = st.none() | st.booleans() | st.floats() | st.binary(max_size=8)
DATES = st.datetimes(timezones=st.just(datetime.UTC))
# lone surrogates, which JavaScript and Python allow
HALVES = st.text(st.characters(categories=("Cs", "L")), max_size=8)
OF_CBOR = (
    SCALARS
    | st.text(max_size=8)
    | st.integers(-(2**200), 2**200)
    | DATES
    | st.dates()
    | st.decimals(allow_nan=False, places=3)
    | st.fractions()
    | st.uuids()
    | st.ip_addresses()
    | st.just(cbor2.undefined)
    | st.integers(0, 19).map(cbor2.CBORSimpleValue)
    | st.builds(cbor2.CBORTag, st.integers(1100, 2000), st.integers())
)
OF_MSGPACK = (
    SCALARS
    | st.text(max_size=8)
    | st.integers(-(2**63), 2**64 - 1)
    | st.builds(msgpack.ExtType, st.integers(0, 127), st.binary(max_size=20))
    | st.builds(msgpack.Timestamp, st.integers(-(2**40), 2**40), st.integers(0, 10**9 - 1))
)
OF_JSON = st.none() | st.booleans() | st.floats() | st.integers(-(2**200), 2**200) | HALVES | st.text(max_size=8)


def nested(scalars: st.SearchStrategy[Any], keys: st.SearchStrategy[Any], sets: bool = False) -> Any:
    """Return a strategy for nested lists, maps and sets of these values."""
    return st.recursive(
        scalars,
        lambda inner: (
            st.lists(inner, max_size=4)
            | st.dictionaries(keys, inner, max_size=4)
            | (st.frozensets(keys, max_size=4) if sets else st.nothing())
        ),
        max_leaves=12,
    )


RICH = {
    Family.JSON: nested(OF_JSON, HALVES),
    Family.MSGPACK: nested(OF_MSGPACK, OF_MSGPACK | st.tuples(OF_MSGPACK, OF_MSGPACK)),
    Family.CBOR: nested(OF_CBOR, OF_CBOR | st.tuples(OF_CBOR, OF_CBOR), sets=True),
}


def written(family: Family, message: list[Any]) -> bytes:
    """Encode as client libraries do. JSON libraries write escapes."""
    return json.dumps(message).encode() if family is Family.JSON else bytes(CLIENTS[family].serialize(message))


@settings(max_examples=500, deadline=None)
@given(data=st.data(), source=ANY_FAMILY)
def test_any_value_reaches_every_client_or_is_refused_for_its_request(data: st.DataObject, source: Family) -> None:
    args = data.draw(st.lists(RICH[source], max_size=3))
    message = WIRE[source].parse(written(source, [48, 7, {}, "a.procedure", args]))
    if isinstance(message, InvalidPayload):
        sentence = str(message.error)
        assert "two keys that are equal" in sentence or "begins with NUL" in sentence
        return
    for target in FAMILIES:
        [seen] = CLIENTS[target].unserialize(WIRE[target].encode(Invocation(5, 6, NO_OPTIONS, message.payload)))
        assert len(seen[4]) == len(args)
        if target is source is Family.CBOR:
            # Compare in canonical order, because the position of NaN in a set depends on its address.
            assert cbor2.dumps(seen[4], canonical=True) == cbor2.dumps(cbor2.loads(cbor2.dumps(args)), canonical=True)


@settings(max_examples=300, deadline=None)
@given(
    family=ANY_FAMILY,
    args=st.lists(VALUES, max_size=4),
    options=st.dictionaries(TEXT.map("_{}".format), VALUES, max_size=3),
)
def test_the_same_family_gets_the_same_bytes(family: Family, args: list[Any], options: dict[str, Any]) -> None:
    data = CLIENTS[family].serialize([16, 1, options, "a.topic", args])
    payload = WIRE[family].parse(data).payload
    end = b"]" if family is Family.JSON else b""
    assert data.endswith(payload.data + end)
    assert WIRE[family].encode(Event(1, 2, NO_OPTIONS, payload)).endswith(payload.data + end)


# ---- stored events


def live_and_stored(payload: Payload, target: Family) -> dict[str, Any]:
    """Publish an event. Return the args and kwargs that a client with the format `target` decodes, by their way."""
    place = Place()
    subscription = place.subscribed()
    start = place.ask(RESUME, subscription)

    def received() -> list[Any]:
        place.run()
        [seen] = CLIENTS[target].unserialize(WIRE[target].encode(place.client.take()[-1]))
        return list(seen)

    def answer_to(procedure: str, *args: Any) -> Any:
        place.client.call(procedure, Payload(target, 1, Payload.of(args).data_in(target)))
        return received()[3][0]

    place.publisher.publish("doc.1", payload, retain=True)
    ways = {"live": received()[4:]}
    listed = answer_to("wamp.subscription.get_events", subscription)
    [resumed] = answer_to(RESUME, subscription, start["position"], start["epoch"])["events"]
    for way, event in (("listed", listed), ("resumed", resumed)):
        ways[way] = [event[part] for part in ("args", "kwargs") if part in event]
    place.client.subscribe("doc.", match="prefix", get_retained=True)
    ways["retained"] = received()[4:]
    return ways


def comparable(value: Any) -> Any:
    """Return a form that shows all types, in which NaN equals itself, and a lone surrogate is U+FFFD."""
    if isinstance(value, str):
        return value.encode("utf-16", "surrogatepass").decode("utf-16", "replace")
    if isinstance(value, list | tuple):
        return [comparable(each) for each in value]
    if isinstance(value, dict):
        return {repr(comparable(key)): comparable(each) for key, each in value.items()}
    if isinstance(value, set | frozenset):
        return ("set", sorted(repr(comparable(each)) for each in value))
    return (type(value).__name__, repr(value))


@pytest.mark.parametrize("source", FAMILIES)
@pytest.mark.parametrize("target", FAMILIES)
@settings(max_examples=30, deadline=None)
@given(data=st.data())
def test_a_stored_event_has_the_values_of_the_live_one(source: Family, target: Family, data: st.DataObject) -> None:
    args = data.draw(st.lists(RICH[source], min_size=1, max_size=3))
    kwargs = data.draw(st.lists(st.fixed_dictionaries({"key": RICH[source]}), max_size=1))
    message = WIRE[source].parse(written(source, [16, 1, {}, "doc.1", args, *kwargs]))
    assume(not isinstance(message, InvalidPayload))
    ways = live_and_stored(message.payload, target)
    assert len(ways["live"][0]) == len(args)
    assert comparable(ways) == comparable(dict.fromkeys(ways, ways["live"]))


@pytest.mark.parametrize("target", FAMILIES)
@pytest.mark.parametrize("kwargs", [[], [{"k": "\udc00"}]])
def test_a_stored_event_keeps_a_large_integer_beside_a_lone_surrogate(target: Family, kwargs: list[Any]) -> None:
    message = WIRE[Family.JSON].parse(written(Family.JSON, [16, 1, {}, "doc.1", [10**20, "a\ud800"], *kwargs]))
    number = str(10**20) if target is Family.MSGPACK else 10**20
    for way, elements in live_and_stored(message.payload, target).items():
        assert comparable(elements) == comparable([[number, "a\ufffd"], *kwargs]), way
