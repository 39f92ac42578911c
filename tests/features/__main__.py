"""Run the tests of every feature and write `RESULTS.md` from their outcomes.

python -m tests.features
"""

from __future__ import annotations

import re
import sys
from collections.abc import Iterable
from pathlib import Path
from typing import Final

import pytest

from tests.features.rows import CLIENTS, FEATURES, NOT_YET, TRANSPORTS, Feature, Way

PAGE: Final = Path(__file__).with_name("RESULTS.md")
NEAR: Final = re.compile(r"one-node|one_node|a-to-a|\[a\]")
FAR: Final = re.compile(r"across-nodes|across_nodes|a-to-b|c-to-a|\[b\]")
HEAD: Final = """# Test coverage of WAMP features

`make features` runs the tests that `rows.py` names and writes this page. The tests use raw messages or a client
library. [Features](../../docs/guide/features.md) describes the features for users.

| feature | announced by | on one node | across nodes | when a client's node dies |
| --- | --- | --- | --- | --- |
"""
WAYS_HEAD: Final = """
## {}

| {} | on one node | across nodes | remark |
| --- | --- | --- | --- |
"""
NOT_THERE: Final = "not implemented"


class Outcomes:
    """A pytest plugin that records, by test id, if each test passed."""

    def __init__(self) -> None:
        self.passed: dict[str, bool] = {}

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """Record the outcome of one phase of a test."""
        if report.when == "call" or not report.passed:
            self.passed[report.nodeid] = self.passed.get(report.nodeid, True) and report.passed


def page(passed: dict[str, bool]) -> str:
    """Return the text of `RESULTS.md`."""
    return (
        HEAD
        + "".join(f"{_row(feature, passed)}\n" for feature in FEATURES)
        + WAYS_HEAD.format("Transports and serializers", "transport")
        + "".join(f"{_way_row(way, passed)}\n" for way in TRANSPORTS)
        + WAYS_HEAD.format("Client libraries", "library")
        + "".join(f"{_way_row(way, passed)}\n" for way in CLIENTS)
    )


def _way_row(way: Way, passed: dict[str, bool]) -> str:
    if not way.pattern:
        return f"| {way.name} | {NOT_THERE} | {NOT_THERE} | {way.remark} |"
    ran = [test for test in passed if _names(test, way.tests) and re.search(way.pattern, test)]
    near, far = (_cell([test for test in ran if side.search(test)], passed) for side in (NEAR, FAR))
    return f"| {way.name} | {near} | {far} | {way.remark} |"


def _row(feature: Feature, passed: dict[str, bool]) -> str:
    if not feature.announced:
        return f"| `{feature.name}` | {feature.role} | {NOT_YET} | {NOT_YET} | {NOT_YET} |"
    ran = [test for test in passed if _names(test, feature.tests)]
    near = _cell([test for test in ran if NEAR.search(test)], passed)
    far = _cell([test for test in ran if FAR.search(test)], passed)
    death = feature.after_death
    if not isinstance(death, str):
        death = _cell([test for test in passed if _names(test, death)], passed)
    return f"| `{feature.name}` | {feature.role} | {near} | {far} | {death} |"


def _names(test: str, names: Iterable[str]) -> bool:
    return test.partition("[")[0] in names


def _cell(tests: list[str], passed: dict[str, bool]) -> str:
    failed = [test for test in tests if not passed[test]]
    if failed:
        return f"**{len(failed)} of {len(tests)} tests fail**"
    return f"{len(tests)} test{'s' * (len(tests) > 1)}" if tests else "**no test**"


def main() -> int:
    """Run the tests, write the page, and return pytest's exit status."""
    outcomes = Outcomes()
    named = dict.fromkeys(
        test
        for feature in FEATURES
        for tests in (feature.tests, feature.after_death)
        if not isinstance(tests, str)
        for test in tests
    )
    named.update(dict.fromkeys(test for way in (*TRANSPORTS, *CLIENTS) for test in way.tests))
    status = pytest.main(["-q", "--no-header", *named], plugins=[outcomes])
    PAGE.write_text(page(outcomes.passed))
    return int(status)


if __name__ == "__main__":
    sys.exit(main())
