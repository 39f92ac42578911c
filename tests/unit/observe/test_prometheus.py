"""Sessions are counted by kind, in batches."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest
from twisted.internet.task import Clock

from tests.support.default_rules import rules_with
from tests.support.settings import settings_from
from wampha.config.rules import rules_of
from wampha.names.peer import ClientAddress
from wampha.observe.prometheus import SessionCounts
from wampha.system.clock import ReactorClock


def sessions(count: int, realm: str = "realm1", kind: tuple[str, str] = ("websocket", "json")) -> list[Any]:
    return [
        SimpleNamespace(realm=realm, client=SimpleNamespace(peer=ClientAddress("", "", *kind))) for _ in range(count)
    ]


def router(open_sessions: Any) -> Any:
    sections = {"realms": [{"name": "realm1"}], "realm_templates": [{"name": "tenants.*"}], "listeners": []}
    _, (template,) = rules_of(settings_from(sections), ())
    rules = [rules_with("realm1", {}), rules_with("realm2", {}), *map(template.named, ("tenants.a", "tenants.b"))]
    realms = {each.name: SimpleNamespace(rules=each) for each in rules}
    manager = SimpleNamespace(realm_of=lambda session: realms[session.realm])
    return SimpleNamespace(open_sessions=open_sessions, session_manager=manager)


def test_dynamic_realms_count_under_their_template_and_dropped_ones_are_skipped() -> None:
    present = [*sessions(1, "tenants.a"), *sessions(2, "tenants.b"), *sessions(1, "tenants.dropped")]
    results: list[Any] = []
    SessionCounts(router(lambda: present), ReactorClock(Clock())).ask(results.append)
    assert results == [{("tenants.*", "websocket", "json"): 3}]


def test_sessions_are_counted_by_realm_transport_and_serializer() -> None:
    present = [
        *sessions(3),
        *sessions(2, kind=("rawsocket", "cbor")),
        *sessions(1, "realm2"),
        *sessions(1, kind=("", "")),
    ]
    results: list[Any] = []
    SessionCounts(router(lambda: present), ReactorClock(Clock())).ask(results.append)
    assert results == [
        {
            ("realm1", "websocket", "json"): 3,
            ("realm1", "rawsocket", "cbor"): 2,
            ("realm2", "websocket", "json"): 1,
            ("realm1", "", ""): 1,
        }
    ]


@pytest.mark.limit("_SCAN_BATCH_MAX")
def test_many_sessions_are_counted_in_batches_and_concurrent_requests_share_the_count() -> None:
    clock, results, asked = Clock(), [], []  # type: ignore[var-annotated]

    def present() -> list[Any]:
        asked.append(1)
        return sessions(1200)

    session_counts = SessionCounts(router(present), ReactorClock(clock))
    session_counts.ask(results.append)
    session_counts.ask(results.append)
    assert results == [], "the result comes in a later iteration"
    clock.advance(0)
    assert results == [{("realm1", "websocket", "json"): 1200}] * 2
    assert len(asked) == 1 and not clock.getDelayedCalls()
    session_counts.ask(results.append)
    assert len(asked) == 2
