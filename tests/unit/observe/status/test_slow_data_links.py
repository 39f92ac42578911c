"""The status blames a node for slow data links only if the reports leave no other one."""

from __future__ import annotations

import pytest

from wampha.links.frames import LateLink
from wampha.names.workers import worker_name
from wampha.observe.status.slow_data_links import slow_data_links, slow_data_links_note


def full(target: str, wait_s: float = 4.0) -> LateLink:
    return LateLink(target, wait_s, 500_000)


def stuck(target: str) -> LateLink:
    return LateLink(target, 4.0, 3000)


@pytest.mark.parametrize(
    ("reports", "nodes", "blamed"),
    [
        pytest.param({"a": [full("c")], "b": [], "c": [stuck("a")]}, "abc", "c", id="acknowledgements queue too"),
        pytest.param({"a": [full("c")], "b": [], "c": [full("a")]}, "abc", None, id="full in both directions"),
        pytest.param({"a": [stuck("c")], "b": [], "c": []}, "abc", None, id="one link hangs"),
        pytest.param({"a": [full("b"), full("c", 2.0)], "b": []}, "abc", "a", id="the second link follows"),
        pytest.param({"a": [full("c"), full("b", 1.5)], "b": [full("c")]}, "abc", "c", id="a short wait elsewhere"),
        pytest.param({"a": [full("b")], "c": [full("d")]}, "abcd", None, id="two causes"),
        pytest.param({"a": [full("b")], "b": []}, "ab", None, id="no third node"),
        pytest.param({"a": [full("b"), full("c")]}, "abc", None, id="all others run an earlier release"),
        pytest.param({"a": [full("c")], "b": []}, "abc", "c", id="the slow node runs an earlier release"),
    ],
)
def test_the_node_to_drain(reports: dict[str, list[LateLink]], nodes: str, blamed: str | None) -> None:
    found = slow_data_links(reports, list(nodes))
    assert found["node"] == blamed
    assert ("drain" in slow_data_links_note(found).message) == (blamed is not None)


def test_a_short_wait_and_a_link_between_a_nodes_workers_are_no_finding() -> None:
    assert slow_data_links({"a": [full("b", 2.0), full(worker_name("a", 2))]}, ["a", "b", "c"]) is None


def test_many_nodes_are_only_counted() -> None:
    found = slow_data_links({name: [full("z")] for name in "abcdefg"}, ["z"])
    assert "with 7 nodes" in slow_data_links_note(found).message
