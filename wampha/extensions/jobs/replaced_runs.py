"""Interrupt a run that its worker has claimed too late, because another worker has the job now (protocol rule 327)."""

from __future__ import annotations

from wampha.errors import Canceled
from wampha.extensions.interface import Host
from wampha.messages.model import Interrupt
from wampha.names.uri import ID_MAX
from wampha.routing.queries.cluster_queries import Question


class StopRun(Question, frozen=True, tag="StopRun"):
    """Asks a worker's node to interrupt a run. The answer is True if it has."""

    session: int
    run: str


def ask_to_stop(host: Host, request: StopRun) -> None:
    """Send the request once. A worker that misses it gives up the run by itself, but later."""
    host.router.cluster_queries.ask(request, lambda _: None, is_limited=False)


def stop_run(host: Host, request: StopRun) -> bool:
    """Send INTERRUPT if the worker is here. The run has no call in this session, so the message has an unused id."""
    worker = host.router.session_manager.sessions.get(request.session)
    if worker is None or not worker.features.callee_stops_runs:
        return False
    worker.client.send(Interrupt(ID_MAX, {"mode": "killnowait", "reason": Canceled.uri, "x_job_run": request.run}))
    return True
