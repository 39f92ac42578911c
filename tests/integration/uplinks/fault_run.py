"""Inject seeded random faults into two real sites, while stored events, retained values and calls cross both ways.

Each direction has a busy stream, and one of rare single events. A busy stream's sender has a small history, so most
outages exceed its `limit`. The run reads each receiver's history, and then often empties it while the line is down.
So only the marks prevent repeats, as after an outage of hours.

Only a full hub and a loss of data may cause a gap. Each of these faults excuses just the events that G25 names, and
both sites must report their loss. A kill during a rewrite of the journal may report one too, but loses nothing.
"""

from __future__ import annotations

import os
import random
import signal
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import partial
from itertools import count
from pathlib import Path
from typing import Final

from tests.chaos.proxy import Weather
from tests.integration.uplinks.fault_clients import FILLER, Calls, working
from tests.integration.uplinks.fault_ledger import GapWatch, Ledger
from tests.integration.uplinks.fault_values import TOPICS, Values
from tests.integration.uplinks.streams import (
    Stream,
    add_shared_pattern,
    back_up,
    gap_notice,
    let_users_watch,
    restore,
    segment_files,
    stop,
    stream_of,
    wipe,
)
from tests.released.checkout import Checkout
from tests.support.nodes import eventually
from tests.support.sites import Site, Sites
from tests.support.wampclient import AnsweredError
from wampha.ledger.disk.seal import SEAL_FILE

_RECOVERY_S: Final = 90.0
_SETTLE_S: Final = 0.4
_BURST: Final = 900  # events, so that several batches are under way at a fault
_LIMIT: Final = 800  # of a busy stream's history at its sender
_BYTES_MAX: Final = 4 << 20  # of that history
_LARGE_FILLER: Final = "x" * 8000
_OVERFLOW: Final = 700  # large events, of which about 500 fit into `_BYTES_MAX`
_SURELY_KEPT: Final = 300  # the newest of these, which leave room for the later small ones
_BATCH: Final = 250  # more than the events by which a mark can lag
_RETAINED_TOPICS_MAX: Final = 100


class FaultRun:
    """The faults, and their checks."""

    def __init__(self, sites: Sites, seed: int) -> None:
        self._busy: Final = {each: Ledger(stream_of(sites, each)) for each in ("export", "import")}
        self._rare: Final = {
            "rare export": Ledger(Stream(sites, sites.edge, sites.hub, "alarm.n", "alarm.ship1.n")),
            "rare import": Ledger(Stream(sites, sites.hub, sites.edge, "command.ship1.n", "command.n")),
        }
        self.ledgers: Final = self._busy | self._rare
        self.calls: Final = {
            "to the hub": Calls("office.api.n", "office.api.n"),
            "to the edge": Calls("site.ship1.engine.n", "engine.n"),
        }
        self.injected: Final = Counter[str]()
        self.faults: Final[dict[str, Callable[[], None]]] = {
            "cut": partial(self._interrupt, sites.wire.refuse, 0.1, 1.0),
            "silent line": partial(self._interrupt, sites.wire.cut, 0.1, 12.0),
            "kill of the uplink's process": self._kill_uplink,
            "full history at the edge": self._fill_edge,
            "full history at the hub": self._fill_hub,
            "refusal of exports": partial(self._withdraw, "publish"),
            "refusal of imports": partial(self._withdraw, "subscribe"),
            "restore of the hub": partial(self._restore_hub, burst=0),
            "restore of a busy hub": partial(self._restore_hub, burst=_BURST),
            "restore of the edge": self._restore_edge,
        }
        for site in sites.all:
            self.faults[f"kill at the {site.name}"] = partial(self._restart, site, is_planned=False)
            self.faults[f"planned stop at the {site.name}"] = partial(self._restart, site, is_planned=True)
            self.faults[f"full store at the {site.name}"] = partial(self._fill_store, site)
            self.faults[f"new box at the {site.name}"] = partial(self._replace, site)
        self._sites: Final = sites
        self._chance: Final = random.Random(seed)
        self.values: Final = Values(sites, self._chance)
        self._known_gaps: list[object] = [None, None]
        self._probes: Final = count()

    def run(self, names: list[str]) -> None:
        """Inject these faults, in a random order."""
        sites = self._sites
        self._chance.shuffle(names)
        with ExitStack() as callees, ExitStack() as senders:
            for calls, caller, callee in zip(self.calls.values(), reversed(sites.all), sites.all, strict=True):
                callees.enter_context(working(callee, calls.serve, calls.register))
                senders.enter_context(working(caller, calls.call))
            for ledger in self._busy.values():
                senders.enter_context(working(ledger.stream.sender, ledger.publisher.work))
            for site in sites.all:
                self.values.add_missing(site)
            self._probe_quiet_patterns()
            self._check()
            for number, name in enumerate(names, 1):
                print(f"fault {number}: {name}", flush=True)
                self.faults[name]()
                self.injected[name] += 1
                self._check()
        for ledger in self._busy.values():
            self._wait_for_event(ledger, ledger.publisher.acknowledged[-1] - 1)
        self.values.wait_for_agreement(_RECOVERY_S, self._log)

    # ---- the checks

    def _check(self) -> None:
        self._recover()
        for name, ledger in self.ledgers.items():
            figures = ledger.figures()
            flaws = (figures["lost"], figures["doubled"], figures["reordered"])
            assert flaws == (0, 0, 0), (name, figures, sorted(ledger.missing())[:20])
        assert self._gaps() == self._known_gaps, "G25 allows no gap here"
        self.values.end_round(_RECOVERY_S, self._log)

    @contextmanager
    def _allowing_gaps(self) -> Iterator[GapWatch]:
        """End the outage, and run the block after the recovery. Both sites must then have reported each loss."""
        with closing(GapWatch(self._sites)) as watch:
            self._sites.wire.mend()
            self._recover()
            self._probe_quiet_patterns()
            yield watch
            for name, ledger in self.ledgers.items():
                lost = ledger.missing() & ledger.excused
                assert not lost or all(watch.notices(ledger)), f"{name}: a site has no notice of {len(lost)} events"
                ledger.in_gaps.update(lost)
                ledger.excused.clear()
        self._known_gaps = self._gaps()

    def _gaps(self) -> list[object]:
        return [gap_notice(site) for site in self._sites.all]

    def _recover(self) -> None:
        """Wait until new events and calls cross in both directions, and the last rare events have arrived."""
        results = {calls: calls.outcomes["result"] for calls in self.calls.values()}
        for ledger in self._busy.values():
            self._wait_for_event(ledger, ledger.publisher.last)
        self._wait_for_rare_events()

        def calls_cross() -> bool:
            return all(calls.outcomes["result"] > before for calls, before in results.items())

        eventually(calls_cross, _RECOVERY_S, "calls cross", self._log)
        eventually(self._all_can_vote, _RECOVERY_S, "all voters have their votes", self._log, poll_s=0.3)

    def _wait_for_rare_events(self) -> None:
        for ledger in self._rare.values():
            self._wait_for_event(ledger, max(ledger.publisher.acknowledged, default=0) - 1)

    def _probe_quiet_patterns(self) -> None:
        """Pass an event through each quiet pattern, so that none reports its gap during a later fault."""
        self._send_rare_events(1.0)
        self._wait_for_rare_events()
        for site in self._sites.all:
            stream = Stream(self._sites, site, self._other(site), "shared.probe", "shared.probe")
            number = next(self._probes)
            stream.publish([number])
            stream.arrived_until(number)

    def _all_can_vote(self) -> bool:
        """Return True if a further stop leaves a quorum. A cluster that starts anew may report a gap."""
        clusters = [site for site in self._sites.all if len(site.nodes) > 1]
        return not any(node.status()["recovering"] for site in clusters for node in site)

    def _wait_for_event(self, ledger: Ledger, after: int) -> None:
        what = f"{ledger.stream.topic} crosses"
        eventually(partial(ledger.has_passed, after), _RECOVERY_S, what, self._log, poll_s=0.3)

    def _log(self) -> str:
        return "\n".join(node.log()[-3000:] for site in self._sites.all for node in site)

    def _other(self, site: Site) -> Site:
        return next(each for each in self._sites.all if each is not site)

    # ---- the traffic

    def _load(self, burst: int = _BURST) -> None:
        """Often start a burst, and wait for a random moment in it."""
        for ledger in self._busy.values():
            ledger.publisher.burst = self._chance.choice((0, burst))
        time.sleep(self._chance.uniform(0.0, 0.6))

    def _change(self, *, is_outage: bool = False) -> None:
        self.values.change(is_outage=is_outage)
        self._send_rare_events(0.4)

    def _send_rare_events(self, probability: float) -> None:
        for ledger in self._rare.values():
            if self._chance.random() < probability:
                with ledger.stream.sender.session() as session:
                    ledger.publisher.send(session, 1)

    def _read_histories(self, *, may_empty: Site | None = None) -> None:
        """Read the receivers' histories while the line is down, and empty them, or only that of one site."""
        for ledger in self.ledgers.values():
            ledger.read()
        time.sleep(_SETTLE_S)
        while sum(ledger.read() for ledger in self.ledgers.values()):
            time.sleep(_SETTLE_S)
        for ledger in self.ledgers.values():
            if may_empty in (None, ledger.stream.receiver):
                ledger.stream.forget_keys()
                ledger.read_until = None

    def _begin_outage(self, burst: int = _BURST) -> None:
        self._load(burst)
        self._sites.wire.refuse()
        self._read_histories()

    # ---- faults of the line and the processes

    def _interrupt(self, begin: Callable[[], None], shortest_s: float, longest_s: float) -> None:
        self._load()
        self._change()
        begin()
        time.sleep(self._chance.uniform(shortest_s, longest_s))
        self._read_histories()
        self._change(is_outage=True)
        self._sites.wire.mend()

    def _kill_uplink(self) -> None:
        node, uplink = self._sites.edge.active()
        node.expect_log("was ended by SIGKILL")
        self._load()
        self._change()
        os.kill(uplink["pid"], signal.SIGKILL)
        self._change()

    def _restart(self, site: Site, *, is_planned: bool) -> None:
        """Restart one node. A killed receiver must keep its keys, because it may have stored a part of a batch."""
        node = self._chance.choice(list(site))
        has_outage = self._chance.random() < 0.5
        self._load()
        self._change()
        if is_planned:
            node.stop()
        else:
            node.kill()
        is_unsure = not is_planned and _lacks_run_seal(site)
        has_outage |= is_unsure
        if has_outage:
            self._sites.wire.refuse()
        node.launch().wait_until_serving()
        if has_outage:
            self._read_histories(may_empty=None if is_planned else self._other(site))
            self._change(is_outage=True)
        if not is_unsure:
            self._sites.wire.mend()
            return
        self.injected["kill during a rewrite of the journal"] += 1
        with self._allowing_gaps() as watch:  # it excuses no event
            notices = [notice for each in self.ledgers.values() for found in watch.notices(each) for notice in found]
            assert {each["cause"] for each in notices} <= {"sender_reset"}

    # ---- full histories

    def _overflow(self, ledger: Ledger, events: int) -> range:
        """Publish more than the sender's memory holds, in an outage. Return the numbers of the large events."""
        publisher = ledger.publisher
        self._begin_outage()
        self._change(is_outage=True)
        publisher.filler = _LARGE_FILLER
        first = publisher.last + 1
        numbers = range(first, first + events)
        publisher.burst = events
        eventually(lambda: publisher.answered >= numbers[-1], _RECOVERY_S, "the publisher gets its answers", self._log)
        publisher.filler = FILLER
        return numbers

    def _fill_edge(self) -> None:
        """The site moves its oldest events to its disks, and loses nothing."""
        ledger = self._busy["export"]
        numbers = self._overflow(ledger, 2 * _OVERFLOW)
        eventually(lambda: segment_files(self._sites.edge), _RECOVERY_S, "a file of events", self._log)
        refused = ledger.publisher.refused.keys() & numbers
        self._sites.wire.mend()
        self._recover()
        assert not ledger.missing(), f"a full site has lost {len(ledger.missing())} events"
        assert not refused, "the site has refused its publisher"

    def _fill_hub(self) -> None:
        """The hub drops its oldest events, and refuses none."""
        ledger = self._busy["import"]
        refusals = len(ledger.publisher.refused)
        numbers = self._overflow(ledger, _OVERFLOW)
        ledger.excuse_until(numbers[-_SURELY_KEPT])
        with self._allowing_gaps() as watch:
            lost = ledger.missing()
            assert lost, "the history has exceeded `bytes_max`"
            for notices in watch.notices(ledger):
                assert {each["cause"] for each in notices} == {"history_dropped"}
                assert max(each.get("count") or 0 for each in notices) <= len(lost) + len(TOPICS)
            assert [each for each in self.ledgers.values() if any(watch.notices(each))] == [ledger]
        assert len(ledger.publisher.refused) == refusals, "the hub has refused its publisher"

    # ---- refusals that end

    def _withdraw(self, action: str) -> None:
        """Take a permission from the site's role for a while."""
        sites = self._sites
        allowed = [each["allow"] for each in sites.hub.site_role["permissions"] if each["allow"].get(action)]
        self._load()
        for each in allowed:
            each[action] = False
        sites.hub.reload()
        sites.edge.wait_for_problem("uplink_refused", "")
        self._send_rare_events(1.0)
        self.values.change()
        time.sleep(self._chance.uniform(0.0, 1.5))
        for each in allowed:
            each[action] = True
        sites.hub.reload()
        eventually(lambda: not sites.edge.problems("uplink_refused"), _RECOVERY_S, "no refusal", self._log, poll_s=0.3)

    def _fill_store(self, site: Site) -> None:
        """Leave a site no room for a further retained topic, while the other site sends new ones."""
        with site.session() as session:
            with suppress(AnsweredError):
                for number in range(_RETAINED_TOPICS_MAX + 1):
                    session.publish(f"filler.{number}", retain=True)
            self._load()
            self.values.add_missing(self._other(site))
            time.sleep(self._chance.uniform(0.2, 1.5))
            session.call("wampha.retained.clear", ["filler.", {"match": "prefix"}])

    # ---- losses of data

    def _stop_before_loss(self, site: Site, burst: int) -> None:
        """Stop a site in an outage. Excuse the events that only its disk has, and those on their way to it."""
        self._begin_outage(burst)
        for ledger in self._busy.values():
            if ledger.stream.receiver is site:
                ledger.excuse_until(ledger.publisher.last)
        self.values.change(is_outage=True)
        if len(site.nodes) > 1:  # the last node lacks a majority, so its guard may kill the uplink's process
            for node in site:
                node.expect_log("uplink .* was ended by SIGKILL")
        stop(site)
        for ledger in self._busy.values():
            if ledger.stream.sender is site:
                ledger.excuse_until(ledger.publisher.last)

    def _go_back(self, site: Site, burst: int) -> None:
        """Make a backup, let further events cross, and start the site from the backup. The line stays down."""
        self._load(burst)
        backup = back_up(site)
        values = self.values.back_up(site)
        self._change()
        self._recover()
        self.values.wait_for_agreement(_RECOVERY_S, self._log)
        time.sleep(1.0)  # the sender learns of the receiver's newer mark (G25d)
        self._stop_before_loss(site, burst)
        restore(site, backup)
        self.values.restore(site, values)
        site.start()
        self._change(is_outage=True)

    def _restore_edge(self) -> None:
        """The site continues behind the events that it once had."""
        self._go_back(self._sites.edge, _BURST)
        with self._allowing_gaps() as watch:
            self._check_resets(watch)

    def _restore_hub(self, *, burst: int) -> None:
        """The hub gets the events since its backup again, as far as the site's `limit` has kept them."""
        exports = [each for each in self.ledgers.values() if each.is_export]
        before_backup = {each: each.newest for each in exports}
        self._go_back(self._sites.hub, burst)
        undone = {each: each.go_back(max([before_backup[each], *each.stream.arrived()])) for each in exports}
        with self._allowing_gaps() as watch:
            for ledger in exports:
                oldest_kept = ledger.publisher.last - _LIMIT + len(TOPICS)
                ledger.excused.clear()
                ledger.excused.update(each for each in undone[ledger] if each < oldest_kept)
                ledger.repeated += len(undone[ledger].intersection(ledger.numbers))
                if oldest_kept < max(before_backup[ledger] - _BATCH, 0):
                    assert not any(watch.notices(ledger)), "the site still had all events since the backup"

    def _replace(self, site: Site) -> None:
        """Start a site with empty disks. It gets no event again, and the other site loses no value."""
        self._stop_before_loss(site, _BURST)
        wipe(site)
        self.values.wipe(site)
        site.start()
        self._change(is_outage=True)
        with self._allowing_gaps() as watch:
            self._check_resets(watch)

    def _check_resets(self, watch: GapWatch) -> None:
        for name, ledger in self._busy.items():
            assert all(watch.notices(ledger)), f"{name}: a site has no notice of the lost data"


def _lacks_run_seal(site: Site) -> bool:
    """Return True if a killed standalone node will not know which events its histories have dropped (rule 594)."""
    seal = Path(site.first.settings["node"]["data_dir"]) / SEAL_FILE
    return len(site.nodes) == 1 and not (seal.exists() and seal.read_bytes().startswith(b"wampha run seal 1\n"))


def _configure(sites: Sites) -> None:
    let_users_watch(sites)
    add_shared_pattern(sites)
    sites.uplink["export"]["stored"].append({"uri": "alarm.*", "as": "alarm.ship1.*"})
    sites.uplink["import"]["stored"].append({"uri": "command.ship1.*", "as": "command.*"})
    sites.hub.site_role["permissions"] += [
        {"uri": "alarm.{authid}.*", "allow": {"publish": True}},
        {"uri": "command.{authid}.*", "allow": {"subscribe": True}},
    ]
    for site, sent in ((sites.edge, "log.*"), (sites.hub, "orders.*")):
        site.realm["roles"][0]["permissions"].append({"uri": "wampha.retained.clear", "allow": {"call": True}})
        site.realm["history"] += [{"uri": uri, "ordered": True} for uri in ("alarm.*", "command.*")]
        for history in site.realm["history"]:
            history.update({"limit": _LIMIT, "bytes_max": _BYTES_MAX} if history["uri"] == sent else {"limit": 50_000})
        for node in site:
            node.settings["limits"] = {"retained_topics_max": _RETAINED_TOPICS_MAX}
    sites.wire.set(Weather(delay_s=0.02))


def run_faults(folder: Path, names: list[str], *, seed: int, code: Checkout, size: int = 1) -> FaultRun:
    """Inject these faults. Both sites have `size` nodes, which run `code`."""
    with Sites(folder, hub_size=size, edge_size=size) as sites:
        _configure(sites)
        for node in (*sites.hub, *sites.edge):
            code.prepare(node)
        sites.start()
        run = FaultRun(sites, seed)
        run.run(names)
    return run
