"""Give each component that has a `role` a private Unix socket, which logs it in with its configured identity.

Only the node's user can enter the sockets' directory. Each run of a component gets a new socket, so processes left from
an earlier run cannot connect.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import socket
from collections.abc import Iterator
from itertools import count
from threading import Lock
from typing import Any

import attrs
from twisted.internet import defer
from twisted.python.failure import Failure

from wampha.auth.listener_methods import ListenerAuth
from wampha.base.clock import ThreadPool
from wampha.errors import StartError
from wampha.extensions.interface import HostListeners
from wampha.supervisor.processes import ChildProcesses
from wampha.transport.bound_socket import bind_private, escaped, private_directory
from wampha.transport.listener import Listener


@attrs.define(eq=False, repr=False)
class ComponentSockets:
    """Creates the sockets of a node's components, and their directory on first use."""

    _listeners: HostListeners
    _children: ChildProcesses
    _threads: ThreadPool  # for all file access
    _parent: str | None = None  # see `private_directory`
    _directory: str | None = attrs.field(default=None, init=False)
    _numbers: Iterator[int] = attrs.field(factory=count, init=False)
    _lock: Lock = attrs.field(factory=Lock, init=False)  # two threads must not both create the directory
    _removed: bool = attrs.field(default=False, init=False)
    _registered_directory: str | None = attrs.field(default=None, init=False)  # the last one passed to `remove_on_exit`

    def bind(self) -> defer.Deferred[ComponentSocket]:
        """Create a component's Unix socket in a thread. The Deferred gives it, or fails with OSError or StartError."""
        bound: defer.Deferred[Any] = defer.Deferred()
        if not self._threads.run(self._bind, bound.callback):
            bound.errback(StartError("no thread is free to create its socket; check the disk of node.run_dir"))
        return bound.addCallback(self._on_bound)

    def _bind(self) -> socket.socket | Failure:
        try:
            with self._lock:
                if self._removed:
                    raise OSError("the node is stopping")
                if self._directory is None or not os.path.isdir(self._directory):  # a cleanup job may have deleted it
                    self._directory = private_directory(self._parent)
                return bind_private(os.path.join(self._directory, str(next(self._numbers))))
        except OSError:
            return Failure()  # type: ignore[no-untyped-call]  # of Twisted

    def _on_bound(self, bound: socket.socket) -> ComponentSocket:
        made = ComponentSocket(bound.getsockname(), bound, self._listeners, self._threads)
        if (directory := os.path.dirname(made.path)) != self._registered_directory:
            self._registered_directory = directory
            self._children.remove_on_exit(directory)
        return made

    def remove(self) -> None:
        """Create no more sockets, and delete their directory in a thread. Don't wait, because the disk may hang."""
        self._threads.run(self._remove, lambda _: None)

    def _remove(self) -> None:
        with self._lock:
            self._removed = True
            if self._directory is not None:
                shutil.rmtree(self._directory, ignore_errors=True)


@attrs.define(eq=False)
class ComponentSocket:
    """The Unix socket for one run of a component."""

    path: str
    _bound: socket.socket
    _listeners: HostListeners
    _threads: ThreadPool
    _port: Listener | None = attrs.field(default=None, init=False)

    def open(self, login: ListenerAuth, queue_bytes: int = 0) -> None:
        """Start listening, and log clients in with `login`. Raises OSError."""
        self._port = self._listeners.private(f"unix:{escaped(self.path)}", login, queue_bytes)
        self._port.listen_on(self._bound)

    def close(self) -> None:
        """Stop listening, abort the socket's connections, and delete its file."""
        if self._port is None:
            self._bound.close()
        else:
            self._port.stop()
            self._port.force_close()
        self._threads.run(self._unlink, lambda _: None)

    def _unlink(self) -> None:
        with contextlib.suppress(OSError):
            os.unlink(self.path)
