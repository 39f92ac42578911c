"""The routes of `wampha rebalance`. Each returns a `Report`.

GET  /rebalance                   counts the sessions and their hosts, and moves none
POST /rebalance?hosts=A,B         starts a run
GET  /rebalance?run=ID            returns the progress or the result of a run that this process has started
POST /rebalance-stop?run=ID       ends the run's offers
"""

from __future__ import annotations

from http import HTTPStatus
from typing import Final

from twisted.internet.defer import Deferred

from wampha.admin.actions.rebalance.participant import Participant, RebalancedNode
from wampha.admin.actions.rebalance.questions import RunId
from wampha.admin.actions.rebalance.report import ABORTED, HOSTS_MAX, RUNNING, Report
from wampha.admin.actions.rebalance.run import Run
from wampha.admin.actions.rebalance.stoppable_clock import StoppableClock
from wampha.admin.http.actions import Action
from wampha.admin.http.server import HttpRequest, Respond, Routes, json, text
from wampha.base.clock import Clock
from wampha.names.hosts import url_host
from wampha.observe.status.cluster_status import ClusterStatus
from wampha.routing.ports import Ledger
from wampha.routing.router import Router
from wampha.system.logger import Logger

_KEPT_RUNS: Final = 10  # so that a command still finds its result after another operator's start
_BAD_HOSTS: Final = text(
    f"The parameter `hosts` must have up to {HOSTS_MAX} values of the form HOST or HOST:PORT, with commas between.",
    HTTPStatus.BAD_REQUEST,
)
_IN_PROGRESS: Final = text("Another run is in progress on this node. Wait for its end.", HTTPStatus.CONFLICT)
_UNKNOWN_RUN: Final = text(
    "This node does not know the run. It has restarted, or its URL leads to several nodes.", HTTPStatus.GONE
)


class Rebalancing:
    """The runs that this process coordinates, and its part in the run of any process."""

    _log = Logger(namespace="wampha.admin")

    def __init__(
        self, *, node: RebalancedNode, router: Router, ledger: Ledger, cluster_status: ClusterStatus, clock: Clock
    ) -> None:
        self._runs: Final[dict[str, Run]] = {}  # by id, oldest first
        self._awaiting_survey: list[Respond] = []
        self._ledger: Final = ledger
        self._cluster_queries: Final = router.cluster_queries
        self._cluster_status: Final = cluster_status
        self._clock: Final = StoppableClock(clock)
        self._participant: Final = Participant(node, router, ledger, self._clock)

    def stop(self) -> None:
        self._clock.stop()

    def routes(self) -> Routes:
        return {
            "/rebalance": {"GET": self._show, "POST": Action(self._start, targets=("hosts",))},
            "/rebalance-stop": {"POST": Action(self._cancel, targets=("run",))},
        }

    def _show(self, request: HttpRequest, respond: Respond) -> None:
        if "run" in request.query:
            run = self._runs.get(request.query["run"])
            respond(_UNKNOWN_RUN if run is None else json(run.report))
            return
        self._awaiting_survey.append(respond)
        if len(self._awaiting_survey) == 1:
            Deferred.fromCoroutine(self._survey(self._make_run(())))

    async def _survey(self, run: Run) -> None:
        try:
            await run.survey()
        finally:
            waiting = self._awaiting_survey
            self._awaiting_survey = []
        for respond in waiting:
            respond(json(run.report))

    def _start(self, request: HttpRequest, respond: Respond) -> None:
        hosts = tuple(map(url_host, request.query["hosts"].split(",")))
        if not all(hosts) or len(hosts) > HOSTS_MAX:
            respond(_BAD_HOSTS)
            return
        if any(run.report.outcome == RUNNING for run in self._runs.values()):
            respond(_IN_PROGRESS)
            return
        if len(self._runs) >= _KEPT_RUNS:
            del self._runs[next(iter(self._runs))]
        run = self._make_run(hosts)
        self._runs[run.report.run] = run
        Deferred.fromCoroutine(self._rebalance(run))
        respond(json(run.report, HTTPStatus.ACCEPTED))

    async def _rebalance(self, run: Run) -> None:
        report = run.report
        try:
            await run.rebalance()
        except Exception:
            report.outcome = ABORTED
            report.message = "The run has failed with an internal error. See the node's log."
            raise
        self._log.info("a rebalance has moved {moved} session(s). {why}", moved=report.moved, why=report.message)

    def _cancel(self, request: HttpRequest, respond: Respond) -> None:
        run = self._runs.get(request.query["run"])
        if run is not None and run.report.outcome == RUNNING:
            run.cancel()
        self._show(request, respond)

    def _make_run(self, hosts: tuple[str, ...]) -> Run:
        run_id = RunId(self._clock.wall_ms(), self._ledger.incarnation)
        return Run(
            id=run_id,
            hosts=hosts,
            ledger=self._ledger,
            cluster_queries=self._cluster_queries,
            cluster_status=self._cluster_status,
            clock=self._clock,
            report=Report(str(run_id)),
        )
