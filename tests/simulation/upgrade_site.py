"""A simulated cluster whose nodes start with everything in memory, and get disks one by one."""

from __future__ import annotations

from typing import Any

from tests.simulation.acknowledged import DiskSite
from tests.simulation.mqtt_site import KEPT
from tests.support import mqtt
from tests.support.nodes import ALL_RIGHTS
from wampha.routing.clients.earlier_publications import FinishPublications

JOE = {"username": "joe", "password": "a long ticket", **KEPT}


class UpgradeSite(DiskSite):
    """All nodes start as former ones. `options` are further MQTT settings."""

    def __init__(self, voters: int = 3, observers: int = 0, **options: Any) -> None:
        self.mqtt_options = options
        self.role = "first"  # of the user `joe`
        super().__init__(0, voters, observers)
        self.former = set(self.names)
        self.serve()

    def sections(self, name: str) -> dict[str, Any]:
        given = super().sections(name)
        is_new = name not in self.former
        given["limits"]["acknowledge_on_disk"] = is_new
        given["cluster"]["require_intact_majority"] = is_new
        given["listeners"][0]["mqtt"] |= {"durable_sessions": is_new, **self.mqtt_options}
        roles = given["realms"][0]["roles"]
        given["realms"][0]["roles"] = [*roles, *({**ALL_RIGHTS, "name": name} for name in ("first", "second"))]
        principals = {"joe": {"ticket": JOE["password"], "role": self.role}}
        given["listeners"][0]["auth"] = {**given["listeners"][0]["auth"], "ticket": {"principals": principals}}
        if not is_new:
            given["node"]["data_dir"] = None
        return given

    def start(self, name: str, **options: Any) -> Any:
        host = super().start(name, **options)
        if name in self.former:
            del host.node.router.cluster_queries._kinds[FinishPublications]
        return host

    def stop(self, name: str) -> None:
        host = self.hosts[name]
        host.stop()
        assert self.run(60, lambda: not host.process.alive)

    def start_as(self, name: str, *, is_former: bool) -> None:
        self.former.discard(name)
        if is_former:
            self.former.add(name)
        self.start(name)
        assert self.run(5, lambda: self.hosts[name].node.status()["ready"]), "it waits for no other voter's disk"

    def upgrade(self, *names: str) -> None:
        for name in names:
            self.stop(name)
            self.start_as(name, is_former=False)

    def restart_all(self) -> None:
        self.run(2)
        self.former.clear()
        self.serve()
        self.run(5)
        self.cut_power()
        self.serve()

    def notes(self) -> str:
        notes = (note for host in self.running for note in host.node.status()["notes"])
        return " ".join(note["message"] for note in notes if note["kind"] == "memory_only")

    def inbox(self, name: str = "device") -> Any:
        return self.running[0].node.router.inboxes.find("realm1", name)

    def table(self) -> Any:
        return self.running[0].node.router.inboxes.table("realm1")

    def is_durable(self, name: str = "device") -> bool:
        return self.inbox(name) is not None and self.inbox(name).expiry_s > 0

    def leave(self, name: str = "device", qos: int = 1) -> None:
        self.subscriber("v2", name, qos).disconnect()

    def hand_over_backlog(self, backlog: int = 500, size: int = 0) -> Feed:
        """Queue messages for a session on the last former node, and stop that node."""
        *others, last = self.names
        self.upgrade(*others)
        self.subscriber(last, "device").disconnect()
        feed = Feed(self, "v1")
        for _ in range(backlog):
            feed.send(size)
            self.run(0.001)
        self.stop(last)
        return feed

    def returned(self, node: str = "v0", name: str = "device") -> mqtt.Client:
        device = self.device(node, name, **KEPT)
        assert device.connack.present
        return device

    def taken(self, number: int, node: str = "v0", name: str = "device") -> list[bytes]:
        """Return to a session, take so many messages, and check that no further one arrives."""
        device = self.returned(node, name)
        found = [device.message().payload for _ in range(number)]
        self.run(1)
        assert not device.pending()
        device.disconnect()
        return found


class Feed:
    """A publisher whose messages are numbered. It does not wait for their acknowledgements."""

    def __init__(self, site: UpgradeSite, node: str) -> None:
        self.sent: list[bytes] = []
        self._site = site
        self._client = site.device(node)

    def send(self, size: int = 0) -> None:
        self.sent.append(str(len(self.sent)).encode().ljust(size))
        message = mqtt.Message("cmd", self.sent[-1], 1, id=self._client.packet_id())
        self._client.send(mqtt.publish_packet(5, message))

    def run_until(self, is_met: Any, pause_s: float = 0.004) -> None:
        for _ in range(round(5 / pause_s)):
            self.send()
            if self._site.run(pause_s, is_met):
                return
        raise AssertionError("it has not happened in 5 s")
