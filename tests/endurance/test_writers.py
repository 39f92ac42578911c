"""The check for lost and returning events notices wrong data."""

from __future__ import annotations

from collections import deque

import pytest

from tests.endurance.writers import Change, Stored, lost_changes

CHANGES = [Change("a", 1, 1.0), Change("b", 2, 2.0), Change("a", None, 3.0), Change("b", 3, 4.0), Change("c", 4)]


@pytest.mark.parametrize(
    ("retained", "history", "lost"),
    [
        ({"b": 3, "c": 4}, [1, 2, 3, 4], []),
        ({"b": 3}, [1, 2, 3], []),  # the last change was not acknowledged
        ({"a": 1, "b": 2}, [1, 2], CHANGES[2:4]),
        ({}, [], CHANGES[:4]),
        ({"a": 1, "b": 3}, [1, 2, 3], None),  # a cleared event has returned
        ({"b": 2}, [1, 2, 3], None),  # an older value has replaced a newer one
        ({"b": 3}, [1, 3], None),
    ],
)
def test_only_the_last_changes_may_be_lost(
    retained: dict[str, int], history: list[int], lost: list[Change] | None
) -> None:
    assert lost_changes(Stored(), CHANGES, Stored(retained, deque(history))) == lost
