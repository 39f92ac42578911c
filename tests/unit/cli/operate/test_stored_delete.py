"""`wampha stored --delete`: the confirmation, and the exit status if a journal still has the data."""

from __future__ import annotations

import json
from typing import Any

import pytest
from click.testing import CliRunner, Result

from wampha.cli.operate import stored_delete
from wampha.cli.operate.lists import stored

DELETED = {"erased": 7, "realm": "shop", "match": "", "topic": "", "retained_topics": 1, "history_events": 2}


class Node:
    """A stand-in for a standalone node."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, **storage: Any) -> None:
        self.requests: list[str] = []
        nodes = [{"name": "a", "storage": {"erased": 7, "failure": None, **storage}}]
        monkeypatch.setattr(stored_delete, "is_terminal", lambda _: True)
        monkeypatch.setattr(stored_delete, "admin_request", self._request)
        monkeypatch.setattr(stored_delete, "fetch_status", lambda *_: {"voters": [], "missing": [], "nodes": nodes})

    def _request(self, _: object, request: str, __: object) -> str:
        self.requests.append(request)
        return json.dumps(DELETED)


def delete(*arguments: str, typed: str = "") -> Result:
    return CliRunner().invoke(stored, ["--delete", "--realm", "shop", *arguments], input=typed)


def test_a_terminal_must_confirm(monkeypatch: pytest.MonkeyPatch) -> None:
    node = Node(monkeypatch)
    assert delete(typed="\n").exit_code == 1 and not node.requests
    assert delete(typed="y\n").exit_code == delete("--yes").exit_code == 0
    assert node.requests == ["/stored/delete?realm=shop"] * 2


def test_a_voter_that_cannot_write_fails_the_command(monkeypatch: pytest.MonkeyPatch) -> None:
    Node(monkeypatch, erased=0, failure="No space left on device")
    result = delete("--yes")
    assert result.exit_code == 1 and "a: cannot write its journal (No space left on device)" in result.output


@pytest.mark.parametrize("option", ["history", "retained"])
def test_an_empty_uri_does_not_become_a_deletion_of_the_realm(monkeypatch: pytest.MonkeyPatch, option: str) -> None:
    node = Node(monkeypatch)
    delete("--yes", f"--{option}", "")
    assert node.requests == [f"/stored/delete?realm=shop&{option}="]
