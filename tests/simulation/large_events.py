"""Measure what large retained events would cost a cluster: leases over slow links, and the longest iteration.

    python -m tests.simulation.large_events

The script lifts the limits on an event and on a log entry. Three simulated nodes have the default timeouts, and each
direction of a link has a fixed rate. The longest iteration is CPU time, and includes no system call.
"""

# txaio comes first.
# ruff: noqa: E402

from __future__ import annotations

import itertools
import time
from typing import Any, Final
from unittest.mock import patch

import txaio

txaio.use_twisted()

from tests.checkers.history import OK
from tests.simulation.nodes.network import Path
from tests.simulation.nodes.timeline import Process
from tests.simulation.regions import Regions
from wampha.config.schema import Settings
from wampha.limits import KIB, MIB

_RATES: Final = (1000, 100, 50, 20, 10, 5, 2)  # Mbit/s
_LOADS: Final = ((1, 64), (1, 128), (1, 1024), (16, 64), (8, 1024))  # events at once, KiB of each
_ROUNDS: Final = 3  # one for each node as the publisher's
_SEGMENT_BYTES: Final = 16 * KIB


class Narrow(Regions):
    """Three voters whose links carry this many Mbit/s."""

    def __init__(self, rate: float) -> None:
        super().__init__(1, 0.5)
        self._free_at: Final[dict[int, float]] = {}  # id of a path -> when it has sent all that it has got
        self._bytes_per_s: Final = rate * 1e6 / 8
        self._schedule: Final = self.network._schedule
        self.network._schedule = self._send  # type: ignore[assignment, method-assign]

    def settings(self, name: str, certified: bool) -> Settings:
        settings = super().settings(name, certified)
        raised = {"kept_event_bytes_max": MIB, "retained_bytes_max": 64 * MIB}
        return settings.model_copy(update={"limits": settings.limits.model_copy(update=raised)})

    def _send(self, path: Path, socket: Any, kind: str, data: Any, extra_s: float) -> None:
        if kind != "data" or not {socket.here, socket.there} <= {*self.names}:
            self._schedule(path, socket, kind, data, extra_s)
            return
        for start in range(0, len(data), _SEGMENT_BYTES):
            piece, now = data[start : start + _SEGMENT_BYTES], self.timeline.time
            self._free_at[id(path)] = max(now, self._free_at.get(id(path), 0.0)) + len(piece) / self._bytes_per_s
            self._schedule(path, socket, kind, piece, self._free_at[id(path)] - now)


def measure(rate: float, count: int, kib: int) -> tuple[int, int]:
    """Return the numbers of lost leases and of events that were not acknowledged."""
    with Narrow(rate) as world:
        world.run(2.0)
        before, failed = world.count("leases_lost"), 0
        for name in itertools.islice(itertools.cycle(world.names), _ROUNDS):
            world.until_ready(120.0)
            client, filler = world.joined(name), "x" * ((kib - 1) * KIB)
            sent = [client.publish(f"t{each}", acknowledge=True, filler=filler, retain=True) for each in range(count)]
            world.run(15.0, lambda sent=sent: all(each.outcome == OK for each in sent))  # type: ignore[misc]
            world.run(2.0)
            failed += sum(each.outcome != OK for each in sent)
            if world.count("leases_lost") > before:
                break
        return world.count("leases_lost") - before, failed


def main() -> None:
    longest, turn = [0.0], Process._turn

    def timed(process: Process, *args: Any) -> None:
        began = time.process_time()
        turn(process, *args)
        longest[0] = max(longest[0], time.process_time() - began)

    print("Lost leases (unacknowledged events) at Mbit/s:", *_RATES)
    with patch("wampha.ledger.consensus.engine.COMMAND_BYTES_MAX", 2 * MIB):
        for count, kib in _LOADS:
            longest[0] = 0.0
            with patch.object(Process, "_turn", timed):
                fastest = measure(_RATES[0], count, kib)
            found = (fastest, *(measure(rate, count, kib) for rate in _RATES[1:]))
            results = "  ".join(f"{lost} ({failed})" for lost, failed in found)
            print(f"{count:2} x {kib:4} KiB: {results}; longest iteration {1000 * longest[0]:.0f} ms", flush=True)


if __name__ == "__main__":
    main()
