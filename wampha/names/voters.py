"""Compare two lists of voters."""

from __future__ import annotations

from collections.abc import Collection


def share_majority(one: Collection[str], other: Collection[str]) -> bool:
    """Return True if the names in both lists are a majority of each (protocol rule 90).

    A running cluster can change only between such lists. Otherwise the added or the removed voters could form a second
    cluster by themselves.
    """
    return 2 * len(set(one) & set(other)) > max(len(one), len(other))
