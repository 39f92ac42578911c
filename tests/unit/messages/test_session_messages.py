"""Identical HELLOs are parsed once, unless they contain data about one client."""

from __future__ import annotations

import json
from typing import Any

import pytest

from tests.support.wire import Wire
from wampha.errors import ProtocolViolation
from wampha.messages import serializers, session_messages
from wampha.messages.values import Family

ROLES = {"caller": {"features": {"call_canceling": True}}, "subscriber": {}}


def hello(**details: Any) -> bytes:
    return json.dumps([1, "realm1", {"roles": ROLES, **details}]).encode()


@pytest.fixture
def read(monkeypatch: pytest.MonkeyPatch) -> list[Any]:
    """Return the list of HELLOs that were parsed rather than taken from the cache."""
    seen: list[Any] = []
    original = session_messages.read

    def reading(message: list[Any]) -> Any:
        seen.append(message)
        return original(message)

    monkeypatch.setattr(session_messages, "read", reading)
    return seen


def test_the_same_hello_is_read_once(read: list[Any]) -> None:
    wire = Wire()
    first, second = (wire[Family.JSON].parse(hello(authmethods=["anonymous"])) for _ in range(2))
    other = wire[Family.JSON].parse(hello(authmethods=["ticket"]))
    assert len(read) == 2
    assert (first.realm, first.authmethods) == (second.realm, second.authmethods) == ("realm1", ["anonymous"])
    assert first.roles["caller"].call_canceling
    assert other.authmethods == ["ticket"]


@pytest.mark.parametrize(
    "details",
    [{"authid": "joe"}, {"authextra": {"pubkey": "ab"}}, {"resume-session": 7, "resume-token": "a:b"}],
    ids=["authid", "authextra", "token"],
)
def test_a_hello_with_client_data_is_not_cached(details: dict[str, Any], read: list[Any]) -> None:
    wire = Wire()
    for _ in range(2):
        wire[Family.JSON].parse(hello(**details))
    assert len(read) == 2


@pytest.mark.limit("_HELLOS_MAX", "_HELLO_BYTES_MAX")
def test_the_cache_limits_count_and_length(read: list[Any], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(serializers, "_HELLOS_MAX", 3)
    wire = Wire()
    for number in (1, 2, 3, 4, 1):
        wire[Family.JSON].parse(hello(agent=f"a client {number}"))
    assert len(read) == 5
    for _ in range(2):
        wire[Family.JSON].parse(hello(agent="x" * 3000))
    assert len(read) == 7


def test_roles_that_are_not_known_are_ignored() -> None:
    wire = Wire()
    parsed = wire[Family.JSON].parse(hello(roles={**ROLES, "auditor": {"features": {"a": 1}}, "broker": {}}))
    assert parsed.roles.keys() == ROLES.keys()
    assert parsed.roles["caller"].call_canceling
    with pytest.raises(ProtocolViolation, match="invalid role 'auditor'"):
        wire[Family.JSON].parse(hello(roles={"auditor": {}}))


@pytest.mark.parametrize(
    ("message", "reason"),
    [
        ([1, "my realm", {"roles": ROLES}], "wamp.error.invalid_uri"),
        ([1, "realm1", {"roles": {}}], "wamp.error.protocol_violation"),
    ],
    ids=["realm", "roles"],
)
def test_an_invalid_realm_uri_has_its_own_error(message: list[Any], reason: str) -> None:
    with pytest.raises(ProtocolViolation, match="HELLO cannot be read") as refused:
        Wire()[Family.JSON].parse(json.dumps(message).encode())
    assert refused.value.uri == reason


def test_a_hello_may_have_the_empty_maps_of_php() -> None:
    hello = session_messages.read([1, "realm1", {"roles": {"caller": [], "callee": {"features": []}}, "authextra": []}])
    assert (set(hello.roles), hello.authextra) == ({"caller", "callee"}, {})


@pytest.mark.parametrize(
    "details",
    [{"roles": []}, {"roles": {"caller": [1]}}, {"roles": {"caller": {"features": [1]}}}, {"authextra": [1]}],
)
def test_a_hello_with_another_list_for_a_map_is_refused(details) -> None:
    with pytest.raises(ProtocolViolation):
        session_messages.read([1, "realm1", {"roles": {"caller": {}}, **details}])
