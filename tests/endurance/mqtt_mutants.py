"""Run twistd without one wait in the move of a kept MQTT session. `MUTANT` names it (see `watches/hops.py`)."""

from __future__ import annotations

import os
import runpy
import sys
from typing import Any

from wampha.extensions.mqtt.moves import Moves
from wampha.extensions.protocol_hooks import ProtocolClients

_MUTANT, _arrival, _after_flush = os.environ["MUTANT"], Moves.arrival, ProtocolClients.after_flush


async def arrival(self: Moves, holder: Any) -> None:
    has_copied = "copies" in sys._getframe(2).f_locals  # of `Opener._copy`
    if ("no-flush-after-copying" if has_copied else "no-flush-before-subscribing") != _MUTANT:
        await _arrival(self, holder)


def after_flush(self: ProtocolClients, callback: Any) -> None:
    if _MUTANT == "no-flush-before-copying" and sys._getframe(2).f_code.co_name == "_on_fetch":
        callback()
    else:
        _after_flush(self, callback)


if __name__ == "__main__":
    Moves.arrival, ProtocolClients.after_flush = arrival, after_flush  # type: ignore[method-assign]
    sys.argv = sys.argv[1:]
    runpy.run_path(sys.argv[0], run_name="__main__")
