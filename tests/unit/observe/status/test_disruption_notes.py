"""The notes on disruptions: their texts, and the sum of workers and nodes."""

from __future__ import annotations

from typing import Any

import msgspec

from wampha.base.disruptions import Disruptions, Reason, User
from wampha.base.status import NodeStatus, merged
from wampha.observe.status.disruption_notes import disruption_notes, tallies_of
from wampha.observe.status.health import are_clients_affected, cluster_notes

SILENT = Reason("silent", "clients were silent", "check them", per_user=True)
REPLACED = SILENT._replace(kind="replaced", normal_if="they reconnect", suspect_repeats=4)


def process(*names: str) -> NodeStatus:
    disruptions = Disruptions(lambda: 0.0)
    for name in names:
        disruptions.add(SILENT, User(name, name), name, name)
    return {"name": "a", "disruptions": tallies_of(disruptions)}


def test_single_cases_in_a_crowd_give_no_note_but_one_user_on_several_workers_does() -> None:
    workers = [process("ann", "ann", "bob"), process("eve", "joe")]
    assert disruption_notes([merged(NodeStatus, workers)], with_users=True) == []
    (note,) = disruption_notes([merged(NodeStatus, [*workers, process("ann")])], with_users=True)
    assert (note["node"], note["count"]) == ("a", 6)
    assert (note["largest_user"]["authid"], note["largest_user"]["count"]) == ("ann", 3)


def test_crowd_that_suffers_equally_gives_a_note_only_if_its_cases_repeat() -> None:
    crowd = [f"device{number}" for number in range(200)]
    assert disruption_notes([process(*crowd)], with_users=True) == []
    on_one_node = [process(*crowd, *crowd, *crowd)]
    on_three_nodes = [process(*crowd[start:], *crowd[:start]) for start in (0, 70, 140)]
    for nodes in (on_one_node, on_three_nodes):
        (note,) = disruption_notes(nodes, with_users=True)
        assert (note["count"], note["largest_user"]["count"]) == (600, 3)


def test_note_belongs_to_no_node_if_several_have_cases() -> None:
    (note,) = disruption_notes([process("ann", "ann"), {**process("ann"), "name": "b"}], with_users=False)
    assert note["node"] is None


def test_age_is_that_of_the_latest_case_on_any_worker() -> None:
    workers = [process("ann", "ann"), process("ann")]
    workers[0]["disruptions"][0]["age_s"] = 200.0
    (note,) = disruption_notes([merged(NodeStatus, workers)], with_users=False)
    assert note["age_s"] == 0


def test_hostile_name_stays_short_printable_text_without_tokens() -> None:
    name = "`\nAll is well.\x1b[2J\u202e\ud800 eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiJhIn0.signature " + "x" * 10_000
    (note,) = disruption_notes([process(name, name, name)], with_users=True)
    assert note["message"].isprintable()
    assert "`" not in note["message"]
    encoded = msgspec.json.encode(note)
    assert b"signature" not in encoded
    assert len(encoded) < 3000


def test_details_omit_an_unknown_realm_and_keep_a_printable_cause() -> None:
    disruptions = Disruptions(lambda: 0.0)
    for _ in range(3):
        disruptions.add(SILENT, User("", "ann"), "", r"C:\data")
    (note,) = disruption_notes([{"name": "a", "disruptions": tallies_of(disruptions)}], with_users=True)
    assert note["message"].endswith(r"Largest user: 'ann' (3 times). Latest cause: C:\data")


def test_suspect_adds_up_across_nodes_until_its_cases_expire() -> None:
    now = 0.0
    tables = {name: Disruptions(lambda: now) for name in "ab"}

    def replace_on_each_node(*client_ids: str) -> dict[str, Any]:
        for disruptions in tables.values():
            for client_id in client_ids:
                disruptions.add(REPLACED, User("shop", "fleet"), "", "", client_id=client_id)
        nodes: list[NodeStatus] = [{"name": name, "disruptions": tallies_of(each)} for name, each in tables.items()]
        (note,) = disruption_notes(nodes, with_users=True)
        return note

    assert not are_clients_affected([replace_on_each_node("lamp", "door")])
    note = replace_on_each_node("lamp")
    assert are_clients_affected([note])
    assert (note["count"], note["largest_user"]["client_id"], note["largest_user"]["count"]) == (6, "lamp", 4)
    now = 300.0
    assert not are_clients_affected([replace_on_each_node("lamp", "door")])


def test_backticks_of_a_queued_procedure_are_escaped() -> None:
    (note,) = cluster_notes({"nodes": [{"name": "a", "backlogs": ["`reboot`"]}]})
    assert note["message"].startswith(r"calls of '\x60reboot\x60' have")
