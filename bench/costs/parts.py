"""Divide samples and bytecodes among the parts of a node."""

from collections import Counter
from functools import cache
from types import FrameType
from typing import Any, Final

SHARE_MIN: Final = 0.04  # smaller shares are not listed
PARTS: Final = {  # a part -> the starts of its paths in the package; the first match counts
    "transport": ("transport", "system/sockets", "system/twisted_internals"),
    "event loop": ("system/clock", "observe/status/reactor_lag"),
    "MQTT": ("extensions/mqtt",),
    "parsing and encoding": ("messages",),
    "broker": ("routing/pubsub", "routing/storage"),
    "dealer": ("routing/rpc",),
    "sessions": ("routing/sessions", "routing/clients"),
    "names and permissions": ("routing/rules", "routing/access", "names"),
    "order of messages": ("routing/order",),
    "replicated tables": ("routing/proposals/reconciler", "state"),
    "other routing": ("routing",),
    "jobs": ("extensions/jobs",),
    "ledger": ("ledger",),
    "links between nodes": ("links",),
}
LIBRARIES: Final = {"/pysyncobj/": "ledger", "/twisted/": "event loop"}


@cache
def part_of(file: str) -> str:
    """Return the part of a node that a source file belongs to."""
    _, ours, place = file.rpartition("/wampha/")
    if not ours or "/site-packages/" in place:
        return next((part for name, part in LIBRARIES.items() if name in file), "libraries")
    return next((part for part, starts in PARTS.items() if place.startswith(starts)), "other")


def shares(parts: Counter[str]) -> str:
    """List the larger parts with their shares."""
    total = parts.total()
    return ", ".join(f"{part} {n / total:.0%}" for part, n in parts.most_common() if n >= SHARE_MIN * total)


class Tracer:
    """A function for `sys.settrace` that counts bytecodes by part, and calls by function."""

    def __init__(self) -> None:
        self.bytecodes: Final[Counter[str]] = Counter()
        self.calls: Final[Counter[str]] = Counter()

    def __call__(self, frame: FrameType, event: str, _: Any) -> Any:
        if event == "call":
            frame.f_trace_opcodes, frame.f_trace_lines = True, False
            self.calls[frame.f_code.co_qualname] += 1
        elif event == "opcode":
            self.bytecodes[part_of(frame.f_code.co_filename)] += 1
        return self

    def row(self, name: str, times: int, *cells: str) -> str:
        """Return a table row with the bytecodes per operation, further cells, and the largest parts."""
        return f"| {' | '.join((name, f'{self.bytecodes.total() / times:,.0f}', *cells, shares(self.bytecodes)))} |"
