"""Each reason for which clients should not be sent to a node, by its status alone; and many who ask for metrics."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any, cast

import pytest

from tests.support.core import Node
from wampha.observe import monitor
from wampha.observe.http import HttpRequest
from wampha.observe.monitor import checks, concerns, in_words, verdict

READY: dict[str, Any] = {"stage": "serving", "serving": True, "waits_for": None, "recovering": False, "listening": True}


def test_a_ready_node_passes_every_check() -> None:
    assert [check.name for check in checks(READY)] == ["staying", "lease", "caught_up", "opened", "listening"]
    assert all(check.ok for check in checks(READY))
    assert in_words(checks(READY)) == "ok"
    assert verdict(checks(READY))["ok"] is True


@pytest.mark.parametrize(
    ("change", "name", "words"),
    [
        ({"stage": "draining"}, "staying", "stopped"),
        ({"stage": "leaving"}, "staying", "stopped"),
        ({"stage": "joining"}, "caught_up", "caught up"),
        ({"serving": False}, "lease", "no lease"),
        ({"serving": False, "waits_for": "no link to b, c"}, "lease", "no link to b, c"),
        ({"recovering": True}, "opened", "without memory"),
        ({"listening": False}, "listening", "not open"),
    ],
)
def test_what_is_not_so_is_said(change: dict[str, Any], name: str, words: str) -> None:
    found = checks({**READY, **change})
    assert [check.name for check in found if not check.ok] == [name]
    assert words in in_words(found) and in_words(found).startswith(f"{name}: ")
    (failed,) = [check for check in verdict(found)["checks"] if not check["ok"]]
    assert failed["name"] == name and words in failed["reason"]
    assert verdict(found)["ok"] is False


def test_a_configuration_that_cannot_be_used_keeps_no_clients_away_and_is_told() -> None:
    refused = {**READY, "config_refused": True}
    assert verdict(checks(refused))["ok"] is True
    assert concerns(READY) == [] and "cannot use its configuration" in concerns(refused)[0]
    assert concerns({**refused, "stage": "draining"})[0] == "it is being stopped"


def test_a_full_node_and_a_certificate_that_ends_are_told_and_keep_it_ready() -> None:
    concerned = {**READY, "full": "files", "certificates_late": ["a certificate ends"]}
    assert verdict(checks(concerned))["ok"] is True
    assert "ulimit -n" in concerns(concerned)[0] and concerns(concerned)[1] == "a certificate ends"
    assert "limits.connections_max" in concerns({**READY, "full": "connections"})[0]


def test_a_node_on_its_own_has_nothing_to_recover() -> None:
    assert all(check.ok for check in checks({key: value for key, value in READY.items() if key != "recovering"}))


def test_however_many_ask_for_metrics_they_are_read_few_times_a_second(monkeypatch: pytest.MonkeyPatch) -> None:
    readings: list[Any] = []

    class Exposed:
        def __init__(self, reading: Any) -> None:
            readings.append(reading)

        def encode(self, accept: str) -> tuple[bytes, str]:
            return f"{len(readings)} for {accept}".encode(), "text/plain"

    monkeypatch.setattr(monitor, "Exposition", Exposed)
    monkeypatch.setattr(monitor, "Reading", lambda **read: read)
    node = Node()
    watch = monitor.Monitor(
        status=dict,
        frame={},
        page=None,
        show_clients=False,
        router=node.router,
        ledger=node.ledger,
        round_trips=dict,
        counters=node.counters,
        reactor_lag=cast(Any, SimpleNamespace(distribution=dict)),
        recent_events=cast(Any, None),
        clock=node.clock,
    )
    ask = watch.routes()["/metrics"]["GET"]
    told: list[bytes] = []
    for number in range(1000):  # within a second
        ask(HttpRequest({}, "json" if number % 2 else "text"), lambda reply: told.append(reply.body))
        node.clock.advance(0.001)
    node.clock.advance(0.1)
    node.clock.advance(0.1)
    assert len(told) == 1000
    assert told[:2] == [b"1 for text", b"2 for json"]  # who comes while they are read is told those of a moment later
    assert len(readings) <= 21
