"""Notify systemd of the node's state (sd_notify(3), `Type=notify`), if NOTIFY_SOCKET is set.

start     READY=1 when the node first serves; until then, STATUS says what it waits for
SIGHUP    RELOADING=1, then READY=1; nothing before the first READY=1
SIGTERM   STOPPING=1, with the time that the stop may take
always    WATCHDOG=1 from a reactor timer, so that systemd restarts a node whose event loop is blocked
"""

from __future__ import annotations

import os
import socket
import time
from collections.abc import Callable, Mapping, MutableMapping
from types import MappingProxyType
from typing import Any, Final, Protocol

from twisted.internet import defer

from wampha.base.clock import Cancellable, Clock
from wampha.system.logger import Logger

POLL_S: Final = 1.0  # between checks for changes
_STARTING_POLL_S: Final = 0.1  # until the node is ready
_WATCHDOG_SHARE: Final = 1 / 3  # of the watchdog timeout
_STOP_MARGIN_S: Final = 10.0


class ServiceManager:
    """The notification socket of systemd or a compatible service manager."""

    _log = Logger(namespace="wampha.notify")

    def __init__(self, address: str, watchdog_s: float | None = None) -> None:
        """`address` is a path, or `@` and an abstract socket name. `watchdog_s` is the watchdog timeout."""
        self.watchdog_s: Final = watchdog_s
        self._address: Final = f"\0{address[1:]}" if address.startswith("@") else address
        self._failed = False

    @classmethod
    def of(cls, environment: MutableMapping[str, str], pid: int) -> ServiceManager | None:
        """Return the manager at NOTIFY_SOCKET, or None. Remove systemd's variables, so children don't see them."""
        address = environment.pop("NOTIFY_SOCKET", "")
        watchdog_us = environment.pop("WATCHDOG_USEC", "")
        watched = environment.pop("WATCHDOG_PID", str(pid))
        if not address.startswith(("/", "@")):
            return None
        return cls(address, int(watchdog_us) / 1e6 if watchdog_us.isdecimal() and watched == str(pid) else None)

    def send(self, *lines: str) -> bool:
        """Send the lines as one datagram. Return False if the manager's queue is full, or on any other error.

        Log only the first such other error.
        """
        try:
            with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sock:
                sock.setblocking(False)  # macOS has no SOCK_NONBLOCK
                sock.sendto("\n".join(lines).encode(), self._address)
        except BlockingIOError:  # the manager's queue is full
            return False
        except OSError as error:
            if not self._failed:
                self._failed = True
                self._log.warn("cannot notify the service manager: {error}", error=error)
            return False
        return True


class ServiceState(Protocol):
    @property
    def ready(self) -> bool:
        """Return True if the node serves clients."""

    def condition(self) -> str:
        """Return a short status line for systemd, such as `serving 7 session(s)`."""


class Notifier:
    """Sends a node's readiness, status line and watchdog pings to a service manager such as systemd."""

    def __init__(
        self,
        manager: ServiceManager,
        service: ServiceState,
        *,
        clock: Clock,
        variables: Mapping[str, Callable[[], str]] = MappingProxyType({}),
    ) -> None:
        """`variables` maps extra sd_notify variables to functions that return their values. Changed values are sent."""
        self._manager: Final = manager
        self._clock: Final = clock
        self._service: Final = service
        self._variables: Final = {"STATUS": service.condition, **variables}
        watchdog_s = manager.watchdog_s
        self._poll_s: Final = POLL_S if watchdog_s is None else min(POLL_S, watchdog_s * _WATCHDOG_SHARE)
        self._sent_ready = False
        self._sent: Final[dict[str, str]] = {}  # the last value of each variable
        self._unsent: Final[dict[str, str]] = {}  # not yet accepted by the manager; retried at the next poll
        self._timer: Cancellable | None = None

    def start(self) -> None:
        """Start sending watchdog pings and changes of the node's state: once now, then periodically."""
        lines = {}
        if self._manager.watchdog_s is not None:
            lines["WATCHDOG"] = "1"
        if not self._sent_ready and self._service.ready:
            self._sent_ready = True
            lines["READY"] = "1"
        for name, read in self._variables.items():
            if (now := read()) != self._sent.get(name, ""):
                self._sent[name] = lines[name] = now
        self._send(**lines)
        poll_s = self._poll_s if self._sent_ready else min(self._poll_s, _STARTING_POLL_S)
        self._timer = self._clock.call_later(poll_s, self.start)

    def _send(self, **lines: str) -> None:
        for name, value in lines.items():
            self._unsent.pop(name, None)  # the last one wins
            self._unsent[name] = value
        if self._unsent and self._manager.send(*(f"{name}={value}" for name, value in self._unsent.items())):
            self._unsent.clear()

    def reload[Result](self, reload: Callable[[], defer.Deferred[Result]]) -> defer.Deferred[Result]:
        """Call `reload` between the notifications RELOADING=1 and READY=1, and return its Deferred.

        Send neither before the node is first ready, because READY=1 would wrongly report that it serves.
        """
        if not self._sent_ready:
            return reload()
        self._send(RELOADING="1", MONOTONIC_USEC=str(time.monotonic_ns() // 1000))
        return reload().addBoth(self._reloaded)

    def _reloaded(self, result: Any) -> Any:
        self._send(READY="1")
        return result

    def stopping(self, within_s: float) -> None:
        """Send STOPPING=1, and extend the stop timeout to `within_s` plus a margin. Watchdog pings continue."""
        microseconds = int((within_s + _STOP_MARGIN_S) * 1e6)
        self._send(STOPPING="1", EXTEND_TIMEOUT_USEC=str(microseconds))

    def stop(self) -> None:
        if self._timer is not None:
            self._timer.cancel()


def service_manager() -> ServiceManager | None:
    return ServiceManager.of(os.environ, os.getpid())
