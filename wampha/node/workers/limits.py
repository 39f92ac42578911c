"""Apply a node's limits to all its workers together.

Limits on memory and on requests to other servers are divided equally. Connections and login attempts in progress are
counted in shared memory (`counts.py`). Each worker reports its failed logins to the others at once, and its successful
ones ten times a second.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final

from pydantic import BaseModel

from wampha.auth.throttle import SharedCounts
from wampha.base.clock import Clock
from wampha.base.key_marks import Mark
from wampha.config.schema import Settings
from wampha.errors import Unavailable
from wampha.node.workers.plan import other_workers
from wampha.routing.access.login_limits import LoginLimits
from wampha.routing.ports import Ledger
from wampha.routing.queries.cluster_queries import ClusterQueries, Question
from wampha.transport.connection_limits import ConnectionLimit

REPORT_S: Final = 0.1
_CONFIRM_S: Final = 5.0  # how long a failed attempt may count as in progress while other workers confirm it


def divided(settings: Settings, workers: int) -> Settings:
    """Return the settings with one worker's share of each `Divided` limit. A worker can hold one full client queue."""
    share: Settings = _share(settings, workers)
    queues = max(share.limits.clients_queue_bytes_max, share.limits.client_queue_bytes_max)
    return share.model_copy(update={"limits": share.limits.model_copy(update={"clients_queue_bytes_max": queues})})


def _share(value: Any, workers: int) -> Any:
    if isinstance(value, tuple):
        return tuple(_share(each, workers) for each in value)
    if isinstance(value, dict):
        return {key: _share(each, workers) for key, each in value.items()}
    if not isinstance(value, BaseModel):
        return value
    fields = type(value).model_fields
    shares = {
        name: -(-whole // workers) if whole and Mark.DIVIDED in fields[name].metadata else _share(whole, workers)
        for name, whole in value
    }
    return value.model_copy(update={name: share for name, share in shares.items() if share != getattr(value, name)})


class FailedLogins(Question, frozen=True, tag="FailedLogins"):
    """Reports failed logins to another worker, so that it counts them against its login limits too.

    The answer only acknowledges receipt.
    """

    who: list[tuple[bytes | None, str]]  # identity, address


class SuccessfulLogins(Question, frozen=True, tag="ProvedAt"):
    """Reports successful logins to another worker, for its login limits. The answer is ignored."""

    who: list[tuple[bytes | None, str]]  # identity, address


class CommonLimits:
    """Shares this worker's connection counts and login results with the other workers, so limits apply per node."""

    def __init__(
        self,
        *,
        ledger: Ledger,
        cluster_queries: ClusterQueries,
        logins: LoginLimits,
        connections: ConnectionLimit,
        counts: SharedCounts,
        clock: Clock,
    ) -> None:
        self._ledger: Final = ledger
        self._cluster_queries: Final = cluster_queries
        self._logins: Final = logins
        self._clock: Final = clock
        # Not reported yet:
        self._failed: list[tuple[bytes | None, str, Callable[[], None]]] = []
        self._succeeded: dict[tuple[bytes | None, str], None] = {}
        connections.shared = logins.shared = counts
        logins.report_failure = self._note_failed
        logins.report_success = self._note_succeeded
        cluster_queries.answer(FailedLogins, self._on_failed, answers=bool)
        cluster_queries.answer(SuccessfulLogins, self._on_successful, answers=bool)
        clock.call_later(REPORT_S, self._report)

    def _note_failed(self, identity: bytes | None, address: str, on_confirmed: Callable[[], None]) -> None:
        self._failed.append((identity, address, on_confirmed))
        if len(self._failed) == 1:  # else the next `_report` reports it with the earlier ones
            self._report_failed()

    def _note_succeeded(self, identity: bytes | None, address: str) -> None:
        self._succeeded[identity, address] = None

    def _report(self) -> None:
        self._clock.call_later(REPORT_S, self._report)
        if self._failed:
            self._report_failed()
        succeeded = list(self._succeeded)
        self._succeeded = {}
        if succeeded:
            with suppress(Unavailable):  # too many requests are pending; the next login is reported again
                self._cluster_queries.ask(
                    SuccessfulLogins(succeeded), lambda _: None, nodes=other_workers(self._ledger)
                )

    def _report_failed(self) -> None:
        failed = self._failed

        def confirmed(_: object = None) -> None:
            timer.cancel()
            for _, _, on_confirmed in failed:
                on_confirmed()

        timer = self._clock.call_later(_CONFIRM_S, confirmed)  # a fenced worker gets no answer
        try:
            self._cluster_queries.ask(
                FailedLogins([each[:2] for each in failed]), confirmed, nodes=other_workers(self._ledger)
            )
        except Unavailable:  # too many requests are pending; `_report` tries again
            timer.cancel()
        else:
            self._failed = []

    def _on_failed(self, request: FailedLogins) -> bool:
        for identity, address in request.who:
            self._logins.count(identity, address)
        return True

    def _on_successful(self, request: SuccessfulLogins) -> bool:
        for identity, address in request.who:
            self._logins.record_success(identity, address)
        return True
