"""A simulated cluster with workers, disks and all features, on a network that can block one channel of a link."""

from __future__ import annotations

from pathlib import Path
from random import Random
from typing import Any
from unittest.mock import patch

from tests.simulation.declined import keeps_default
from tests.simulation.disks import STEP_S, Disk, SimulatedDirectory
from tests.simulation.nodes.client import REALM
from tests.simulation.nodes.network import CONTROL, DATA, LAN_S, Lane, Network, channel_of, lane_of
from tests.simulation.nodes.sockets import Connector
from tests.simulation.nodes.timeline import Timeline
from tests.simulation.nodes.world import Host, World
from wampha.ledger.frames import VoterList
from wampha.names.workers import node_of, worker_name
from wampha.node import cluster as cluster_layer

CHANNELS = (CONTROL, DATA)
WAMP_PORT, MQTT_PORT = 8080, 1883
ORDERED, ROOMS = "ordered", "room."
TICKET = "a ticket of the simulation"


class LaneNetwork(Network):
    """A network that can also reject the connections of a single channel between two members."""

    def __init__(self, timeline: Timeline, chance: Random) -> None:
        super().__init__(timeline, chance)
        self._rejected: set[Lane] = set()

    def block(self, lane: Lane, *, rejects: bool) -> None:
        """Hold back the lane's segments. With `rejects`, reset its connections and refuse new ones instead."""
        if not rejects:
            source, target, channel = lane
            self.hang([(source, target)], channel)
        elif lane not in self._rejected:
            self._rejected.add(lane)
            self.reset_lane(lane)

    def unblock_all(self) -> None:
        self._rejected.clear()
        self.remove_bottlenecks()

    def reset_lane(self, lane: Lane) -> None:
        for socket in [each for each in self.sockets if lane_of(each) == lane]:
            for end in (socket, socket.peer):
                self.timeline.after(self.chance.uniform(*LAN_S), end.refused)

    def _answered(self, connector: Connector, port: Any) -> None:
        lane = port and (connector.process.name, port.process.name, channel_of(connector))
        super()._answered(connector, None if lane in self._rejected else port)


class _Directory(SimulatedDirectory):
    """A member's data directory. A slow disk needs `Cluster.disk_delays` for each operation."""

    def __init__(self, world: Cluster, name: str) -> None:
        super().__init__(world.disks[name], self, world.chance)  # type: ignore[arg-type]  # it is its own clock
        self._world, self._name = world, name

    @property
    def time(self) -> float:
        return self._world.timeline.time

    def call_later(self, _delay_s: float, call: Any, *args: Any) -> None:
        usual_s = self._world.disk_step_s
        self._world.timeline.after(max(usual_s, self._world.disk_delays.get(self._name, usual_s)), call, *args)


class _VoterFile:
    """Keeps a member's list of voters on its simulated disk."""

    lacks_checksum = False

    def __init__(self, disk: Disk) -> None:
        self._disk, self.loaded = disk, disk.voters

    def save(self, voters: VoterList) -> None:
        self._disk.voters = voters

    def close(self) -> None:
        """Do nothing, because `save` has already finished."""


class Cluster(World):
    """The members, of which those in `doubled` have a second worker. Each member is a machine of the network."""

    network: LaneNetwork
    network_kind = LaneNetwork

    def __init__(
        self, seed: int, *, voters: int, observers: int, doubled: int, election_timeout_s: float, stores: bool
    ) -> None:
        super().__init__(seed, voters, observers)
        self.nodes = list(self.names)
        self.doubled = sorted(self.chance.sample(self.nodes, doubled))
        self.names += [worker_name(node, 2) for node in self.doubled]
        self.election_timeout_s, self.stores = election_timeout_s, stores
        self.is_durable = keeps_default("listeners[].mqtt.durable_sessions")
        self.fresh_ids = bool(doubled)
        self.disks = {name: Disk() for name in self.names}
        self.disk_step_s = STEP_S  # between the operations of a healthy disk
        self.disk_delays: dict[str, float] = {}  # member -> seconds between the operations of its slow disk
        self.kept_down: set[str] = set()  # members that no fault restarts
        self.recoveries: list[float] = []  # seconds until all worked, under the lasting faults and after their repair
        self.watch.check_nothing_left = lambda host: None  # type: ignore[method-assign]  # a migration leaves a timer
        self._systems.enter_context(patch.object(cluster_layer, "VoterListFile", self._voter_file))
        for name in self.names:
            self.network.boot(name)

    def members_of(self, node: str) -> tuple[str, ...]:
        return tuple(name for name in self.names if node_of(name) == node)

    def sections(self, name: str) -> dict[str, Any]:
        allowed = dict.fromkeys(("call", "register", "publish", "subscribe", "presence"), True)
        realm = {
            "name": REALM,
            "roles": [{"name": "user", "permissions": [{"uri": "", "match": "prefix", "allow": allowed}]}],
            "call_queue_max": 1000,
            "resumable_sessions": {"grace_s": 60},
            "history": [{"uri": ORDERED, "limit": 100, "ordered": True}],
            "presence": [{"uri": f"{ROOMS}*", "leave_s": 1}],
        }
        principals = {each: {"ticket": TICKET, "role": "user"} for each in self.names}
        anonymous = {"anonymous": {"role": "user"}}
        mqtt = {"durable_sessions": self.is_durable}
        listeners = [
            {"endpoint": f"tcp:{WAMP_PORT}", "auth": {**anonymous, "ticket": {"principals": principals}}},
            {"endpoint": f"tcp:{MQTT_PORT}", "auth": anonymous, "protocols": ["mqtt"], "mqtt": mqtt},
        ]
        given = super().sections(name)
        given["node"]["data_dir"] = str(self.data_dir(name)) if self.stores else None
        given["cluster"]["election_timeout_s"] = self.election_timeout_s
        return given | {"realms": [realm], "listeners": listeners}

    def start(self, name: str, *, certified: bool | None = None, new_address: bool = False) -> Host:
        if name in self.kept_down:
            return self.hosts[name]
        host = super().start(name, certified=certified, new_address=new_address)
        host.node.monitor.workers = len(self.members_of(node_of(name)))
        return host

    def _new_directory(self, name: str) -> _Directory:
        return _Directory(self, name)

    def _voter_file(self, _directory: Path, name: str, _cluster: str, **_: Any) -> _VoterFile:
        return _VoterFile(self.disks[name])

    def _logged(self, event: dict[str, Any]) -> None:
        """Reject a report of a malformed frame. Accept the error about a disk that really hangs."""
        if "malformed" in event.get("sentence", ""):
            self.violated("log", f"the network damages no data, but a link was reset: {event['sentence']}")
        process = self.timeline.current
        disk = process and self.disks.get(process.name)
        if not (disk and disk.hanging and event.get("failure") == "the disk does not respond"):
            super()._logged(event)
