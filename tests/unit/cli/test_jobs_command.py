"""`wampha jobs --publisher` never changes the jobs of other publishers."""

from __future__ import annotations

import pytest
from click.testing import CliRunner

from wampha.cli.operate import jobs

UPGRADED = {"jobs": [{"name": "mail", "realm": "shop"}], "largest": []}
OLDER = {"jobs": UPGRADED["jobs"]}
ALL = "/jobs/delete?realm=shop&queue=mail&jobs=all"


@pytest.mark.parametrize(
    ("listed", "options", "exit_code", "expected"),
    [
        (UPGRADED, ["--delete", "all", "--publisher", "a&b"], 0, [f"{ALL}&publisher=a%26b"]),
        (UPGRADED, ["--delete", "all", "--publisher", ""], 0, [f"{ALL}&publisher="]),  # a real node refuses it
        (UPGRADED, ["--delete", "all", "--session", ""], 0, [f"{ALL}&session="]),
        (UPGRADED, ["--delete", "all", "--publisher", "bob", "--session", "7"], 2, []),
        (UPGRADED, ["--delete", "7", "--publisher", "bob"], 2, []),
        (OLDER, ["--delete", "all", "--publisher", "bob"], 1, []),
        (OLDER, ["--delete", "all"], 0, [ALL]),
    ],
)
def test_a_publisher_reaches_the_node_or_nothing_is_sent(
    monkeypatch: pytest.MonkeyPatch, listed: object, options: list[str], exit_code: int, expected: list[str]
) -> None:
    requests = []

    def send(_where: object, request: str, _login: object) -> str:
        requests.append(request)
        return '{"jobs": 1, "left": 0}'

    monkeypatch.setattr(jobs, "fetch_list", lambda *_: listed)
    monkeypatch.setattr(jobs, "admin_request", send)
    assert CliRunner().invoke(jobs.jobs, ["mail", *options]).exit_code == exit_code
    assert requests == expected
