"""The faults. Each function injects one, waits, and removes it."""

from __future__ import annotations

import contextlib
import itertools
import json
import math
import os
import random
import signal
import socket
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from copy import deepcopy
from typing import Any, Final

from tests.chaos.nodes import CLIENT_PORT, HostNode
from tests.chaos.proxy import FAIR, Weather
from tests.checkers import history
from tests.endurance.cluster import MONITORING_PORT, WAMPHA
from tests.endurance.copies import Copies
from tests.endurance.disk_faults import DiskFault
from tests.endurance.distance import delayed
from tests.endurance.features import former_files, queues
from tests.endurance.infrastructure import Round
from tests.endurance.mixture import Mixture
from tests.endurance.records import ALL
from tests.endurance.trial import Phase, Trial, sleep_until
from tests.support import warm
from tests.support.nodes import ALL_RIGHTS, START_S, eventually, is_joined
from wampha.ledger.cluster_time import SETTLE_S

WRONG_CLOCK: Final = "c"  # the node whose wall clock the fault `clock` sets
_SUSPENDED_S: Final = 3.5  # a node without a lease is fenced after this time
_CUT_S: Final = (2.0, 10.0)
_JUMP_S: Final = 30 * 86_400  # longer than any session's expiry
_LAG: Final = Weather(delay_s=0.15)

Pair = tuple[str, str]


class Injector:
    """The injector of one fault. It describes the fault in the trial."""

    def __init__(self, trial: Trial, copies: Copies) -> None:
        self._trial: Final = trial
        self._cluster: Final = trial.cluster
        self._copies: Final = copies
        self._nemesis: Final = trial.nemesis
        self._fault: Final = trial.fault
        self._chance: Final = trial.chance
        self._node: Final = trial.node

    # ---- nodes

    def kill(self) -> None:
        self._kill()
        self._last(0.0, 4.0)
        self._start()

    def power_off(self) -> None:
        """Kill a node, and drop all packets of its host until it starts again. So no peer sees a connection close."""
        network = self._cluster.network
        with self._nemesis.healed():
            network.part([self._node.name], network.hosts.keys() - {self._node.name})
            self._kill()
            self._last(*_CUT_S)
        self._start()

    def kill_beside_lag(self) -> None:
        """Kill a node while another one lags, so that clients continue at a node that is behind them."""
        proxy, slow = self._cluster.proxy, self._chance.choice(self._trial.survivors)
        assert proxy
        for other in self._cluster.others(slow):
            proxy.set(_LAG, slow.name, other.name)
        time.sleep(self._chance.uniform(0.5, 1))
        self.kill()
        proxy.set(FAIR)

    def restore(self) -> None:
        """Go back to a backup of node a, which lacks the last two seconds."""
        folder = self._cluster.folder
        self._wampha("backup", "-c", f"{folder}/a.yaml", f"{folder}/backup")
        time.sleep(2)
        self._stop()
        self._wampha("restore", "-c", f"{folder}/b.yaml", f"{folder}/backup")
        self._start()

    def kill_worker(self, number: int = 0) -> None:
        os.kill(self._worker(number), signal.SIGKILL)
        self._trial.began, self._fault.dead = time.monotonic(), True
        time.sleep(1)

    def pause(self) -> None:
        node = self._hit(self._node)
        pids = self._cluster.pids(node)
        self._trial.began = self._nemesis.pause(node)
        try:
            self._pause(pids, self._cluster.workers(node))
        finally:
            self._nemesis.resume(node)

    def pause_worker(self) -> None:
        self._pause([self._worker()], 1)

    def restart(self) -> None:
        self._stop()
        if self._trial.step.seconds:
            self._last()
        self._start()

    def drain(self) -> None:
        node = self._hit(self._node, planned=True)
        self._command(node, "drain", "--keep-running", "--wait")
        self._last(0.0, 1.0)
        self._command(node, "take-back")

    def rebalance(self) -> None:
        """Even out the client libraries' sessions. The clients that cannot move may leave the spread uneven."""
        hosts = [f"--host={node.host.address}:{CLIENT_PORT}" for node in self._cluster]
        admin = self._cluster.folder / f"{self._node.name}.run" / "admin.sock"
        result = warm.run([WAMPHA, "rebalance", "--json", *hosts, "--socket", str(admin)], 90)
        assert result.stdout, f"wampha rebalance failed: {result.stderr!r}"
        report = json.loads(result.stdout)
        assert report["outcome"] in ("even", "uneven"), report["message"]
        counts = (f"{each['before']} to {each['after']} {each['obstacle'] or ''}" for each in report["processes"])
        spread = ", ".join(map(str.strip, counts))
        self._fault.text = f"{report['moved']} moves in {report['offers']} offers, {report['outcome']} ({spread})"

    def reload(self) -> None:
        """Replace a realm on all nodes, and wait until each admits clients to it."""
        realm = f"added{self._fault.number}"
        for node in self._cluster:
            node.settings["realms"][0] = {"name": realm, "roles": [ALL_RIGHTS]}
            self._cluster.write_settings(node)
            os.kill(node.pid, signal.SIGHUP)
        for node in self._cluster:
            joined = lambda node=node: is_joined(lambda: node.session(realm=realm))  # noqa: E731 - binds the node
            eventually(joined, START_S, f"{node.name} has the reloaded realm", poll_s=0.2)

    def former_file(self) -> None:
        """Let a node return with an outdated file. Later restart it with the current one."""
        node = self._hit(self._node, planned=True)
        current = deepcopy(node.settings)
        self._nemesis.leave(node)
        self._await_exit(node)
        former_files.outdate(node.settings)
        try:
            self._start()
            self._last(15.0, 25.0)
        finally:
            node.settings.update(current)
            self.restart()

    def clock(self) -> None:
        """Set one voter's wall clock back for a while. A clock that is ahead would refuse all tokens."""
        node = self._hit(self._cluster[WRONG_CLOCK])
        self._cluster.set_clock(node, -_JUMP_S)
        try:
            self._last(SETTLE_S + 2, SETTLE_S + 6)
            assert "clock_differs" in json.dumps(self._cluster.report()), f"the status omits the clock of {node.name}"
        finally:
            self._cluster.set_clock(node, 0)

    def step_clocks(self) -> None:
        """Step wall clocks by an hour, in both directions and back."""
        for offset_s in (3600, 0, -3600, 0):
            for node in self._trial.nodes:
                self._cluster.set_clock(node, offset_s)
                node.status()  # logs a line with the current time
            self._trial.total("steps of a node's wall clock by an hour", len(self._trial.nodes))
            self._last()
        for node in self._trial.nodes:
            hours = {line[:13] for line in node.log().splitlines() if line[:2] == "20"}
            assert len(hours) > 1, f"the wall clock of {node.name} was not stepped"

    def mixture(self) -> None:
        Mixture(self._trial).run()

    def infrastructure(self) -> None:
        Round(self._trial).run()

    def disk_fault(self, kind: str) -> None:
        DiskFault(self._trial).run(kind)

    def none(self) -> None:
        """Only let the step's workloads run."""

    # ---- members

    def replace_voter(self) -> None:
        """Make a new node, d, a voter in place of this one, which goes on as an observer."""
        self.change_voters([*(node.name for node in self._trial.survivors), "d"])

    def change_voters(self, voters: Sequence[str]) -> None:
        """Reload all nodes with this list, and start the new voters. Former voters go on as observers."""
        cluster, self._fault.text = self._cluster, ", ".join(voters)
        new = [cluster.observer(name) for name in voters if name not in cluster.nodes]
        cluster.voters = tuple(voters)
        cluster.prepare()
        for node in cluster:
            node.expect_log("cannot be reached|refuses this node")
            node.settings["cluster"] |= cluster.cluster_settings(node.name)
        for node in cluster.others(*new):
            cluster.write_settings(node)
            os.kill(node.pid, signal.SIGHUP)
        for node in new:
            node.launch()

        def is_done(status: dict[str, Any]) -> bool:
            is_changing = any(problem["kind"] == "voters_changing" for problem in status["problems"])
            return status["ready"] and set(status["voters"]) == set(voters) and not is_changing

        for node in cluster:
            eventually(lambda node=node: is_done(node.status()), START_S, "new voters", node.log, poll_s=0.2)

    def add_observer(self) -> None:
        self._fault.text, self._trial.nodes = "an observer is added", [self._cluster.observer("observer")]
        self._trial.began = time.monotonic()
        self._start()

    def move(self) -> None:
        """Kill a node, and start it on a new host, to which its host name then resolves."""
        self._kill()
        self._node.check_log()
        member = "a voter" if self._node.name in self._cluster.voters else "an observer"
        self._fault.text = f"{member} is replaced at another address"
        self._trial.nodes, self._trial.began = [self._cluster.move(self._node.name)], time.monotonic()
        self._start()

    def remove(self) -> None:
        self._stop()
        self._cluster.remove(self._node.name)

    # ---- durable sessions

    def change_password(self) -> None:
        self._change_login(password=f"password{self._fault.number}")

    def change_role(self) -> None:
        """Replace the user's role by one with equal rights."""
        self._change_login(role=f"{queues.USER}{self._fault.number}")

    def revoke(self) -> None:
        """Forbid one of the user's filters for a while."""
        self._change_login(revokes=True)

    def change_limit(self) -> None:
        """Restart a node with another room for queues. It applies once that node leads, or opens a session."""
        queues.set_room(self._node.settings, (size_mib := self._chance.choice((3, 4, 6))) << 20)
        self.restart()
        self._fault.text += f", {size_mib} MiB"

    def flood(self) -> None:
        """Send a sleeping client more than the realm can queue."""
        folder, number = self._cluster.folder, self._fault.number
        queues.orders(folder, flood=number)
        eventually(lambda: queues.orders(folder).get("flooded") == number, 2 * START_S, "the flood's end", poll_s=0.5)

    def _change_login(self, *, revokes: bool = False, **changes: str) -> None:
        """Reload all nodes. The user's client does not reconnect meanwhile."""
        login = queues.orders(self._cluster.folder) | changes
        queues.orders(self._cluster.folder, password=None)
        for is_revoked in (True, False) if revokes else (False,):
            for node in self._cluster:
                queues.set_login(node.settings, login["password"], login["role"], is_revoked=is_revoked)
                self._cluster.write_settings(node)
                self._command(node, "reload")
            self._last(1.0, 3.0)
        queues.orders(self._cluster.folder, password=login["password"], role=login["role"])

    # ---- the network

    def isolate(self) -> None:
        with self._nemesis.healed():
            self._trial.began = self._nemesis.isolate(self._trial.nodes)
            self._silence(self._cluster.workers(self._hit(*self._trial.nodes)))

    def unplug(self) -> None:
        """Isolate a node from the clients too."""
        with self._nemesis.healed():
            self._cluster.network.part([self._node.name], ["clients"])
            self.isolate()

    def isolate_one_way(self, sends: bool | None = None) -> None:
        """Drop what a node `sends`, or else what it would receive."""
        sends = self._chance.random() < 0.5 if sends is None else sends
        pairs = [pair for pair in self._links(self._node) if (pair[0] == self._node.name) == sends]
        with self._nemesis.healed():
            self._trial.began = self._nemesis.cut(*pairs)
            self._silence(self._cluster.workers(self._hit(self._node)))
        self._fault.text += ", outgoing" if sends else ", incoming"

    def cut(self, ways: int = 2) -> None:
        with self._nemesis.healed():
            self._trial.began = self._nemesis.cut(*self._link()[:ways])
            self._last(*_CUT_S)

    def cut_one_way(self) -> None:
        self.cut(1)

    def reset(self, ways: int = 2) -> None:
        """Reset the connections between two nodes, and refuse new ones for a moment or for long."""
        with self._nemesis.healed():
            self._trial.began = self._nemesis.reset(*self._link()[:ways])
            assert self._round_trip_s() == math.inf, "the reset has no effect"
            self._last(*self._chance.choice([(0.5, 1.5), _CUT_S]))

    def flap(self, phase_s: tuple[float, float], resets: bool = False) -> None:
        """Cut and heal a link again and again. Each phase lasts for a time in this range."""
        assert self._trial.step.seconds
        while time.monotonic() < self._trial.began + self._trial.step.seconds:
            with self._nemesis.healed():
                (self._nemesis.reset if resets else self._nemesis.cut)(*self._link())
                time.sleep(self._chance.uniform(*phase_s))
            time.sleep(self._chance.uniform(*phase_s))

    def lose(self, share: float) -> None:
        """Drop this share of the packets between the nodes."""
        with self._nemesis.healed():
            self._nemesis.lose(share, *self._pairs())
            self._last()

    def weather(self, weather: Weather) -> None:
        """Set the proxy's lines between the nodes. A mere delay excuses nothing."""
        proxy, seconds, now = self._cluster.proxy, self._trial.step.seconds, time.monotonic()
        assert proxy and seconds
        links = tuple(self._pairs())
        if not weather.delay_s:
            kind = "cut" if weather.swallows else "slow"
            self._nemesis.history.add(history.Fault(kind, now, now + seconds, links=links))
        proxy.set(weather, *(node.name for node in self._trial.nodes))
        try:
            self._last()
        finally:
            proxy.set(FAIR)

    def slow_down(self, round_trip_s: float, onset_s: float) -> None:
        """Delay the proxy's lines of one node. The delay grows evenly for `onset_s`."""
        proxy = self._cluster.proxy
        assert proxy
        try:
            for step in range(1, 11):
                for pair in self._links(self._node):
                    proxy.set(Weather(delay_s=round_trip_s / 2 * step / 10), *pair)
                time.sleep(onset_s / 10)
            self._last()
        finally:
            proxy.set(FAIR)

    def far(self) -> None:
        """Put a node at a distance from all others. It must keep serving."""
        round_trip_ms = self._chance.choice([20, 80, 150, 250])
        self._fault.text = f"{self._node.name}, round trip {round_trip_ms} ms"
        with delayed(self._cluster.network, self._links(self._node), round_trip_ms / 2000):
            assert round_trip_ms / 1000 <= self._round_trip_s() < math.inf, "the distance has no effect"
            self._last(5.0, 10.0)

    # ---- a copy of the backend

    def freeze_copy(self) -> None:
        with self._signaled(self._copy(), signal.SIGSTOP, signal.SIGCONT):
            self._last(9.0, 12.0)

    def flap_copy(self) -> None:
        """Freeze a copy again and again, for about as long as the router needs to notice, but less than `silence_s`."""
        copy = self._copy()
        for _ in range(5):
            time.sleep(self._chance.uniform(0.5, 1.0))
            with self._signaled(copy, signal.SIGSTOP, signal.SIGCONT):
                time.sleep(self._chance.uniform(0.5, 2.5))

    def crash_copy(self) -> None:
        with self._signaled(self._copy(), signal.SIGUSR1, signal.SIGUSR2):
            self._last(15.0, 20.0)

    def kill_copy(self) -> None:
        self._copies.end(self._copy(), signal.SIGKILL)
        self._last(0.0, 2.0)
        self._copies.start()

    def deploy_copy(self) -> None:
        copy = self._copy()
        self._copies.start()
        assert (status := self._copies.end(copy, signal.SIGTERM)) == 0, f"{copy} exited with {status}; see copies.log"

    # ---- helpers

    def _copy(self) -> str:
        self._fault.copy = self._fault.text = self._chance.choice(list(self._copies.processes))
        return self._fault.copy

    @contextlib.contextmanager
    def _signaled(self, copy: str, begin: int, end: int) -> Iterator[None]:
        self._copies.processes[copy].send_signal(begin)
        try:
            yield
        finally:
            self._fault.lifted = time.monotonic()
            self._copies.processes[copy].send_signal(end)

    def _hit(self, *nodes: HostNode, dead: bool = False, planned: bool = False) -> HostNode:
        fault, is_all = self._fault, len(nodes) == len(self._cluster.nodes) > 1
        fault.node, fault.text = ALL if is_all else nodes[0].name, " and ".join(node.name for node in nodes)
        fault.dead, fault.planned = dead, planned
        return nodes[0]

    def _kill(self) -> None:
        self._hit(*self._trial.nodes, dead=True)
        pids = [pid for node in self._trial.nodes for pid in self._cluster.pids(node)]
        self._trial.began = time.monotonic()
        _signal([*(node.pid for node in self._trial.nodes), *pids], signal.SIGSTOP)  # so that none sees another die
        for node in self._trial.nodes:
            self._nemesis.kill(node)
        _signal(pids, signal.SIGKILL)

    def _stop(self) -> None:
        self._hit(*self._trial.nodes, planned=True)
        self._trial.began = min(map(self._nemesis.leave, self._trial.nodes))
        self._trial.reach(Phase.BROKEN)
        for node in self._trial.nodes:
            self._await_exit(node)

    def _await_exit(self, node: HostNode) -> None:
        assert (status := node.exit_status()) in (0, -signal.SIGTERM), f"{node.name} exited with {status}"

    def _start(self) -> None:
        for node in self._trial.nodes:
            self._nemesis.start(node)

    def _worker(self, number: int = 0) -> int:
        """Return the pid of this worker, or of any."""
        workers = self._cluster.workers
        node = self._hit(self._chance.choice([node for node in self._cluster if workers(node) > 1]))
        number = number or self._chance.randint(1, workers(node))
        self._fault.text += f", worker {number}"
        return self._cluster.worker_pid(node, number)

    def _link(self) -> tuple[Pair, Pair]:
        one, two = self._node.name, self._trial.other.name
        self._fault.text = f"{one} to {two}"
        return (one, two), (two, one)

    def _pairs(self) -> list[Pair]:
        self._fault.text = " and ".join(names := [node.name for node in self._trial.nodes])
        return list(itertools.permutations(names, 2))

    def _links(self, node: HostNode) -> list[Pair]:
        others = [other.name for other in self._cluster.others(node)]
        return [pair for other in others for pair in ((node.name, other), (other, node.name))]

    def _round_trip_s(self) -> float:
        """Return the time that a connection between the two nodes' hosts needs to open, or infinity."""
        began, address = time.monotonic(), (self._trial.other.host.address, MONITORING_PORT)
        with contextlib.suppress(OSError), self._node.host.inside(), socket.create_connection(address, 10):
            return time.monotonic() - began
        return math.inf

    def _last(self, shortest_s: float = 0.0, longest_s: float = 0.0) -> None:
        """Keep the fault for the step's time, or else for a time in this range. Its workloads may prolong that."""
        trial = self._trial
        duration_s = self._chance.uniform(shortest_s, longest_s) if trial.step.seconds is None else trial.step.seconds
        self._fault.text += f" for {duration_s:.1f} s"
        trial.due = time.monotonic() + duration_s
        trial.reach(Phase.BROKEN)
        sleep_until(trial.due)
        trial.lifted = time.monotonic()

    def _silence(self, members: int) -> None:
        """Wait for a time that a member may or may not survive. A lease takes up to a second to return."""
        began = time.monotonic()
        self._last(1.0, self._cluster.death_s + 2)
        self._trial.silenced = members if time.monotonic() - began > _SUSPENDED_S - 1 else 0

    def _pause(self, pids: list[int], members: int) -> None:
        _signal(pids, signal.SIGSTOP)
        try:
            self._silence(members)
        finally:
            _signal(pids, signal.SIGCONT)

    def _command(self, node: HostNode, *arguments: str) -> None:
        admin = self._cluster.folder / f"{node.name}.run" / "admin.sock"
        self._wampha(*arguments, "--socket", str(admin))

    def _wampha(self, *arguments: str) -> None:
        result = warm.run([WAMPHA, *arguments], 90)
        assert result.returncode == 0, f"wampha {arguments[0]} failed: {result.stdout!r} {result.stderr!r}"


def _by_name(*functions: Callable[..., None]) -> dict[str, Callable[..., None]]:
    return {function.__name__.replace("_", "-"): function for function in functions}


# These need no options, and the checks of all features know what they excuse.
KINDS: Final = _by_name(
    *(Injector.kill, Injector.kill_worker, Injector.pause, Injector.pause_worker),
    *(Injector.restart, Injector.drain, Injector.reload, Injector.isolate, Injector.isolate_one_way),
    *(Injector.cut, Injector.cut_one_way, Injector.reset, Injector.far, Injector.clock, Injector.former_file),
    *(Injector.change_password, Injector.change_role, Injector.revoke, Injector.change_limit, Injector.flood),
    *(Injector.freeze_copy, Injector.flap_copy, Injector.crash_copy, Injector.kill_copy, Injector.deploy_copy),
    Injector.rebalance,
)
ALL_KINDS: Final = KINDS | _by_name(
    *(Injector.step_clocks, Injector.mixture, Injector.add_observer, Injector.move, Injector.remove),
    *(Injector.flap, Injector.lose, Injector.weather, Injector.unplug, Injector.kill_beside_lag, Injector.power_off),
    *(Injector.restore, Injector.replace_voter, Injector.change_voters, Injector.infrastructure, Injector.none),
    *(Injector.slow_down, Injector.disk_fault),
)


def schedule(seed: int, kinds: list[str]) -> Iterator[str]:
    """Yield the kinds in rounds, each in a random order."""
    chance = random.Random(seed)
    while True:
        yield from chance.sample(kinds, len(kinds))


def _signal(pids: Iterable[int], number: int) -> None:
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, number)
