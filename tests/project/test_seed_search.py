"""pytest's summary says which seed should replace an outdated one."""

from __future__ import annotations

from unittest.mock import Mock, call

import pytest

from tests.support.seed_search import OutdatedSeeds, search


@pytest.mark.parametrize(("noticing", "advice"), [(1, []), (3, [call("a test: replace 1 with 3 (needless runs: 3)")])])
def test_only_an_outdated_seed_is_listed(
    noticing: int, advice: list[object], capsys: pytest.CaptureFixture[str]
) -> None:
    assert noticing in search(1, range(10))
    output = [("Captured stdout call", capsys.readouterr().out)]
    plugin = OutdatedSeeds()
    for phase in ("call", "teardown"):
        plugin.pytest_runtest_logreport(pytest.TestReport("a test", ("", 0, ""), {}, "passed", None, phase, output))
    terminal = Mock()
    plugin.pytest_terminal_summary(terminal)
    assert terminal.line.call_args_list == advice
