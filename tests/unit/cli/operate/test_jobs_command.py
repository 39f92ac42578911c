"""`wampha jobs --publisher` never changes the jobs of other publishers."""

from __future__ import annotations

import json

import pytest
from click.testing import CliRunner

from wampha.cli.exit_status import CommandFailed, Exit
from wampha.cli.operate import jobs

LISTED = {"jobs": [{"name": "mail", "realm": "shop"}], "largest": []}
ALL = "/jobs/delete?realm=shop&queue=mail&jobs=all"


@pytest.mark.parametrize(
    ("options", "exit_code", "expected"),
    [
        (["--delete", "all", "--publisher", "a&b"], 0, [f"{ALL}&publisher=a%26b"]),
        (["--delete", "all", "--publisher", ""], 0, [f"{ALL}&publisher="]),  # a real node refuses it
        (["--delete", "all", "--session", ""], 0, [f"{ALL}&session="]),
        (["--delete", "all", "--publisher", "bob", "--session", "7"], 2, []),
        (["--delete", "7", "--publisher", "bob"], 2, []),
        (["--delete", "all", "--realm", ""], 2, []),
        (["--delete", "7", "--delete", "all"], 2, []),
        (["--delete", "all"], 0, [ALL]),
    ],
)
def test_a_publisher_reaches_the_node_or_nothing_is_sent(
    monkeypatch: pytest.MonkeyPatch, options: list[str], exit_code: int, expected: list[str]
) -> None:
    requests = []

    def send(_where: object, request: str, _login: object) -> str:
        requests.append(request)
        return '{"jobs": 1, "left": 0}'

    monkeypatch.setattr(jobs, "fetch_list", lambda *_: LISTED)
    monkeypatch.setattr(jobs, "admin_request", send)
    assert CliRunner().invoke(jobs.jobs, ["mail", *options]).exit_code == exit_code
    assert requests == expected


NO_JOBS = CommandFailed(Exit.FAILED, "The queue 'mail' of realm 'shop' has no such jobs. See `wampha jobs`.")
UNCONFIRMED = CommandFailed(Exit.FAILED, "The cluster did not confirm the change.")


@pytest.mark.parametrize(
    ("answers", "exit_code", "deleted", "names_a_rest"),
    [
        ([3, 0], 0, "Deleted 4 job(s).\n", False),
        ([3, 3], 0, "Deleted 4 job(s).\n", True),
        ([3, NO_JOBS], 0, "Deleted 2 job(s).\n", False),
        ([3, UNCONFIRMED], 1, "", False),
        ([NO_JOBS], 1, "", False),
    ],
)
def test_a_deletion_in_portions_says_how_it_has_ended(
    monkeypatch: pytest.MonkeyPatch, answers: list[object], exit_code: int, deleted: str, names_a_rest: bool
) -> None:
    remaining = iter(answers)

    def send(*_: object) -> str:
        answer = next(remaining)
        if isinstance(answer, CommandFailed):
            raise answer
        return f'{{"jobs": 2, "left": {answer}}}'

    monkeypatch.setattr(jobs, "fetch_list", lambda *_: LISTED)
    monkeypatch.setattr(jobs, "admin_request", send)
    result = CliRunner().invoke(jobs.jobs, ["mail", "--delete", "all"])
    assert (result.exit_code, result.stdout) == (exit_code, deleted)
    assert ("are left" in result.stderr) is names_a_rest


def test_deleting_one_job_prints_its_state(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(jobs, "fetch_list", lambda *_: LISTED)
    monkeypatch.setattr(jobs, "admin_request", lambda *_: '{"jobs": 1, "left": 0, "state": "delayed"}')
    result = CliRunner().invoke(jobs.jobs, ["mail", "--delete", "7"])
    assert result.stdout == "Deleted 1 job(s).\n"
    assert "state was: delayed" in result.stderr
    result = CliRunner().invoke(jobs.jobs, ["mail", "--delete", "7", "--json"])
    assert json.loads(result.stdout) == {"jobs": 1, "state": "delayed"}
