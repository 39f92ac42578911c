"""Settings that all nodes share: lists of secrets, TLS modes, host names, and the advice of a reload."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from wampha.config.difference import merged
from wampha.config.load import examine
from wampha.config.schema import Settings
from wampha.config.shared_settings import ignored_settings, shared_setting_warnings, with_linking_secrets
from wampha.errors import ConfigError

OLD, NEW = "the old secret of the cluster", "the new secret of the cluster"
TLS = {"certificate": "a.pem", "key": "a.key", "ca": "ca.pem"}


def data(node: str = "wamp-a", **cluster: Any) -> dict[str, Any]:
    voters = [{"name": f"wamp-{each}", "address": f"wamp-{each}:8071"} for each in "abc"]
    shared = {"name": "c", "listen": "tcp:8071", "advertise": f"{node}:8071", "secret": OLD, "voters": voters}
    return {
        "node": {"name": node},
        "cluster": shared | cluster,
        "realms": [{"name": "realm1", "roles": [{"name": "guest", "permissions": [{"uri": "a.b"}]}]}],
        "listeners": [{"endpoint": "tcp:8080:interface=127.0.0.1", "auth": {"anonymous": {"role": "guest"}}}],
    }


def settings(**cluster: Any) -> Settings:
    return Settings.model_validate(data(**cluster))


def checked(folder: Path, given: dict[str, Any]) -> str:
    """Return the errors or warnings for the keys `node` and `cluster`."""
    (path := folder / "node.yaml").write_text(json.dumps(given))
    try:
        lines = examine(path).warnings
    except ConfigError as error:
        lines = tuple(error.problems)
    return "\n".join(line for line in lines if " node." in line or " cluster." in line)


@pytest.mark.limit("SECRETS_MAX")  # the configuration is refused
@pytest.mark.parametrize(
    ("cluster", "message"),
    [
        ({"secret": [NEW, "hush"]}, "cluster.secret: should have at least 16 characters"),
        ({"secret": []}, "cluster.secret: should list 1 to 4 secrets"),
        ({"secret": [NEW] * 5}, "cluster.secret: should list 1 to 4 secrets"),
        ({"secret": [NEW, 12345678901234567]}, "write a number in quotes"),
        ({"secret": [NEW, None]}, "cluster.secret: must be set, and a list must"),
        ({"secret": None, "tls": TLS | {"mode": "prefer"}}, "cluster.secret: must be set, and a list must"),
        ({"secret": [NEW, "$WAMPHA_OLD_SECRET"]}, "cluster.secret[1]: looks like a variable"),
    ],
)
def test_unsafe_secrets_are_reported_and_never_quoted(tmp_path: Path, cluster: dict[str, Any], message: str) -> None:
    found = checked(tmp_path, data(**cluster))
    assert message in found
    assert not any(secret in found for secret in (NEW, "hush", "1234", "WAMPHA_OLD"))


def test_a_list_of_secrets_may_refer_to_files(tmp_path: Path) -> None:
    (tmp_path / "new").write_text(f"{NEW}\n")
    (tmp_path / "new").chmod(0o600)
    assert checked(tmp_path, data(secret=[{"file": "new"}, OLD])) == ""
    assert examine(tmp_path / "node.yaml").settings.cluster.secrets == (NEW.encode(), OLD.encode())


@pytest.mark.parametrize(
    ("given", "message"),
    [
        (data("WAMP-A"), 'node.name: cluster.advertise is the address of voter "wamp-a"'),
        (data("other", advertise="wamp-a.:8071"), 'node.name: cluster.advertise is the address of voter "wamp-a"'),
        (data("WAMP-A", advertise="10.0.0.1:8071"), 'warning: differs from voter "wamp-a" only by letter case'),
        (data("wamp-a.example.com"), 'warning: differs from voter "wamp-a" only by letter case or domain'),
        (data(voters=[{"name": "wamp-a.example.com", "address": "x:1"}]), 'differs from voter "wamp-a.example.com"'),
        (data(advertise="WAMP-A.:8071"), ""),
        (data("wamp-ab"), ""),
    ],
)
def test_host_names_are_compared_as_dns_does(tmp_path: Path, given: dict[str, Any], message: str) -> None:
    found = checked(tmp_path, given)
    assert message in found if message else not found


@pytest.mark.parametrize(("secret", "applied"), [([NEW, OLD], (NEW, OLD)), (NEW, OLD)])
def test_a_reload_keeps_the_secret_if_the_node_would_lose_its_links(secret: Any, applied: Any) -> None:
    assert with_linking_secrets(settings(), settings(secret=secret)).cluster.secret == applied


def test_a_reload_keeps_the_secret_until_a_restart_turns_tls_on() -> None:
    assert merged(settings(), settings(secret=[OLD, None], tls=TLS)) == settings()


@pytest.mark.parametrize(
    ("change", "advice"),
    [
        ({"secret": NEW}, "secret: [NEW, OLD]"),
        ({"tls": TLS}, "one step at a time"),
        ({"name": "other"}, "Stop all nodes"),
        ({"election_timeout_s": 1.0}, "Stop all nodes"),
        ({"voters": [{"name": "wamp-a", "address": "wamp-a:8071"}]}, "Stop all nodes"),
        ({"secret": [NEW, OLD], "tls": TLS | {"mode": "allow"}}, None),
    ],
)
def test_a_reload_names_the_safe_way_to_change_a_shared_setting(change: dict[str, Any], advice: str | None) -> None:
    warnings = shared_setting_warnings(settings(), settings(**change))
    assert [advice in each and "docs/reference/cluster.md" in each for each in warnings] == ([True] if advice else [])


@pytest.mark.parametrize(
    ("change", "ignored"),
    [
        ({"voters": [{"name": "wamp-a", "address": "wamp-a:8071"}]}, ["cluster.voters"]),
        ({"secret": NEW, "election_timeout_s": 1.0}, ["cluster.election_timeout_s", "cluster.secret"]),
        ({"secret": [NEW, OLD]}, []),
        ({"tls": TLS}, []),
    ],
)
def test_a_reload_says_which_shared_settings_it_ignores(change: dict[str, Any], ignored: list[str]) -> None:
    before, after = settings(), settings(**change)
    warnings = shared_setting_warnings(before, after)
    assert [each.partition(":")[0] for each in warnings if "the reload ignores the new value" in each] == ignored
    assert ignored_settings(before, after) == ignored
