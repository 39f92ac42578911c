"""`bounds.toml` lists every limit, counter and handler, with tests that exist."""

from __future__ import annotations

import ast
import re
import tomllib
from functools import cache
from pathlib import Path
from typing import Final

import pytest

from tests.support.syntax import statements_in
from wampha.limits import Limits
from wampha.metrics import CATALOGUE, COUNTS
from wampha.observe.prometheus import COUNTERS, GAUGES, HISTOGRAMS, LINK_HISTOGRAM, PREFIX
from wampha.routing.pubsub.broker import Broker
from wampha.routing.pubsub.subscriptions import Subscriptions
from wampha.routing.rpc.dealer import Dealer
from wampha.routing.rpc.invocations import Callees
from wampha.routing.rpc.registrations import Offers

ROOT: Final = Path(__file__).parents[2]
LISTED: Final = tomllib.loads(Path(__file__).with_name("bounds.toml").read_text())
SOURCES: Final = {path.relative_to(ROOT): path.read_text() for path in sorted((ROOT / "wampha").rglob("*.py"))}
CONSTANT: Final = re.compile(r"^(_?[A-Z_]+_(?:MAX|MAX_S)|_BATCH|_RETRIES_PER_TICK)\b.*=", re.M)


@cache
def strings_by_test(file: str) -> dict[str, list[str]]:
    """Return the string literals of each test in a file."""
    tree = ast.parse((ROOT / file).read_text())
    return {
        test.name: [node.value for node in ast.walk(test) if isinstance(node, ast.Constant) and type(node.value) is str]
        for test in statements_in(tree)
        if isinstance(test, ast.FunctionDef) and test.name.startswith("test_")
    }


def strings_in(test: str) -> list[str]:
    file, _, name = test.partition("::")
    assert name in strings_by_test(file), f"{test} does not exist"
    return strings_by_test(file)[name]


@pytest.mark.slow
@pytest.mark.parametrize("section", LISTED)
def test_every_entry_names_tests_that_exist(section: str) -> None:
    for name, entry in LISTED[section].items():
        tests = entry["tests"] if section == "settings" else entry
        assert tests, name
        for test in tests:
            strings_in(test)


def test_every_setting_is_listed_and_its_tests_check_its_counters() -> None:
    settings = LISTED["settings"]
    assert set(settings) == set(Limits.model_fields)
    for name, entry in settings.items():
        counters = set(entry["counters"])
        assert counters <= set(CATALOGUE)
        assert counters or name == "ping_interval_s"  # this limit only triggers a ping
        assert counters <= {string for test in entry["tests"] for string in strings_in(test)}, name


def test_every_limiting_constant_is_listed() -> None:
    listed = LISTED["constants"]
    constants = {name for source in SOURCES.values() for name in CONSTANT.findall(source)}
    assert constants <= set(listed)
    assert {name for name in listed if name.isupper()} <= constants


def test_every_counter_is_checked_by_its_tests() -> None:
    assert set(LISTED["counters"]) == set(CATALOGUE)
    for name, tests in LISTED["counters"].items():
        assert all(name in strings_in(test) for test in tests), name


def test_every_other_metric_is_checked_by_its_tests() -> None:
    metrics = LISTED["metrics"]
    counters = {f"{PREFIX}{name}_total" for name in CATALOGUE}
    exported = {family.name for family in (*GAUGES, *COUNTERS, LINK_HISTOGRAM)} | set(HISTOGRAMS)
    assert set(metrics) == exported - counters
    for name, tests in metrics.items():
        assert all(name in (ROOT / test.partition("::")[0]).read_text() for test in tests), name


@pytest.mark.parametrize("name", CATALOGUE)
def test_every_counter_is_counted_somewhere(name: str) -> None:
    assert name in COUNTS or any(f'"{name}"' in source for path, source in SOURCES.items() if path.name != "metrics.py")


def test_every_handler_of_broker_and_dealer_is_listed() -> None:
    handlers = {
        f"{each.__name__}.{name}"
        for each in (Broker, Subscriptions, Offers, Dealer, Callees)
        for name, value in vars(each).items()
        if callable(value) and not name.startswith("_")
    }
    assert set(LISTED["handlers"]) == handlers
