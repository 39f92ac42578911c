"""The cluster's list of failures: merged over the nodes, and without what its reader may not see."""

from __future__ import annotations

import json
from typing import Any

import pytest

from tests.support.core import Cluster
from wampha.admin.http.server import HttpRequest, HttpResponse, Operator
from wampha.admin.lists.failure_list import FailureList, RefusalRecorder
from wampha.admin.lists.shared_answers import SharedAnswers
from wampha.routing.failures import FAILURES_MAX

FAILED = "wamp.error.authentication_failed"


class Watch:
    """A cluster whose node `old` runs a release without the list."""

    def __init__(self, *names: str) -> None:
        self.cluster = Cluster(*names)
        self.lists = {
            name: FailureList(node.router.failures, node.router.cluster_queries, SharedAnswers(node.clock))
            for name, node in self.cluster.nodes.items()
            if name != "old"
        }

    def audit(self, kind: str, **fields: Any) -> None:
        node = self.cluster["b"]
        RefusalRecorder(node.audit, node.router.failures).record(kind, fields)

    def found(self, *, private: bool = True, operator: Operator | None = None, **query: str) -> Any:
        responses: list[HttpResponse] = []
        request = HttpRequest(query, "", operator=operator)
        self.lists["a"].routes(private=private)["/failures"]["GET"](request, responses.append)
        self.cluster.settle()
        return json.loads(responses[0].body)


def test_equal_failures_of_all_nodes_and_workers_become_one_row() -> None:
    watch = Watch("a", "b", "worker-2.b", "old")
    for node in watch.cluster.nodes.values():
        node.join().call("shop.absent")
    watch.cluster["b"].join(realm="realm2").call("other.absent")
    found = watch.found(search="SHOP")
    (row,) = found["unregistered"]
    assert (row["subject"], row["count"], row["nodes"], found["missing"]) == ("shop.absent", 3, ["a", "b"], ["old"])
    assert [row["subject"] for row in watch.found(realm="realm2")["unregistered"]] == ["other.absent"]


@pytest.mark.limit("FAILURES_MAX")
def test_the_merged_list_is_limited() -> None:
    watch = Watch("a", "b")
    for name in "ab":
        peer = watch.cluster[name].join()
        for number in range(FAILURES_MAX):
            peer.call(f"{name}.{number}")
    assert len(watch.found()["unregistered"]) == FAILURES_MAX


def test_only_operators_see_who_failed_to_log_in_and_why() -> None:
    watch = Watch("a", "b")
    for authid, cause in (("alice", "wrong ticket"), ("hunter2", "unknown authid")):
        watch.audit(
            "authentication_failed", realm="r", peer="tcp4:192.0.2.1:5 ws", authid=authid, reason=FAILED, cause=cause
        )
    watch.audit("authentication_failed", realm="x", authid=None, reason="wamp.error.no_such_realm", cause="No realm x.")
    watch.audit("authenticated", authid="bob")
    rows = watch.found(realm="r")["logins"]
    assert {(row["subject"], row["cause"], row["peer"]) for row in rows} == {
        ("alice", "wrong ticket", "tcp4:192.0.2.1:5"),
        ("hunter2", "unknown authid", "tcp4:192.0.2.1:5"),
    }
    public = watch.found(private=False)["logins"]
    assert [(row["subject"], row["count"]) for row in public] == [("", 1), ("", 2)]
    assert public[0]["cause"] == "No realm x."
    for secret in ("alice", "hunter2", "wrong ticket", "unknown authid"):
        assert secret not in json.dumps(public)
        assert watch.found(private=False, search=secret)["logins"] == []


def test_a_confined_operator_neither_sees_nor_finds_who_failed_to_log_in() -> None:
    watch = Watch("a", "b")
    watch.audit("authentication_failed", realm="r", authid="alice", reason=FAILED, cause="wrong ticket")
    confined = Operator("acme", may_act=True, realm="r")
    (row,) = watch.found(operator=confined, realm="r")["logins"]
    assert "alice" not in str(row) and "wrong ticket" not in str(row)
    assert watch.found(operator=confined, realm="r", search="alice")["logins"] == []
    assert watch.found(operator=confined._replace(realm=None), realm="r")["logins"][0]["subject"] == "alice"


def test_an_authenticators_own_text_stays_in_the_log() -> None:
    watch = Watch("a", "b")
    watch.audit("authentication_failed", reason=FAILED, cause="shop.login answered shop.error: bad ticket 'hunter2'")
    assert [row["cause"] for row in watch.found()["logins"]] == ["shop.login answered shop.error"]
