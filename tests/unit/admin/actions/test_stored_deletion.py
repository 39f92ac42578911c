"""`POST /stored/delete`: its refusals, and a deletion that outlasts a request."""

from __future__ import annotations

import json

import pytest

from tests.support.core import Cluster
from tests.support.jobs import QUEUE, World, finish, realm_with
from tests.support.presence import ROLE
from wampha.admin.actions.stored_deletion import StoredDeletion
from wampha.admin.http.actions import Action
from wampha.admin.http.server import HttpRequest, HttpResponse
from wampha.messages.model import Error
from wampha.state.commands import HistorySpec


class Place:
    def __init__(self) -> None:
        self.cluster = Cluster(
            "a", "b", histories=(HistorySpec("prefix", "com.x", 9, 9999), HistorySpec("exact", "com.x", 9, 9999))
        )
        self.node = node = self.cluster["a"]
        node.join().publish("com.x", retain=True)
        self.cluster.settle()
        action = StoredDeletion(node.ledger, node.router, node.clock).routes()["/stored/delete"]["POST"]
        assert isinstance(action, Action)
        self.action, self.responses = action, list[HttpResponse]()

    def post(self, **query: str) -> list[int]:
        self.action(HttpRequest(query, ""), self.responses.append)
        return [response.status for response in self.responses]


@pytest.mark.parametrize(
    ("query", "status"),
    [
        ({"realm": "typo"}, 404),
        ({"realm": "realm1", "history": ""}, 404),
        ({"realm": "realm1", "history": "com.y"}, 404),
        ({"realm": "realm1", "history": "com.x"}, 400),
        ({"realm": "realm1", "match": "prefix"}, 400),
        ({"realm": "realm1", "retained": "com.x", "erase": "0"}, 400),
        ({"realm": "realm1", "history": "com.x", "match": "regex"}, 400),
        ({"realm": "realm1", "publication": "7"}, 400),
        ({"realm": "realm1", "history": "", "match": "below"}, 400),
        ({"realm": "realm1", "history": "com.x", "publication": ""}, 400),
        ({"realm": "realm1", "history": "com.x", "publication": "7", "match": "prefix"}, 400),
        ({"realm": "realm1", "history": "com.x", "publication": "7"}, 404),
    ],
)
def test_an_unclear_request_deletes_nothing(query: dict[str, str], status: int) -> None:
    place = Place()
    assert place.post(**query) == [status]
    assert not place.node.ledger.queue


def test_a_misspelled_parameter_does_not_delete_the_whole_realm() -> None:
    assert "'histroy' is unknown" in str(Place().action.problem(HttpRequest({"realm": "realm1", "histroy": "a"}, "")))


def test_a_node_without_a_lease_refuses() -> None:
    place = Place()
    place.node.ledger.serve(False)
    assert place.post(realm="realm1") == [503]


def test_a_repeated_request_waits_for_the_running_deletion() -> None:
    place = Place()
    assert place.post(realm="realm1") == []
    place.node.clock.advance(7)
    assert place.post(realm="realm1") == [202]
    assert len(place.node.ledger.queue) == 1
    place.cluster.settle()
    result = json.loads(place.responses[-1].body)
    assert (result["retained_topics"], result["history_events"]) == (1, 2)
    assert result["erased"] == place.cluster["b"].ledger.tables.kept.erased != 0


def with_a_finished_job() -> tuple[World, int]:
    role = {**ROLE, "permissions": [*ROLE["permissions"], {"uri": "wampha.*", "allow": {"call": True}}]}
    world = World("a", realm=realm_with(QUEUE, roles=[role]))
    job = world.publish(world.client("a"), "private").publication
    assert finish(world, world.worker("a")) == ["private"]
    return world, job


@pytest.mark.parametrize(
    ("query", "erases"),
    [
        ({"history": "jobs.mail.new"}, True),
        ({"history": "jobs.mail.new", "publication": "ID"}, True),
        ({"history": "jobs.", "match": "below"}, True),
        ({"history": "jobs.mial.new"}, False),
        ({"history": "jobs.mail.*"}, False),  # a pattern would delete none of the waiting jobs
        ({"history": "jobs.mail."}, False),
        ({"history": "jobs.mail.", "match": "prefix"}, False),
    ],
)
def test_erasing_a_topic_rewrites_the_journals_for_its_finished_jobs(query: dict[str, str], erases: bool) -> None:
    (world, job), responses = with_a_finished_job(), list[HttpResponse]()
    node, query = world["a"], {name: value.replace("ID", str(job)) for name, value in query.items()}
    action = StoredDeletion(node.ledger, node.router, node.clock).routes()["/stored/delete"]["POST"]
    action(HttpRequest({"realm": "app", **query}, ""), responses.append)
    world.run(0.3)
    assert (responses[0].status, bool(node.ledger.tables.kept.erased)) == (200 if erases else 404, erases)
    assert not erases or json.loads(responses[0].body)["history_events"] == 0


def test_a_client_erases_the_topic_of_a_finished_job() -> None:
    world, _ = with_a_finished_job()
    client = world.client("a")
    client.ask("wampha.history.clear", "jobs.mail.new")
    world.run(0.3)
    assert not isinstance(client.one(), Error) and world["a"].ledger.tables.kept.erased
