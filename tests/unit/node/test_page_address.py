"""The dashboard's URL and accepted host names."""

from __future__ import annotations

from typing import Any

import pytest

from wampha.config.schema import Settings
from wampha.node.page_address import page_address, page_hosts
from wampha.transport.hosts import is_allowed

ROLE = {"name": "anonymous", "permissions": []}
LISTENER = {"endpoint": "tcp:8080:interface=127.0.0.1", "auth": {"anonymous": {"role": "anonymous"}}}


@pytest.mark.parametrize(
    ("monitoring", "address"),
    [
        (None, None),
        ({}, "http://127.0.0.1:9180/"),
        ({"endpoint": "tcp6:9181:interface=\\:\\:1"}, "http://[::1]:9181/"),
        ({"endpoint": "tcp:9180"}, None),
        ({"endpoint": "tcp:9180", "show_clients": True}, "http://node1.example.com:9180/"),
        ({"endpoint": "tcp:9180", "url": "https://wamp.example.com/node1/"}, "https://wamp.example.com/node1/"),
        ({"endpoint": "unix:/run/wampha/web.sock", "show_clients": True}, None),
    ],
)
def test_the_url_is_published_only_if_it_is_known_and_not_private(
    monitoring: dict[str, Any] | None, address: str | None
) -> None:
    assert page_address(settings_with(monitoring)) == address


@pytest.mark.parametrize(
    ("monitoring", "host", "allowed"),
    [
        ({}, "other.example", False),
        ({}, "node1.example.com", True),
        ({"url": "https://wamp.example.com/node1"}, "wamp.example.com", True),
        ({"endpoint": "tcp:9180"}, "other.example", True),
        ({"endpoint": "tcp:9180", "show_clients": True}, "other.example", False),
        ({"endpoint": "tcp:9180", "hosts": ["*.example.org"]}, "other.example", False),
        ({"endpoint": "tcp:9180", "hosts": ["*.example.org"]}, "a.example.org", True),
        ({"hosts": ["*"]}, "other.example", True),
    ],
)
def test_the_configuration_decides_which_hosts_are_allowed(
    monitoring: dict[str, Any], host: str, allowed: bool
) -> None:
    assert is_allowed(host, page_hosts(settings_with(monitoring))) == allowed


def test_the_service_names_of_the_chart_are_allowed() -> None:
    hosts = page_hosts(settings_with({}, "router-0.router-peers.dev.svc.k8s.example:8071"))
    names = ("router-monitoring.dev", "router-monitoring.dev.svc.k8s.example", "router-1.router-peers", "other.dev")
    assert [is_allowed(name, hosts) for name in names] == [True, True, True, False]


def settings_with(monitoring: dict[str, Any] | None, address: str = "node1.example.com:8071") -> Settings:
    cluster = {
        "name": "test",
        "listen": "tcp:8071",
        "advertise": address,
        "secret": "long enough to be one of a cluster",
        "voters": [{"name": "node1", "address": address}],
    }
    data = {
        "node": {"name": "node1"},
        "cluster": cluster,
        "realms": [{"name": "realm1", "roles": [ROLE]}],
        "listeners": [LISTENER],
        "monitoring": monitoring,
    }
    return Settings.model_validate(data)
