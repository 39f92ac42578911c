"""Timeouts of many connections are kept, and spread over event-loop iterations."""

from __future__ import annotations

import pytest

from tests.support.transports import Bench, System
from wampha.limits import Limits


@pytest.mark.slow
@pytest.mark.limit("_ABORTS_MAX")
@pytest.mark.parametrize("transport", ["rawsocket", "websocket"])
def test_many_silent_clients_are_cut_over_several_turns(transport: str) -> None:
    bench = Bench(ping_interval_s=10.0, ping_timeout_s=10.0)
    connect = bench.open_rawsocket if transport == "rawsocket" else bench.open_websocket
    transports = [connect() for _ in range(3000)]
    for each in transports:
        each.system = System()
        each.system.answers = False
    cut, most = 0, 0
    while cut < len(transports):
        bench.clock.advance(0.1)
        now = sum(each.disconnecting for each in transports)
        most, cut = max(most, now - cut), now
        assert bench.clock.seconds() < 25.0
    assert 0 < most <= 200
    assert bench.counted["clients_cut_silent"] == len(transports)


def test_pings_to_many_are_spread() -> None:
    bench = Bench(ping_interval_s=10.0)
    transports = [bench.open_websocket() for _ in range(3000)]
    pinged, most = 0, 0
    while pinged < len(transports):
        bench.clock.advance(0.1)
        now = sum(bool(each.writes) for each in transports)
        most, pinged = max(most, now - pinged), now
        assert bench.clock.seconds() < 12.0
    assert most <= 300


def test_changed_timeouts_apply_at_once_and_never_fire_early() -> None:
    bench = Bench(ping_interval_s=10.0, ping_timeout_s=20.0)
    client = bench.open_websocket()
    client.system = System()
    bench.pass_time(4)
    assert client.taken() == b""
    bench.service.deadlines.adapt(Limits(ping_interval_s=2.0, ping_timeout_s=4.0))
    bench.pass_time(1)
    assert client.taken() == b"\x89\x00"
    bench.service.deadlines.adapt(Limits(ping_interval_s=100.0, ping_timeout_s=100.0))
    client.system.answers = False
    bench.pass_time(90)
    assert not client.disconnecting
    assert client.taken() == b""
