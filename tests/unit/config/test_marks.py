"""The marks on configuration keys, and a new section that needs no entry in any list."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, get_args

import pytest
from pydantic import BaseModel, Field

from tests.unit.config.changes import BEFORE
from wampha.base.key_marks import Divided, Live, Mark, PerNode
from wampha.config.difference import _live_paths, differences, fingerprint, merged
from wampha.config.schema import Settings
from wampha.config.section import Section
from wampha.node.workers.limits import divided
from wampha.routing.queries.config_check import SECRETS


class Toy(Section):
    size: Divided[int] = 10
    file: PerNode[str] = "a"
    password: str = Field("", repr=False)


class WithToys(Settings):
    toys: Live[tuple[Toy, ...]] = ()


def with_toy(**toy: Any) -> WithToys:
    return WithToys.model_validate({**BEFORE, "toys": [toy]})


def test_a_new_section_changes_no_digest_while_it_is_unused() -> None:
    unused = WithToys.model_validate(BEFORE)
    assert fingerprint(unused) == fingerprint(Settings.model_validate(BEFORE))
    assert set(fingerprint(with_toy())) - set(fingerprint(unused)) == {"toys"}


@pytest.mark.parametrize(
    ("toy", "parts"), [({"size": 3}, ["toys"]), ({"password": "b"}, [SECRETS]), ({"file": "b"}, [])]
)
def test_nodes_compare_a_new_section_that_is_used(toy: dict[str, Any], parts: list[str]) -> None:
    mine, theirs = fingerprint(with_toy()), fingerprint(with_toy(**toy))
    assert [part for part in mine if mine[part] != theirs[part]] == parts


def test_the_marks_of_a_new_section_apply() -> None:
    assert ("toys",) in _live_paths(WithToys, ())
    assert dict(divided(with_toy(), 3))["toys"] == (Toy(size=4),)


def misplaced_marks(annotation: Any, place: str) -> Iterator[str]:
    if isinstance(annotation, Mark):
        yield place
    elif isinstance(annotation, type) and issubclass(annotation, BaseModel):
        for name, field in annotation.model_fields.items():
            yield from misplaced_marks(field.annotation, f"{annotation.__name__}.{name}")
    for part in get_args(annotation):
        yield from misplaced_marks(part, place)


def test_every_mark_wraps_the_whole_type_of_its_key() -> None:
    class Wrong(Section):
        size: Live[int] | None = None

    assert list(misplaced_marks(Wrong, "")) == ["Wrong.size"]
    assert list(misplaced_marks(Settings, "")) == [], "write Live[int | None] instead of Live[int] | None"


def test_a_reload_keeps_a_mapping_that_needs_a_restart() -> None:
    def serving(content_type: str) -> Settings:
        path = {"type": "static", "path": "/", "directory": ".", "content_types": {".a": content_type}}
        return Settings.model_validate({**BEFORE, "listeners": [{"endpoint": "tcp:8080", "paths": [path]}]})

    before = serving("text/plain")
    assert differences(before, merged(before, serving("text/html"))) == []
