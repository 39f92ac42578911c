"""The readiness checks, and the rate limit for reading the metrics."""

from __future__ import annotations

import itertools
from typing import Any

import pytest

from tests.support.core import Node
from tests.unit.observe.readings import READY, monitor_of
from wampha.admin import monitor
from wampha.admin.http.server import HttpRequest
from wampha.admin.monitor import checks_as_json, checks_as_text
from wampha.observe.status.health import checks, storage_notes, with_problems


def concerns(status: dict[str, Any]) -> Any:
    return with_problems(status)["reasons"]


def test_a_ready_node_passes_every_check() -> None:
    names = [check.name for check in checks(READY)]
    assert names == ["staying", "lease", "caught_up", "opened", "stored", "listening", "linked"]
    assert all(check.ok for check in checks(READY))
    assert checks_as_text(checks(READY)) == "ok"
    assert checks_as_json(checks(READY))["ok"] is True


@pytest.mark.parametrize(
    ("change", "name", "message"),
    [
        ({"stage": "draining"}, "staying", "shutting down"),
        ({"stage": "leaving"}, "staying", "shutting down"),
        ({"stage": "joining"}, "caught_up", "caught up"),
        ({"serving": False}, "lease", "no lease"),
        ({"serving": False, "waits_for": "no link to b, c"}, "lease", "no link to b, c"),
        ({"recovering": True}, "opened", "cannot vote yet"),
        ({"storing": False}, "stored", "still writing its journal"),
        ({"listening": False}, "listening", "not open"),
        ({"waits_for_links": "reaches b only through c"}, "linked", "only through c"),
    ],
)
def test_a_failed_check_has_a_name_and_a_reason(change: dict[str, Any], name: str, message: str) -> None:
    found = checks({**READY, **change})
    assert [check.name for check in found if not check.ok] == [name]
    assert message in checks_as_text(found) and checks_as_text(found).startswith(f"{name}: ")
    (failed,) = [check for check in checks_as_json(found)["checks"] if not check["ok"]]
    assert failed["name"] == name and message in failed["reason"]
    assert checks_as_json(found)["ok"] is False


def test_an_invalid_configuration_is_reported_and_the_node_stays_ready() -> None:
    refused = {**READY, "config_refused": True}
    assert checks_as_json(checks(refused))["ok"] is True
    assert concerns(READY) == [] and "cannot use the changed configuration" in concerns(refused)[0]
    assert concerns({**refused, "stage": "draining"})[0] == "shutting down"


def test_a_full_node_and_an_expiring_certificate_are_reported_and_the_node_stays_ready() -> None:
    concerned = {**READY, "full": "files", "certificates_late": ["a certificate ends"]}
    assert checks_as_json(checks(concerned))["ok"] is True
    assert "ulimit -n" in concerns(concerned)[0] and concerns(concerned)[1] == "a certificate ends"
    assert "limits.connections_max" in concerns({**READY, "full": "connections"})[0]


def test_a_standalone_node_needs_no_recovery() -> None:
    assert all(check.ok for check in checks({key: value for key, value in READY.items() if key != "recovering"}))


@pytest.mark.parametrize("show_clients", [False, True])
def test_without_a_configured_login_the_port_is_read_only(show_clients: bool) -> None:
    routes = monitor_of(Node(), dict, show_clients=show_clients).port_routes()
    assert {method for methods in routes.values() for method in methods} == {"GET"}
    assert "/status" in routes and "/kill" not in routes and ("/sessions" in routes) == show_clients
    responses: list[Any] = []
    routes["/login"]["GET"](HttpRequest({}, "", secure=True), responses.append)
    assert responses[0].body == b'{"configured":false,"public_overview":true,"refusal":null,"operator":null}\n'


def test_a_port_that_needs_a_login_and_has_no_guard_serves_only_the_page_the_checks_and_the_metrics() -> None:
    routes = monitor_of(Node(), dict, show_clients=True, needs_login=True).port_routes()
    assert set(routes) - set(monitor.routes()) == {"/livez", "/startupz", "/readyz", "/healthz", "/metrics"}


def test_nodes_that_ask_together_share_one_report() -> None:
    node, sessions = Node(), itertools.count()
    watch = monitor_of(node, lambda: {**READY, "sessions": next(sessions)})
    assert [watch.report()["sessions"] for _ in range(3)] == [0, 0, 0]
    watch.cluster_fields()
    node.clock.advance(0.06)
    assert watch.report()["sessions"] == 1


def test_concurrent_scrapes_share_a_few_readings_per_second(monkeypatch: pytest.MonkeyPatch) -> None:
    readings: list[Any] = []

    class Exposed:
        def __init__(self, reading: Any) -> None:
            readings.append(reading)

        def encode(self, accept: str) -> tuple[bytes, str]:
            return f"{len(readings)} for {accept}".encode(), "text/plain"

    monkeypatch.setattr(monitor, "Exposition", Exposed)
    monkeypatch.setattr(monitor, "Reading", lambda **read: read)
    node = Node()
    watch = monitor_of(node, READY.copy)
    ask = watch._public_routes()["/metrics"]["GET"]
    bodies: list[bytes] = []
    for number in range(1000):  # within a second
        ask(HttpRequest({}, "json" if number % 2 else "text"), lambda reply: bodies.append(reply.body))
        node.clock.advance(0.001)
    node.clock.advance(0.1)
    node.clock.advance(0.1)
    assert len(bodies) == 1000
    assert bodies[:2] == [b"1 for text", b"2 for json"]  # a request during a reading gets the next one
    assert len(readings) <= 21


def test_a_failing_disk_and_the_origin_of_the_data_are_notes_without_paths() -> None:
    problems = [{"kind": "journal_unwritable", "message": "cannot write /data"}, {"kind": "full", "message": "full"}]
    disk, origin = storage_notes({**READY, "problems": problems, "data_from": "b"})
    assert "full, slow or failing" in disk and "/data" not in disk and origin.endswith("stored data of b")
    assert storage_notes(READY) == []
