"""The lint step that keeps earlier releases and commits out of the pages."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

import pytest

from tools.docs import lint, rules
from tools.release.version import UPGRADING
from wampha import __version__

TEXT: Final = f"""\
```
abcdef12 0.12.0
```
Since 69970a52
and 0.2.0.
The first release.
Release
0.11
Not {__version__}, 0.12 s, 10.0.12.0, 0.1.01, 1701000, Ed25519 or defaults: "0.12".
"""
FINDINGS: Final = {
    "docs/build/calls.md": ["2 0.12.0", "4 69970a52", "5 0.2.0", "6 first release", "7 Release 0.11"],
    "docs/development/protocol.md": ["4 69970a52", "5 0.2.0", "6 first release"],
    "docs/reference/clients.md": ["6 first release", "7 Release 0.11"],
    UPGRADING: [],
}


@pytest.mark.parametrize(("page", "expected"), FINDINGS.items())
def test_each_finding_has_its_file_its_line_and_advice(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], page: str, expected: list[str]
) -> None:
    for name, text in {rules.INDEX: "", page: TEXT}.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    rules.main(tmp_path)  # the lint also demands an index of the rules
    capsys.readouterr()
    status = lint.main(tmp_path)
    shortened = re.sub(rf'{page}:(\d+): "(.*)" .*{UPGRADING}\.', r"\1 \2", capsys.readouterr().out)
    assert shortened.splitlines() == expected
    assert status == (1 if expected else 0)
