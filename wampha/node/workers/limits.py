"""Limits of a node hold for all its workers together.

Memory is divided, as are requests to other servers: each worker has an equal part. Connections and failed logins are
counted together. Connections and login attempts in progress are in shared memory (`counts.py`). Each worker reports its
failed logins to the others at once, and its successful ones ten times a second.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import Final, TypeVar

from wampha.auth.throttle import SharedCounts
from wampha.config.paths import ProgramPath, ProxyPath
from wampha.config.schema import ListenerSettings, Realm, Settings
from wampha.errors import Unavailable
from wampha.names.workers import node_of
from wampha.routing.access.login_limits import LoginLimits
from wampha.routing.cluster_queries import ClusterQueries, Question
from wampha.routing.ports import Clock, Ledger
from wampha.state.commands import Owner
from wampha.transport.connection_limits import ConnectionLimit

_Realm = TypeVar("_Realm", bound=Realm)

TELL_S: Final = 0.1
_CONFIRM_S: Final = 5.0  # the longest that a failed attempt keeps its places until the other workers confirm it
_DIVIDED: Final = ("clients_queue_bytes_max", "detached_sessions_max", "detached_bytes_max", "logins_waiting_max")


def divided(settings: Settings, workers: int) -> Settings:
    """Those of one of so many workers."""
    limits = settings.limits
    part = {name: _part(getattr(limits, name), workers) for name in _DIVIDED}
    part["clients_queue_bytes_max"] = max(part["clients_queue_bytes_max"], limits.client_queue_bytes_max)
    return settings.model_copy(
        update={
            "limits": limits.model_copy(update=part),
            "listeners": tuple(_listener(listener, workers) for listener in settings.listeners),
            "realms": tuple(_realm(realm, workers) for realm in settings.realms),
            "realm_templates": tuple(_realm(realm, workers) for realm in settings.realm_templates),
        }
    )


def _listener(listener: ListenerSettings, workers: int) -> ListenerSettings:
    paths = tuple(
        path.model_copy(update={"requests_max": _part(path.requests_max, workers)})
        if isinstance(path, (ProxyPath, ProgramPath))
        else path
        for path in listener.paths
    )
    return listener.model_copy(update={"paths": paths})


def _realm(realm: _Realm, workers: int) -> _Realm:
    resumable = realm.resumable_sessions
    if resumable is None:
        return realm
    part = resumable.model_copy(update={"sessions": _part(resumable.sessions, workers)})
    return realm.model_copy(update={"resumable_sessions": part})


def _part(whole: int, workers: int) -> int:
    return -(-whole // workers)


class Failed(Question, frozen=True, tag="FailedLogins"):
    """Count these failed logins too. The answer only confirms it."""

    who: list[tuple[bytes | None, str]]  # identity, address


class Proved(Question, frozen=True, tag="ProvedAt"):
    """Note these successful logins too. The answer means nothing."""

    who: list[tuple[bytes | None, str]]  # identity, address


class CommonLimits:
    """Connects one worker's limits to those of the others."""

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
        self._proved: dict[tuple[bytes | None, str], None] = {}
        connections.shared = logins.shared = counts
        logins.tell_failed, logins.tell_proved = self._note_failed, self._note_proved
        cluster_queries.answer(Failed, self._count, answers=bool)
        cluster_queries.answer(Proved, self._know, answers=bool)
        clock.call_later(TELL_S, self._tell)

    def _others(self) -> list[Owner]:
        own = self._ledger.owner.name
        return [owner for owner in self._ledger.tables.up if owner.name != own and node_of(owner.name) == node_of(own)]

    def _note_failed(self, identity: bytes | None, address: str, told: Callable[[], None]) -> None:
        self._failed.append((identity, address, told))
        if len(self._failed) == 1:  # else the next `_tell` reports it with the earlier ones
            self._tell_failed()

    def _note_proved(self, identity: bytes | None, address: str) -> None:
        self._proved[identity, address] = None

    def _tell(self) -> None:
        self._clock.call_later(TELL_S, self._tell)
        if self._failed:
            self._tell_failed()
        proved, self._proved = list(self._proved), {}
        if proved:
            with suppress(Unavailable):  # too many requests are pending; the next login is reported again
                self._cluster_queries.ask(Proved(proved), lambda _: None, nodes=self._others())

    def _tell_failed(self) -> None:
        failed = self._failed

        def confirmed(_: object = None) -> None:
            timer.cancel()
            for _, _, told in failed:
                told()

        timer = self._clock.call_later(_CONFIRM_S, confirmed)  # a fenced worker gets no answer
        try:
            self._cluster_queries.ask(Failed([each[:2] for each in failed]), confirmed, nodes=self._others())
        except Unavailable:  # too many requests are pending; `_tell` tries again
            timer.cancel()
        else:
            self._failed = []

    def _count(self, told: Failed) -> bool:
        for identity, address in told.who:
            self._logins.count(identity, address)
        return True

    def _know(self, told: Proved) -> bool:
        for identity, address in told.who:
            self._logins.know(identity, address)
        return True
