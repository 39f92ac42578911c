"""The output of `wampha sessions`, `topics` and `procedures`, and the argument of `wampha kill`."""

from __future__ import annotations

import time
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner, Result

from wampha.cli import main
from wampha.cli.operate import lists
from wampha.cli.operate.table import cells, table

SESSION = {
    "session": 7,
    "realm": "realm1",
    "authid": "alice",
    "authrole": "user",
    "peer": "tcp4:192.0.2.1:5",
    "node": "b",
    "waiting_bytes": 2048,
}


def run(monkeypatch: pytest.MonkeyPatch, answer: dict[str, Any], *arguments: str) -> tuple[Result, str]:
    """Run a list command against a fake node. Return its result and its request."""
    asked: list[str] = []

    def fetch_list(path: Path, request: str, login: object) -> dict[str, Any]:
        asked.append(request)
        return answer

    monkeypatch.setattr(lists, "fetch_list", fetch_list)
    command, *rest = arguments
    done = CliRunner().invoke(main, [command, *rest])
    return done, asked[0]


def test_a_list_whose_rows_all_timed_out_fails(monkeypatch: pytest.MonkeyPatch) -> None:
    done, _ = run(monkeypatch, {"count": 9, "topics": [], "missing": ["a", "b"]}, "topics")
    assert done.exit_code == 5 and "No topics found" not in done.output


def test_sessions_have_a_line_each(monkeypatch: pytest.MonkeyPatch) -> None:
    now_ms = round(time.time() * 1000)
    rows = [
        {**SESSION, "since_ms": now_ms - 125_000},
        {**SESSION, "authid": "\x1b[2J<script>", "peer": "", "since_ms": None, "waiting_bytes": None},
    ]
    answer = {"sessions": rows, "count": 5000, "missing": ["c"]}
    done, asked = run(monkeypatch, answer, "sessions", "a&b=ü", "--realm", "r 1", "--sort", "waits", "--limit", "2")
    assert asked == "/sessions?search=a%26b%3D%C3%BC&sort=waits&limit=2&realm=r+1"
    head, alice, other = done.stdout.splitlines()
    assert head.split() == ["SESSION", "AUTHID", "ROLE", "REALM", "FROM", "SINCE", "WAITS", "NODE"]
    assert alice.split() == ["7", "alice", "user", "realm1", "192.0.2.1:5", "2", "min", "2", "KiB", "b"]
    assert other.split() == ["7", "\\u001b[2J<script>", "user", "realm1", "(away)", "?", "?", "b"]
    assert "4998 more not shown" in done.stderr and "no response from c." in done.stderr


def test_topics_and_procedures_list_their_sessions(monkeypatch: pytest.MonkeyPatch) -> None:
    who = [{"session": 7, "authid": "alice", "node": "a"}, {"session": 8, "authid": "", "node": "b"}]
    row = {"uri": "com.example", "match": "exact", "realm": "realm1", "policy": "first", "count": 5}
    done, _ = run(monkeypatch, {"topics": [{**row, "subscribers": who}], "count": 1, "missing": []}, "topics")
    cells_of_row = done.stdout.splitlines()[1].split()
    assert cells_of_row == ["com.example", "exact", "realm1", "5", "alice", "(a),", "8", "(b),", "3", "more"]
    done, _ = run(monkeypatch, {"procedures": [{**row, "callees": who}], "count": 1, "missing": []}, "procedures")
    assert done.stdout.splitlines()[1].split()[:5] == ["com.example", "exact", "realm1", "first", "5"]
    assert done.stderr == ""


def test_empty_outdated_json_and_unknown_responses(monkeypatch: pytest.MonkeyPatch) -> None:
    answer: dict[str, Any] = {"topics": [], "count": 0, "missing": []}
    done, _ = run(monkeypatch, answer, "topics")
    assert (done.stdout, done.stderr) == ("", "No topics found.\n")
    done, _ = run(monkeypatch, {**answer, "apart": True}, "topics")
    assert "The queried node has no contact with the cluster" in done.stderr
    done, _ = run(monkeypatch, answer, "topics", "--json")
    assert done.stdout == '{"topics": [], "count": 0, "missing": []}\n'
    done, _ = run(monkeypatch, {"topics": [{}], "count": 1, "missing": []}, "topics")
    assert done.exit_code == 1 and "use --json to see it" in done.stderr


def test_kill_with_a_name_explains_how_to_find_the_session_id() -> None:
    done = CliRunner().invoke(main, ["kill", "door-7"])
    assert done.exit_code == 2 and "'door-7' is not a valid session ID; `wampha sessions AUTHID`" in done.stderr


def test_a_table_fits_the_terminal_in_any_script() -> None:
    rows = [["12345", "東京" * 20, "x"], ["1", "e\u0301" * 3, "y" * 30]]
    for width in (200, 60, 40):
        lines = table(("A", "B", "C"), rows, width)
        assert max(map(cells, lines)) <= width
        assert lines[1].startswith("12345  東京東京")
    assert cells("e\u0301") == 1 and cells("東") == 2
    assert lines[1].endswith("x") and "…" in lines[1]


def test_the_first_column_is_never_truncated() -> None:
    _, row = table(("SESSION", "AUTHID", "NODE"), [["8223569416494977", "a" * 40, "b"]], 40)
    assert row.split() == ["8223569416494977", "a" * 15 + "…", "b"] and cells(row) <= 40


def test_session_asks_for_rates_only_with_the_option(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(lists, "_MEASURE_S", 0)
    assert run(monkeypatch, {}, "session", "7")[1] == "/session?session=7&rates=0"
    assert run(monkeypatch, {}, "session", "7", "--rates")[1] == "/session?session=7&rates=1"


def test_the_columns_of_calls_follow_the_others_if_they_have_a_value(monkeypatch: pytest.MonkeyPatch) -> None:
    who = [{"session": 7, "authid": "alice", "node": "b"}]
    idle = {"uri": "p", "match": "exact", "realm": "r", "policy": "first", "count": 1, "callees": who, "queued": 0}
    busy = {**idle, "running": 2, "queued": 9, "oldest_queued_s": 1.52, "unresponsive": who}
    busy["largest_user"] = {"authid": "bob", "percent": 89}
    done, _ = run(monkeypatch, {"procedures": [busy, idle], "count": 2, "missing": []}, "procedures", "--sort=queued")
    assert [" ".join(line.split()[5:]) for line in done.stdout.splitlines()] == [
        "WHO RUNNING QUEUED OLDEST LARGEST USER UNRESPONSIVE",
        "alice (b) 2 9 1.5 s bob (89 %) 7 (b)",
        "alice (b) - - - - -",
    ]
    done, _ = run(monkeypatch, {"procedures": [idle], "count": 1, "missing": []}, "procedures")
    assert done.stdout.splitlines()[0].endswith("WHO")
