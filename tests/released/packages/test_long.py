"""A release's package tests, guide and examples with the new code, and many generated cases. See ../README.md."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Final

import pytest

from tests.released.packages.comparison import LANGUAGES, compare
from tests.released.packages.versions import OLD, run_tests

pytestmark = pytest.mark.long(".venv/bin/pytest tests/released/packages/test_long.py")

PACKAGES: Final = ("client_packages", "client_features", "client_scripted", "client_faults", "blocking_client")
EXAMPLES: Final = ("quickstart", "examples", "chat")


@pytest.mark.parametrize("language", LANGUAGES)
def test_many_payloads_and_options_keep_their_outcome(language: str, url: str, tmp_path: Path) -> None:
    compare(language, OLD, url, tmp_path, seed=int(os.environ.get("RELEASED_SEED", "1")), count=1000)


@pytest.mark.parametrize("name", PACKAGES + EXAMPLES)
def test_the_old_tests_pass(checkout: Path, name: str) -> None:
    run_tests(checkout, f"test_{name}.py")
