"""Show the offline durable sessions that a kill has matched, but spared because it lacked the keyword `durable`.

The same kill ends an offline session in memory, so its caller may believe that the queue is gone. The inboxes have no
index by user. So the search follows the kill after a delay, runs in steps, and serves all kills of that time.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection
from functools import partial
from typing import Final

from wampha.base.disruptions import Reason, User
from wampha.routing.inboxes.inboxes import Inboxes
from wampha.routing.ports import Ports
from wampha.routing.runtime.work import Steps, Task, in_steps
from wampha.state.inbox_table import Inbox
from wampha.state.session_updates import AUTHID, AUTHROLE, EVERYBODY, Kill

_STEP: Final = 500  # inboxes
_DELAY_S: Final = 0.00002  # before a search, for each inbox; so steady kills take about 3 % of the node's time
_SPARED: Final = Reason(
    "durable_sessions_spared",
    "kills spared matching durable MQTT sessions of offline clients, which keep their subscriptions and queues",
    "call the kill with `durable: true` to delete them, or with `durable: false` to keep them without this note",
    repeats=1,
)


class _Search:
    """The kills of one realm that share a search, and the sessions that they have spared."""

    def __init__(self) -> None:
        self.callers: Final[dict[tuple[str, int | str], User]] = {}  # a kill's (`of`, `value`) -> its caller
        self.spared: Final = Counter[tuple[str, int | str]]()  # the same key -> the number of sessions
        self.killed: Final = set[int]()  # these sessions were connected, and their nodes delete their inboxes

    def examine(self, found: tuple[str, Inbox]) -> None:
        _, inbox = found
        if not inbox.expiry_s or inbox.holder in self.killed:
            return
        authid, authrole, *_ = inbox.user
        for selection in ((AUTHID, authid), (AUTHROLE, authrole), (EVERYBODY, "")):
            if selection in self.callers:
                self.spared[selection] += 1


class SparedSessions:
    def __init__(self, ports: Ports, inboxes: Inboxes) -> None:
        self._searches: Final[dict[str, _Search]] = {}  # realm -> its next search
        self._ports: Final = ports
        self._inboxes: Final = inboxes

    def report(self, kill: Kill, caller: User, killed: Collection[int]) -> None:
        """Soon give the status and the audit log the number of durable sessions that a finished kill has spared."""
        table = self._inboxes.table(kill.realm)
        if table is None:
            return
        if kill.realm not in self._searches:
            self._searches[kill.realm] = _Search()
            self._ports.clock.call_later(_DELAY_S * len(table.inboxes), partial(self._start, kill.realm))
        search = self._searches[kill.realm]
        search.callers[kill.of, kill.value] = caller
        search.killed.update(killed)

    def _start(self, realm: str) -> None:
        self._ports.work.run_later(self, Task(self._steps(realm, self._searches.pop(realm))))

    def _steps(self, realm: str, search: _Search) -> Steps:
        yield from in_steps(self._inboxes.search(realm), search.examine, _STEP)
        for (of, value), count in search.spared.items():
            self._show(search.callers[of, value], of, value, count)
            yield None

    def _show(self, caller: User, of: str, value: int | str, count: int) -> None:
        procedure = "wamp.session.kill_all" if of == EVERYBODY else f"wamp.session.kill_by_{of}"
        self._ports.counters.problems.count(_SPARED, caller, procedure, f"it spared {count} session(s)")
        fields = {"realm": caller.realm, "authid": caller.authid, "procedure": procedure, "target": value}
        self._ports.audit.record("durable_sessions_spared", {**fields, "sessions": count, "advice": _SPARED.remedy})
