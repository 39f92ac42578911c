"""Answers for which other nodes are asked: made once for all who want the same, and few at a time."""

from __future__ import annotations

from collections.abc import Callable, Hashable
from functools import partial
from typing import Any, Final, NamedTuple

from wampha.errors import Unavailable
from wampha.observe.http import HttpResponse, Respond, json, text
from wampha.routing.ports import Cancellable, Clock

_ANSWERS_MAX: Final = 8  # different ones that are being made at once
_FRESH_S: Final = 1.0  # an answer is given again for so long, however many ask
_KEPT_MAX: Final = 8  # answers that are given again
_PATIENCE_S: Final = 8.0  # for an answer to be made; who asks on a command line waits for ten
_UNAVAILABLE: Final = 503


class _Asked(NamedTuple):
    tells: list[Respond]
    timer: Cancellable


class SharedAnswers:
    """Those of one node."""

    def __init__(self, clock: Clock) -> None:
        self._clock: Final = clock
        self._asked: Final[dict[Hashable, _Asked]] = {}  # that are being made
        self._made: Final[dict[Hashable, tuple[float, HttpResponse]]] = {}  # the last ones, oldest first, and when

    def ask(self, key: Hashable, make: Callable[[Callable[[dict[str, Any]], None]], None], tell: Respond) -> None:
        """Tell the answer for this key as JSON; `make` gets whom to tell it, and may raise Unavailable."""
        made_at, made = self._made.get(key, (0.0, None))
        if made is not None and self._clock.now() - made_at < _FRESH_S:
            tell(made)
            return
        if key in self._asked:
            self._asked[key].tells.append(tell)
            return
        if len(self._asked) >= _ANSWERS_MAX:
            tell(text("Too much is being asked already; try again later.", _UNAVAILABLE))
            return
        late = text("This node could not ask the others in time; try again later.", _UNAVAILABLE)
        self._asked[key] = _Asked([tell], self._clock.call_later(_PATIENCE_S, self._end, key, late))
        try:
            make(partial(self._told, key))
        except Unavailable as error:
            self._end(key, text(str(error), _UNAVAILABLE))

    def _told(self, key: Hashable, found: dict[str, Any]) -> None:
        made = json(found)
        self._made.pop(key, None)
        self._made[key] = (self._clock.now(), made)
        if len(self._made) > _KEPT_MAX:
            del self._made[next(iter(self._made))]
        self._end(key, made)

    def _end(self, key: Hashable, reply: HttpResponse) -> None:
        asked = self._asked.pop(key, None)
        if asked is not None:  # else it comes too late
            asked.timer.cancel()
            for tell in asked.tells:
                tell(reply)
