"""Inject faults into a cluster, and record them for the checkers."""

from __future__ import annotations

import contextlib
import math
import re
import time
from collections.abc import Iterable, Iterator
from datetime import datetime
from typing import Final

from tests.chaos.namespaces import run
from tests.chaos.nodes import HostCluster, HostNode
from tests.checkers.history import Fault, Gap, History

_MARGIN_S: Final = 1.0  # a log line may be written later than its event
_HUNG_S: Final = 5.5  # the wait for a reconnect, plus the time to notice that the new connection is silent
_LINK_LINE: Final = re.compile(
    r"^(\S+) \[\S+\] (?:data link to ([\w.-]+) .*?is (up|down)|.* frames?\S* .*?(to|from) ([\w.-]+) are lost: .*)$",
    re.MULTILINE,
)


class Nemesis:
    """A fault injector for a cluster. Each fault lasts until it is removed."""

    def __init__(self, cluster: HostCluster) -> None:
        self.cluster: Final = cluster
        self.history: Final = History()
        self._resetting: Final[set[str]] = set()  # hosts with a rule of `reset`

    # ---- nodes

    def kill(self, node: HostNode) -> float:
        """Send SIGKILL, and return the time."""
        now = time.monotonic()
        node.kill()
        self.history.add(Fault("kill", now, math.inf, (node.name,)))
        return now

    def start(self, node: HostNode) -> None:
        """Start a node that was killed or has left, and do not wait for it."""
        node.launch()
        self._end_of(node.name, ("kill", "leave"))

    def leave(self, node: HostNode) -> float:
        """Send SIGTERM, and return the time without waiting for the exit."""
        now = time.monotonic()
        self.history.add(Fault("leave", now, math.inf, (node.name,)))
        node.ask_to_end()
        return now

    def pause(self, node: HostNode) -> float:
        """Send SIGSTOP, and return the time."""
        now = time.monotonic()
        self.history.add(Fault("stop", now, math.inf, (node.name,)))
        node.pause()
        return now

    def resume(self, node: HostNode) -> float:
        """Send SIGCONT, and return the time."""
        node.resume()
        self._end_of(node.name, ("stop",))
        return time.monotonic()

    def _end_of(self, name: str, kinds: tuple[str, ...]) -> None:
        for fault in self.history.faults:
            if fault.kind in kinds and name in fault.nodes and fault.end == math.inf:
                fault.end = time.monotonic()

    # ---- the network

    def isolate(self, minority: Iterable[HostNode]) -> float:
        """Partition the minority from the rest, and return the time."""
        names = tuple(node.name for node in minority)
        rest = [node.name for node in self.cluster if node.name not in names]
        began = time.monotonic()
        links = tuple(pair for one in names for two in rest for pair in ((one, two), (two, one)))
        self.history.add(Fault("cut", began, math.inf, links=links))
        self.cluster.network.part(names, rest)
        # Some messages still pass while the rules are being set, so the isolation starts only afterwards.
        self.history.add(Fault("isolate", time.monotonic(), math.inf, names))
        return began

    def cut(self, *pairs: tuple[str, str]) -> float:
        """Drop all packets from the first to the second of each pair, and return the time."""
        now = time.monotonic()
        self.history.add(Fault("cut", now, math.inf, links=pairs))
        self.cluster.network.cut(*pairs)
        return now

    def reset(self, *pairs: tuple[str, str]) -> float:
        """Answer all TCP packets from the first to the second of each pair with a reset, and return the time."""
        now = time.monotonic()
        self.history.add(Fault("cut", now, math.inf, links=pairs))
        for source, target in pairs:
            self._resetting.add(target)
            rule = f"ip saddr {self.cluster.network[source].address} tcp flags & rst == 0 reject with tcp reset"
            self._nft(target, f"table ip resets {{\nchain input {{\ntype filter hook input priority 0;\n{rule}\n}}\n}}")
        return now

    def _nft(self, host: str, rules: str) -> None:
        run("ip", "netns", "exec", self.cluster.network[host].namespace, "nft", "-f", "-", stdin=rules + "\n")

    def lose(self, share: float, *pairs: tuple[str, str]) -> float:
        """Drop this share of the packets from the first to the second of each pair, and return the time."""
        now = time.monotonic()
        self.history.add(Fault("slow", now, math.inf, links=pairs))
        self.cluster.network.lose(share, *pairs)
        return now

    def limit_packets(self, bytes_max: int, *pairs: tuple[str, str]) -> None:
        """Drop the packets above this size from the first to the second of each pair."""
        self.history.add(Fault("cut", time.monotonic(), math.inf, links=pairs))
        self.cluster.network.limit_packets(bytes_max, *pairs)

    def heal(self) -> float:
        """Remove all network faults, and return the time."""
        began = time.monotonic()
        self.cluster.network.heal()
        while self._resetting:
            self._nft(self._resetting.pop(), "delete table ip resets")
        now = time.monotonic()
        # Healing takes a moment too, so an isolation may end as soon as the healing starts.
        for fault in self.history.faults:
            if fault.kind in ("isolate", "cut", "slow") and fault.end == math.inf:
                fault.end = began if fault.kind == "isolate" else now
        return now

    @contextlib.contextmanager
    def healed(self) -> Iterator[None]:
        """Heal the network after the block, even if the block fails."""
        try:
            yield
        finally:
            self.heal()

    # ---- announced gaps

    def record_gaps(self) -> None:
        """Record the gaps that nodes announced, each from the loss of a link until its recovery.

        Log timestamps have a resolution of one second, so each gap is widened by a second on both sides.
        """
        told = {node.name: _told_of_links(node) for node in self.cluster}
        for name, lines in told.items():
            for at, peer, what in lines:
                if what not in ("to", "from"):
                    continue
                source, target = (name, peer) if what == "to" else (peer, name)
                downs = [_broken_since(told[one], two, at) for one, two in ((name, peer), (peer, name)) if one in told]
                ups = [later for later, other, state in lines if (other, state) == (peer, "up") and later >= at]
                self.history.add(Gap(source, target, min([at, *downs]) - _MARGIN_S, min(ups, default=at) + _MARGIN_S))


def _told_of_links(node: HostNode) -> list[tuple[float, str, str]]:
    """Parse a log's data link events: time, peer, and `up`, `down`, or `to` or `from` for lost frames."""
    return [
        (_monotonic(stamp), peer or other, state or way)
        for stamp, peer, state, way, other in _LINK_LINE.findall(node.log())
    ]


def _broken_since(lines: list[tuple[float, str, str]], peer: str, before: float) -> float:
    """Return the time of a link's last break. Go back over connections that may have hung from their start."""
    downs = [at for at, other, what in lines if (other, what) == (peer, "down") and at <= before]
    while len(downs) > 1 and downs[-1] - downs[-2] < _HUNG_S:
        downs.pop()
    return max(downs, default=before)


def _monotonic(stamp: str) -> float:
    """Convert a log timestamp to `time.monotonic()`. This assumes that the wall clock is not stepped."""
    return datetime.fromisoformat(stamp).timestamp() - time.time() + time.monotonic()
