"""A trace context follows W3C Trace Context and W3C Baggage, and no input is an error."""

from __future__ import annotations

import json
import random

import pytest

from wampha.limits import KIB, Limits
from wampha.messages.trace_context import fields_of, options_of, room_beside, trace_id_of

TRACE = "4bf92f3577b34da6a3ce929d0e0e4736"
PARENT = f"00-{TRACE}-00f067aa0ba902b7-01"
ROOM = 64 * KIB


def passed(name, value):
    """Return what remains of one field, which must be the same in both directions."""
    fields = {"traceparent": PARENT, name: value}
    found = fields_of({f"_{name}": value for name, value in fields.items()}).get(name)
    assert options_of(fields.items(), ROOM).get(f"_{name}") == found
    return found


@pytest.mark.parametrize("value", [PARENT, PARENT[:-2] + "ff", "cc" + PARENT[2:], "cc" + PARENT[2:] + "-later-fields"])
def test_a_valid_parent_passes_unchanged(value):
    assert passed("traceparent", value) == passed("traceparent", f" {value}\t") == value
    assert trace_id_of({"_traceparent": value}) == TRACE


@pytest.mark.parametrize(
    "value",
    [
        *("", PARENT[:-1], PARENT + "1", PARENT + "-more", PARENT.upper(), "ff" + PARENT[2:]),
        *(PARENT.replace(TRACE, 32 * "0"), PARENT.replace("00f067aa0ba902b7", 16 * "0"), PARENT.replace("4", "٤")),
        *(PARENT + "\n", PARENT + "\r\nX-Admin: 1", "cc" + PARENT[2:] + "-a\nb", "cc" + PARENT[2:] + 500 * "-"),
    ],
)
@pytest.mark.limit("_PARENT_MAX")
def test_an_invalid_parent_takes_the_state_with_it_but_not_the_baggage(value):
    options = {"_traceparent": value, "_tracestate": "a=1", "_baggage": "b=2"}
    assert fields_of(options) == {"baggage": "b=2"}
    assert trace_id_of(options) == ""


@pytest.mark.parametrize("value", [None, 1, [PARENT], PARENT.encode(), {"a": 1}])
def test_an_option_of_another_type_is_ignored(value):
    assert fields_of(dict.fromkeys(("_traceparent", "_tracestate", "_baggage"), value)) == {}


def test_names_have_any_case_and_repeated_lists_are_combined():
    fields = [("TraceParent", PARENT), ("tracestate", "a=1"), ("TRACESTATE", ""), ("tracestate", "b=2"), ("x", "y")]
    assert options_of(fields, ROOM) == {"_traceparent": PARENT, "_tracestate": "a=1,b=2"}
    assert options_of([*fields, ("traceparent", PARENT)], ROOM) == {}


@pytest.mark.limit("_STATE_MAX")
@pytest.mark.limit("_STATE_MEMBERS_MAX")
def test_a_state_is_shortened_by_whole_members_and_loses_long_ones_first():
    short = [f"k{number}={20 * 'v'}" for number in range(40)]
    assert passed("tracestate", " t@v=a b ,, 1x/*= c\t") == "t@v=a b,1x/*= c"
    assert passed("tracestate", ",".join([f"long={200 * 'v'}", *short[:15]])) == ",".join(short[:15])
    assert passed("tracestate", ",".join(short)) == ",".join(short[:20])
    assert passed("tracestate", ",".join(f"k{number}=1" for number in range(40))).count("=") == 32


@pytest.mark.parametrize(
    "value", ["a=1,B=2", "a=1,b", "a=", "a=1=2", "a=1\r\nb=2", "a=é", pytest.param("a=1" + 70_000 * ",", id="huge")]
)
@pytest.mark.limit("_INPUT_MAX")
def test_a_malformed_or_huge_state_is_omitted(value):
    assert passed("tracestate", value) is None


def test_baggage_loses_only_its_bad_members():
    given = 'a=1;p;q=r, b =\t%20x==,c=,bad,d="x",e=1\r\nX: y,é=1,f=a b'
    assert passed("baggage", given) == "a=1;p;q=r,b = %20x==,c="


@pytest.mark.limit("_BAGGAGE_MAX")
@pytest.mark.limit("_BAGGAGE_MEMBERS_MAX")
def test_baggage_keeps_the_size_that_the_standard_demands():
    full = "a=" + 8190 * "x"
    assert passed("baggage", full) == passed("baggage", full + ",b=1") == full
    assert passed("baggage", full + "x,b=1") == "b=1"
    assert passed("baggage", ",".join(200 * ["a=1"])) == ",".join(180 * ["a=1"])


def test_a_context_shrinks_to_the_room_below_the_next_limit():
    fields, limits = [("baggage", "b=" + 100 * "x"), ("tracestate", 'a="\\'), ("traceparent", PARENT)], Limits()
    for room in range(250):
        assert len(json.dumps(options_of(fields, room), separators=(",", ":"))) <= room + 2
    assert [len(options_of(fields, room)) for room in (50, 80, 150, 250)] == [0, 1, 2, 3]
    for each, size_max in ((limits, 2 << 20), (limits, 15 << 20), (Limits(kept_event_bytes_max=65536), 65536)):
        assert room_beside(100, each) > 9 * KIB > 0 > room_beside(size_max - 400, each)
        assert room_beside(size_max + 1, each) > 9 * KIB


def test_any_text_gives_printable_ascii_that_passes_again_unchanged():
    draw, survivors = random.Random(1), 0
    pieces = [*'ab1=,; \t\r\n\0"\\%@é\ud800\x7f', "k=v", ",k=v", PARENT]
    for _ in range(2000):
        texts = ["".join(draw.choices(pieces, k=draw.randrange(6))) for _ in range(3)]
        options = dict(zip(("_traceparent", "_tracestate", "_baggage"), texts, strict=True))
        fields = fields_of(options | ({"_traceparent": PARENT} if draw.random() < 0.5 else {}))
        assert all(value.isascii() and value.isprintable() for value in fields.values())
        assert fields_of(options_of(fields.items(), ROOM)) == fields
        survivors += len(fields) > 1
    assert survivors > 20
