"""Sessions are counted by kind, in batches."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

from twisted.internet.task import Clock

from wampha.clock import ReactorClock
from wampha.observe.prometheus import SessionCounts


def sessions(count: int, realm: str = "realm1", kind: tuple[str, str] = ("websocket", "json")) -> list[Any]:
    return [SimpleNamespace(realm=realm, client=SimpleNamespace(kind=kind)) for _ in range(count)]


def router(open_sessions: Any) -> Any:
    return SimpleNamespace(open_sessions=open_sessions)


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
