"""Count what a Python process holds: bytes, the items of all containers, timers, descriptors and threads.

A forked copy counts, so the process itself does not change. This needs Linux with glibc 2.33.
As a script, this runs a node that writes its census to `PID.census` at each SIGRTMIN: `census.py twistd ARGUMENTS`.
"""

from __future__ import annotations

import ctypes
import gc
import json
import os
import re
import signal
import sys
import tempfile
import tomllib
import traceback
from array import array
from collections import Counter, defaultdict, deque
from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import cache
from operator import attrgetter
from pathlib import Path
from types import MemberDescriptorType, ModuleType
from typing import Any, Final

BYTES: Final = "bytes"
BOUNDED: Final = tomllib.loads(Path(__file__).with_name("bounded.toml").read_text())
_CONTAINERS: Final = (dict, set, list, deque, array)
_PACKAGES: Final = ("wampha", "pysyncobj", "twisted", "autobahn", "prometheus_client", "asyncio", "OpenSSL")
_SCALARS: Final = frozenset((str, bytes, int, float, bool, type(None)))
_LRU_CACHE: Final = type(cache(int))
_STDERR: Final = 2
_MALLINFO: Final = "arena ordblks smblks hblks hblkhd usmblks fsmblks uordblks fordblks keepcost"


class _Mallinfo(ctypes.Structure):
    _fields_ = tuple((name, ctypes.c_size_t) for name in _MALLINFO.split())


def is_supported() -> bool:
    return hasattr(ctypes.CDLL(None), "mallinfo2")


def _allocated_bytes() -> int:
    """Return the bytes in use in Python's and glibc's allocators, including cycles that the collector cannot see."""
    sys._clear_type_cache()
    with tempfile.TemporaryFile() as statistics:
        os.dup2(statistics.fileno(), _STDERR)
    sys._debugmallocstats()
    (small,) = re.findall(rb"bytes in allocated blocks\s*=\s*([\d,]+)", os.pread(_STDERR, 1 << 16, 0))
    mallinfo = ctypes.CDLL(None).mallinfo2
    mallinfo.restype = _Mallinfo
    large = mallinfo()
    return int(small.replace(b",", b"")) + large.hblkhd + large.uordblks


@cache
def _is_examined(kind: type) -> bool:
    return str(kind.__module__).startswith(_PACKAGES) and not issubclass(kind, type)


@cache
def _slots(kind: type) -> list[str]:
    return [name for base in kind.__mro__ for name, each in vars(base).items() if type(each) is MemberDescriptorType]


def _attributes(owner: object) -> Iterator[tuple[str, object]]:
    for name in _slots(type(owner)):
        with suppress(AttributeError):
            yield name, object.__getattribute__(owner, name)
    with suppress(AttributeError):
        yield from object.__getattribute__(owner, "__dict__").items()


def _roots() -> Iterator[tuple[str, object]]:
    for each in gc.get_objects():
        if _is_examined(type(each)):
            yield type(each).__name__, each
    for name, module in list(sys.modules.items()):
        if type(module) is ModuleType and name.startswith(_PACKAGES):
            yield from ((f"{name}.{key}", each) for key, each in vars(module).items() if not key.startswith("__"))


def _containers() -> Iterable[tuple[str, Any]]:
    """Return each container with a label such as `Class.attribute`. This also enters structs with `gc=False`."""
    found: dict[int, tuple[str, Any]] = {}  # id -> label and container
    entered = set()
    pending = deque(sorted(_roots(), key=lambda root: root[0]))  # so that a shared container keeps its label
    while pending:
        label, value = pending.popleft()
        kind = type(value)
        if kind in _SCALARS or id(value) in entered:
            continue
        entered.add(id(value))
        if issubclass(kind, _CONTAINERS):
            found[id(value)] = (label, value)
            items = dict.values(value) if issubclass(kind, dict) else value
            pending.extend((f"{label}[]", each) for each in items if type(each) not in _SCALARS)
        elif _is_examined(kind):
            pending.extend((f"{kind.__name__}.{name}", each) for name, each in _attributes(value))
    return found.values()


def _empty_bounded() -> Counter[str]:
    """Empty the containers that may grow, so that they hide no leak. Return their former sizes."""
    paths = defaultdict(list)  # class name -> attributes
    for label in BOUNDED["containers"]:
        owner, _, path = label.partition(".")
        paths[owner].append(path)
    sizes = Counter[str]()
    for owner in gc.get_objects():
        if type(owner).__name__ == "_UnixSelectorEventLoop":  # asyncio removes its canceled timers only now and then
            owner._scheduled[:] = [each for each in owner._scheduled if not each.cancelled()]
        if type(owner) is _LRU_CACHE and owner.cache_info().maxsize:
            owner.cache_clear()
        for path in paths.get(type(owner).__name__, ()):
            with suppress(AttributeError):  # another class of that name, or another release
                container = attrgetter(path)(owner)
                sizes[f"{type(owner).__name__}.{path}"] += len(container)
                container.clear()
    return sizes


def _take_timers() -> Counter[str]:
    """Count Twisted's active timers by their functions. Remove the canceled and the bounded ones."""
    reactor = sys.modules.get("twisted.internet.reactor")
    if reactor is None:
        return Counter()
    active = [each for each in reactor.getDelayedCalls() if _name_of(each.func) not in BOUNDED["timers"]]
    reactor._pendingTimedCalls[:] = active
    reactor._newTimedCalls.clear()
    return Counter(f"timers of {_name_of(each.func)}" for each in active)


def _name_of(function: Any) -> str:
    function = getattr(function, "func", function)
    return getattr(function, "__qualname__", type(function).__name__)


def _count() -> Counter[str]:
    gc.unfreeze()
    counts = _empty_bounded() + _take_timers()
    gc.collect()
    counts[BYTES] = _allocated_bytes()
    for label, container in _containers():
        counts[label] += len(container)
        counts[BYTES] -= sys.getsizeof(container)  # a table's capacity follows its peak; its items count instead
    return counts


def write_census(file: Path) -> None:
    """Start a copy of this process that writes the counts as JSON, or a traceback. The file appears when complete."""
    threads = len(os.listdir("/proc/self/task"))
    if child := os.fork():
        os.waitpid(child, 0)
        return
    try:
        if not os.fork():  # a node must not wait for the count, or it would lose its lease
            _write_in_copy(file, threads)
    finally:
        os._exit(0)


def _write_in_copy(file: Path, threads: int) -> None:
    gc.disable()
    nothing = os.open(os.devnull, os.O_RDWR)
    descriptors = os.listdir("/proc/self/fd")
    for each in descriptors:  # the copy must keep no connection open, and write to none
        os.dup2(nothing, int(each))
    try:
        text = json.dumps({**_count(), "descriptors": len(descriptors), "threads": threads})
    except Exception:
        text = traceback.format_exc()
    unfinished = file.with_suffix(".part")
    unfinished.write_text(text)
    unfinished.rename(file)


def count_on_signal() -> None:
    signal.signal(signal.SIGRTMIN, lambda *_: write_census(Path(f"{os.getpid()}.census")))


def run_node() -> None:
    from twisted.scripts.twistd import run  # a client on asyncio must not import Twisted

    count_on_signal()
    del sys.argv[0]
    run()


if __name__ == "__main__":
    run_node()
