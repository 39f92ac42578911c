"""Match URIs against exact, prefix and wildcard patterns (advanced profile, "Pattern-based Subscription")."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from itertools import chain, takewhile
from operator import itemgetter
from typing import Final

from wampha.names.uri import EXACT, PREFIX, WILDCARD
from wampha.names.uri_cache import UriCache
from wampha.names.wildcard_tree import WildcardTree

_OTHER: Final = "#"  # a placeholder component that no valid URI or pattern contains


def matcher(match: str, pattern: str) -> Callable[[str], bool]:
    """Return a function that tests whether a concrete URI matches the pattern."""
    if match == PREFIX:
        return lambda uri: uri.startswith(pattern)
    if match == EXACT:
        return lambda uri: uri == pattern
    wanted = pattern.split(".")
    dots = pattern.count(".")
    indexes = [index for index, component in enumerate(wanted) if component]
    if not indexes:
        return lambda uri: uri.count(".") == dots
    literal_of = itemgetter(*indexes)  # four times faster than comparing component by component
    literal = literal_of(wanted)
    longest = max(wanted, key=len)  # a quick test that rejects most URIs
    return lambda uri: longest in uri and uri.count(".") == dots and literal_of(uri.split(".")) == literal


def beginning(match: str, pattern: str) -> str:
    """Return the literal prefix that all URIs matching the pattern share."""
    if match != WILDCARD:
        return pattern
    components = pattern.split(".")
    literal = list(takewhile(bool, components))
    return pattern if literal == components else "".join(f"{component}." for component in literal)


def overlap(match: str, uri: str, other_match: str, other: str) -> bool:
    """Return True if some URI could match both patterns."""
    return common(match, uri, other_match, other) is not None


def covers(match: str, uri: str, other_match: str, other: str) -> bool:
    """Return True if the first pattern matches every URI that the other one matches."""
    example = common(other_match, other, other_match, other, uri.count(".") + 1)
    return example is not None and matcher(match, uri)(example)


def common(match: str, uri: str, other_match: str, other: str, depth: int = 1) -> str | None:
    """Return an example URI that matches both patterns and is as unspecific as possible, or None if there is none.

    Use it to test whether a third pattern covers everything that the two have in common: only then does that pattern
    match the example. The example has the placeholder `_OTHER` wherever any component would fit, so it may be an
    invalid URI.

    For two prefixes, the example gets `depth` extra components. Pass the number of components of the longest wildcard
    pattern, so that no wildcard pattern matches merely because it has the same length.
    """
    if PREFIX not in (match, other_match):
        mine = uri.split(".")
        theirs = other.split(".")
        if len(mine) != len(theirs) or not all(map(_compatible, mine, theirs)):
            return None
        return ".".join(a or b or _OTHER for a, b in zip(mine, theirs, strict=True))
    if match == other_match:
        longer, shorter = (uri, other) if len(uri) >= len(other) else (other, uri)
        return f"{longer}{_OTHER}{f'.{_OTHER}' * depth}" if longer.startswith(shorter) else None
    prefix, pattern = (uri, other) if match == PREFIX else (other, uri)
    *whole, partial = prefix.split(".")
    components = pattern.split(".")
    if len(whole) >= len(components) or not all(map(_compatible, whole, components)):
        return None
    at = components[len(whole)]
    if at and not at.startswith(partial):
        return None
    rest = components[len(whole) + 1 :]
    return ".".join((*whole, at or f"{partial}{_OTHER}", *(each or _OTHER for each in rest)))


def _compatible(component: str, other: str) -> bool:
    return component == other or "" in (component, other)


def _literal_places(pattern: str) -> set[int]:
    return {place for place, component in enumerate(pattern.split(".")) if component}


class PatternIndex[T]:
    """Maps (match policy, pattern) to a value, and finds the values of all patterns that match a URI.

    Matches have a fixed order: the exact one, then prefixes from longest to shortest, then wildcards. Among wildcards,
    the longer literal prefix comes first.

    A lookup costs one probe per distinct prefix length, and one per matching node of the wildcard tree. `match` caches
    its results until a change could affect them.
    """

    __slots__ = ("_cache", "_cache_writer", "_lengths", "_tables", "_tree", "characters", "size")

    def __init__(self) -> None:
        self._tables: Final[dict[str, dict[str, T]]] = {EXACT: {}, PREFIX: {}, WILDCARD: {}}
        self._lengths: dict[int, int] = {}  # prefix length -> number of such prefixes; longest first
        self._tree: Final[WildcardTree[T]] = WildcardTree()
        self._cache_writer: Final[UriCache[str, tuple[T, ...]]] = UriCache()
        self._cache: Final = self._cache_writer.entries
        self.size = 0  # the number of patterns; faster than `len`
        self.characters = 0  # the total length of the patterns

    def __len__(self) -> int:
        return self.size

    def __iter__(self) -> Iterator[T]:
        """Iterate over all values, grouped by match policy and then in insertion order."""
        return chain.from_iterable(table.values() for table in self._tables.values())

    def wildcards(self) -> Iterator[T]:
        return iter(self._tables[WILDCARD].values())

    def get(self, match: str, uri: str) -> T | None:
        return self._tables[match].get(uri)

    def add(self, match: str, uri: str, value: T) -> None:
        """Store a value under a pattern that is not in the index yet."""
        table = self._tables[match]
        assert uri not in table, "the pattern is already in the index"
        table[uri] = value
        self.size += 1
        self.characters += len(uri)
        if match == EXACT:
            self._cache.pop(uri, None)
            return
        self._cache.clear()
        if match == PREFIX:
            self._count_length(len(uri), 1)
        else:
            self._tree.put(uri, value)

    def replace(self, match: str, uri: str, value: T) -> None:
        """Replace a pattern's value. Raises KeyError if the pattern is not in the index."""
        table = self._tables[match]
        if uri not in table:
            raise KeyError(uri)
        table[uri] = value
        if match == EXACT:
            self._cache.pop(uri, None)
            return
        self._cache.clear()
        if match == WILDCARD:
            self._tree.put(uri, value)

    def remove(self, match: str, uri: str) -> None:
        """Remove a pattern. Raises KeyError if it is not in the index."""
        del self._tables[match][uri]
        self.size -= 1
        self.characters -= len(uri)
        if match == EXACT:
            self._cache.pop(uri, None)
            return
        self._cache.clear()
        if match == PREFIX:
            self._count_length(len(uri), -1)
        else:
            self._tree.remove(uri)

    def match(self, uri: str) -> tuple[T, ...]:
        """Return the values of all patterns that match a concrete URI. The result is cached.

        The exact match comes first, then prefixes from longest to shortest, then wildcards.
        """
        matches = self._cache.get(uri)
        if matches is None:
            matches = tuple(self._search(uri))
            self._cache_writer.put(uri, matches)
        return matches

    def matching(self, uri: str) -> tuple[T, ...]:
        """Return the values of all patterns that match `uri`, in the same order as `match`.

        The result is not cached, so that rarely used URIs don't fill the cache.
        """
        return tuple(self._search(uri))

    def first(self, uri: str) -> T | None:
        """Return the value of the exact match, or else of the longest matching prefix, or else of a wildcard, or None.

        Among wildcards, the longest literal prefix wins. The result is not cached.
        """
        return next(self._search(uri), None)

    def narrowest(self, uri: str) -> list[T]:
        """Return the values of the patterns that match `uri`, but omit a pattern if a narrower one matches too.

        A pattern is narrower if it matches a strict subset of the other's URIs. An exact match comes first, then a
        prefix, then wildcards. The result is not cached.
        """
        exact = self._tables[EXACT].get(uri)
        wildcards = self._narrowest_wildcards(uri) if self._tables[WILDCARD] else ()
        if exact is not None:  # only a wildcard pattern without an empty component is equally narrow
            return [exact, *(value for fixed, value in wildcards if fixed == len(uri))]
        prefixes = self._tables[PREFIX]
        for length in self._lengths:
            if length <= len(uri) and (value := prefixes.get(uri[:length])) is not None:
                if not wildcards:
                    return [value]
                values = [value for _, value in wildcards]
                return values if any(fixed >= length for fixed, _ in wildcards) else [value, *values]
        return [value for _, value in wildcards]

    def _narrowest_wildcards(self, uri: str) -> Sequence[tuple[int, T]]:
        """Return (length of the literal prefix, value) for each of the narrowest matching wildcard patterns."""
        found = list(self._tree.search(uri))
        if len(found) > 1:
            places = {pattern: _literal_places(pattern) for pattern, _ in found}
            found = [each for each in found if not any(places[each[0]] < other for other in places.values())]
        return [(len(beginning(WILDCARD, pattern)), value) for pattern, value in found]

    def _search(self, uri: str) -> Iterator[T]:
        exact = self._tables[EXACT].get(uri)
        if exact is not None:
            yield exact
        prefixes = self._tables[PREFIX]
        for length in self._lengths:
            if length <= len(uri) and (value := prefixes.get(uri[:length])) is not None:
                yield value
        if self._tables[WILDCARD]:
            for _, found in self._tree.search(uri):
                yield found

    def _count_length(self, length: int, change: int) -> None:
        count = self._lengths.get(length, 0) + change
        if count == 0:
            del self._lengths[length]
        elif length in self._lengths:
            self._lengths[length] = count
        else:
            self._lengths[length] = count
            self._lengths = dict(sorted(self._lengths.items(), reverse=True))
