"""Permissions with `{authid}`, which give each user of a role private topics and procedures (decision 49).

`{authid}` matches one component: the session's name, as `uri_component` writes it. It counts as narrower than `*` and
wider than a literal component. So no name overrides a permission that spells it out, such as `user.admin.*`. It never
matches in the router's own URIs.

A session without a verified name could be anybody. It may do only what every name may do.
"""

from __future__ import annotations

import copy
import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Final

from wampha.names.authids import PLACEHOLDER, has_placeholder, uri_component
from wampha.names.patterns import covers
from wampha.names.uri import EXACT, PREFIX, WILDCARD, is_reserved
from wampha.routing.rules.permissions import (
    ACTIONS,
    REFUSED,
    VERDICTS_MAX,
    Authorizer,
    Permission,
    Permissions,
    Verdict,
    verdict_of,
)

# These cannot be a user's name or a part of a valid URI, because they contain `#`.
_SOMEBODY: Final = "#somebody"  # a name that no permission spells out
_OTHERS: Final = "#others"  # the verified names that a URI does not contain
_UNVERIFIED: Final = "#unverified"
_SHOWN_MAX: Final = 100  # characters of a name in an error message


class _Rule:
    """A pattern of a permission with `{authid}`."""

    __slots__ = ("_finder", "_wider", "components", "match", "permission", "places")

    def __init__(self, permission: Permission, match: str, uri: str) -> None:
        self._wider: Final[dict[tuple[str, str], bool]] = {}  # another permission's pattern -> it is wider than this
        self.permission: Final = permission
        self.match: Final = match
        self.components: Final = uri.split(".")
        self.places: Final = [index for index, each in enumerate(self.components) if each == PLACEHOLDER]
        parts = ["(?P=name)" if each == PLACEHOLDER else re.escape(each) or "[^.]*" for each in self.components]
        parts[self.places[0]] = "(?P<name>[^.]+)"
        self._finder: Final = re.compile(r"\.".join(parts) + ("" if match == PREFIX else r"\Z"))

    def pattern(self, name: str) -> tuple[str, str]:
        return self.match, ".".join(name if each == PLACEHOLDER else each for each in self.components)

    def name_in(self, uri: str) -> str | None:
        """Return the only name with which this rule matches the exact URI, or None."""
        found = self._finder.match(uri)
        return None if found is None or is_reserved(uri) else found["name"]

    def overrides(self, pattern: tuple[str, str]) -> bool:
        """Return True if this rule is narrower than another permission's pattern, whatever the name."""
        if pattern not in self._wider:
            own = self.pattern(_SOMEBODY)
            self._wider[pattern] = covers(*pattern, *own) and not covers(*own, *pattern)
        return self._wider[pattern]

    def yields_to(self, literal: Permission, name: str) -> bool:
        """Return True if the literal permission spells out the name, and matches nothing that this rule does not."""
        return name in literal.uri and covers(*self.pattern(name), literal.match, literal.uri)


def _rules(permission: Permission) -> Iterator[_Rule]:
    uri = permission.uri
    if permission.match == PREFIX and uri.rpartition(".")[2] == PLACEHOLDER:  # or else `ann` would match `anna`
        yield _Rule(permission, EXACT, uri)
        uri += "."
    yield _Rule(permission, permission.match, uri)


def _combine(literal: Sequence[Permission], rules: Sequence[_Rule], name: str) -> Sequence[Permission]:
    """Return the deciding permissions for a URI, from the narrowest literal ones and the rules that match it."""
    return [
        *(each for each in literal if not any(rule.overrides((each.match, each.uri)) for rule in rules)),
        *(
            rule.permission
            for rule in rules
            if not any(other is not rule and other.overrides(rule.pattern(_SOMEBODY)) for other in rules)
            and not any(rule.yields_to(each, name) for each in literal)
        ),
    ]


class NamedPermissions(Permissions):
    """The static permissions of a role that uses `{authid}`, as they apply to one session.

    A new instance is for sessions without a verified name. `for_name` returns small copies, which share its caches. So
    the caches do not grow with the number of sessions.
    """

    __slots__ = ("_by_name", "_literal", "_name", "_rules")

    def __init__(self, permissions: Iterable[Permission], *, role: str = "", filtered: bool = False) -> None:
        distinct = {(each.match, each.uri): each for each in permissions}.values()
        literal = [each for each in distinct if not has_placeholder(each.uri)]
        super().__init__(literal, role=role, filtered=filtered)
        self._literal: Final = Permissions(literal)
        self._rules: Final = tuple(rule for each in distinct if has_placeholder(each.uri) for rule in _rules(each))
        # action -> URI -> name -> verdict. `_verdicts` has only the URIs for which the name makes no difference.
        self._by_name: Final[dict[str, dict[str, dict[str, Verdict]]]] = {action: {} for action in ACTIONS}
        self._name = _UNVERIFIED
        self._everywhere.clear()
        self._depth = max([self._depth, *(len(rule.components) for rule in self._rules if rule.match == WILDCARD)])

    def for_name(self, authid: str, spell: Callable[[str], str] | None = None) -> Permissions:
        if not authid:  # an empty component would be a wildcard
            return self
        return self._as((spell or uri_component)(authid))

    def _as(self, name: str) -> NamedPermissions:
        named = copy.copy(self)
        named._name = name
        return named

    def same_as(self, other: Permissions | Authorizer) -> bool:
        return (
            isinstance(other, NamedPermissions)
            and super().same_as(other)
            and {rule.permission for rule in self._rules} == {rule.permission for rule in other._rules}
        )

    def judge(
        self, action: str, match: str, pattern: str, *, mostly: bool = False
    ) -> tuple[bool, Sequence[Permission]]:
        if self._name != _UNVERIFIED:
            # A wildcard in the first place also matches the router's URIs, for which only literal permissions count.
            if match == WILDCARD and pattern.startswith("."):
                literal = self._literal.judge(action, match, pattern, mostly=mostly)
                own = super().judge(action, match, pattern, mostly=mostly)
                return literal if own[0] else own
            return super().judge(action, match, pattern, mostly=mostly)
        literal = self._literal.judge(action, match, pattern, mostly=mostly)
        named = (each.judge(action, match, pattern, mostly=mostly) for each in self.variants(match, pattern))
        return next((each for each in named if not each[0]), literal) if literal[0] else literal

    def variants(self, match: str, pattern: str) -> Sequence[Permissions]:
        components = pattern.split(".")
        if match == PREFIX:
            components[-1] += _SOMEBODY
        names = (components[at] for rule in self._rules for at in rule.places if at < len(components))
        return [self._as(name) for name in dict.fromkeys((*names, _SOMEBODY)) if name]

    def _subject(self) -> str:
        if self._name == _UNVERIFIED:
            return f"{super()._subject()}, without a verified name for {PLACEHOLDER},"
        return f"{super()._subject()}, with {self._name[:_SHOWN_MAX]!r} for {PLACEHOLDER},"

    def _denials(self, action: str) -> Iterator[tuple[str, str]]:
        yield from super()._denials(action)
        yield from (rule.pattern(self._name) for rule in self._rules if action not in rule.permission.allow)

    def _narrowest(self, uri: str) -> Sequence[Permission]:
        rules = [rule for rule in self._rules if rule.name_in(uri) == self._name]
        return _combine(self._index.narrowest(uri), rules, self._name)

    def _decide(self, action: str, uri: str) -> Verdict:
        verdicts = self._by_name[action].get(uri) or self._decide_by_name(action, uri)
        if verdicts is None:
            return super()._decide(action, uri)
        return verdicts.get(self._name) or verdicts[_OTHERS]

    def _decide_by_name(self, action: str, uri: str) -> dict[str, Verdict] | None:
        """Return and cache each name's verdict. Return None if no permission with `{authid}` matches the URI."""
        matching: dict[str, list[_Rule]] = {}
        for rule in self._rules:
            if (name := rule.name_in(uri)) is not None:
                matching.setdefault(name, []).append(rule)
        if not matching:
            return None
        literal = self._index.narrowest(uri)
        verdicts = dict.fromkeys((_OTHERS, _UNVERIFIED), verdict_of(literal, action))
        for name, rules in matching.items():
            verdicts[name] = verdict_of(_combine(literal, rules, name), action)
            if verdicts[name] is REFUSED:
                verdicts[_UNVERIFIED] = REFUSED
        checks = tuple(sorted({check for each in verdicts.values() for check in each.checks}))
        if (anybody := verdicts[_UNVERIFIED]).allowed and checks != anybody.checks:
            verdicts[_UNVERIFIED] = Verdict(True, anybody.disclose, anybody.trustlevel, checks)
        cache = self._by_name[action]
        if len(cache) >= VERDICTS_MAX:
            cache.clear()
        cache[uri] = verdicts
        return verdicts


def static_permissions(permissions: Sequence[Permission], *, role: str = "", filtered: bool = False) -> Permissions:
    """Index a role's permissions, like `Permissions`, but with `{authid}` as a placeholder."""
    kind = NamedPermissions if any(has_placeholder(each.uri) for each in permissions) else Permissions
    return kind(permissions, role=role, filtered=filtered)
