"""The nodes of an application. They have none of the costly checks of cluster invariants.

`tests.simulation.nodes` comes from the commit under test. Use only what the last release has too.
"""

from __future__ import annotations

import json
import math
from collections import Counter
from pathlib import Path
from typing import Any
from unittest.mock import patch

from websockets.speedups import apply_mask

from tests.simulation.applications.model.application import FEED_URI, Application
from tests.simulation.applications.model.changes import Changes
from tests.simulation.applications.model.disk import SteadyDirectory
from tests.simulation.applications.model.record import Record
from tests.simulation.nodes import wire, world
from tests.simulation.nodes.sockets import BUFFER_BYTES, Socket
from wampha.config.load import load
from wampha.config.schema import Settings
from wampha.node import cluster
from wampha.state.machine import Machine

REALM = "app"
BACKEND_PORT = 8080
USER_PORT = 8081
LINES_MAX = 10  # of each kind in a record's log, and of its violations
PACKAGE_LOGIN = "package"  # both name and ticket; only a client with a name repeats its publications
_BACKEND_LOGINS = {
    "anonymous": {"role": "backend"},
    "ticket": {"principals": {PACKAGE_LOGIN: {"ticket": PACKAGE_LOGIN, "role": "backend"}}},
}
_ACTIONS = ("call", "register", "publish", "subscribe")
_ALLOW_ALL = {"permissions": [{"uri": "*", "allow": dict.fromkeys(_ACTIONS, True)}]}
_write = Socket.write


def _write_in_pieces(socket: Socket, data: bytes) -> None:
    """Save CPU time, because a socket copies the rest of a large piece for each segment."""
    for start in range(0, len(data), BUFFER_BYTES):
        _write(socket, data[start : start + BUFFER_BYTES])


class _NoWatch:
    def _ignore(self, *_: object) -> None:
        pass

    born = logged = check_nothing_left = _ignore


class Site(world.World):
    """The world of one run. `noise` seeds its network and nodes."""

    draws_silences = False  # both releases must get the same files

    def __init__(self, application: Application, noise: int, changes: Changes) -> None:
        super().__init__(noise, voters=application.nodes, observers=0)
        self._lines: Counter[tuple[str, ...]] = Counter()  # the first words of a log line -> lines so far
        self.application = application
        self.record = Record()
        self.opened_at = math.inf
        self.network.split = 0
        self.watch = _NoWatch()
        self._changes = changes
        self._looking = False
        self._systems.enter_context(patch.object(world, "WatchedMachine", lambda counters, *_: Machine(counters)))
        self._systems.enter_context(patch.object(Socket, "write", _write_in_pieces))
        self._systems.enter_context(patch.object(wire, "apply_mask", apply_mask))
        self._systems.enter_context(patch.object(cluster, "DataDirectory", lambda _: SteadyDirectory(self)))
        # A real thread would write this file, and only a restart reads it.
        self._systems.enter_context(patch.object(cluster, "VoterListFile", lambda *_, **__: None))

    def now(self) -> float:
        """Return the seconds since the site opened for users."""
        return self.timeline.time - self.opened_at

    def settings(self, name: str, certified: bool) -> Settings:
        """Let the commit under test load the node's file, so that its own code applies the defaults."""
        path = Path(self._folder.name, f"{name}.yaml")
        path.write_text(json.dumps(self._file(name)))
        settings = load(path)
        if settings.node.run_dir:
            Path(settings.node.run_dir).mkdir(exist_ok=True)
        return settings

    def _file(self, name: str) -> dict[str, Any]:
        """Return a node's configuration. It omits each setting that the application does not choose."""
        logins = {"anonymous": {"role": "user"}, "ticket": {"type": "dynamic", "authenticator": "app.authenticate"}}
        file = {
            "node": {"name": name},
            "monitoring": None,
            "limits": self._own_limits() | self._changes.limits,
            "realms": [self._with_feed(self._realm() | self._changes.realm)],
            "listeners": [
                {"endpoint": f"tcp:{BACKEND_PORT}", "auth": _BACKEND_LOGINS},
                {"endpoint": f"tcp:{USER_PORT}", "auth": logins},
            ],
        }
        if self.application.nodes > 1:
            file["cluster"] = {
                "name": "simulated",
                "listen": "tcp:8071",
                "advertise": f"{name}:8071",
                "secret": "a secret of the simulation",
                "voters": [{"name": voter, "address": f"{voter}:8071"} for voter in self.voters],
            }
        return file

    def _own_limits(self) -> dict[str, int]:
        if self.application.budget_bytes:
            return {"calls_bytes_max": self.application.budget_bytes}
        return {}

    def _realm(self) -> dict[str, Any]:
        provided = [{"uri": uri, "allow": {"register": True}} for uri in ("app.job", "app.authenticate")]
        roles = [{"name": "backend", "permissions": [*_ALLOW_ALL["permissions"], *provided]}, self._user_role()]
        realm = {"name": REALM, "roles": roles}
        if self.application.queue:
            realm["call_queue_max"] = self.application.queue
        if jobs := self.application.jobs:
            retries = {"timeout_s": jobs.timeout_s, "retry_s": jobs.retry_s, "attempts": jobs.attempts}
            realm["queues"] = [{"name": "jobs", "uri": "app.jobs", "call": "app.job", **retries}]
        return realm

    def _with_feed(self, realm: dict[str, Any]) -> dict[str, Any]:
        if not self.application.feed:
            return realm
        entry = {"uri": FEED_URI, "pause_streams": False}
        return realm | {"procedures": [*realm.get("procedures", ()), entry]}

    def _user_role(self) -> dict[str, Any]:
        role = {"name": "user"}
        if self.application.user_calls_max:
            role["limits"] = {"session_calls_max": self.application.user_calls_max}
        role |= self._changes.user_role
        if "authorizer" in self.application.backends:
            return role | {"authorizer": "app.authorize"}
        return role | _ALLOW_ALL

    def unread_bytes(self) -> int:
        """Return the most that a node has queued for slow clients now."""
        return max(host.node.status()["slow"]["bytes"] for host in self.running)

    def note(self, line: str) -> None:
        if self.now() < 0:
            return
        kind = tuple(line.split()[:3])
        self._lines[kind] += 1
        if self._lines[kind] <= LINES_MAX:
            process = self.timeline.current
            self.record.log.append(f"{self.now():.2f} {process.name if process else '-'} {line}")

    def violated(self, rule: str, sentence: str) -> None:
        """Record a violation, such as an error in a node's log, and let the run continue."""
        if len(self.record.violations) < LINES_MAX:
            self.record.violations.append(f"{rule} at {self.now():.2f} s: {sentence}")
