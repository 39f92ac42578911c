"""Overlapping faults of the network, the disk and DNS, while the cluster secret changes. No node is killed or paused.

    small packets  one link, or all links of a node, drop packets above 1000 bytes for at least 24 s
    flapping       a link drops all packets again and again, for up to 3 s at a time
    frozen disk    the file system with the logs and run directories is frozen for up to 8 s
    DNS outage     the DNS server refuses or ignores all queries, until the cluster is whole again
    new secret     three reloads of each node replace the cluster secret

The frozen file system is an image file that `Surroundings` creates. It needs a loop device, `mkfs.ext4` and `fsfreeze`.
"""

from __future__ import annotations

import contextlib
import os
import random
import re
import signal
import socket
import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from tests.chaos.namespaces import run
from tests.chaos.nodes import DOMAIN, HostNode
from tests.endurance.cluster import MONITORING_PORT, FeatureCluster
from tests.endurance.feature import Feature
from tests.endurance.traffic import GAP, Flow, Traffic
from tests.endurance.trial import Stage, Trial
from tests.support.nodes import STOP_S, eventually

DELAY_S: Final = 16.0  # three connections that hang and the waits between them; by then there must be a gap
_SHARE: Final = 0.7  # of the rounds in which each kind of fault occurs; the first round has all kinds
_PACKET_BYTES: Final = 1000
_WITNESSES: Final = Flow("witness", 0.1, ["witness"], {"acknowledge": True}, paddings=[*[0] * 49, 8000], rejoins=True)


class Surroundings(Feature):
    """A disk and a DNS server that can fail, and witnesses on all nodes."""

    def prepare(self, cluster: FeatureCluster) -> None:
        image, disk = cluster.folder / "disk.img", cluster.folder / "disk"
        disk.mkdir()
        run("mkfs.ext4", "-q", "-F", str(image), "256M")
        run("mount", "-o", "loop,noatime", str(image), str(disk))
        cluster.resources.callback(run, "umount", "--lazy", str(disk))
        for node in cluster:
            (disk / f"{node.name}.run").mkdir()
            node.settings["node"]["run_dir"] = str(disk / f"{node.name}.run")
            node.log_path.symlink_to(disk / node.log_path.name)
            node.settings["monitoring"] = {"endpoint": f"tcp:{MONITORING_PORT}"}
            node.host.use_name_service(node.host.address)

    def attend(self, stage: Stage) -> Iterator[None]:
        nodes = list(stage.cluster)
        with Traffic(nodes, _WITNESSES, dying=nodes) as traffic:
            yield
            time.sleep(1)  # the last events must travel over healthy links
        delays_s = traffic.delays_s()
        stage.broken(*traffic.violations)
        if max(delays_s) > DELAY_S:
            stage.broken(f"an event waited for {max(delays_s):.1f} s, and no gap was reported")
        stage.total("acknowledged events delivered", len(delays_s))
        stage.total("acknowledged events lost in a reported gap", traffic.verdict.excused["witness: lost", GAP])
        stage.none("acknowledged events lost silently", len(traffic.violations))
        stage.most("longest delay of an event", max(delays_s), "s")


class Round:
    """One round of faults on a healthy cluster. Each fault runs in a thread."""

    def __init__(self, trial: Trial) -> None:
        self._trial: Final = trial
        self._nemesis: Final = trial.nemesis
        self._cluster: Final = trial.cluster
        self._names: Final = list(trial.cluster.nodes)
        self._disk: Final = trial.cluster.folder / "disk"
        self._outage: Final = contextlib.ExitStack()

    def run(self) -> None:
        """Inject the faults, and remove them. The cluster must become whole before DNS returns."""
        trial, every = self._trial, (self._limit_packets, self._flap, self._freeze, self._stop_dns, self._change_secret)
        chosen = {
            each: trial.chance.random() for each in every if trial.fault.number == 1 or trial.chance.random() < _SHARE
        }
        trial.fault.text = " ".join(each.__name__[1:] for each in chosen)
        trial.total("faults of all kinds", len(chosen))
        time.sleep(2)  # the witnesses rejoin and subscribe
        with self._outage:
            with self._nemesis.healed(), ThreadPoolExecutor(len(every)) as threads:
                list(
                    threads.map(lambda each: time.sleep(4 * chosen[each]) or each(random.Random(chosen[each])), chosen)
                )
            trial.lifted = time.monotonic()
            self._cluster.wait_until_whole()

    def _ask(self, node: HostNode, path: str) -> str:
        """Unlike `node.status()`, this needs no log."""
        status, body = self._cluster.get(node, path, 3)
        assert status == 200, f"{node.name} answered {path} with {status}: {body}"
        return body

    def _limit_packets(self, chance: random.Random) -> None:
        one, *others = chance.sample(self._names, chance.choice((2, len(self._names))))
        self._nemesis.limit_packets(_PACKET_BYTES, *(pair for two in others for pair in ((one, two), (two, one))))
        time.sleep(chance.uniform(24, 27))

    def _flap(self, chance: random.Random) -> None:
        one, two = chance.sample(self._names, 2)
        pairs = ((one, two), (two, one))
        self._nemesis.cut(*pairs)  # for the checkers, the fault lasts until the end of the round
        for _ in range(4):
            self._cluster.network.cut(*pairs)
            time.sleep(chance.uniform(0.3, 3))
            self._cluster.network.mend(*pairs)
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
                    self._ask(node, "/livez")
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
            return re.findall(r"^wampha_config_reloads_total (.*)$", self._ask(node, "/metrics"), re.MULTILINE)[0]

        before = reloads()
        self._cluster.write_settings(node)
        os.kill(node.pid, signal.SIGHUP)
        eventually(lambda: time.sleep(0.2) or reloads() != before, STOP_S, f"{node.name} reloads")
