"""Let a request pass for a coroutine, although it starts at once and is a Future.

Programs rely on both: some never await a request, and others pass it to `create_task` or to a web framework.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from types import MethodType
from typing import Any, cast


class _Future(asyncio.Future[Any]):
    """A Future that a task can run. It lacks only `close` to count as a coroutine."""

    _waiter: Coroutine[Any, Any, Any] | None = None

    @property
    def _coroutine(self) -> Coroutine[Any, Any, Any]:
        self._waiter = self._waiter or self._wait()
        return self._waiter

    async def _wait(self) -> Any:
        return await self

    def send(self, value: Any) -> Any:
        return self._coroutine.send(value)

    def throw(self, *error: Any) -> Any:
        self.cancel()  # the task may be canceled before its first step
        return self._coroutine.throw(*error)

    def __getattr__(self, name: str) -> Any:
        if name in ("cr_running", "cr_suspended", "cr_frame"):  # AnyIO inspects a task's coroutine
            return getattr(self._coroutine, name)
        raise AttributeError(name)


class RequestFuture(_Future):
    """A Future that `asyncio.create_task` accepts."""

    def close(self) -> None:
        """Do nothing, since the request has started."""

    def __hash__(self) -> int:
        """Stop counting as a coroutine. `asyncio.wait` puts its futures into a set, and then refuses coroutines."""
        self.__class__ = _Future  # type: ignore[assignment]
        return hash(self)


class RequestMethod:
    """A proxy for a bound method, whose attribute `__call__` is a coroutine function.

    Starlette reads that attribute, and otherwise runs the method in a thread. The method itself must not count as a
    coroutine function: `add_signal_handler` and `call_soon` refuse those, and `mock.patch` gives them an `AsyncMock`.
    """

    def __init__(self, function: Callable[..., Any], client: object) -> None:  # as `weakref.WeakMethod` calls it
        self._method = MethodType(function, client)

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        return self._method(*args, **kwargs)

    def __getattribute__(self, name: str) -> Any:
        method = super().__getattribute__("_method")
        if name == "__call__":
            return MethodType(_call_and_wait, method)
        return method if name == "_method" else getattr(method, name)

    def __eq__(self, other: object) -> bool:
        return other == self._method

    def __hash__(self) -> int:
        return hash(self._method)

    def __repr__(self) -> str:
        return repr(self._method)


async def _call_and_wait[T](method: Callable[..., Awaitable[T]], /, *args: Any, **kwargs: Any) -> T:
    return await method(*args, **kwargs)


def typed_as_coroutine[**P, T](method: Callable[P, Awaitable[T]]) -> Callable[P, Coroutine[Any, Any, T] | Any]:
    """Let type checkers accept a request in `create_task`. Without `Any`, they would refuse one that is not awaited."""
    return cast("Callable[P, Any]", method)
