"""An application with bugs: its configuration, its three backends and its authorizer."""

from __future__ import annotations

import asyncio
import copy
import time
from collections import Counter
from collections.abc import Callable
from typing import Any, Final

from tests.endurance.bugs.program import Library, Program
from tests.endurance.cluster import FeatureCluster
from tests.endurance.sharing import checklist
from tests.endurance.sharing.checklist import DEVICE, REALM, USERS, WAMP_PORT
from tests.endurance.sharing.client import PATIENCE_S, Doors, Failed
from tests.support.web import ask

QUEUED_TOPIC: Final = f"device.{DEVICE}.state"  # its queue is small, and has no worker
_COMPRESSING_PORT: Final = 8444
_HANG_S: Final = 8.0  # longer than the router waits for an authorizer
_CASE_S: Final = 120.0  # a download needs 16 s, but much longer on a busy machine


def configure(cluster: FeatureCluster) -> None:
    """Apply the checklist. Add a compressing listener, MQTT over WebSocket, and a small queue."""
    checklist.apply(cluster)
    for node in cluster:
        node.settings["limits"]["message_bytes_max"] = 1_100_000  # so that an oversized message is quick to send
        public, mqtt, *_ = listeners = node.settings["listeners"]
        listeners.append(copy.deepcopy(public) | {"endpoint": f"tcp:{_COMPRESSING_PORT}", "compression": True})
        mqtt["protocols"].append("websocket")
        realm = node.settings["realms"][0]
        realm["queues"] = [
            {"name": "reports", "uri": "jobs.report", "call": "work.report"},
            {"name": "states", "uri": QUEUED_TOPIC, "call": "work.state", "bytes_max": 131072},
        ]
        roles = {role["name"]: role for role in realm["roles"]}
        roles["user"]["permissions"].append({"uri": "room_list", "allow": {"subscribe": True}})
        # The authorizer needs a role of its own, because it also decides for the backends.
        realm["roles"].append(copy.deepcopy(roles["backend"]) | {"name": "guard"})
        realm["roles"][-1]["permissions"].append({"uri": "wamp.registration.*", "allow": {"call": True}})
        public["auth"]["ticket"]["principals"]["guard"] = {"ticket": checklist.PASSWORD, "role": "guard"}
        roles["backend"]["authorizer"] = "rooms.authorize"
        del node.settings["realm_templates"]


async def until(what: str, has_happened: Callable[[], object]) -> None:
    deadline = time.monotonic() + _CASE_S
    while not has_happened():
        if time.monotonic() > deadline:
            raise Failed(f"waited in vain for {what}")
        await asyncio.sleep(0.05)


class Application:
    """The running programs and sessions. Each node has one backend."""

    def __init__(self, cluster: FeatureCluster, library: Library) -> None:
        self.cluster: Final = cluster
        self.library: Final = library
        self.authorization_requests = 0
        self._backends: Final[list[Program]] = []

    async def start(self) -> None:
        doors = Doors(self.cluster)
        self.guard = await doors.join("guard")
        await self.guard.register("rooms.authorize", self._authorize, concurrency=50)
        self.ordinary_users = [await doors.join(name) for name in USERS[:3]]
        port = _COMPRESSING_PORT if self.library.compresses else WAMP_PORT
        for address in self.cluster.addresses.values():
            url = f"wss://{address}:{port}/ws"
            self._backends.append(Program(self.library.backend, self.cluster.folder, url=url, name="worker"))
        await until("the backends", lambda: all(each.lines["ready"] for each in self._backends))

    async def stop(self) -> None:
        for backend in self._backends:
            await backend.stop()

    @property
    def backend_lines(self) -> Counter[str]:
        return sum((each.lines for each in self._backends), Counter[str]())

    async def recover(self) -> None:
        """Delete all jobs, and wait until all backends have registered again."""
        admin = self.cluster.folder / "a.run" / "admin.sock"
        for queue in ("reports", "states"):
            answer = await asyncio.to_thread(ask, admin, f"/jobs/delete?realm={REALM}&queue={queue}&jobs=all", "POST")
            assert answer.status in (200, 404), answer  # an empty queue has nothing to delete
        async with asyncio.timeout(PATIENCE_S):
            while True:
                await asyncio.sleep(0.5)  # the router must first notice the latest crash
                if await self._registered_backends() == len(self._backends):
                    return

    async def _registered_backends(self) -> int:
        try:
            registration = await self.guard.call("wamp.registration.lookup", "api.order")
            return int(await self.guard.call("wamp.registration.count_callees", registration))
        except Failed:
            return 0

    async def _authorize(self, _: Any, uri: str, *__: Any) -> bool:
        self.authorization_requests += 1
        if not uri.startswith("slow."):
            raise Failed("the database has no such row")
        await asyncio.sleep(_HANG_S)
        return True
