"""Session messages are converted to values that every serializer can write."""

from __future__ import annotations

from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from wampha.messages.loading import load, portable
from wampha.messages.values import JSON, MSGPACK, Untranscodable, dump

_LEAVES = (
    st.none()
    | st.booleans()
    | st.integers(-(2**70), 2**70)
    | st.floats()
    | st.text(max_size=6)
    | st.binary(max_size=4)
    | st.sampled_from(["\0YQ==", "\ud800", "a"])
)
_VALUES = st.recursive(
    _LEAVES,
    lambda inner: (
        st.lists(inner, max_size=4) | st.dictionaries(st.text(max_size=4) | st.integers(0, 9), inner, max_size=4)
    ),
    max_leaves=12,
)


def by_way_of_json(value: Any) -> Any:
    return load(MSGPACK, dump(MSGPACK, load(JSON, dump(JSON, value))))


def told(read: Any, value: Any) -> str:
    try:
        return repr(read(value))
    except (Untranscodable, ValueError, OverflowError) as error:
        return type(error).__name__


@pytest.mark.slow
@settings(max_examples=300)
@given(_VALUES)
def test_the_shortcut_gives_the_same_result(value: Any) -> None:
    assert told(portable, value) == told(by_way_of_json, value)
