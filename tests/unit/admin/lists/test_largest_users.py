"""A full store names its largest user, and an operator can delete just that part."""

import json
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from tests.support import jobs, presence
from tests.support.job_routes import listed, request
from tests.support.jobs import QUEUE, calls, realm_with
from tests.support.presence import ROLE
from wampha.admin.actions import job_changes
from wampha.admin.actions.stored_deletion import StoredDeletion
from wampha.admin.http.server import HttpRequest
from wampha.admin.lists.lists import Lists
from wampha.admin.lists.shared_answers import SharedAnswers
from wampha.cli.operate.largest_users import largest_user_lines
from wampha.extensions.mqtt.readers import Readers
from wampha.limits import Limits
from wampha.messages.model import Error, Goodbye, Published
from wampha.routing.storage import store_users

ROOMS = {"uri": "room.*", "bytes_max": 2**17}
SMALL_QUEUE = QUEUE | {"bytes_max": 2**17}
DISCLOSING = {**ROLE, "permissions": [{**ROLE["permissions"][0], "disclose": {"publisher": True}}]}
LARGE = "x" * 10_000


class World(jobs.World):
    """A cluster whose tables have the sessions."""

    def __init__(self, *names, realm, **options):
        presence.World.__init__(self, *names, realm=realm, reports_sessions=True, **options)


def answer(world, handler, **query):
    responses = []
    handler(HttpRequest(query, ""), responses.append)
    while not responses:
        world.run(0.05)
    return responses[0].status, json.loads(responses[0].body) if responses[0].status == 200 else None


def stored(world, **query):
    world.run(0.3)  # the nodes report their sessions
    at = world["b"]
    lists = Lists(
        ledger=at.ledger,
        router=at.router,
        cluster_status=Mock(),
        sites=Mock(),
        shared_answers=SharedAnswers(at.clock),
        clock=at.clock,
    )
    return answer(world, lists.routes()["/stored"]["GET"], **query)[1]


def delete(world, **query):
    at = world["b"]
    return answer(world, StoredDeletion(at.ledger, at.router, at.clock).routes()["/stored/delete"]["POST"], **query)


def retain(world, name, topics, text="x"):
    client = world.client("a", name)
    return [world.publish(client, text, topic=topic, retain=True) for topic in topics]


def with_retained_limits(**limits):
    return World("a", "b", realm=realm_with(), limits=Limits(**limits))


# ---- histories


def test_a_topic_that_empties_a_tenants_history_is_named_in_the_log_but_not_in_the_status():
    world = World("a", "b", realm=realm_with())
    for node in "ab":
        world.reload(node, realm_with(), realm_templates=[realm_with(name="tenants.*", history=[ROOMS])])
    world.run(0.5)
    ann = world.client("a", "ann", realm="tenants.acme")
    for room in range(5):
        world.publish(ann, "hello", topic=f"room.{room}")
    world.run(2.5)
    assert not world.audited("store_largest_user")
    mallory = world.client("b", "mallory", realm="tenants.acme")
    for _ in range(15):
        world.publish(mallory, LARGE, topic="room.secret")
    world.run(2.5)
    (record,) = world.audited("store_largest_user")
    assert record == {
        "realm": "tenants.acme",
        "store": "history prefix room.",
        "full_percent": 94,
        "publisher": "mallory",
        "publisher_percent": 100,
        "topic": "room.secret",
        "match": "exact",
        "topic_percent": 100,
    }
    (note,) = world["a"].counters.problems.current()
    assert note.kind == "history_crowded"
    assert "room. of tenants.*, where one topic takes 100%" in note.message
    assert not any(name in str(note) for name in ("acme", "secret", "mallory"))
    assert stored(world, realm="app")["largest"] == []


def test_the_note_on_blocked_expiry_names_no_tenant():
    world = World("a", realm=realm_with())
    world.reload("a", realm_with(), realm_templates=[realm_with(name="tenants.*", history=[ROOMS])])
    world.run(0.5)
    client = world.client("a", realm="tenants.acme")
    for topic in ("room.us.1", "room.eu.1"):
        world.publish(client, topic=topic)
    narrowed = realm_with(name="tenants.*", history=[{"uri": "room.eu.*", "age_s": 1}])
    world.reload("a", realm_with(), realm_templates=[narrowed])
    world.run(20, 1.0)
    (note,) = world["a"].counters.problems.current()
    assert "--realm REALM --history room. " in note.message
    assert "acme" not in str(note)


def test_the_note_on_differing_mqtt_settings_names_no_tenant():
    world = World("a", realm=realm_with())
    world.reload("a", realm_with(), realm_templates=[realm_with(name="tenants.*")])
    readers = Readers(world["a"])
    for realm in ("tenants.acme", "tenants.other"):
        readers.refusal(SimpleNamespace(realm=realm, authrole="device"), "a filter is forbidden", ["a"])
    (note,) = world["a"].counters.problems.current()
    assert note.kind == "mqtt_settings_differ"
    assert "role 'device' in realm 'tenants.*'" in note.message
    assert "acme" not in str(note)


def test_ordinary_turnover_is_no_note_and_only_a_new_largest_user_is_logged_again():
    world = World("a", realm=realm_with(history=[ROOMS | {"limit": 10}]))
    for name in ("ann", "ann", "bob"):
        client = world.client("a", name)
        for number in range(20):
            world.publish(client, topic=f"room.{number % 5}")
        world.run(65, 1.0)
    assert [each["publisher"] for each in world.audited("store_largest_user")] == ["ann", "bob"]
    assert not world["a"].counters.problems.current()


def test_a_large_store_is_estimated_from_a_sample(monkeypatch):
    monkeypatch.setattr(store_users, "_SAMPLE_EVENTS", 60)
    world = World("a", "b", realm=realm_with(history=[ROOMS | {"limit": 180}]))
    clients = [world.client("a", name) for name in ("ann", "bob", "bob")]
    for number in range(180):
        clients[number % 3].publish("room.1")
        world.cluster.settle()
    (row,) = stored(world)["largest"]
    assert row["is_estimate"]
    assert row["publisher"]["authid"] == "bob"
    assert 100 <= row["publisher"]["events"] <= 140
    assert "bob (about " in "".join(largest_user_lines({"largest": [row]}))


# ---- retained events


@pytest.mark.parametrize(
    ("topics", "largest"),
    [
        (["dev.7.log.1", "dev.7.log.2", "dev.7.log.3", "dev.8.state"], ("prefix", "dev.7.log.", 0.75)),
        (["dev.7.a", "dev.7.b", "dev.8.a", "dev.9.a", "dev.10.a"], ("prefix", "dev.7.", 0.4)),
        (["dev.1", "dev.2", "dev.3", "dev.4"], ("exact", "dev.1", 0.25)),  # the prefix of all topics is no user
        (["a", "a.b", "a.c"], ("prefix", "a.", 0.667)),
        (["only"], ("exact", "only", 1)),
    ],
)
def test_the_narrowest_prefix_with_most_topics_is_named(topics, largest):
    world = with_retained_limits(retained_topics_max=5)
    retain(world, "ann", topics)
    found = stored(world)["largest"][0]["topics"]
    assert (found["match"], found["uri"], found["share"]) == largest


def test_deleting_the_largest_users_retained_events_makes_room_and_spares_the_others():
    world = with_retained_limits(retained_topics_max=10)
    retain(world, "ann", ["dev.70.state"], LARGE)
    retain(world, "mallory", [f"dev.7.{number}" for number in range(9)])
    assert isinstance(retain(world, "bob", ["dev.8.state"])[0], Error)
    *_, row, hint = largest_user_lines(stored(world))
    assert row.split() == ["retained", "app", "100", "%", "mallory", "(90", "%)", "dev.7.*", "(90", "%)"]
    assert "--retained URI" in hint
    status, result = delete(world, realm="app", retained="dev.7.", match="prefix")
    assert (status, result["retained_topics"]) == (200, 9)
    assert result["erased"] == world["a"].ledger.tables.kept.erased != 0
    assert isinstance(retain(world, "bob", ["dev.8.state"])[0], Published)
    assert delete(world, realm="app", retained="dev.8.state", erase="false")[1]["erased"] == result["erased"]
    assert list(world["a"].ledger.tables.kept.of("app").retained) == ["dev.70.state"]


def test_deleting_one_retained_topic_spares_longer_names_and_the_history():
    world = World("a", "b", realm=realm_with(history=[ROOMS]))
    retain(world, "ann", ["room.7", "room.70", "room.7.typing"])
    assert delete(world, realm="app", retained="room.7")[1]["retained_topics"] == 1
    archive = world["a"].ledger.tables.kept.of("app")
    assert sorted(archive.retained) == ["room.7.typing", "room.70"]
    assert len(archive.histories["prefix", "room."].events) == 3


@pytest.mark.parametrize(
    ("query", "status"),
    [
        ({"retained": ""}, 400),
        ({"retained": "", "match": "prefix"}, 400),
        ({"retained": "dev.7", "history": "dev.7"}, 400),
        ({"retained": "dev.7", "publication": "1"}, 400),
        ({"retained": "dev.", "match": "wildcard"}, 400),
        ({"retained": "dev."}, 404),
        ({"retained": "dev.7", "realm": "typo"}, 404),
    ],
)
def test_an_unclear_request_deletes_no_retained_event(query, status):
    world = with_retained_limits()
    retain(world, "ann", ["dev.7"])
    assert delete(world, **{"realm": "app", **query})[0] == status
    assert list(world["a"].ledger.tables.kept.of("app").retained) == ["dev.7"]


# ---- jobs


def full_queue(role):
    """Return a full queue, in which ann and mallory have failed and waiting jobs, and mallory's former session id."""
    world = World("a", "b", realm=realm_with(SMALL_QUEUE, roles=[role]))
    ann = world.client("a", "ann")
    mallory = world.client("b", "mallory")
    worker = world.worker("a", concurrency=100)
    for count in (8, 4):
        world.publish(ann, "small")
        for _ in range(count):
            world.publish(mallory, LARGE)
        world.run(0.3)
        for call in calls(worker) if count == 8 else ():
            worker.error(call.request, "wampha.job.never")
        world.run(0.3)
    session = mallory.session
    mallory.receive(Goodbye({}, "wamp.close.normal"))
    world.run(2.5)
    assert world.counts() == {"mail": (5, 9)}
    return world, session


def change(world, action, **query):
    return request(world, f"/jobs/{action}", realm="app", queue="mail", **query)


def test_a_full_queue_names_its_publisher_whose_jobs_can_be_deleted_in_portions(monkeypatch):
    monkeypatch.setattr(job_changes, "DROPS_MAX", 5)
    monkeypatch.setattr(job_changes, "_STEP", 2)
    world, _ = full_queue(DISCLOSING)
    assert world.audited("store_largest_user")[0]["publisher"] == "mallory"
    assert "`wampha jobs` names its largest user" in world.problems()["job_queue_full"]
    assert "mallory (99 %)" in largest_user_lines(listed(world))[2]
    results = [change(world, "delete", jobs="all", publisher="mallory")[1] for _ in range(3)]
    assert results == [{"jobs": 4, "left": 8}, {"jobs": 5, "left": 3}, {"jobs": 3, "left": 0}]
    assert world.counts() == {"mail": (1, 1)}


def test_a_publisher_that_was_not_disclosed_is_named_by_its_former_session():
    world, session = full_queue(ROLE)
    assert f"session {session} (100 %)" in largest_user_lines(listed(world))[2]
    assert change(world, "delete", jobs="failed", session=session)[1] == {"jobs": 8, "left": 0}
    assert change(world, "repeat", jobs="failed", publisher="ann")[1] == {"jobs": 1, "left": 0}
    assert world.counts() == {"mail": (6, 0)}


def test_repeating_all_jobs_of_a_publisher_takes_only_the_failed_ones():
    world, _ = full_queue(DISCLOSING)
    assert change(world, "repeat", jobs="all", publisher="mallory")[1] == {"jobs": 8, "left": 0}
    assert world.counts() == {"mail": (13, 1)}


def test_a_list_names_no_user_of_another_realm_or_queue():
    world, _ = full_queue(DISCLOSING)
    assert listed(world, realm="other")["largest"] == []
    assert listed(world, search="video")["largest"] == []


def test_an_unclear_publisher_changes_no_job():
    world, session = full_queue(DISCLOSING)
    for whose in ({"publisher": ""}, {"session": "x"}, {"session": ""}, {"publisher": "ann", "session": session}):
        assert change(world, "delete", jobs="all", **whose)[0] == 400
    assert change(world, "delete", jobs=1, publisher="ann")[0] == 400
    assert change(world, "delete", jobs="all", publisher="mallor")[0] == 404
    assert world.counts() == {"mail": (5, 9)}


def test_a_publishers_name_stays_text_in_a_terminal():
    part = {"authid": "a\x1b[2J\n", "session": None, "uri": "jobs.\x1b[2J", "match": "exact", "share": 0.9}
    store = {"realm": "app", "kind": "jobs", "store": "jobs mail", "full": 1, "is_estimate": False}
    lines = largest_user_lines({"largest": [store | {"publisher": part, "topics": part}]})
    assert len(lines) == 4
    assert all(map(str.isprintable, lines))
