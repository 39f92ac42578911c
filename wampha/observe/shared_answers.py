"""Shares HTTP responses that need a cluster query among identical requests, and limits how many are built at once."""

from __future__ import annotations

from collections.abc import Callable, Hashable
from functools import partial
from http import HTTPStatus
from typing import Any, Final, NamedTuple

from wampha.errors import Unavailable
from wampha.observe.http import HttpResponse, Respond, json, text
from wampha.routing.ports import Cancellable, Clock

_ANSWERS_MAX: Final = 8  # different responses in progress
_CACHE_S: Final = 1.0  # a response is cached for this long
_CACHED_ANSWERS_MAX: Final = 8  # cached responses
_TIMEOUT_S: Final = 8.0  # for building a response; the command line waits for 10 s


class _Pending(NamedTuple):
    responders: list[Respond]
    timer: Cancellable


class SharedAnswers:
    """Builds one HTTP response for identical requests, and caches it for a second. Sends 503 if busy or too slow."""

    def __init__(self, clock: Clock) -> None:
        self._clock: Final = clock
        self._pending: Final[dict[Hashable, _Pending]] = {}
        self._cache: Final[dict[Hashable, tuple[float, HttpResponse]]] = {}  # (time, response), oldest first

    def ask(self, key: Hashable, build: Callable[[Callable[[dict[str, Any]], None]], None], respond: Respond) -> None:
        """Respond with the JSON result of the query that `key` identifies.

        Unless the result is cached or in progress, call `build` with a callback for it. Respond with 503 if `build`
        raises Unavailable, the query times out, or too many queries are pending.
        """
        cached_at, response = self._cache.get(key, (0.0, None))
        if response is not None and self._clock.now() - cached_at < _CACHE_S:
            respond(response)
            return
        if key in self._pending:
            self._pending[key].responders.append(respond)
            return
        if len(self._pending) >= _ANSWERS_MAX:
            respond(text("Too many requests are in progress; try again later.", HTTPStatus.SERVICE_UNAVAILABLE))
            return
        timed_out = text("The query to the other nodes timed out; try again later.", HTTPStatus.SERVICE_UNAVAILABLE)
        self._pending[key] = _Pending([respond], self._clock.call_later(_TIMEOUT_S, self._finish, key, timed_out))
        try:
            build(partial(self._on_built, key))
        except Unavailable as error:
            self._finish(key, text(str(error), HTTPStatus.SERVICE_UNAVAILABLE))

    def _on_built(self, key: Hashable, result: dict[str, Any]) -> None:
        response = json(result)
        self._cache.pop(key, None)
        self._cache[key] = (self._clock.now(), response)
        if len(self._cache) > _CACHED_ANSWERS_MAX:
            del self._cache[next(iter(self._cache))]
        self._finish(key, response)

    def _finish(self, key: Hashable, response: HttpResponse) -> None:
        pending = self._pending.pop(key, None)
        if pending is not None:  # None after a timeout
            pending.timer.cancel()
            for respond in pending.responders:
                respond(response)
