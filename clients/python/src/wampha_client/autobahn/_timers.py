"""The layer's timers, on the event loop that Autobahn uses."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from wampha_client._scope import Loop, Undo
from wampha_client.autobahn._txaio import txaio

_STEPS: Final = 4


class Timers(Loop):
    """Timers that run in several steps.

    A program that blocks its event loop uses up only one step. So it reads the node's answer before its wait expires.
    """

    def later(self, seconds: float, action: Callable[[], object]) -> Undo:
        return _Timer(seconds / _STEPS, action).cancel


class _Timer:
    def __init__(self, step_s: float, action: Callable[[], object]) -> None:
        self._step_s: Final = step_s
        self._action: Final = action
        self._steps = 0
        self._pending: Any = txaio.call_later(step_s, self._step)

    def _step(self) -> None:
        self._steps += 1
        if self._steps < _STEPS:
            self._pending = txaio.call_later(self._step_s, self._step)
        else:
            self._pending = None
            self._action()

    def cancel(self) -> None:
        if self._pending is not None:
            self._pending.cancel()
            self._pending = None
