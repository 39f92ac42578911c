"""Catch any use of pickle in a Python process that has this directory in PYTHONPATH.

Two callers are exempt, by module name: Python reads compiled modules with marshal, and twistd caches its plugin list as
a pickle. Any other caller gets an exception. Exceptions can be swallowed, so the use is also reported on standard
error, in a line that no healthy node writes.
"""

import _pickle
import marshal
import pickle
import shelve
import sys
import traceback

LET_THROUGH = frozenset(("importlib._bootstrap_external", "_frozen_importlib_external", "zipimport", "twisted.plugin"))


class PoisonedError(BaseException):
    """Raised on a forbidden call. `except Exception` does not catch it."""


def caught(name, caller):
    print(f"CRITICAL poisoned: {name} was called by {caller}", file=sys.stderr, flush=True)
    traceback.print_stack(file=sys.stderr)
    raise PoisonedError(name)


def poisoned(module, name):
    honest = getattr(module, name)

    def function(*args, **kwargs):
        caller = sys._getframe(1).f_globals.get("__name__")
        if caller not in LET_THROUGH:
            caught(f"{module.__name__}.{name}", caller)
        return honest(*args, **kwargs)

    setattr(module, name, function)


def poisoned_class(module, name):
    class Poisoned(getattr(module, name)):  # must stay a class, because subclassing it is harmless
        def __init__(self, *args, **kwargs):
            caught(f"{module.__name__}.{name}", sys._getframe(1).f_globals.get("__name__"))

    setattr(module, name, Poisoned)


for _module in (pickle, _pickle, marshal):
    for _name in ("load", "loads", "dump", "dumps", "_load", "_loads", "_dump", "_dumps"):
        if hasattr(_module, _name):
            poisoned(_module, _name)
for _name in ("Pickler", "Unpickler", "_Pickler", "_Unpickler"):
    poisoned_class(pickle, _name)
for _name in ("Shelf", "BsdDbShelf", "DbfilenameShelf"):
    poisoned_class(shelve, _name)
poisoned(shelve, "open")
