"""Find the objects that have a given value in an attribute, such as the sessions of an authid."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable
from typing import Final


class AttributeIndex[T]:
    """Objects by the values of their constant attributes. It indexes an attribute at the first lookup."""

    def __init__(self, objects: Iterable[T]) -> None:
        """`objects` is the owner's own collection. The owner must report each change with `add` or `discard`."""
        self._groups: Final[dict[Callable[[T], Hashable], dict[Hashable, dict[T, None]]]] = {}  # by getter, and value
        self._objects: Final = objects

    def having(self, getter: Callable[[T], Hashable], values: Iterable[Hashable]) -> list[T]:
        groups = self._groups.get(getter)
        if groups is None:
            groups = self._groups[getter] = {}
            for each in self._objects:
                groups.setdefault(getter(each), {})[each] = None
        return [each for value in values for each in groups.get(value, ())]

    def add(self, added: T) -> None:
        for getter, groups in self._groups.items():
            groups.setdefault(getter(added), {})[added] = None

    def discard(self, removed: T) -> None:
        for getter, groups in self._groups.items():
            group = groups.get(value := getter(removed), {})
            group.pop(removed, None)
            if not group:
                groups.pop(value, None)
