"""Every feature that WELCOME announces is in the feature table, with tests that exist."""

from __future__ import annotations

import ast
from functools import cache
from pathlib import Path
from typing import Final

import pytest

from tests.features.__main__ import page, problems
from tests.features.rows import CLIENTS, FEATURES, TRANSPORTS
from tests.support.core import Node
from wampha.messages.model import Welcome

ROOT: Final = Path(__file__).parents[2]
PAGE: Final = (ROOT / "tests/features/RESULTS.md").read_text()


@cache
def names_in(file: str) -> frozenset[str]:
    tree = ast.parse((ROOT / file).read_text())
    return frozenset(node.name for node in tree.body if isinstance(node, ast.FunctionDef))


@pytest.mark.parametrize("role", ["broker", "dealer"])
def test_announced_features_match_the_table(role: str) -> None:
    welcome = Node().join().opening[0]
    assert isinstance(welcome, Welcome)
    announced = {name for name, on in welcome.details["roles"][role]["features"].items() if on}
    assert announced == {each.name for each in FEATURES if each.role == role and each.announced}


def test_every_test_of_a_feature_exists() -> None:
    for feature in FEATURES:
        assert bool(feature.tests) is feature.announced
        for tests in (feature.tests, feature.after_death):
            for test in () if isinstance(tests, str) else tests:
                file, _, name = test.partition("::")
                assert name in names_in(file), test


def test_every_transport_and_library_has_tests_or_a_remark() -> None:
    for way in (*TRANSPORTS, *CLIENTS):
        assert way.pattern or way.remark != "-"
        for test in way.tests:
            file, _, name = test.partition("::")
            assert name in names_in(file), test


def test_the_page_is_current_and_reports_no_problem() -> None:
    assert page([]) == PAGE, "run: make features"


def test_a_failing_or_missing_test_is_seen_on_the_page() -> None:
    feature = FEATURES[0]
    assert "across nodes: no test**" in page(problems({}))
    assert "on one node: 1 of 1 tests fail**" in page(problems({f"{feature.tests[0]}[one-node]": False}))
