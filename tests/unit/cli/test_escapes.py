"""Messages reach the terminal without control characters."""

from __future__ import annotations

from pathlib import Path

import pytest
from click.testing import CliRunner

from wampha.cli import main
from wampha.cli.exit_status import CommandFailed, Exit
from wampha.cli.values import print_note


def test_notes_and_errors_are_escaped_and_keep_their_lines(capsys: pytest.CaptureFixture[str]) -> None:
    print_note("a\x07\r\nb")
    CommandFailed(Exit.FAILED, "c\x9b\u202e").show()
    assert capsys.readouterr().err == "a\\u0007\\u000d\nb\nwampha: c\\u009b\\u202e\n"


@pytest.mark.parametrize("content", ["realms: [{name: realm1}]", "unknown: 1"])
def test_check_escapes_the_file_name(tmp_path: Path, content: str) -> None:
    path = tmp_path / "a\x07.yaml"
    path.write_text(content)
    output = CliRunner().invoke(main, ["check", str(path)]).output
    assert "a\\u0007.yaml" in output and "\x07" not in output
