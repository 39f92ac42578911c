"""Change the voters of real nodes by reloads, as an operator would."""

from __future__ import annotations

import json
import os
import signal
from collections.abc import Sequence
from typing import Any, Final

from tests.support.nodes import START_S, Cluster, NodeProcess, eventually


class Operator:
    """Edits the files of a cluster's nodes, and reloads, starts and stops the nodes. Each has a `node.data_dir`."""

    def __init__(self, cluster: Cluster, **section: Any) -> None:
        """`section` has further keys for `cluster`."""
        self.cluster: Final = cluster
        self._section: Final = section
        for node in cluster:
            self._equip(node)

    def add(self, name: str) -> NodeProcess:
        """Return the node with this name, and create its configuration if it is new."""
        if name not in self.cluster.nodes:
            self._equip(self.cluster.observer(name))
        return self.cluster[name]

    def _equip(self, node: NodeProcess) -> None:
        node.settings["node"]["data_dir"] = str(node.log_path.with_suffix(".data"))
        node.settings["cluster"].update(self._section)
        node.expect_log("cannot be reached|refuses this node")

    def configure(self, name: str, voters: Sequence[str]) -> str:
        """Write the list into a node's file. If the node runs, reload it, and return what it logged."""
        for voter in voters:
            self.add(voter)
        node, ports = self.add(name), self.cluster.peer_ports
        node.settings["cluster"]["voters"] = [{"name": each, "address": f"127.0.0.1:{ports[each]}"} for each in voters]
        node.log_path.with_suffix(".yaml").write_text(json.dumps(node.settings))
        if not node.running():
            return ""
        seen = node.log_path.stat().st_size
        os.kill(node.pid, signal.SIGHUP)
        eventually(lambda: "reloaded the configuration" in node.log(seen), START_S, f"a reload of {name}", node.log)
        return node.log(seen)

    def begin(self, voters: Sequence[str]) -> None:
        """Reload all running nodes with the list, and start the new voters."""
        for name in dict.fromkeys([*self.cluster.nodes, *voters]):
            self.configure(name, voters)
        for name in voters:
            if not self.cluster[name].running():
                self.cluster[name].launch()

    def wait(self, voters: Sequence[str]) -> None:
        """Wait until all running nodes are ready under these voters, and report no unfinished change."""

        def is_done(status: dict[str, Any]) -> bool:
            changing = any(problem["kind"] == "voters_changing" for problem in status["problems"])
            return status["ready"] and set(status["voters"]) == set(voters) and not changing

        for node in self.running():
            eventually(
                lambda node=node: is_done(node.status()), START_S, f"{node.name} has {voters}", node.log, poll_s=0.2
            )

    def change(self, voters: Sequence[str]) -> None:
        """Follow the manual: reload, start the new voters, wait, and stop the removed voters."""
        self.begin(voters)
        self.wait(voters)
        for node in self.running():
            if node.name not in voters:
                node.stop()

    def running(self) -> list[NodeProcess]:
        return [node for node in self.cluster if node.running()]
