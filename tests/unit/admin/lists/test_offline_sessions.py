"""Operators see an inbox without a session as an offline session, and can delete it."""

from __future__ import annotations

import json
from typing import Any
from unittest.mock import Mock

import pytest

from tests.unit.routing.inboxes.holders import JOBS, Fleet, post, user
from wampha.admin.actions.kills import Kills
from wampha.admin.http.server import HttpRequest, HttpResponse
from wampha.admin.lists.lists import Lists
from wampha.admin.lists.shared_answers import SharedAnswers
from wampha.routing.inboxes import inboxes


class Place(Fleet):
    """Ann's session `on` is connected. Her sessions `off` and `off2`, and Bob's `his`, are offline."""

    def __init__(self) -> None:
        super().__init__()
        for node in self.nodes.values():
            lists = Lists(
                ledger=node.ledger,
                router=node.router,
                cluster_status=Mock(),
                sites=Mock(),
                shared_answers=SharedAnswers(node.clock),
                clock=node.clock,
            )
        kills = Kills(node.ledger, node.router._clients.registry.session_updates, node.clock, node.router.inboxes)
        self.routes = {**lists.routes(), **kills.routes()}
        self.on = self.open(user(self, "a", "ann"), "on", "dev.cmd")
        self.off = self.open(user(self, "a", "ann"), "off", "dev..#", JOBS)
        for each in (self.off, self.open(user(self, "a", "ann"), "off2"), self.open(user(self, "b", "bob"), "his")):
            each.leave()
        post(self.on.peer, 1)
        post(self.on.peer, 2, "jobs.print")
        self.run()

    def request(self, path: str, **query: Any) -> tuple[int, str]:
        responses: list[HttpResponse] = []
        (handler,) = self.routes[path].values()
        handler(HttpRequest({name: str(value) for name, value in query.items()}, ""), responses.append)
        self.run()
        return responses[0].status, responses[0].body.decode().strip()

    def listed(self, path: str = "/sessions", **query: Any) -> Any:
        return json.loads(self.request(path, **query)[1])["sessions"]


def test_an_offline_session_is_listed_with_its_queue_and_can_be_killed() -> None:
    place = Place()
    session = place.off.peer.session
    assert sorted(each["session_key"] for each in place.listed()) == ["his", "off", "off2", "on"]
    assert [len(place.listed(**query)) for query in ({"node": "a"}, {"realm": "realm2"}, {"search": "bob"})] == [
        1,
        0,
        1,
    ]
    first, _, _ = place.listed(search="offline", sort="waits")
    assert (first["session"], first["authid"], first["waiting_messages"]) == (session, "ann", 2)
    (details,) = place.listed("/session", session=session, rates=0)
    assert details["waiting_bytes"] == first["waiting_bytes"] > 600
    topics = [(each["uri"], each["match"]) for each in details["topics"]]
    assert topics == [("dev..#", "filter"), ("jobs.#", "shared by workers")]
    assert place.request("/kill", session=session) == (200, "Deleted 1 durable session(s).")
    assert place.request("/kill", session=session)[0] == 404
    assert list(place.queued()) == ["on", "off2", "his"]


@pytest.mark.limit("_DELETED_MAX")
@pytest.mark.parametrize(
    ("query", "status", "rest"),
    [
        ({"which": "offline"}, 200, ["on"]),
        ({"which": "all", "user": "ann"}, 200, ["his"]),
        ({"which": "all", "realm": "realm2"}, 200, ["on", "off", "off2", "his"]),
        ({"which": "all", "user": ""}, 200, ["on", "off", "off2", "his"]),
        ({"which": "some"}, 400, ["on", "off", "off2", "his"]),
    ],
)
def test_an_operator_deletes_the_selected_durable_sessions(
    query: dict[str, str], status: int, rest: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(inboxes, "_DELETED_MAX", 2)
    place = Place()
    assert place.request("/kill-durable", **query)[0] == status
    assert [name for name in place.queued() if name.isalnum()] == rest
    assert place.on.changes == 1 + ("on" not in rest)
