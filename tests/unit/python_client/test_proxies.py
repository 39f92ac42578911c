"""The choice of an HTTP proxy, and its tunnel. No test connects."""

from __future__ import annotations

from typing import Final

import pytest

from wampha_client._route import Route

URL: Final = "wss://node/ws"


def test_the_environments_proxy_gets_every_second_round_until_a_direct_way_works(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("urllib.request.getproxies_environment", lambda: {"https": "proxy:3128"})
    route = Route(None, 2)
    tunnels = [route.next(URL) for _ in range(5)]
    assert list(map(bool, tunnels)) == [False, False, True, True, False]
    route.worked(tunnels[2])
    assert route.next(URL)
    route.worked(None)
    assert not any(route.next(URL) for _ in range(4))


def test_a_login_without_tls_passes_only_a_proxy_that_the_program_names(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("urllib.request.getproxies_environment", lambda: {"http": "proxy:3128", "https": "proxy:3128"})
    route = Route(None, 1)
    assert not any(route.next("ws://node/ws") for _ in range(4))
    assert Route("proxy:3128", 1).next("ws://node/ws")


def test_a_tunnel_opens_only_with_a_complete_positive_answer() -> None:
    route = Route("http://ann:p%40ss@proxy:3128", 1)
    tunnel = route.next(URL)
    assert tunnel.request.startswith(b"CONNECT node:443 HTTP/1.1\r\n")
    assert b"Proxy-Authorization: Basic YW5uOnBAc3M=\r\n" in tunnel.request
    assert not tunnel.receive(b"HTTP/1.1 200 OK\r\n")
    assert tunnel.receive(b"\r\n")
    with pytest.raises(ConnectionError, match="407"):
        route.next(URL).receive(b"HTTP/1.1 407 No\r\n\r\n")
