"""The rules that compare code with the record, and the record with its earlier versions."""

from __future__ import annotations

from typing import Final

import pytest

from tests.released import record

FIRST: Final = """
== first ==

command wampha pub
command wampha sub
    --count: integer[1..] = 1
    --url: string = null
"""
SECOND: Final = """
== second ==

command wampha pub
    --count: integer[1..] = 2
"""
EXCEPTION: Final = "    ! --count: a reason\n"


def is_break(released: str, current: str, heading: str = "config") -> bool:
    return bool(record.breaks([record.Release("old", {(heading, "key"): released}, {})], {(heading, "key"): current}))


@pytest.mark.parametrize(
    ("narrow", "wide"),
    [
        ("integer[1..10]", "integer[0..10]"),
        ("integer[1..10]", "integer[1..]"),
        ("integer[1..10]", "number[0.5..10]"),
        ("number[>0..1e+16]", "number[0..1e+16]"),
        ("string[..40]", "string"),
        ("string", "string | null"),
        ('"a" | "b"', '"b" | "c" | "a"'),
        ('"a"', "string"),
        ("object(name role)", "object(name)"),
        ("command(--config)", "command"),
        ("string = null", "string | repeated = null"),
        ("array", "any"),
        ("integer", "integer = 5"),
    ],
)
def test_a_type_may_widen_but_not_narrow(narrow: str, wide: str) -> None:
    assert not is_break(narrow, wide)
    assert is_break(wide, narrow)


def test_a_default_or_fixed_value_may_not_change() -> None:
    assert is_break("integer = 5", "integer = 6")
    assert is_break('"4"', '"1"', "exit status")


def test_only_the_misstated_default_may_become_null() -> None:
    key = ("config node.drain", "answer_s")
    releases = [record.Release("old", {key: "number = 2"}, {})]
    assert not record.breaks(releases, {key: "number | null = null"})
    assert record.breaks(releases, {key: "number = 3"})
    assert record.breaks(releases, {key: "string = null"})
    assert is_break("number = 2", "number | null = null", "config node.drain")


def test_a_json_key_keeps_its_type_but_may_be_null() -> None:
    assert is_break("number", "string", "json GET /status")
    assert not is_break("number", "", "json GET /status")
    assert not is_break("", "number", "json GET /status")


def test_additions_pass_and_removals_are_named() -> None:
    releases = record.parse(FIRST)
    surface = {**releases[0].entries, ("command wampha pub", "--new"): "flag = false"}
    assert not record.breaks(releases, surface)
    del surface["command wampha sub", "--url"]
    assert [*record.breaks(releases, surface).values()] == ["command wampha sub: --url is missing (release first)"]


def test_a_later_release_replaces_an_entry_only_with_an_exception() -> None:
    surface = {**record.parse(FIRST)[0].entries, **record.parse(SECOND)[0].entries}
    assert record.breaks(record.parse(FIRST + SECOND), surface)
    assert not record.breaks(record.parse(FIRST + SECOND + EXCEPTION), surface)
    assert record.breaks(record.parse(FIRST + SECOND + EXCEPTION), record.parse(FIRST)[0].entries)


def test_a_section_lists_only_what_is_new() -> None:
    (first,) = record.parse(FIRST)
    assert record.section("first", first.entries, []) == FIRST
    assert record.section("second", {**first.entries, **record.parse(SECOND)[0].entries}, [first]) == SECOND


def test_writing_and_reading_loses_no_entry() -> None:
    for release in record.parse(record.FILE.read_text()):
        assert record.parse(record.section(release.commit, release.entries, []))[0].entries == release.entries


@pytest.mark.parametrize(
    "edited",
    [
        FIRST,
        FIRST.replace("command wampha sub\n", "") + SECOND,
        FIRST.replace("= null", '= "ws://localhost"') + SECOND,
        FIRST + SECOND + EXCEPTION,
    ],
)
def test_the_record_may_only_grow(edited: str) -> None:
    assert not list(record.lost(record.parse(FIRST), record.parse(FIRST + SECOND)))
    assert list(record.lost(record.parse(FIRST + SECOND), record.parse(edited)))
