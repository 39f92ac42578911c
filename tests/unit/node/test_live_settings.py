"""Settings that a reload changes in a running node."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest
from twisted.internet.address import IPv4Address

from tests.support.transports import Bench
from wampha.config.difference import differences
from wampha.config.proxies import TrustedProxies
from wampha.config.schema import Settings
from wampha.limits import Limits
from wampha.node.access_points import AccessPoints
from wampha.node.reload import LogLevelPart


def test_a_reload_sets_the_log_level_only_if_it_changed() -> None:
    shown: list[str] = []
    level = LogLevelPart("info", SimpleNamespace(configure=shown.append))
    for each in ("info", "debug", "debug", "info"):
        settings = Settings.model_validate(
            {"realms": [{"name": "a"}], "listeners": [{"endpoint": "tcp:1"}], "log": {"level": each}}
        )
        apply = level.prepare(settings)
        apply()
    assert shown == ["debug", "info"]


def with_origins(*origins: str) -> Settings:
    """Return settings with one listener that allows these origins."""
    listener: dict[str, Any] = {"endpoint": "tcp:1", "auth": {"anonymous": {"role": "guest"}}, "origins": origins}
    return Settings.model_validate({"realms": [{"name": "a"}], "listeners": [listener]})


def test_a_reload_changes_trusted_proxies() -> None:
    def behind(address: str) -> Settings:
        (listener,) = with_origins().listeners
        proxies = TrustedProxies(addresses=(address,), header="proxy-protocol")
        return with_origins().model_copy(
            update={"listeners": (listener.model_copy(update={"trusted_proxies": proxies}),)}
        )

    points = AccessPoints(bytes(32))
    trusted = Bench(proxies={"addresses": ("10.0.0.1",), "header": "proxy-protocol"}).proxies
    assert trusted
    points.add(behind("10.0.0.1").listeners[0], Limits(), trusted)
    assert [str(each) for each in differences(behind("10.0.0.1"), behind("10.0.0.2")) if each.live] == [
        "listeners[tcp:1].trusted_proxies.addresses"
    ]
    points.prepare(behind("10.0.0.2"))()
    peers = [IPv4Address("TCP", f"10.0.0.{last}", 1) for last in (1, 2)]
    assert [trusted.trusts(peer) for peer in peers] == [False, True]


def test_a_reload_changes_allowed_origins() -> None:
    points = AccessPoints(bytes(32))
    origins = points.add(with_origins("same-host").listeners[0], Limits()).points[None].origins
    apply = points.prepare(with_origins("https://app.example.com"))
    assert origins.allow("http://router.example.org", "router.example.org")
    apply()
    assert not origins.allow("http://router.example.org", "router.example.org")
    assert origins.allow("https://app.example.com", "router.example.org")


@pytest.mark.parametrize(
    ("endpoint", "page", "host", "is_allowed"),
    [
        ("tcp:8080:interface=127.0.0.1", "http://site.example", "site.example:8080", False),
        (r"tcp6:8080:interface=\:\:1", "http://site.example:8080", "site.example:8080", False),
        ("tcp:8080:interface=127.0.0.1", "http://site.example", "site.example", True),  # through a reverse proxy
        ("tcp:8080:interface=127.0.0.1", "http://site.example:18080", "site.example:18080", True),
        ("tcp:8080:interface=127.0.0.1", "https://site.example", "site.example:8080", True),
        ("tcp:8080:interface=127.0.0.1", "http://shop.test:5173", "shop.test:8080", True),
        ("tcp:8080:interface=127.0.0.1", "http://localhost:5173", "127.0.0.1:8080", True),
        ("tcp:8080:interface=127.0.0.1", "http://listed.example:8080", "listed.example:8080", True),
        ("tcp:8080", "http://site.example", "site.example:8080", True),
    ],
)
def test_a_listener_on_loopback_refuses_dns_rebinding(endpoint: str, page: str, host: str, is_allowed: bool) -> None:
    listener = {
        "endpoint": endpoint,
        "auth": {"anonymous": {"role": "guest"}},
        "origins": ["same-host", "http://listed.example:8080"],
        "paths": [{"path": "/poll", "type": "longpoll"}],
    }
    settings = Settings.model_validate({"realms": [{"name": "a"}], "listeners": [listener]})
    points = AccessPoints(bytes(32)).add(settings.listeners[0], Limits()).points
    assert [points[path].origins.allow(page, host) for path in (None, "/poll")] == [is_allowed] * 2


def with_tickets(*tickets: str) -> Settings:
    """Return settings with one listener per ticket, each of which admits joe with that ticket."""
    listeners = [
        {"endpoint": f"tcp:{n}", "auth": {"ticket": {"principals": {"joe": {"ticket": ticket, "role": "guest"}}}}}
        for n, ticket in enumerate(tickets, 1)
    ]
    return Settings.model_validate({"realms": [{"name": "a"}], "listeners": listeners})


def test_only_a_listener_with_changed_principals_gets_a_new_edition() -> None:
    """The node rechecks only the sessions of a listener whose version changed."""
    points = AccessPoints(bytes(32))
    for listener in with_tickets("one", "two").listeners:
        points.add(listener, Limits())
    for tickets, versions in ((("one", "two"), [1, 1]), (("one", "new"), [1, 2]), (("one", "new"), [1, 2])):
        points.prepare(with_tickets(*tickets))()
        assert [listener_auth.version for listener_auth in points.listener_auths] == versions
    points.prepare(with_tickets("never", "used"))
    assert [listener_auth.version for listener_auth in points.listener_auths] == [1, 2]
    points.prepare(with_tickets("new", "new"))()
    assert [listener_auth.version for listener_auth in points.listener_auths] == [2, 2]


def test_a_path_inherits_or_overrides_the_settings_of_its_listener() -> None:
    def node(listener: dict[str, Any], path: dict[str, Any], **limits: Any) -> Settings:
        paths = [{"path": "/a", "type": "websocket", **path}, {"path": "/b", "type": "websocket"}]
        return Settings.model_validate(
            {
                "realms": [{"name": "a"}],
                "listeners": [{"endpoint": "tcp:1", **listener, "paths": paths}],
                "limits": limits,
            }
        )

    anyone = {"anonymous": {"role": "guest"}}
    before = node({"auth": anyone, "origins": ("https://all",)}, {"limits": {"ping_interval_s": 1.0}})
    points = AccessPoints(bytes(32))
    found = points.add(before.listeners[0], before.limits).points
    assert {path: point.limits.ping_interval_s for path, point in found.items()} == {None: 10.0, "/a": 1.0, "/b": 10.0}
    intervals: list[float] = []
    found["/a"].changed = lambda limits: intervals.append(limits.ping_interval_s)
    after = node(
        {"auth": anyone, "origins": ("https://all",), "limits": {"ping_interval_s": 3.0, "message_bytes_max": 1000}},
        {"origins": ("https://one",), "auth": {"ticket": {"principals": {"joe": {"ticket": "t", "role": "guest"}}}}},
        hello_timeout_s=7.0,
    )
    points.prepare(after)()
    assert [point.origins.allow("https://all", "") for point in found.values()] == [True, False, True]
    assert [point.listener_auth.version for point in found.values()] == [1, 2, 1]
    assert {point.limits.message_bytes_max for point in found.values()} == {1000}
    assert {point.limits.hello_timeout_s for point in found.values()} == {7.0}
    assert intervals == [3.0]
