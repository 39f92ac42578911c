"""Inject faults of the network, the disk and DNS while the cluster secret changes, for a chosen time.

    python -m tests.chaos.infrastructure --minutes 10 --seed 7

Three voters and an observer, with random clients and witnesses on all nodes. No node is killed or paused. Each round
mixes these faults, at random times:

    small packets  one link, or all links of a node, drop packets above 1000 bytes for at least 24 s
    flapping       a link drops all packets again and again, for up to 3 s at a time
    frozen disk    the file system with the logs and run directories is frozen for up to 8 s
    DNS outage     the DNS server refuses or ignores all queries, until the cluster is whole again
    new secret     three reloads of each node replace the cluster secret

The frozen file system is an image file that this command creates. It needs a loop device, `mkfs.ext4` and `fsfreeze`.
"""

from __future__ import annotations

import contextlib
import json
import os
import random
import re
import signal
import socket
import subprocess
import tempfile
import time
import urllib.request
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

from tests.chaos.clients import Crowd, Load
from tests.chaos.judge import judge
from tests.chaos.namespaces import end_on_signals
from tests.chaos.namespaces import run as run_tool
from tests.chaos.nemesis import Nemesis
from tests.chaos.nodes import DOMAIN, HostCluster, HostNode
from tests.chaos.results import Figure, Report, finish, options, times
from tests.chaos.witness import Witnesses
from tests.support.nodes import STOP_S, eventually

WHOLE_S: Final = 15.0
DELAY_S: Final = 16.0  # three connections that hang and the waits between them; by then there must be a gap
_NODES: Final = "abcd"
_SHARE: Final = 0.7  # of the rounds in which each kind of fault occurs; the first round has all kinds
_PACKET_BYTES: Final = 1000
_MONITORING_PORT: Final = 9180
_ANSWER_S: Final = 3.0
_LOAD: Final = Load(per_second=6)


@contextlib.contextmanager
def own_disk(folder: Path) -> Iterator[Path]:
    """Mount a new file system in `folder`, and link the nodes' logs and run directories to it."""
    image, disk = folder / "disk.img", folder / "disk"
    disk.mkdir()
    run_tool("mkfs.ext4", "-q", "-F", str(image), "256M")
    run_tool("mount", "-o", "loop,noatime", str(image), str(disk))
    try:
        for name in _NODES:
            (disk / f"{name}.run").mkdir()
            for file in (f"{name}.run", f"{name}.log"):
                (folder / file).symlink_to(disk / file)
        yield disk
    finally:
        run_tool("umount", "--lazy", str(disk))


def ask(node: HostNode, path: str) -> str:
    """Return the response of a node's monitoring port. Unlike `node.status()`, this needs no log."""
    with (
        node.host.inside(),
        urllib.request.urlopen(f"http://127.0.0.1:{_MONITORING_PORT}{path}", None, _ANSWER_S) as got,
    ):
        body: str = got.read().decode()
    return body


class Round:
    """One round of overlapping faults on a healthy cluster. Each fault runs in a thread."""

    def __init__(self, nemesis: Nemesis, disk: Path, seed: float) -> None:
        self._nemesis: Final = nemesis
        self._cluster: Final = nemesis.cluster
        self._disk: Final = disk
        self._seed: Final = seed
        self._outage: Final = contextlib.ExitStack()
        self.faults: Final[dict[str, Callable[[random.Random], None]]] = {
            "small packets": self._limit_packets,
            "flapping": self._flap,
            "frozen disk": self._freeze,
            "DNS outage": self._stop_dns,
            "new secret": self._change_secret,
        }

    def run(self, kinds: list[str]) -> float:
        """Inject these faults, then remove them. Return the seconds until the cluster was whole, still without DNS."""
        with self._outage:
            with self._nemesis.healed(), ThreadPoolExecutor(len(self.faults)) as threads:
                list(threads.map(self._inject, kinds))
            calm = time.monotonic()
            self._cluster.wait_until_whole()
            return time.monotonic() - calm

    def _inject(self, kind: str) -> None:
        chance = random.Random(f"{self._seed} {kind}")
        time.sleep(chance.uniform(0, 4))
        self.faults[kind](chance)

    def _limit_packets(self, chance: random.Random) -> None:
        one, *others = chance.sample(_NODES, chance.choice((2, len(_NODES))))
        self._nemesis.limit_packets(_PACKET_BYTES, *(pair for two in others for pair in ((one, two), (two, one))))
        time.sleep(chance.uniform(24, 27))

    def _flap(self, chance: random.Random) -> None:
        one, two = chance.sample(_NODES, 2)
        pairs = ((one, two), (two, one))
        self._nemesis.cut(*pairs)  # for the checkers, the fault lasts until the end of the round
        for _ in range(4):
            self._cluster.network.cut(*pairs)
            time.sleep(chance.uniform(0.3, 3))
            self._cluster.network.lose(0, *pairs)
            time.sleep(chance.uniform(0.3, 2))

    def _freeze(self, chance: random.Random) -> None:
        """Freeze the disk, and check that all nodes respond. A separate process thaws it even if this one is killed."""
        assert self._disk.is_mount(), "only the file system of this run may be frozen"
        script = 'trap "" HUP INT TERM; fsfreeze --freeze "$0" || exit; sleep "$1"; fsfreeze --unfreeze "$0"'
        command = ["sh", "-c", script, str(self._disk), f"{chance.uniform(4, 8):.1f}"]
        with subprocess.Popen(command, start_new_session=True) as freezer:
            while freezer.poll() is None:
                for node in self._cluster:
                    os.kill(node.pid, signal.SIGUSR2)  # makes the node write a log line
                    ask(node, "/livez")
                time.sleep(1)
        assert freezer.returncode == 0, "fsfreeze failed"

    def _stop_dns(self, chance: random.Random) -> None:
        """Remove all names. Each host is its own DNS server, which either has no socket or never answers."""
        hangs = chance.random() < 0.5
        names = "".join(f"{node.host.address} {node.name}.{DOMAIN}\n" for node in self._cluster)
        for node in self._cluster:
            self._outage.callback(node.host.write_names, names)
            if hangs:
                with node.host.inside():
                    mute = self._outage.enter_context(socket.socket(socket.AF_INET, socket.SOCK_DGRAM))
                mute.bind((node.host.address, 53))
            node.host.write_names("")

    def _change_secret(self, chance: random.Random) -> None:
        old, new = self._cluster["a"].settings["cluster"]["secret"], f"a new secret for this test, {chance.random()}"
        for secret in ([old, new], [new, old], new):
            for node in self._cluster:
                node.settings["cluster"]["secret"] = secret
                self._reload(node)
                time.sleep(chance.uniform(0, 1))

    def _reload(self, node: HostNode) -> None:
        def reloads() -> str:
            return re.findall(r"^wampha_config_reloads_total (.*)$", ask(node, "/metrics"), re.MULTILINE)[0]

        before = reloads()
        (self._cluster.folder / f"{node.name}.yaml").write_text(json.dumps(node.settings))
        os.kill(node.pid, signal.SIGHUP)
        eventually(lambda: time.sleep(0.2) or reloads() != before, STOP_S, f"{node.name} reloads")


def _start(cluster: HostCluster) -> None:
    for node in cluster:
        node.settings["monitoring"] = {"endpoint": f"tcp:{_MONITORING_PORT}:interface=127.0.0.1"}
        node.host.use_name_service(node.host.address)
    cluster.start().wait_until_whole()


def run(minutes: float, seed: int) -> list[Report]:
    """Run rounds for `minutes`. A round takes about 30 s."""
    made: Counter[str] = Counter()
    whole_s: list[float] = []
    chance = random.Random(seed)
    began = time.monotonic()
    with (
        tempfile.TemporaryDirectory() as folder,
        own_disk(Path(folder)) as disk,
        HostCluster(Path(folder), _NODES[:3], _NODES[3:], certificates=True, named=True) as cluster,
    ):
        _start(cluster)
        nemesis = Nemesis(cluster)
        with Crowd(cluster, 1, seed=seed, load=_LOAD) as crowd, Witnesses(cluster) as witnesses:
            while not whole_s or time.monotonic() < began + 60 * minutes:
                time.sleep(2)  # the witnesses rejoin and subscribe
                this = Round(nemesis, disk, chance.random())
                kinds = [kind for kind in this.faults if not whole_s or chance.random() < _SHARE]
                made.update(kinds)
                whole_s.append(this.run(kinds))
                print(f"round {len(whole_s)}: {', '.join(kinds)}; whole after {whole_s[-1]:.1f} s", flush=True)
        cluster.wait_until_equal(STOP_S)
        crowd.record_into(nemesis.history)
        nemesis.record_gaps()
    rows, verdict = (9,), witnesses.verdict()
    report = Report("infrastructure", f"seed {seed}", violations=list(verdict.violations))
    if verdict.longest_delay_s > DELAY_S:
        report.violations.append(f"an event waited for {verdict.longest_delay_s:.1f} s, and no gap was reported")
    report.add(
        Figure(rows, "faults of all kinds", made.total()),
        Figure(rows, "acknowledged events delivered", verdict.delivered, goal=1, least=True),
        Figure(rows, "acknowledged events lost in a reported gap", verdict.reported),
        Figure(rows, "acknowledged events lost silently", len(verdict.violations), goal=0),
        Figure(rows, "longest delay of an event", verdict.longest_delay_s, "s", DELAY_S),
        *times(rows, "the cluster is whole after a round of faults", whole_s, WHOLE_S),
    )
    return [report, judge("infrastructure", rows, nemesis.history, f"seed {seed}, random clients")]


def main() -> None:
    parser = options(__doc__)
    parser.add_argument("--minutes", type=float, default=10.0)
    parser.add_argument("--seed", type=int, default=0)
    arguments = parser.parse_args()
    end_on_signals()
    finish(run(arguments.minutes, arguments.seed), arguments.record)


if __name__ == "__main__":
    main()
