"""Check that a majority of the voters serves and can vote, by asking each pod ten times per second."""

from __future__ import annotations

import json
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from http.client import HTTPConnection, HTTPException
from typing import Final

from tests.helm.kubernetes.release import VOTERS, Release

PAUSE_S: Final = 0.1
LOOKUP_PAUSE_S: Final = 0.5
MAJORITY: Final = len(VOTERS) // 2 + 1


def failed_checks(address: str) -> dict[str, str] | None:
    """Return the reason for each of a pod's failed readiness checks, or None if the pod does not answer."""
    try:
        with closing(HTTPConnection(address, 9180, timeout=1)) as connection:
            connection.request("GET", "/readyz?verbose")
            checks = json.load(connection.getresponse())["checks"]
    except (OSError, HTTPException):
        return None
    return {check["name"]: check["reason"] for check in checks if not check["ok"]}


class Watch:
    """The voters' latest answers, and the samples in which too few of them had a lease and a vote."""

    def __init__(self, release: Release) -> None:
        self.waits: Final[dict[str, list[float]]] = {}  # pod's address -> times at which it lacked only direct links
        self._faults: Final[dict[str, str | None]] = dict.fromkeys(VOTERS)  # voter -> why it does not count
        self.losses: Final[list[str]] = []
        self.samples = 0
        self.stopping: Final = threading.Event()
        self._release: Final = release
        self._lock: Final = threading.Lock()

    def follow(self, voter: str) -> None:
        """Ask the voter's current pod until `stopping` is set."""
        while not self.stopping.wait(LOOKUP_PAUSE_S):
            if address := self._release.pods().get(voter, {}).get("status", {}).get("podIP"):
                self._follow_pod(voter, address)

    def _follow_pod(self, voter: str, address: str) -> None:
        while not self.stopping.wait(PAUSE_S):
            failed = failed_checks(address)
            if failed is None:
                self._record(voter, "no answer")
                return
            self._record(voter, failed.get("lease") or failed.get("opened"))
            if list(failed) == ["linked"]:
                self.waits.setdefault(address, []).append(time.monotonic())

    def _record(self, voter: str, fault: str | None) -> None:
        with self._lock:
            self.samples += 1
            self._faults[voter] = fault
            if list(self._faults.values()).count(None) < MAJORITY:
                self.losses.append(f"{time.strftime('%X')} {self._faults}")


@contextmanager
def kept(release: Release) -> Iterator[None]:
    """Watch the voters during the block, and then check that they always had a majority."""
    watch = Watch(release)
    with ThreadPoolExecutor(len(VOTERS)) as pool:
        threads = [pool.submit(watch.follow, voter) for voter in VOTERS]
        try:
            yield
        finally:
            watch.stopping.set()
    for thread in threads:
        thread.result()
    waits_s = [round(times[-1] - times[0], 1) for times in watch.waits.values()]
    release.report(f"{len(waits_s)} pods waited for direct links, in seconds: {waits_s}")
    release.report(f"{len(watch.losses)} of {watch.samples} samples had no majority")
    assert watch.samples and not watch.losses, "\n".join(dict.fromkeys(watch.losses))
