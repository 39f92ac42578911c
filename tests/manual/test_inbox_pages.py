"""The inbox example agrees with its lock files and the pages that quote it."""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest

from wampha.config.load import load

ROOT = Path(__file__).parents[2]
EXAMPLE = ROOT / "examples/inbox"
CODE = [EXAMPLE / "backend.py", *sorted((EXAMPLE / "src").iterdir())]


def lines(text: str) -> list[str]:
    return [line.strip() for line in text.splitlines() if line.strip()]


@pytest.mark.parametrize("page", ["browsers", "python", "presence"])
def test_each_block_has_lines_of_one_file_in_their_order(page: str) -> None:
    files = [lines(file.read_text()) for file in (*CODE, EXAMPLE / "config.yaml")]
    text = (ROOT / f"docs/build/{page}.md").read_text().partition("## Django, Flask")[0]
    blocks = re.findall(r"^```(?:typescript|python|yaml)\n(.*?)^```$", text, flags=re.MULTILINE | re.DOTALL)
    assert blocks
    for block in blocks:
        assert any(all(line in rest for line in lines(block)) for rest in map(iter, files)), block


def test_the_configuration_also_serves_a_standalone_node() -> None:
    assert load(EXAMPLE / "config.yaml", {"BACKEND_TICKET": "0123456789abcdef"}).realms


def test_the_npm_packages_are_pinned_without_a_registry() -> None:
    lock = (EXAMPLE / "package-lock.json").read_text()
    packages = json.loads(lock)["packages"]
    assert re.findall(r'"resolved": "(.*)"', lock) == ["../../clients/js"]
    assert [name for name, each in packages.items() if "integrity" not in each] == [
        *("", "../../clients/js", "node_modules/@wampha/client")
    ]
