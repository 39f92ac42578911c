"""Differences between two configurations, and which of them a reload applies."""

from __future__ import annotations

import ast
import copy
import pickle
from pathlib import Path
from typing import Any

import pytest

import wampha
from tests.support.syntax import statements_in
from tests.unit.config.changes import BEFORE, TICKET, changed
from wampha.config.difference import LIVE, differences, merged
from wampha.config.schema import SECRETS, Settings
from wampha.limits import Limits, LiveLimits

SETTINGS = Settings.model_validate(BEFORE)
ROLE = ("realms", 0, "roles", 0)
PERMISSION = (*ROLE, "permissions", 0)
PRINCIPALS = ("listeners", 0, "auth", "ticket", "principals")

LIVE_CHANGES = [
    (("log", "level"), "debug", "log.level"),
    (("node", "drain", "spread_s"), 1.0, "node.drain.spread_s"),
    (("realms", 1), {"name": "more"}, "realms[more] (added)"),
    (("realm_templates",), [{"name": "tenants.*"}], "realm_templates[tenants.*] (added)"),
    (("realms", 0, "name"), "other", "realms[realm1] (removed), realms[other] (added)"),
    (("realms", 0, "slow_clients"), "drop_newest", "realms[realm1].slow_clients"),
    (("realms", 0, "resumable_sessions"), {"grace_s": 1.0}, "realms[realm1].resumable_sessions (added)"),
    (("realms", 0, "roles", 1), None, "realms[realm1].roles[guest] (removed)"),
    ((*PERMISSION, "allow", "publish"), True, "realms[realm1].roles[user].permissions[prefix com.].allow.publish"),
    ((*ROLE, "permissions", 1), {"uri": "org.x"}, "realms[realm1].roles[user].permissions[org.x] (added)"),
    (("listeners", 0, "auth", "anonymous"), None, "listeners[tcp:8080].auth.anonymous (removed)"),
    ((*PRINCIPALS, "joe", "ticket"), "second", "listeners[tcp:8080].auth.ticket.principals[joe].ticket"),
    ((*PRINCIPALS, "eva"), TICKET, "listeners[tcp:8080].auth.ticket.principals[eva] (added)"),
    (("listeners", 2, "auth", "anonymous", "role"), "user", "listeners[tcp:0 #2].auth.anonymous.role"),
    (("listeners", 3, "tls", "certificate"), "b.pem", "listeners[tcp:8443].tls.certificate"),
    (("limits", "session_subscriptions_max"), 5, "limits.session_subscriptions_max"),
    (("cluster", "voters", 1, "address"), "127.0.0.1:9", "cluster.voters[b].address"),
    (("cluster", "voters"), list(reversed(BEFORE["cluster"]["voters"])), "cluster.voters"),
    (("cluster", "secret"), "another secret of the cluster", "cluster.secret"),
]  # fmt: skip
CHANGES_FOR_A_RESTART = [
    (("node", "name"), "b", "node.name"),
    (("node", "run_dir"), "/run", "node.run_dir (added)"),
    (("cluster",), None, "cluster (removed)"),
    (("listeners", 4), {"endpoint": "tcp:8081"}, "listeners[tcp:8081] (added)"),
    (("listeners", 3), None, "listeners[tcp:8443] (removed)"),
    (("listeners", 3, "tls"), None, "listeners[tcp:8443].tls (removed)"),
    (("listeners", 0, "tls"), {"certificate": "a.pem", "key": "a.key"}, "listeners[tcp:8080].tls (added)"),
    (("listeners", 0, "protocols"), ["websocket"], "listeners[tcp:8080].protocols"),
    (("limits", "message_bytes_max"), 4096, "limits.message_bytes_max"),
]


def test_equal_settings_have_no_differences() -> None:
    assert differences(SETTINGS, Settings.model_validate(BEFORE)) == []
    assert merged(SETTINGS, Settings.model_validate(BEFORE)) == SETTINGS


@pytest.mark.parametrize(("path", "value", "said"), LIVE_CHANGES)
def test_live_changes_are_listed_and_applied(path: tuple[Any, ...], value: Any, said: str) -> None:
    after = changed(path, value)
    found = differences(SETTINGS, after)
    assert ", ".join(map(str, found)) == said
    assert all(each.live for each in found)
    assert merged(SETTINGS, after) == after


@pytest.mark.parametrize(("path", "value", "said"), CHANGES_FOR_A_RESTART)
def test_changes_that_need_a_restart_are_listed_and_not_applied(path: tuple[Any, ...], value: Any, said: str) -> None:
    after = changed(path, value)
    found = differences(SETTINGS, after)
    assert ", ".join(map(str, found)) == said
    assert not any(each.live for each in found)
    assert merged(SETTINGS, after) == SETTINGS


def test_only_the_live_one_of_two_changes_is_applied() -> None:
    data = copy.deepcopy(BEFORE)
    data["limits"] = {"message_bytes_max": 4096, "meta_list_max": 7}
    data["listeners"][0] |= {"protocols": ["websocket"], "auth": {"anonymous": {"role": "user"}}}
    data["listeners"].reverse()
    after = merged(SETTINGS, Settings.model_validate(data))
    assert (after.limits.message_bytes_max, after.limits.meta_list_max) == (Limits().message_bytes_max, 7)
    assert [each.endpoint for each in after.listeners] == [each.endpoint for each in SETTINGS.listeners]
    first = after.listeners[0]
    assert first.protocols == ("websocket", "rawsocket")
    assert first.auth.anonymous is not None and first.auth.anonymous.role == "user"
    assert first.auth.ticket is None


def test_a_reload_does_not_make_the_cluster_secret_optional() -> None:
    secret = BEFORE["cluster"]["secret"]
    rotating = changed(("cluster", "secret"), [secret, "the next secret of the cluster"])
    assert merged(SETTINGS, rotating) == rotating
    assert merged(SETTINGS, changed(("cluster", "secret"), [secret, None])) == SETTINGS


def test_no_value_is_shown() -> None:
    for path, value, _ in (*LIVE_CHANGES, *CHANGES_FOR_A_RESTART):
        said = " ".join(map(str, differences(SETTINGS, changed(path, value))))
        assert "secret" not in said.replace("cluster.secret", "") and "second" not in said


def test_the_keys_of_secrets_are_known() -> None:
    principals = {"secret", "ticket", "ticket_hash", "stored-key", "server-key"}
    of_extensions = {"github_secret", "config", "proxy", "private_key"}
    assert principals | {"environment", "extra"} | of_extensions == SECRETS


# ---- live limits


def test_replacing_live_limits_updates_the_shared_object() -> None:
    shared = LiveLimits.of(Limits(meta_list_max=1))
    seen: Limits = shared
    shared.replace(Limits(meta_list_max=2, gathers_max=3))
    assert (seen.meta_list_max, seen.gathers_max) == (2, 3)
    assert seen.model_dump() == Limits(meta_list_max=2, gathers_max=3).model_dump()


def kept_copies() -> set[str]:
    """Find the limits that a constructor reads, and so caches."""
    package = Path(wampha.__file__).parent
    kept: set[str] = set()
    for file in package.rglob("*.py"):
        if file.parent.name == "config":
            continue
        for node in statements_in(ast.parse(file.read_text())):
            if isinstance(node, ast.FunctionDef) and node.name in ("__init__", "attach"):
                kept |= {each.attr for each in ast.walk(node) if isinstance(each, ast.Attribute)}
    return kept & set(Limits.model_fields)


@pytest.mark.slow
def test_no_constructor_caches_a_live_limit() -> None:
    copies = kept_copies()
    assert copies, "the check sees something"
    live = {path[1] for path in LIVE if path[0] == "limits"}
    assert live
    assert not live & copies


def test_an_omitted_key_does_not_become_a_stated_one() -> None:
    """A restarted worker uses the result, and some warnings concern only stated keys."""
    data = copy.deepcopy(BEFORE)
    data["listeners"][0] |= {"protocols": ["mqtt"], "mqtt": {"realm": data["realms"][0]["name"]}}
    before = Settings.model_validate(data)
    data["listeners"][0]["mqtt"]["session_expiry_max_s"] = 5
    for each in (before, pickle.loads(pickle.dumps(before))):
        assert "repeat_max_s" not in merged(each, Settings.model_validate(data)).listeners[0].mqtt.model_fields_set
