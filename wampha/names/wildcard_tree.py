"""Find the wildcard patterns that match a URI, with a radix tree of their components.

The tree has a node only where patterns differ or end. So a pattern adds at most two nodes, however long it is.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import attrs


@attrs.define(eq=False, repr=False, weakref_slot=False)
class WildcardTree[T]:
    """A node of the tree. Call the public methods on its root."""

    tail: str = ""  # the components that follow this node's key in all its patterns, each after a dot
    next: dict[str, WildcardTree[T]] = attrs.Factory(dict)  # next component -> child; the empty one matches any
    entry: tuple[str, T] | None = None  # the pattern that ends here, and its value

    def put(self, pattern: str, value: T) -> None:
        """Add a pattern, or replace its value."""
        node = self
        rest = pattern.split(".")
        while rest:
            key = rest.pop(0)
            if key not in node.next:
                node.next[key] = WildcardTree(_tail_of(rest), entry=(pattern, value))
                return
            node = node.next[key]
            shared = node._shorten_to(rest)
            del rest[:shared]
        node.entry = (pattern, value)

    def _shorten_to(self, components: Sequence[str]) -> int:
        """Keep the part of the tail with which `components` begin, and return its length. A child gets the rest."""
        own = self.tail.split(".")[1:]
        for at, component in enumerate(own):
            if at == len(components) or component != components[at]:
                self.next = {component: WildcardTree(_tail_of(own[at + 1 :]), self.next, self.entry)}
                self.tail = _tail_of(own[:at])
                self.entry = None
                return at
        return len(own)

    def remove(self, pattern: str) -> None:
        """Remove a pattern that is in the tree."""
        node = self
        rest = pattern.split(".")
        while rest:
            parent = node
            key = rest.pop(0)
            node = parent.next[key]
            del rest[: node.tail.count(".")]
        node.entry = None
        if not node.next:
            del parent.next[key]
            node = parent
        if node is not self and node.entry is None and len(node.next) == 1:
            node._merge_child()

    def _merge_child(self) -> None:
        key, child = self.next.popitem()
        self.tail = f"{self.tail}.{key}{child.tail}"
        self.next = child.next
        self.entry = child.entry

    def search(self, uri: str) -> Iterator[tuple[str, T]]:
        """Yield each matching pattern with its value. Where two first differ, the one with a literal comes first."""
        components = uri.split(".")
        stack = [(self, 0)]
        while stack:
            node, depth = stack.pop()
            if node.tail:
                wanted = node.tail[1:].split(".")
                if not _fits(wanted, components, depth):
                    continue
                depth += len(wanted)
            if depth == len(components):
                if node.entry is not None:
                    yield node.entry
                continue
            # Push the literal component last, so that it is visited first.
            for component in ("", components[depth]):
                if (child := node.next.get(component)) is not None:
                    stack.append((child, depth + 1))


def _tail_of(components: Sequence[str]) -> str:
    return ".".join(("", *components))


def _fits(wanted: Sequence[str], components: Sequence[str], start: int) -> bool:
    """Return True if the pattern's components `wanted` match the URI's components from the index `start`."""
    if start + len(wanted) > len(components):
        return False
    for at, component in enumerate(wanted, start):  # noqa: SIM110 - a generator would take twice as long
        if component and component != components[at]:
            return False
    return True
