"""Each mistake in an uplink's settings gets an error, and its role exists only in its own realm."""

from __future__ import annotations

from pathlib import Path
from typing import Any, Final

import pytest
from pydantic import ValidationError

from tests.support.pki import issue, save
from tests.support.settings import settings_from
from wampha.config.rules import rules_of
from wampha.config.schema import Settings
from wampha.extensions.uplinks.checks import mistakes

UPLINK: Final = {
    "urls": ["wss://hub.example.com/ws"],
    "realm": "ship",
    "authid": "ship1",
    "ticket": "secret",
    "export": {"topics": ["log.*"]},
}
REALMS: Final = [{"name": "ship", "history": [{"uri": "orders.*", "ordered": True}]}, {"name": "other"}]
STORED: Final = {"import": {"stored": ["orders.*"]}}


def with_uplinks(*changes: dict[str, Any], **sections: Any) -> Settings:
    uplinks = [UPLINK | each for each in changes]
    return settings_from({"realms": REALMS, "listeners": [{"endpoint": "tcp:8080"}], "uplinks": uplinks, **sections})


def messages(*changes: dict[str, Any], **sections: Any) -> list[str]:
    return [message for _, message in mistakes(with_uplinks(*changes, **sections))]


def renaming(uri: str, alias: str) -> dict[str, Any]:
    return {"export": {"topics": [{"uri": uri, "as": alias}]}}


@pytest.mark.parametrize(
    ("change", "cause"),
    [
        ({"urls": ["https://hub.example.com"]}, "should be a WebSocket URL"),
        ({"urls": ["wss://ship1:secret@hub.example.com"]}, "no user or password"),
        ({"proxy": "socks5://proxy.example.com"}, "URL of an HTTP proxy"),
        ({"ticket": None}, "has no credentials"),
        ({"private_key": "5e" * 32}, "but not both"),
        ({"tls": {"certificate": "ship.pem"}}, "certificate and key, or neither"),
        ({"export": {}}, "would pass nothing"),
        (renaming("log.*.a", "b.*.a"), "has a star inside"),
        (renaming("log.*", "ship1.log"), "their only star"),
        (renaming("log.*", "ship1*"), "a dot before both stars"),
    ],
)
def test_the_schema_refuses_an_uplink_that_cannot_work(change: dict[str, Any], cause: str) -> None:
    with pytest.raises(ValidationError, match=cause):
        with_uplinks(change)


@pytest.mark.parametrize(
    "change",
    [
        STORED,
        renaming("log.*", "ship1.log.*"),
        {"proxy": "http://proxy.example.com:3128"},
        {"urls": ["ws://127.0.0.1:9000/ws"]},
        {"urls": ["wss://hub.example.com:8080/ws"]},
        {"urls": ["ws://hub.example.com/ws"], "ticket": None, "private_key": "5e" * 32},
    ],
)
def test_a_right_uplink_has_no_mistake(change: dict[str, Any]) -> None:
    assert messages(change) == []


@pytest.mark.parametrize(
    ("change", "cause"),
    [
        ({"realm": "absent"}, "is not listed under `realms`"),
        ({"export": {"stored": ["log.*"]}}, "needs an ordered history"),
        ({"urls": ["ws://127.0.0.1:8080/ws"]}, "this cluster itself"),
        ({"urls": ["ws://hub.example.com/ws"]}, "the ticket in plain text"),
        ({"urls": ["ws://127.0.0.1:9000/ws"], "proxy": "http://proxy.example.com"}, "the ticket in plain text"),
        ({"tls": {"ca": ["/absent.pem"]}}, "cannot be loaded"),
        ({"export": {"topics": ["log.*", "log.a"]}}, "events would cross twice"),
        ({"export": {"procedures": ["run.*", "run.a"]}}, "a call would have two routes"),
    ],
)
def test_the_check_names_a_mistake(change: dict[str, Any], cause: str) -> None:
    (message,) = messages(change)
    assert cause in message


@pytest.mark.parametrize(
    ("second", "cause"),
    [({"export": {"topics": ["news.*"]}}, "is also the name of"), ({"authid": "ship2"}, "could reach a site twice")],
)
def test_the_check_names_a_conflict_of_two_uplinks(second: dict[str, Any], cause: str) -> None:
    (message,) = messages({}, second)
    assert cause in message


def test_uplinks_of_two_realms_share_a_name_only_for_different_remote_realms() -> None:
    assert messages({}, {"realm": "other"}) == []
    (message,) = messages({"remote_realm": "other"}, {"realm": "other"})
    assert "is also the name of" in message


def test_only_an_import_of_stored_events_needs_a_data_directory() -> None:
    assert messages({}, node={"data_dir": None}) == []
    (message,) = messages(STORED, node={"data_dir": None})
    assert "needs a data directory" in message


@pytest.mark.parametrize(("name", "count"), [("voter", 1), ("observer", 0)])
def test_an_observer_imports_stored_events_without_a_data_directory(name: str, count: int) -> None:
    voters = [{"name": "voter", "address": "127.0.0.1:8071"}]
    cluster = {"name": "c", "listen": "tcp:8071:interface=127.0.0.1", "advertise": "127.0.0.1:8071", "voters": voters}
    assert len(messages(STORED, node={"name": name, "data_dir": None}, cluster=cluster)) == count


def test_a_certificate_needs_its_own_key(tmp_path: Path) -> None:
    own, other = (save(tmp_path, name, issue(name)) for name in ("own", "other"))
    assert messages({"tls": {"certificate": own["certificate"], "key": own["key"]}}) == []
    (message,) = messages({"tls": {"certificate": own["certificate"], "key": other["key"]}})
    assert "cannot be loaded with `key`" in message


def test_only_the_uplinks_own_realm_has_its_role() -> None:
    settings = with_uplinks({})
    realms, _ = rules_of(settings, ())
    assert [each.name for each in realms if settings.uplinks[0].role in each.roles] == ["ship"]
