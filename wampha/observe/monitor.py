"""The monitoring port: health, metrics, the state of the cluster, and the status page. It changes nothing.

/livez /startupz /readyz /healthz [?verbose]
/metrics                                        prometheus.py
/status                                         cluster_status.py, JSON
/history                                        history.py, JSON
/sessions /topics /procedures                   lists.py, JSON; only where the configuration says so
/                                               page/
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Collection, Mapping
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple, Protocol, cast

from twisted.internet import defer
from twisted.internet.endpoints import serverFromString
from twisted.python.failure import Failure

from wampha.errors import StartError
from wampha.metrics import Counters, Distribution
from wampha.observe.cluster_status import ClusterStatus
from wampha.observe.history import History
from wampha.observe.http import Handler, HttpRequest, HttpResponse, Respond, Routes, Server, json, text
from wampha.observe.kills import Kills
from wampha.observe.lists import Lists
from wampha.observe.prometheus import Exposition, Reading, SessionCounts
from wampha.observe.quorum import no_quorum_reason
from wampha.observe.reactor_lag import ReactorLag
from wampha.observe.recent_events import RecentEvents
from wampha.observe.shared_answers import SharedAnswers
from wampha.routing.cluster_queries import ClusterQueries
from wampha.routing.ports import Clock, Ledger
from wampha.routing.sessions.session import Session
from wampha.routing.sessions.session_manager import SessionManager
from wampha.sockets import cannot_listen
from wampha.stages import Stage
from wampha.twisted_internals import stop_listening

_READING_S: Final = 0.05  # from one reading of the metrics to the next: each takes some 5 ms, however many ask
_REFUSED: Final = "it cannot use its configuration as that is now, and goes on with the former one; its log says why"
_FULL: Final = {  # by what has no more
    "files": "it refuses new clients, for want of open files; allow its process more (ulimit -n, LimitNOFILE)",
    "connections": "it refuses new clients, since it has limits.connections_max of them",
}
_STOPPING: Final = (Stage.DRAINING.value, Stage.LEAVING.value)


class Check(NamedTuple):
    """One condition, and if it does not hold, a sentence that says why."""

    name: str
    reason: str | None

    @property
    def ok(self) -> bool:
        return self.reason is None


def checks(status: Mapping[str, Any]) -> list[Check]:
    """What must hold of a node that clients are sent to, by its status."""
    stage = status["stage"]
    failures = {
        "staying": stage in _STOPPING and "it is being stopped",
        "lease": not status["serving"] and (status["waits_for"] or "it holds no lease from a leader"),
        "caught_up": stage == Stage.JOINING.value and "it has not caught up with the cluster yet",
        "opened": status.get("recovering", False)
        and "it has restarted without memory, and the leader has not let it vote again yet",
        "listening": not status["listening"] and "its ports for clients are not open",
    }
    return [Check(name, reason or None) for name, reason in failures.items()]


def concerns(status: Mapping[str, Any]) -> list[str]:
    """What is wrong with a node, also if clients can be sent there."""
    found = [check.reason for check in checks(status) if check.reason]
    if status.get("config_refused"):
        found.append(_REFUSED)
    if full := status.get("full"):
        found.append(_FULL[full])
    return [*found, *status.get("certificates_late", ())]


def verdict(found: list[Check]) -> dict[str, Any]:
    """The checks as JSON has them."""
    return {
        "ok": all(check.ok for check in found),
        "checks": [{"name": check.name, "ok": check.ok, "reason": check.reason} for check in found],
    }


def in_words(found: list[Check]) -> str:
    """One line: `ok`, or what does not hold."""
    reasons = [f"{check.name}: {check.reason}" for check in found if not check.ok]
    return "; ".join(reasons) or "ok"


# ---- the status page: files as they lie in `page/`; no build step, and nothing comes from elsewhere

_FOLDER: Final = Path(__file__).with_name("page")
_KINDS: Final = {
    ".html": "text/html; charset=utf-8",
    ".css": "text/css; charset=utf-8",
    ".js": "text/javascript; charset=utf-8",
    ".svg": "image/svg+xml",
    ".txt": "text/plain; charset=utf-8",
}


def routes() -> Routes:
    """Every file under its name, and the page at `/`; read once."""
    files = {file.name: _file(file) for file in sorted(_FOLDER.iterdir())}
    return {f"/{name}": {"GET": handler} for name, handler in files.items()} | {"/": {"GET": files["index.html"]}}


def _file(path: Path) -> Handler:
    reply = HttpResponse(path.read_bytes(), _KINDS[path.suffix], headers={"Cache-Control": "no-cache"})

    def answer(_: HttpRequest, tell: Respond) -> None:
        tell(reply)

    return answer


# ---- the port

_NOT_NOW: Final = 503


class Router(Protocol):
    """The sessions (`routing.router`)."""

    @property
    def cluster_queries(self) -> ClusterQueries:
        """Asks the other nodes."""

    @property
    def session_manager(self) -> SessionManager:
        """Knows who is there."""

    def open_sessions(self) -> list[Session]:
        """All sessions, as a list of its own."""

    def subscribers(self, realm: str, subscription: int) -> Collection[Session]:
        """This node's, of one subscription."""

    def message_counts(self) -> Mapping[str, Mapping[str, int]]:
        """Messages received by type, and failed authentications by method."""


class Monitor:
    """Of one node."""

    def __init__(
        self,
        *,
        status: Callable[[], Mapping[str, Any]],
        frame: Mapping[str, Any],
        page: str | None,
        show_clients: bool,
        router: Router,
        ledger: Ledger,
        round_trips: Callable[[], Mapping[str, Distribution]],
        counters: Counters,
        reactor_lag: ReactorLag,
        recent_events: RecentEvents,
        clock: Clock,
    ) -> None:
        """`status` is what the node says of itself, `frame` what does not change: name, version, cluster, voters.

        `page` is where people open its page; `show_clients`: whether everybody may know who is connected.
        """
        self._status: Final = status
        self._static: Final = {**frame, "clients_shown": show_clients}
        self._page: Final = page
        self._show_clients: Final = show_clients
        self._router: Final = router
        self._round_trips: Final = round_trips
        self._counters: Final = counters
        self._reactor_lag: Final = reactor_lag
        self._recent_events: Final = recent_events
        self._clock: Final = clock
        self._session_counts: Final = SessionCounts(sessions=router.open_sessions, clock=clock)
        self._cluster_status: Final = ClusterStatus(
            ledger=ledger, cluster_queries=router.cluster_queries, clock=clock, report=self.report, frame=self._frame
        )
        shared_answers = SharedAnswers(clock)
        self._lists: Final = Lists(ledger=ledger, router=router, shared_answers=shared_answers, clock=clock)
        self._history: Final = History(
            status=status,
            cluster_queries=router.cluster_queries,
            shared_answers=shared_answers,
            clock=clock,
        )
        self._kill: Final = Kills(
            ledger=ledger, session_updates=router.session_manager.session_registry.session_updates, clock=clock
        )
        self._scrapes: list[tuple[str, Respond]] = []  # who waits for the metrics: what each accepts, and whom to tell
        self._read_at = -math.inf  # when they were read last
        self._server: Server | None = None
        self._port: Any = None
        self.workers = 1  # processes that are this node
        self.gather: Callable[[Reading, Callable[[Reading], None]], None] = lambda reading, told: told(reading)
        """Makes of this process's reading the node's; another function where it has several workers."""

    # ---- what is told

    def report(self) -> dict[str, Any]:
        """What this node says of itself to those who watch any node of its cluster; a few kB."""
        status = dict(self._status())
        status.pop("pid", None)
        cluster = status.pop("cluster", None)
        return {
            **status,
            "incarnation_of_cluster": None if cluster is None else f"{cluster:016x}",  # more bits than JavaScript has
            "reasons": concerns(status),
            "page": self._page,
            "received": dict(self._router.message_counts()["received"]),
            "events": self._recent_events.events(),
            **({"workers": self.workers} if self.workers != 1 else {}),
        }

    def _frame(self) -> Mapping[str, Any]:
        status = self._status()
        leads = {"leader": status.get("leader"), "term": status.get("term")}
        return {**self._static, **leads, "at_ms": self._clock.wall_ms()}

    # ---- the server

    def routes(self) -> Routes:
        """Everything that can be asked, by path and method."""
        handlers: dict[str, Handler] = {
            "/livez": _health(list),
            "/startupz": _health(list),
            "/readyz": _health(lambda: checks(self._status())),
            "/healthz": _health(lambda: checks(self._status())),
            "/metrics": self._metrics,
            "/status": self._tell_status,
        }
        return {**routes(), **self._history.routes(), **{path: {"GET": handler} for path, handler in handlers.items()}}

    def admin_routes(self) -> Routes:
        """What is only for who may open the admin socket: it names people, and ends their sessions."""
        return {**self._lists.routes(), **self._kill.routes()}

    def listen(self, endpoint_string: str, reactor: Any, hosts: Collection[str]) -> None:
        """Answer at a Twisted endpoint string; raises StartError, with a sentence, if it cannot be used."""
        lists = self._lists.routes() if self._show_clients else {}
        server = Server({**self.routes(), **lists}, self._counters, reactor, hosts)
        found: list[Any] = []
        try:
            endpoint = cast(Any, serverFromString)(reactor, endpoint_string)
            endpoint.listen(server).addCallbacks(found.append, found.append)
        except (ValueError, TypeError) as error:
            raise StartError(f"monitoring.endpoint: `{endpoint_string}` cannot be understood: {error}") from None
        if isinstance(found[0], Failure):
            why = cannot_listen(endpoint_string, found[0].value)
            raise StartError(f"monitoring.endpoint: {why}, or switch monitoring off by `monitoring: null`")
        self._server, self._port = server, found[0]
        self.keep_history()

    def keep_history(self) -> None:
        """Remember from now on what the status page plots."""
        self._history.start()

    def stop(self) -> defer.Deferred[Any]:
        """Answer nobody any more; fires when the port is free."""
        self._cluster_status.stop()
        self._history.stop()
        if self._server is None:
            return defer.succeed(None)
        self._server.cut()
        port, self._port = self._port, None
        return stop_listening(port) if port else defer.succeed(None)

    def _metrics(self, asked: HttpRequest, tell: Respond) -> None:
        """Tell them as they are now, or in a moment: one reading is for all who have asked until then."""
        self._scrapes.append((asked.accept, tell))
        if len(self._scrapes) == 1:
            self._clock.call_later(max(0.0, self._read_at + _READING_S - self._clock.now()), self._read)

    def _read(self) -> None:
        self._read_at = self._clock.now()
        scrapes, self._scrapes = self._scrapes, []
        self.read(lambda reading: self.gather(reading, partial(self._expose, scrapes)))

    def read(self, told: Callable[[Reading], None]) -> None:
        """Tell the figures of this process, in this turn or a later one."""
        self._session_counts.ask(lambda sessions: told(self._reading(sessions)))

    def _reading(self, sessions: Mapping[tuple[str, str, str], int]) -> Reading:
        return Reading(
            status=self._status(),
            counters=self._counters,
            reactor_lag=self._reactor_lag.distribution(),
            round_trips=self._round_trips(),
            sessions=sessions,
            figures=self._router.message_counts(),
            cpu_s=time.process_time(),
        )

    def _expose(self, scrapes: list[tuple[str, Respond]], reading: Reading) -> None:
        self._clock.call_later(0, _encode, Exposition(reading), scrapes)  # a turn of its own

    def _tell_status(self, asked: HttpRequest, tell: Respond) -> None:
        self._cluster_status.ask(lambda found: tell(json({**found, "undecided": no_quorum_reason(found)})))


def _encode(exposition: Exposition, scrapes: list[tuple[str, Respond]]) -> None:
    written: dict[str, HttpResponse] = {}  # by what is accepted
    for accept, tell in scrapes:
        if accept not in written:
            written[accept] = HttpResponse(*exposition.encode(accept))
        tell(written[accept])


def _health(look: Callable[[], list[Check]]) -> Handler:
    def answer(asked: HttpRequest, tell: Respond) -> None:
        found = look()
        status = 200 if all(check.ok for check in found) else _NOT_NOW
        if "verbose" in asked.query:
            tell(json(verdict(found), status))
        else:
            tell(text(in_words(found), status))

    return answer
