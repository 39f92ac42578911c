"""The client for code without an event loop, as in Django, Flask, Celery and scripts. Its requests block.

Each process runs the asyncio client in a thread of its own.
"""

from __future__ import annotations

import asyncio
import atexit
import inspect
import os
import selectors
import sys
import threading
import weakref
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from concurrent.futures import Future
from contextlib import suppress
from functools import partial, wraps
from typing import Any, Concatenate, Final, Self

from wampha_client import WampError
from wampha_client._client import BaseClient
from wampha_client._host import TIMEOUT_S
from wampha_client._scope import Undo
from wampha_client._values import State
from wampha_client.asyncio import Client as AsyncClient

__all__ = ["Client"]

_CLOSE_S: Final = 3.0  # the client waits one second for the router's GOODBYE


def _blocking[**P, T](method: Callable[Concatenate[Any, P], Awaitable[T]]) -> Callable[Concatenate[Client, P], T]:
    """Turn a method of the asyncio client into one that waits for the answer, with the same parameters."""

    @wraps(method)
    def wait(self: Client, /, *args: P.args, **kwargs: P.kwargs) -> T:
        for name, value in kwargs.items():  # a receiver list may be a Django query, which cannot run in the loop
            if isinstance(value, Iterable) and not isinstance(value, str | bytes | Mapping):
                kwargs[name] = list(value)
        return self._worker().run(lambda client: method(client, *args, **kwargs))

    return wait


class Client:
    """A connection to a Wampha cluster that outlasts its nodes. Threads can share it, also across `fork`.

    `call`, `publish` and `request` have the parameters of the asyncio client, and wait for the answer.
    """

    def __init__(
        self,
        urls: Sequence[str],
        *,
        realm: str,
        token: Callable[[], str] | None = None,
        outage_s: float | None = None,
        **options: Any,
    ):
        """Create a client with the options of the asyncio client. Each process connects at its first request.

        `token` may block. It runs in another thread, as does `on_error`.

        After `outage_s` without a session, requests fail at once with `wamp.error.unavailable`, until the client has
        connected again. By default, each request waits for its own `timeout_s`.
        """
        if outage_s is not None and not outage_s > 0:
            raise ValueError("`outage_s` must be a positive number.")
        if callable(token) and not inspect.iscoroutinefunction(token):
            options["token"] = partial(asyncio.to_thread, token)
        elif token is not None:
            options["token"] = token
        self._workers: Final[dict[object, _Worker]] = {}  # by process
        self._create: Final = partial(_OutageClient, urls, realm=realm, outage_s=outage_s, **options)
        self._realm: Final = realm
        self._is_closed = False
        self._create()  # raises for a wrong option

    def __repr__(self) -> str:
        return f"<Client realm={self._realm!r}{' closed' if self._is_closed else ''}>"

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    call = _blocking(BaseClient.call)
    publish = _blocking(BaseClient.publish)
    request = _blocking(BaseClient.request)

    def close(self) -> None:
        """Leave the router for good, and fail the unanswered requests. A process that exits need not call this."""
        self._is_closed = True
        if (worker := self._workers.get(_process())) is not None:
            worker.close()

    def _worker(self) -> _Worker:
        process = _process()
        if process not in self._workers:
            worker = self._workers.setdefault(process, _Worker(self._create))
            weakref.finalize(self, worker.stop).atexit = False
        if self._is_closed:
            raise _closed()
        return self._workers[process]


class _OutageClient(AsyncClient):
    """An asyncio client that fails its requests once it has had no session for `outage_s`."""

    def __init__(
        self, urls: Sequence[str], *, outage_s: float | None, timeout_s: float | None = None, **options: Any
    ) -> None:
        # A blocked thread needs an answer, so a publication's timeout includes its wait for a connection.
        super().__init__(urls, timeout_s=TIMEOUT_S if timeout_s is None else timeout_s, **options)
        self._outage_s: Final = outage_s
        self._stop_outage_timer: Undo = lambda: None

    def start(self) -> None:
        super().start()
        self.on_state(self._time_outage)
        self._time_outage(self.state)

    def _time_outage(self, state: State) -> None:
        self._stop_outage_timer()
        if self._outage_s is not None and state in ("connecting", "reconnecting"):
            self._stop_outage_timer = self._loop.later(self._outage_s, self._requests.begin_outage)


class _Loop(asyncio.SelectorEventLoop):
    """An event loop that runs name lookups and `token` in daemon threads.

    The default pool refuses work once the main thread has ended, and a function that hangs would block the exit.
    """

    def run_in_executor(self, executor: Any, func: Callable[..., Any], *args: Any) -> asyncio.Future[Any]:  # type: ignore[override]
        result: Future[Any] = Future()

        def run() -> None:
            if result.set_running_or_notify_cancel():
                try:
                    result.set_result(func(*args))
                except Exception as error:
                    result.set_exception(error)

        threading.Thread(target=run, name="wampha_client", daemon=True).start()
        return asyncio.wrap_future(result, loop=self)


class _Worker:
    """The thread, event loop and asyncio client of one process. The first request starts them."""

    def __init__(self, create: Callable[[], AsyncClient]) -> None:
        self._requests: Final[set[asyncio.Task[None]]] = set()
        self._create: Final = create
        self._process: Final = _process()
        self._lock: Final = threading.RLock()  # the garbage collector may call `stop` while a thread holds it
        self._started: Future[_Loop] | None = None
        self._selector: selectors.BaseSelector | None = None
        self._stopping: Final = asyncio.Event()
        self._ended: Final = threading.Event()
        self._is_stopped = False
        self._thread: int | None = None
        self._client: AsyncClient | None = None
        _WORKERS.add(self)

    def run[T](self, request: Callable[[AsyncClient], Awaitable[T]]) -> T:
        """Wait for a request's answer. An exception in the waiting thread, such as KeyboardInterrupt, cancels it."""
        answer: Future[T] = Future()
        try:
            with self._lock:
                if self._is_stopped:
                    raise _closed()
                loop = self._start()
                if threading.get_ident() == self._thread:  # under eventlet, all threads see the running loop
                    raise RuntimeError("A function that the client calls cannot make a request: it would never end.")
                loop.call_soon_threadsafe(self._begin, request, answer)
            return _result(answer)
        finally:
            answer.cancel()

    def stop(self) -> None:
        """Start to close the client."""
        if self._process == _process():
            with self._lock:
                if not self._is_stopped and self._started is not None and self._started.done():
                    self._started.result().call_soon_threadsafe(self._stopping.set)
                self._is_stopped = True

    def close(self) -> None:
        self.stop()
        if self._started is not None and self._process == _process():
            self._ended.wait(_CLOSE_S)

    def disown(self) -> None:
        """Release a child's copy of the socket, which would keep the parent's session open after the parent's end.

        The descriptors stay in use, because the inherited objects could still close them.
        """
        _INHERITED.append(self)
        if self._selector is not None and (keys := self._selector.get_map()):
            with open(os.devnull, "rb") as nothing:
                for key in list(keys.values()):
                    os.dup2(nothing.fileno(), key.fd, inheritable=False)

    def _start(self) -> _Loop:
        if self._started is None:
            started: Future[_Loop] = Future()
            _start_thread(partial(self._serve, started))
            self._started = started
        try:
            return _result(self._started)
        except OSError:  # no file descriptor was free; the next request tries again
            self._started = None
            raise

    # ---- in the loop's thread

    def _serve(self, started: Future[_Loop]) -> None:
        try:
            # An epoll object would be shared with a child.
            self._selector = getattr(selectors, "PollSelector", selectors.SelectSelector)()
            loop = _Loop(self._selector)
        except OSError as error:
            started.set_exception(error)
            return
        self._thread = threading.get_ident()
        started.set_result(loop)
        try:
            with asyncio.Runner(loop_factory=lambda: loop) as runner:
                runner.get_loop().run_until_complete(self._close_when_stopped())
        finally:
            self._ended.set()

    async def _close_when_stopped(self) -> None:
        await self._stopping.wait()
        if self._client is not None:
            await self._client.close()
        await asyncio.gather(*self._requests, return_exceptions=True)

    def _begin[T](self, request: Callable[[AsyncClient], Awaitable[T]], answer: Future[T]) -> None:
        loop = asyncio.get_running_loop()
        task = loop.create_task(self._answer(request, answer))
        self._requests.add(task)
        task.add_done_callback(self._requests.discard)
        answer.add_done_callback(lambda _: _cancel(task) if answer.cancelled() else None)

    async def _answer[T](self, request: Callable[[AsyncClient], Awaitable[T]], answer: Future[T]) -> None:
        try:
            # A refused login closes the asyncio client. A web server must recover once the router accepts it again.
            if self._client is None or self._client.state == "closed":
                self._client = self._create()
                self._client.start()
            settle = partial(answer.set_result, await request(self._client))
        except Exception as error:
            settle = partial(answer.set_exception, error)
        if answer.set_running_or_notify_cancel():
            settle()


def _process() -> tuple[int, int]:
    """Identify this process. Its id alone may be that of a dead ancestor.

    The id also reveals a fork by a server in C, which may skip Python's handlers.
    """
    return os.getpid(), len(_INHERITED)


def _result[T](future: Future[T]) -> T:
    """Wait in steps. gevent would refuse an endless wait, since it does not know that another thread ends it."""
    while not future.done():
        with suppress(TimeoutError):
            future.exception(timeout=1)
    return future.result()


def _cancel(task: asyncio.Task[None]) -> None:
    with suppress(RuntimeError):  # the loop is closed
        task.get_loop().call_soon_threadsafe(task.cancel)


def _start_thread(function: Callable[[], None]) -> None:
    """Start a real thread, also under gevent. In a greenlet, the loop would make Django refuse database queries."""
    monkey = sys.modules.get("gevent.monkey")
    if monkey is not None and monkey.is_module_patched("threading"):
        monkey.get_original("_thread", "start_new_thread")(function, ())
    else:
        threading.Thread(target=function, name="wampha_client", daemon=True).start()


def _closed() -> WampError:
    return WampError("wamp.error.canceled", "The client is closed.", may_have_run=False)


_WORKERS: Final[weakref.WeakSet[_Worker]] = weakref.WeakSet()
_INHERITED: Final[list[_Worker]] = []  # kept, so that their finalizers never run in this process


def _close_all() -> None:
    for worker in list(_WORKERS):
        worker.close()


def _disown_all() -> None:
    for worker in list(_WORKERS):
        worker.disown()
    _WORKERS.clear()


atexit.register(_close_all)
if hasattr(os, "register_at_fork"):  # Windows has no fork
    os.register_at_fork(after_in_child=_disown_all)
