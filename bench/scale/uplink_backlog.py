"""Let a backlog of stored events cross an uplink after an outage, while calls cross too.

The line has a round trip of 100 ms. Each site has one node with a data directory. The time runs from the first
event's arrival to the last one's.
"""

from __future__ import annotations

import argparse
import tempfile
import time
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Final

from bench.rig.process import cpu_s
from tests.chaos.proxy import Weather
from tests.integration.uplinks.fault_clients import working
from tests.integration.uplinks.streams import Stream, stream_of
from tests.support.sites import Sites
from tests.support.wampclient import EVENT, Session

_DELAY_S: Final = 0.05
_PAYLOAD_BYTES: Final = 100
_PATIENCE_S: Final = 300.0


class _Caller:
    """Calls a procedure of the other site, and records the times while `is_on`."""

    def __init__(self, procedure: str) -> None:
        self.times_s: Final[list[float]] = []
        self.is_on = False
        self._procedure: Final = procedure

    def call(self, session: Session) -> None:
        counts = self.is_on
        started = time.monotonic()
        session.call(self._procedure)
        if counts:
            self.times_s.append(time.monotonic() - started)


def _serve(session: Session) -> None:
    session.answer_invocation(timeout_s=3)


def _register(procedure: str, session: Session) -> None:
    session.register(procedure, force_reregister=True)


def _runnable_s(pid: int) -> float:
    """Return the time for which a process's main thread has run, or has waited for a CPU."""
    running_ns, waiting_ns, _ = Path(f"/proc/{pid}/schedstat").read_text().split()
    return (int(running_ns) + int(waiting_ns)) / 1e9


def _measure(stream: Stream, events: int) -> None:
    sites = stream.sites
    edge_node, uplink = sites.edge.active()
    pids = {"hub": sites.hub.first.pid, "edge": edge_node.pid, "uplink": uplink["pid"]}
    bracket = stream._replace(topic=f"{stream.topic}.bracket", far_topic=f"{stream.far_topic}.bracket")
    sites.wire.refuse()
    bracket.publish([0])
    stream.publish(range(events), "x" * _PAYLOAD_BYTES)
    bracket.publish([1])
    callers = {sites.edge: _Caller("office.api.n"), sites.hub: _Caller("site.ship1.engine.n")}
    with ExitStack() as stack:
        stack.enter_context(working(sites.hub, _serve, partial(_register, "office.api.n")))
        stack.enter_context(working(sites.edge, _serve, partial(_register, "engine.n")))
        for site, caller in callers.items():
            stack.enter_context(working(site, caller.call))
        receiver = stack.enter_context(stream.receiver.session())
        receiver.subscribe(bracket.far_topic)
        sites.wire.mend()
        receiver.next(EVENT, _PATIENCE_S)
        started = time.monotonic()
        before = {name: cpu_s([pid]) for name, pid in pids.items()}
        runnable_s = _runnable_s(stream.receiver.first.pid)
        for caller in callers.values():
            caller.is_on = True
        receiver.next(EVENT, _PATIENCE_S)
        took_s = time.monotonic() - started
        runnable_s = _runnable_s(stream.receiver.first.pid) - runnable_s
        used = ", ".join(f"{name} {(cpu_s([pid]) - before[name]) / events * 1e6:.0f}" for name, pid in pids.items())
    assert stream.arrived() == list(range(events)), "events were lost, doubled or reordered"
    times_s = [each for caller in callers.values() for each in caller.times_s]
    print(f"{stream.sender.name} to {stream.receiver.name}: {events / took_s:,.0f} events a second")
    print(f"  microseconds of CPU time for each event: {used}")
    print(f"  the receiving node ran, or waited for a CPU, for {runnable_s / took_s:.0%} of the time")
    print(f"  slowest of {len(times_s)} calls: {max(times_s, default=0):.2f} s", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--events", type=int, default=100_000)
    events = parser.parse_args().events
    with tempfile.TemporaryDirectory() as folder, Sites(Path(folder)) as sites:
        for site in sites.all:
            for history in site.realm["history"]:
                history |= {"limit": 2 * events, "bytes_max": 200 << 20}
        sites.wire.set(Weather(delay_s=_DELAY_S))
        sites.start()
        for direction in ("export", "import"):
            sites.wait_until_linked()
            _measure(stream_of(sites, direction), events)


if __name__ == "__main__":
    main()
