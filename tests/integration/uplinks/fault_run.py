"""Inject seeded random faults into two real sites, while stored events and calls cross in both directions.

The run reads each receiver's history, and then often empties it while the line is down. So only the marks prevent
repeats, as after an outage of hours. A restore is the only fault that may cause a gap, and must report it at both
sites. It excuses the events that had not yet crossed.
"""

from __future__ import annotations

import os
import random
import signal
import time
from collections import Counter
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from itertools import pairwise
from pathlib import Path
from typing import Final

from tests.chaos.proxy import Weather
from tests.integration.uplinks.fault_clients import Calls, Publisher, working
from tests.integration.uplinks.streams import Stream, back_up, gap_notice, let_users_watch, restore, stop, stream_of
from tests.support.nodes import eventually
from tests.support.sites import Site, Sites

_RECOVERY_S: Final = 90.0
_BURST: Final = 900  # events, so that several batches are under way at a fault


class Ledger:
    """All that one direction's receiver has ever stored, in order."""

    def __init__(self, stream: Stream) -> None:
        self.stream: Final = stream
        self.publisher: Final = Publisher(stream)
        self.arrived: Final[dict[tuple[int, int], None]] = {}  # position and number
        self.excused: Final[set[int]] = set()
        self.read_until: int | None = None  # a position that is still in the receiver's history

    @property
    def numbers(self) -> list[int]:
        return [number for _, number in self.arrived]

    @property
    def newest(self) -> int:
        return next(reversed(self.arrived), (0, 0))[1]

    def add(self, events: list[tuple[int, int]]) -> None:
        self.arrived.update(dict.fromkeys(events))
        if events:
            self.read_until = events[-1][0]
            with self.stream.receiver.session() as session:
                session.publish("synced", retain=True)  # or a kill could still undo the last of these events

    def has_passed(self, number: int) -> bool:
        self.add(self.stream.stored(self.read_until))
        return self.newest > number

    def figures(self) -> dict[str, int]:
        numbers = self.numbers
        missing = set(self.publisher.acknowledged) - set(numbers)
        return {
            "acknowledged": len(self.publisher.acknowledged),
            "in reported gaps": len(missing & self.excused),
            "lost": len(missing - self.excused),
            "doubled": len(numbers) - len(set(numbers)),
            "reordered": sum(earlier > later for earlier, later in pairwise(dict.fromkeys(numbers))),
        }


class FaultRun:
    """The faults, and their checks."""

    def __init__(self, sites: Sites, seed: int) -> None:
        self.ledgers: Final = {each: Ledger(stream_of(sites, each)) for each in ("export", "import")}
        self.calls: Final = {
            "to the hub": Calls("office.api.n", "office.api.n"),
            "to the edge": Calls("site.ship1.engine.n", "engine.n"),
        }
        self.injected: Final = Counter[str]()
        self.faults: Final[dict[str, Callable[[], None]]] = {
            "cut": partial(self._interrupt, sites.wire.refuse, 0.1, 1.0),
            "silent line": partial(self._interrupt, sites.wire.cut, 0.1, 12.0),
            "kill of the uplink's process": self._kill_uplink,
        }
        for site in sites.all:
            self.faults[f"kill at the {site.name}"] = partial(self._restart, site, is_planned=False)
            self.faults[f"planned stop at the {site.name}"] = partial(self._restart, site, is_planned=True)
            self.faults[f"restore of the {site.name}"] = partial(self._restore, site)
        self._sites: Final = sites
        self._chance: Final = random.Random(seed)

    def run(self, names: list[str]) -> None:
        """Inject these faults, in a random order."""
        sites = self._sites
        self._chance.shuffle(names)
        with ExitStack() as callees, ExitStack() as senders:
            for calls, caller, callee in zip(self.calls.values(), reversed(sites.all), sites.all, strict=True):
                callees.enter_context(working(callee, calls.serve, calls.register))
                senders.enter_context(working(caller, calls.call))
            for ledger in self.ledgers.values():
                senders.enter_context(working(ledger.stream.sender, ledger.publisher.work))
            self._recover()
            for count, name in enumerate(names, 1):
                print(f"fault {count}: {name}", flush=True)
                self._inject(name)
        for ledger in self.ledgers.values():
            self._wait_for_event(ledger, ledger.publisher.acknowledged[-1] - 1)

    def _inject(self, name: str) -> None:
        before = self._gaps()
        self.faults[name]()
        self.injected[name] += 1
        self._recover()
        has_new_gap = [new != old for old, new in zip(before, self._gaps(), strict=True)]
        assert has_new_gap == [name.startswith("restore")] * 2, (name, self._gaps())

    def _gaps(self) -> list[object]:
        return [gap_notice(site) for site in self._sites.all]

    def _recover(self) -> None:
        """Wait until new events and calls cross in both directions."""
        results = {calls: calls.outcomes["result"] for calls in self.calls.values()}
        for ledger in self.ledgers.values():
            self._wait_for_event(ledger, ledger.publisher.last)

        def calls_cross() -> bool:
            return all(calls.outcomes["result"] > count for calls, count in results.items())

        eventually(calls_cross, _RECOVERY_S, "calls cross", self._log)
        eventually(self._all_can_vote, _RECOVERY_S, "all voters have their votes", self._log, poll_s=0.3)

    def _all_can_vote(self) -> bool:
        """Return True if a further stop leaves a quorum. A cluster that starts anew may report a gap."""
        clusters = [site for site in self._sites.all if len(site.nodes) > 1]
        return not any(node.status()["recovering"] for site in clusters for node in site)

    def _wait_for_event(self, ledger: Ledger, after: int) -> None:
        what = f"{ledger.stream.topic} crosses"
        eventually(partial(ledger.has_passed, after), _RECOVERY_S, what, self._log, poll_s=0.3)

    def _log(self) -> str:
        return "\n".join(node.log()[-3000:] for site in self._sites.all for node in site)

    # ---- the faults

    def _load(self) -> None:
        """Often start a burst, and wait for a random moment in it."""
        for ledger in self.ledgers.values():
            ledger.publisher.burst = self._chance.choice((0, _BURST))
        time.sleep(self._chance.uniform(0.0, 0.6))

    def _read_histories(self, *, may_empty: Site | None = None) -> None:
        """Read the receivers' histories while the line is down, and empty them, or only that of one site."""
        for ledger in self.ledgers.values():
            ledger.add(ledger.stream.settled(ledger.read_until))
            if may_empty in (None, ledger.stream.receiver):
                ledger.stream.forget_keys()
                ledger.read_until = None

    def _interrupt(self, begin: Callable[[], None], shortest_s: float, longest_s: float) -> None:
        self._load()
        begin()
        time.sleep(self._chance.uniform(shortest_s, longest_s))
        self._read_histories()
        self._sites.wire.mend()

    def _kill_uplink(self) -> None:
        node, uplink = self._sites.edge.active()
        node.expect_log("was ended by SIGKILL")
        self._load()
        os.kill(uplink["pid"], signal.SIGKILL)

    def _restart(self, site: Site, *, is_planned: bool) -> None:
        """Restart one node. A killed receiver must keep its keys, because it may have stored a part of a batch."""
        node = self._chance.choice(list(site))
        has_outage = self._chance.random() < 0.5
        self._load()
        if is_planned:
            node.stop()
        else:
            node.kill()
        if has_outage:
            self._sites.wire.refuse()
        node.launch().wait_until_serving()
        if has_outage:
            other = next(each for each in self._sites.all if each is not site)
            self._read_histories(may_empty=None if is_planned else other)
            self._sites.wire.mend()

    def _restore(self, site: Site) -> None:
        """Make a backup, let further events cross, and go back to the backup."""
        wire = self._sites.wire
        self._load()
        backup = back_up(site)
        self._recover()
        time.sleep(1.0)  # the sender learns of the receiver's newer mark
        self._load()
        wire.refuse()
        self._read_histories()
        stop(site)
        for ledger in self.ledgers.values():
            ledger.excused.update(range(ledger.newest + 1, ledger.publisher.last + 1))
        restore(site, backup)
        site.start()
        wire.mend()


def run_faults(folder: Path, names: list[str], *, seed: int, size: int = 1) -> FaultRun:
    """Inject these faults. Both sites have `size` nodes."""
    with Sites(folder, hub_size=size, edge_size=size) as sites:
        let_users_watch(sites)
        for site in sites.all:
            for history in site.realm["history"]:
                history |= {"limit": 50_000}
        sites.wire.set(Weather(delay_s=0.02))
        sites.start()
        run = FaultRun(sites, seed)
        run.run(names)
    return run
