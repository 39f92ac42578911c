"""Run a node that keeps its cyclic garbage until asked: `python uncollected.py FILE twistd ...`.

On each SIGRTMIN it writes the garbage to FILE. Tests use it through `Uncollected`.
"""

from __future__ import annotations

import gc
import json
import os
import runpy
import signal
import sys
from collections import Counter
from pathlib import Path
from types import FunctionType, MethodType
from typing import Any, Final

START_S: Final = 20.0
_SHARED: Final = "Provides"  # zope.interface creates these once after each collection, not per connection


class Uncollected:
    """Inspects a node's cyclic garbage. Create it before the node starts."""

    def __init__(self, node: Any) -> None:
        """`node` is a `tests.support.nodes.NodeProcess`."""
        self._node: Final = node
        self._file: Final = node.log_path.with_suffix(".garbage")
        node.prefix[:] = [sys.executable, __file__, str(self._file)]

    def garbage(self, staying: int = 0) -> dict[str, int]:
        """Wait until at most this many clients are connected, then return and free the reference cycles."""
        from tests.support.nodes import eventually

        found: Counter[str] = Counter()

        def others_are_gone() -> bool:
            told = self._ask()
            found.update(told["garbage"])
            return bool(told["connections"] <= staying)

        eventually(others_are_gone, START_S, "all connections end", self._node.log)
        return dict(found)

    def _ask(self) -> Any:
        from tests.support.nodes import eventually

        self._file.unlink(missing_ok=True)
        os.kill(self._node.pid, signal.SIGRTMIN)
        eventually(self._file.exists, START_S, "the node tells its garbage", self._node.log)
        return json.loads(self._file.read_text())


def _cycles(garbage: list[Any]) -> Counter[str]:
    """Describe the references within cycles, such as `Session -> dict`. Omit objects that are not part of a cycle."""
    known = {id(each): each for each in garbage if type(each).__name__ != _SHARED}
    edges = {(id(each), id(to)) for each in known.values() for to in gc.get_referents(each) if id(to) in known}
    while True:
        sources, targets = {source for source, _ in edges}, {target for _, target in edges}
        inner = {(source, target) for source, target in edges if source in targets and target in sources}
        if inner == edges:
            return Counter(f"{_name(known[source])} -> {_name(known[target])}" for source, target in edges)
        edges = inner


def _name(thing: Any) -> str:
    if isinstance(thing, FunctionType | MethodType):
        return thing.__qualname__
    return type(thing).__qualname__


def _kept_errors() -> Counter[str]:
    """Describe the caught errors that survive a collection. Drop their frames, so that each is reported once."""
    from wampha.errors import WamphaError

    kept: Counter[str] = Counter()
    if sys.exception() is not None:  # the signal has interrupted an error's handler
        return kept
    for each in gc.get_objects():
        if issubclass(type(each), WamphaError) and each.__traceback__:  # also in a cycle that a message hides
            kept[f"{_name(each)} -> {each.__traceback__.tb_frame.f_code.co_qualname}"] += 1
            each.without_frames()
    return kept


def _tell(file: Path) -> None:
    from wampha.transport.connection import ClientConnection

    gc.set_debug(gc.DEBUG_SAVEALL)
    gc.collect()
    garbage = _cycles(gc.garbage)
    gc.set_debug(0)
    gc.garbage.clear()
    gc.collect()
    garbage += _kept_errors()
    connections = sum(isinstance(each, ClientConnection) for each in gc.get_objects())
    unfinished = file.with_suffix(".new")
    unfinished.write_text(json.dumps({"garbage": garbage, "connections": connections}))
    unfinished.rename(file)


if __name__ == "__main__":
    gc.disable()
    _, place, *sys.argv = sys.argv
    signal.signal(signal.SIGRTMIN, lambda *_: _tell(Path(place)))
    runpy.run_path(sys.argv[0], run_name="__main__")
