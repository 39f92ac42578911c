"""Nothing imports a test file. Shared code belongs in a module beside the tests, or in `tests/support`."""

from __future__ import annotations

import re
from typing import Final

import pytest

from tests.support.releases import ROOT

# This file borrows no helpers: it runs whole tests of other files against a broken product.
MUTATION_TEST: Final = "tests/simulation/test_mutants.py"
IMPORT: Final = re.compile(r"^ *(?:from \S+ )?import (?:\([^)]*\)|[^#\n]*)", re.MULTILINE)


def imports_a_test_file(source: str) -> bool:
    return any(re.search(r"\btest_", statement) for statement in IMPORT.findall(source))


def test_no_file_imports_a_test_file() -> None:
    files = [file for folder in ("tests", "bench", "tools") for file in (ROOT / folder).rglob("*.py")]
    files = [file for file in files if "/." not in str(file.relative_to(ROOT))]  # benchmarks install their peers there
    assert [str(file.relative_to(ROOT)) for file in files if imports_a_test_file(file.read_text())] == [MUTATION_TEST]


@pytest.mark.parametrize(
    "source",
    [
        "from a.test_b import c",
        "import a.test_b",
        "def f():\n    from .test_b import c",
        "from a import (\n test_b,\n)",
    ],
)
def test_the_search_finds_each_form_of_import(source: str) -> None:
    assert imports_a_test_file(source)
    assert not imports_a_test_file(source.replace("test_", "pytest_"))
