"""Nodes of two releases stay compatible: a wire format is unchanged, or its version has grown (decision 30)."""

from __future__ import annotations

from collections.abc import Callable
from difflib import unified_diff

import pytest

from tests.unit.wire import FILE, breaks, last_release, numbers, read, shapes, written

FIELDS = {"frame": ["tag 1", "name: str", "count: int"]}


def test_wire_formats_match_the_file() -> None:
    hint = "it has changed: read decision 30 in docs/development/decisions.md, then python -m tests.unit.wire --rewrite"
    changes = list(unified_diff(FILE.read_text().splitlines(), written(shapes()).splitlines(), lineterm=""))
    assert not changes, "\n".join([hint, *changes])


@pytest.mark.slow
def test_the_file_format_round_trips() -> None:
    assert read(written(shapes())) == (numbers(), shapes())


CHANGES: dict[str, Callable[[list[str]], object]] = {
    "a field is gone": lambda fields: fields.pop(),
    "a field is of another type": lambda fields: fields.__setitem__(2, "count: str"),
    "a field is inserted": lambda fields: fields.insert(1, "new: int, optional"),
    "a field is needed": lambda fields: fields.append("new: int"),
    "it has another tag": lambda fields: fields.__setitem__(0, "tag 2"),
    "it is gone": lambda fields: fields.clear(),
}


@pytest.mark.parametrize("group", ["links", "state"])
@pytest.mark.parametrize("change", CHANGES)
def test_a_change_that_breaks_older_nodes_is_noticed(change: str, group: str) -> None:
    fields = list(FIELDS["frame"])
    CHANGES[change](fields)
    assert breaks(group, FIELDS, {"frame": fields} if fields else {}) == ["frame"]


def test_a_new_structure_is_noticed() -> None:
    assert breaks("links", {}, FIELDS) == ["frame"]


@pytest.mark.parametrize("first", ["question 'How'", "no tag"])
def test_a_new_request_type_is_compatible_with_older_nodes(first: str) -> None:
    new = {**FIELDS, "answer": [first, "name: str"]}
    assert breaks("links", FIELDS, new) == []
    assert breaks("state", FIELDS, new) == ["answer"]


def test_a_removed_request_type_is_noticed() -> None:
    assert breaks("links", {"how": ["question 'How'"]}, {}) == ["how"]


RENAMED = {"routing.new.Frame": ["tag 1", "title: str", "amount: int", "part: list[routing.new.Part]"]}
WITH_PART = {
    "cluster.frame": ["tag 1", "name: str", "count: int", "rest: list[cluster.Piece]"],
    "cluster.Piece": ["no tag", "size: int"],
}


@pytest.mark.parametrize("group", ["links", "state"])
def test_renaming_structures_and_fields_is_compatible(group: str) -> None:
    assert breaks(group, WITH_PART, {**RENAMED, "routing.new.Part": ["no tag", "length: int"]}) == []


@pytest.mark.parametrize("group", ["links", "state"])
def test_a_change_in_a_renamed_structure_is_noticed(group: str) -> None:
    broken = breaks(group, WITH_PART, {**RENAMED, "routing.new.Part": ["no tag", "length: str"]})
    assert "cluster.frame" in broken


def test_a_renamed_structure_may_get_only_optional_fields() -> None:
    piece = WITH_PART["cluster.Piece"]
    assert breaks("links", WITH_PART, {**RENAMED, "routing.new.Part": [*piece, "new: int, optional"]}) == []
    assert "cluster.frame" in breaks("links", WITH_PART, {**RENAMED, "routing.new.Part": [*piece, "new: int"]})


def test_renaming_a_field_that_is_encoded_by_name_is_noticed() -> None:
    _, before = last_release()
    links = shapes()["links"]
    grant = "auth.steps.PortableGrant"
    assert grant not in breaks("links", before["links"], links)
    links[grant] = [field.replace("authrole:", "role:") for field in links[grant]]
    assert grant in breaks("links", before["links"], links)


def test_a_change_from_positions_to_names_is_noticed() -> None:
    assert breaks("links", FIELDS, {"frame": ["tag 1, by name", *FIELDS["frame"][1:]]}) == ["frame"]


def test_optional_fields_may_be_appended_only_on_links() -> None:
    appended = {"frame": [*FIELDS["frame"], "new: int, optional"]}
    assert breaks("links", FIELDS, appended) == []
    assert breaks("state", FIELDS, appended) == ["frame"]


def test_a_new_hint_may_only_be_appended_to_a_row_of_a_snapshot() -> None:
    tag, *fields = FIELDS["frame"]
    row = "state.sections.events.Row"
    hint = {"state.history.Gap": ["tag 1", "topic: str"]}
    field = "gaps: vartuple[state.history.Gap], optional"
    before = {row: [tag, *fields]}
    released = {row: [tag, *fields, field], **hint}
    assert breaks("state", before, released) == []
    assert breaks("state", before, {row: [tag, field, *fields], **hint}) == [row]
    assert breaks("state", FIELDS, {"frame": [tag, *fields, field], **hint}) == ["frame"]
    assert row in breaks("state", released, {**released, "state.history.Gap": ["tag 1", "topic: int"]})
