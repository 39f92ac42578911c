"""Adds an attribute to a released dataclass, and leaves its fields and its subclasses as they were.

A new field would change the result of `astuple` and `vars`, and shift the parameters of subclasses. A property would
take its name from subclasses, and a slot would conflict with the slots of their other bases.
"""

from __future__ import annotations

import weakref
from collections.abc import Callable, Iterable
from typing import Any, Final


class _Reference(weakref.ref[object]):
    """A weak reference that can be a key even if its object has no hash."""

    __slots__ = ()
    __hash__ = object.__hash__


_VALUES: Final[dict[_Reference, object]] = {}  # a live object -> the value of its added attribute
_forget: Final = _VALUES.pop  # a callback in Python, as that of `weakref.finalize`, could swallow a Ctrl-C


def add_attribute(kind: Any, name: str, default: Callable[[], object]) -> None:
    """Give the objects of exactly this class one more attribute. It is `default()` unless `set_added` gave a value."""

    def find_missing(self: object, wanted: str) -> object:
        if wanted == name and type(self) is kind:
            own = [each for each in weakref.getweakrefs(self) if type(each) is _Reference]
            return _VALUES[own[0]] if own else default()
        if of_other_base := getattr(super(kind, self), "__getattr__", None):
            return of_other_base(wanted)
        raise AttributeError(f"{type(self).__name__!r} object has no attribute {wanted!r}")

    def list_names(self: object) -> Iterable[str]:
        names: Iterable[str] = super(kind, self).__dir__()
        return {*names, name} if type(self) is kind else names

    kind.__getattr__ = find_missing
    kind.__dir__ = list_names


def set_added(target: object, value: object) -> None:
    """Set the added attribute of a new object, unless the value is None."""
    if value is not None:
        _VALUES[_Reference(target, _forget)] = value
