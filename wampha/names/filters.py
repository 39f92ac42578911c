"""Match URIs against filters. A filter is a wildcard pattern whose last component may be `#`.

An empty component stands for any one component, and the final `#` for any number of them, including none.
"""

from __future__ import annotations

from typing import Final

import msgspec

REST: Final = "#"  # no valid URI contains it


def matches(pattern: str, uri: str) -> bool:
    """Return True if the filter matches a concrete URI."""
    wanted = pattern.split(".")
    found = uri.split(".")
    if wanted[-1] == REST:
        wanted.pop()
        del found[len(wanted) :]
    return len(wanted) == len(found) and all(each in ("", other) for each, other in zip(wanted, found, strict=True))


class _Node(msgspec.Struct, gc=False):
    """A node of the tree. The garbage collector does not track it."""

    next: dict[str, _Node] | None = None  # by component
    pattern: str | None = None  # the filter that ends here
    rest: str | None = None  # the one that goes on with `#`; a node of its own would take 230 bytes


class FilterIndex[K, V]:
    """Maps each filter to its members. A lookup visits only the filters whose beginning matches."""

    __slots__ = ("_members", "_tree")

    def __init__(self) -> None:
        self._members: Final[dict[str, dict[K, V]]] = {}  # filter -> its members, at least one
        self._tree: Final = _Node()  # of the filters that have a wildcard

    def __bool__(self) -> bool:
        return bool(self._members)

    def add(self, pattern: str, key: K, value: V) -> None:
        members = self._members.setdefault(pattern, {})
        if not members and (path := _path(pattern)):
            node = self._tree
            for component in path[:-1]:
                node.next = node.next or {}
                node = node.next.setdefault(component, _Node())
            setattr(node, path[-1], pattern)
        members[key] = value

    def discard(self, pattern: str, key: K) -> None:
        members = self._members.get(pattern, {})
        if key not in members:
            return
        del members[key]
        if members:
            return
        del self._members[pattern]
        node = self._tree
        steps = []
        path = _path(pattern)
        for component in path[:-1]:
            steps.append((children := node.next or {}, component))
            node = children[component]
        if path:
            setattr(node, path[-1], None)
        for children, component in reversed(steps):
            if not (node := children[component]).next and node.pattern is None and node.rest is None:
                del children[component]

    def members(self, pattern: str) -> dict[K, V]:
        """Return a filter's members, oldest first. Only read the dictionary."""
        return self._members.get(pattern, {})

    def match(self, uri: str) -> list[dict[K, V]]:
        """Return the members of each filter that matches a concrete URI. Only read the dictionaries."""
        members = self._members
        found = [members[uri]] if uri in members else []
        if not self._tree.next and not self._tree.rest:
            return found
        nodes = [self._tree]
        for component in (*uri.split("."), None):
            parents = nodes
            nodes = []
            for node in parents:
                if component is None and node.pattern is not None:
                    found.append(members[node.pattern])
                if node.rest is not None:
                    found.append(members[node.rest])
                if children := node.next:
                    if component in children:
                        nodes.append(children[component])
                    if "" in children:
                        nodes.append(children[""])
            if not nodes:
                break
        return found


def _path(pattern: str) -> list[str]:
    """Return the components that lead to a filter's node, and then its field there. Without a wildcard, return none."""
    components = pattern.split(".")
    if components[-1] == REST:
        return [*components[:-1], "rest"]
    return [*components, "pattern"] if "" in components else []
