"""The nodes of an application. They have the default limits, and none of the costly checks of cluster invariants.

`tests.simulation.nodes` comes from the commit under test. Use only what each compared release has.
"""

from __future__ import annotations

import math
from collections import Counter
from typing import Any
from unittest.mock import patch

from tests.simulation.applications.model.application import Application
from tests.simulation.applications.model.record import Record
from tests.simulation.nodes import world
from wampha.config.schema import Settings
from wampha.state.machine import Machine

REALM = "app"
BACKEND_PORT = 8080
USER_PORT = 8081
LINES_MAX = 10  # of each kind in a record's log, and of its violations
_ALLOW_ALL = {"permissions": [{"uri": "*", "allow": {"call": True, "register": True, "subscribe": True}}]}


class _NoWatch:
    def _ignore(self, *_: object) -> None:
        pass

    born = logged = check_nothing_left = _ignore


class Site(world.World):
    """The world of one run. `noise` seeds its network and nodes, and `realm` has further settings of the realm."""

    def __init__(self, application: Application, noise: int, realm: dict[str, Any]) -> None:
        super().__init__(noise, voters=application.nodes, observers=0)
        self._lines: Counter[tuple[str, ...]] = Counter()  # the first words of a log line -> lines so far
        self.application = application
        self.record = Record()
        self.opened_at = math.inf
        self.network.split = 0
        self.watch = _NoWatch()
        self._realm = realm
        self._looking = False
        self._systems.enter_context(patch.object(world, "WatchedMachine", lambda counters, *_: Machine(counters)))

    def now(self) -> float:
        """Return the seconds since the site opened for users."""
        return self.timeline.time - self.opened_at

    def settings(self, name: str, certified: bool) -> Settings:
        application = self.application
        rights = {"authorizer": "app.authorize"} if "authorizer" in application.backends else _ALLOW_ALL
        roles = [{"name": "backend", **_ALLOW_ALL}, {"name": "user", **rights}]
        logins = {"anonymous": {"role": "user"}, "ticket": {"type": "dynamic", "authenticator": "app.authenticate"}}
        return Settings.model_validate(
            {
                "node": {"name": name},
                "monitoring": None,
                "cluster": super().settings(name, certified).cluster if application.nodes > 1 else None,
                "realms": [{"name": REALM, "roles": roles, "call_queue_max": application.queue, **self._realm}],
                "listeners": [
                    {"endpoint": f"tcp:{BACKEND_PORT}", "auth": {"anonymous": {"role": "backend"}}},
                    {"endpoint": f"tcp:{USER_PORT}", "auth": logins},
                ],
            }
        )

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
