"""Adds an attribute to a released dataclass, in a way that no existing program can notice.

A new field would change the result of `astuple` and `vars`, and shift the parameters of subclasses. A property would
take its name from subclasses, and a slot would conflict with the slots of their other bases.
"""

from __future__ import annotations

import weakref
from collections.abc import Callable
from typing import Any, Final

_VALUES: Final[dict[int, object]] = {}  # `id` of a live object -> the value of its added attribute


def add_attribute(kind: Any, name: str, default: Callable[[], object]) -> None:
    """Give the objects of exactly this class one more attribute. It is `default()` unless `set_added` gave a value."""

    def find_missing(self: object, wanted: str) -> object:
        if wanted == name and type(self) is kind:
            return _VALUES.get(id(self), default())
        if of_other_base := getattr(super(kind, self), "__getattr__", None):
            return of_other_base(wanted)
        raise AttributeError(f"{type(self).__name__!r} object has no attribute {wanted!r}")

    kind.__getattr__ = find_missing


def set_added(target: object, value: object) -> None:
    """Set the added attribute of a new object, unless the value is None."""
    if value is not None:
        _VALUES[id(target)] = value
        weakref.finalize(target, _VALUES.pop, id(target)).atexit = False  # an exit handler may still read it
