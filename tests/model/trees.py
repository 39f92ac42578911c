"""A Hypothesis strategy for nested values."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from hypothesis import strategies as st

Strategy = st.SearchStrategy[Any]


def trees(leaves: Strategy, extend: Callable[[Strategy], Strategy], *, containers_max: int) -> Strategy:
    """Return a strategy for a leaf, or for up to `containers_max` nested containers from `extend`.

    `st.recursive` discards each tree that grows too large, which takes most of its time. This strategy completes such a
    tree with leaves.
    """
    left = 0  # containers that the current tree may still get

    @st.composite
    def branch(draw: st.DrawFn) -> Any:
        nonlocal left
        if left and draw(st.booleans()):
            left -= 1
            return draw(containers)
        return draw(leaves)

    @st.composite
    def root(draw: st.DrawFn) -> Any:
        nonlocal left
        left = draw(sizes)
        if not left:
            return draw(leaves)
        left -= 1
        return draw(containers)

    sizes, containers = st.integers(0, containers_max), extend(branch())
    return root()
