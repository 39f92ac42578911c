"""Recognize a job's result that is work which never ran."""

from __future__ import annotations

import inspect
from collections.abc import AsyncGenerator, Coroutine, Generator, Iterable

from wampha_client._coroutines import RequestFuture
from wampha_client._values import Result


class UnstartedWork(TypeError):
    """A handler's mistake. The message has no data of the job, so the router may get it."""


def check_started(result: object) -> None:
    """Raise UnstartedWork if the result, or an item of it, would run only if it were awaited or iterated."""
    for value in _items(result):
        if isinstance(value, Coroutine) and not _has_started(value):
            raise UnstartedWork("The job's handler gave a coroutine that never ran. Add the missing `await`.")
        if isinstance(value, Generator | AsyncGenerator | map) and not _has_started(value):
            raise UnstartedWork(
                "The job's handler gave a generator that never ran. Iterate over it, or use `async def` with `yield`."
            )


def _items(result: object) -> Iterable[object]:
    if isinstance(result, Result):
        return (*result.args, *result.kwargs.values())
    if isinstance(result, dict):
        return result.values()
    return result if isinstance(result, list | tuple | set) else (result,)


def _has_started(work: object) -> bool:
    if isinstance(work, RequestFuture):  # it only passes for a coroutine
        return True
    if inspect.iscoroutine(work):
        return inspect.getcoroutinestate(work) != inspect.CORO_CREATED
    return inspect.isgenerator(work) and inspect.getgeneratorstate(work) != inspect.GEN_CREATED
