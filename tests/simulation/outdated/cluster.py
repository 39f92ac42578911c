"""A simulated cluster in which each node has its own file, and the record of the files that protect data."""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from typing import Any

from tests.simulation.declined import keeps_default
from tests.simulation.disks import SimulatedDirectory
from tests.simulation.liveness.cluster import Cluster
from tests.simulation.nodes.network import Network
from tests.simulation.nodes.world import Host, World
from tests.simulation.outdated.files import File
from wampha.state.commands import Incarnation


@dataclass(eq=False)
class Tenure:
    """The time in which one node runs one file. For a voter, it includes restarts and absences.

    The file *binds* once its node has stored an event, and each other member has then stored a later one (G23b).
    From a voter's absence until it binds again, its file only *protects* the data that is stored.
    """

    file: File
    is_loaded: bool = True  # False during the reload
    incarnation: Incarnation | None = None  # the one that stored the first event
    index: int = 0  # of that event's log entry
    awaited: set[Incarnation] = field(default_factory=set)  # members that may still have writes from before that entry
    has_bound: bool = False  # perhaps before the cluster was founded again
    was_absent: bool = False  # as a voter of the present cluster, after its file had bound

    @property
    def binds(self) -> bool:
        return self.incarnation is not None and not self.awaited

    @property
    def protects(self) -> bool:
        return self.binds or self.was_absent


class MixedCluster(Cluster):
    """Nodes with disks, and the settings that each of them runs."""

    network_kind = Network

    def __init__(self, seed: int, file: File, *, voters: int = 3, observers: int = 0) -> None:
        super().__init__(seed, voters=voters, observers=observers, doubled=0, election_timeout_s=0.5, stores=True)
        self.files = dict.fromkeys(self.names, file)  # node -> the file on its disk
        self.tenures: dict[str, Tenure] = {}  # node -> the settings that it runs, or ran last
        self.used: list[File] = []  # all settings that a node has ever run
        self.visible = {name: set[File]() for name in self.names}  # node -> the files that others may know it by
        self.operated = True

    def sections(self, name: str) -> dict[str, Any]:
        given = World.sections(self, name)
        given.update(self.files[name].sections())
        given["limits"].update(self.limits)
        given["node"]["data_dir"] = str(self.data_dir(name))
        given["cluster"]["election_timeout_s"] = self.election_timeout_s
        return given

    def _new_directory(self, name: str) -> SimulatedDirectory:
        if keeps_default("limits.acknowledge_on_disk"):  # `Trial.settle` expects each answer within one of its steps
            return World._new_directory(self, name)
        return super()._new_directory(name)

    def start(self, name: str, *, certified: bool = False, new_address: bool = False) -> Host:
        self._begin_tenure(name, self.files[name]).is_loaded = True
        return super().start(name, certified=certified, new_address=new_address)

    def give(self, name: str, file: File) -> None:
        """Replace a node's file, without a reload."""
        self.files[name] = file
        self.note(f"{name} gets file {file.name}")

    def can_reload(self, name: str) -> bool:
        host = self.hosts[name]
        return host.running and host.born < self.timeline.time and self.tenures[name].is_loaded

    def reload_file(self, name: str) -> None:
        host = self.hosts[name]

        def reload() -> None:
            if host.running:
                file = replace(self.files[name], at_start=self.tenures[name].file.at_start)
                host.node.reload().addCallback(self._on_reloaded, name, self._begin_tenure(name, file))

        host.process.enter(reload)

    def _on_reloaded(self, result: Any, name: str, tenure: Tenure) -> None:
        tenure.is_loaded = result.done
        if result.was_read and not result.done:
            self.violated("reload", f"{name}: {result}")

    def _begin_tenure(self, name: str, file: File) -> Tenure:
        if name not in self.tenures or self.tenures[name].file != file:
            self.tenures[name] = Tenure(file, is_loaded=False)
            self.note(f"{name} runs file {file.name} with {file.at_start}")
        self.visible[name].add(file)
        if file not in self.used:
            self.used.append(file)
        return self.tenures[name]

    def binding(self) -> dict[str, Tenure]:
        return {name: tenure for name, tenure in self.tenures.items() if tenure.binds}

    def protecting(self) -> dict[str, Tenure]:
        return {name: tenure for name, tenure in self.tenures.items() if tenure.protects}

    def unknown(self) -> dict[str, Tenure]:
        """Return the voters whose files were binding until the cluster was founded again."""
        tenures = {name: self.tenures[name] for name in self.voters if name in self.tenures}
        return {name: tenure for name, tenure in tenures.items() if tenure.has_bound and not tenure.protects}
