"""The client packages follow an ordered history. `tests/checkers/feeds.py` checks their records."""

from __future__ import annotations

import contextlib
import random
import threading
import time
from collections.abc import Iterator
from typing import Final

from tests.chaos.followers import AUTH, LIBRARIES, Followers
from tests.chaos.nodes import CLIENT_PORT
from tests.checkers.feeds import Findings
from tests.endurance.cluster import FeatureCluster
from tests.endurance.feature import Feature
from tests.endurance.sharing import checklist
from tests.endurance.trial import Phase, Stage, Trial, Watching

BUSY, _QUIET, _EMPTY = "feed", "feed.quiet", "feed.empty"
_FEEDS: Final = {BUSY: "prefix", _QUIET: "exact", _EMPTY: "exact"}
_PAGE_EVENTS: Final = 50  # so that most catch-ups take several calls
_EVERY_S: Final = 0.1  # each client then publishes one to three events
_QUIET_SHARE: Final = 0.005
_HEALING_TRIES: Final = 4  # a busy machine delays the recovery


class Feeds(Feature):
    """Nine clients in Node.js, asyncio and Twisted. Each node has one that knows only this node.

    Each publishes without waiting for answers, and follows a busy prefix, a quiet topic and an empty one.
    """

    def __init__(self, told: str | None = None, limit: int = 15_000, *, may_miss: bool = False) -> None:
        """The feeds whose names end with `told` must report missed events. The default `limit` lasts for a minute.

        With `may_miss`, any feed may report them, as after a crash that has undone its last event.
        """
        self._may_miss = may_miss
        self._told, self._limit = told, limit

    def prepare(self, cluster: FeatureCluster) -> None:
        history = {"uri": BUSY, "match": "prefix", "ordered": True, "limit": self._limit, "bytes_max": 1 << 24}
        for node in cluster:
            node.settings["realms"][0]["history"] = [history]
            node.settings["listeners"][0]["auth"] = AUTH
            node.settings["limits"]["history_events_answered_max"] = _PAGE_EVENTS
            node.settings["node"]["data_dir"] = str(cluster.folder / f"{node.name}.data")
            checklist.apply_limits(node)
            if self._told:  # a stored event that awaits the disks would lose its key in the overflow (G6a)
                node.settings["limits"]["acknowledge_on_disk"] = False

    def attend(self, stage: Stage) -> Iterator[None]:
        nodes = [f"ws://{node.host.address}:{CLIENT_PORT}/ws" for node in stage.cluster]
        urls = {
            library: [[url] if place == number else nodes[place:] + nodes[:place] for place, url in enumerate(nodes)]
            for number, library in enumerate(LIBRARIES)
        }
        with stage.cluster.clients.inside():
            self._followers = followers = Followers(stage.cluster.folder / "clients", urls, _FEEDS)
        with followers:
            followers.wait_until_live()
            followers.publish(_QUIET)
            followers.wait_until_acknowledged()  # a retry is safe only while the history has its key
            yield
            followers.wait_until_acknowledged()
            time.sleep(1)  # a client that is still catching up must not take the last events for missed ones
            findings = self.findings(_QUIET, _EMPTY)
        is_told = self._told is not None
        untold = [
            feed for feed, count in findings.missed.items() if is_told and feed.endswith(self._told) and not count
        ]
        stage.broken(*findings.violations, *(f"not told: {feed}" for feed in untold))
        stage.total("events published", findings.published)
        stage.total("events delivered", findings.delivered)
        stage.least("reconnects", findings.reconnects)
        stage.none("violations", len(findings.violations) + len(untold))
        count_reports = stage.total if is_told or self._may_miss else stage.none
        count_reports("reports of missed events", sum(findings.missed.values()))
        count_reports("needless reports", findings.needless)

    def findings(self, *topics: str) -> Findings:
        """Publish a last event on these topics, and check the records once it has arrived."""
        self._followers.wait_until_delivered(*topics)
        return self._followers.check()

    def watch(self, trial: Trial) -> Watching:
        trial.total("faults", 1)
        with self._publishing(random.Random(trial.chance.random())):
            time.sleep(2 if trial.step.at == "all" else trial.chance.uniform(0.3, 1))
            yield Phase.REMOVED
            for _ in range(_HEALING_TRIES - 1):
                with contextlib.suppress(AssertionError):
                    trial.cluster.wait_until_whole()
                    break
            yield Phase.HEALED

    @contextlib.contextmanager
    def _publishing(self, chance: random.Random) -> Iterator[None]:
        def publish() -> None:
            while not stop.wait(_EVERY_S):
                topic = _QUIET if chance.random() < _QUIET_SHARE else f"{BUSY}.busy.{chance.randrange(5)}"
                self._followers.publish(topic, chance.randint(1, 3))

        stop, thread = threading.Event(), threading.Thread(target=publish)
        thread.start()
        try:
            yield
        finally:
            stop.set()
            thread.join()
