"""Permissions with `{authid}`, which give each user of a role private topics and procedures (decision 49).

`{authid}` matches one component: the session's name, as `uri_component` writes it. It counts as narrower than `*` and
wider than a literal component. So no name overrides a permission that spells it out, such as `user.admin.*`. It never
matches in the router's own URIs.

A session without a verified name could be anybody. It may do only what every name may do.

`{client_id}` works in the same way for an MQTT session's client id. A WAMP session may do only what every id may do.
"""

from __future__ import annotations

import copy
import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import product
from typing import Final

from wampha.names.authids import PLACEHOLDER, PLACEHOLDERS, has_placeholder, uri_component
from wampha.names.patterns import covers
from wampha.names.uri import EXACT, PREFIX, WILDCARD, is_reserved
from wampha.routing.rules.permissions import ACTIONS, REFUSED, Authorizer, Permission, Permissions, Verdict, verdict_of

# These cannot be a user's name or a part of a valid URI, because they contain `#`.
_SOMEBODY: Final = ("#somebody", "#some-client")  # names that no permission spells out
_OTHERS: Final = "#others"  # the verified names that a URI does not contain
_UNVERIFIED: Final = "#unverified"
VERDICTS_MAX: Final = 10_000  # URIs with verdicts by name, per role and action; a full cache is cleared
_SHOWN_MAX: Final = 100  # characters of a name in an error message

_Names = tuple[str, ...]  # a component for each of `PLACEHOLDERS`


class _Rule:
    """A pattern of a permission with `{authid}`."""

    __slots__ = ("_finder", "_wider", "components", "match", "permission", "places")

    def __init__(self, permission: Permission, match: str, uri: str) -> None:
        self._wider: Final[dict[tuple[str, str], bool]] = {}  # another permission's pattern -> it is wider than this
        self.permission: Final = permission
        self.match: Final = match
        self.components: Final = uri.split(".")
        # for each placeholder, the indexes of its components
        self.places: Final = [[at for at, each in enumerate(self.components) if each == one] for one in PLACEHOLDERS]
        parts = [re.escape(each) or "[^.]*" for each in self.components]
        for kind, places in enumerate(self.places):
            for at in places:
                parts[at] = f"(?P<name{kind}>[^.]+)" if at == places[0] else f"(?P=name{kind})"
        self._finder: Final = re.compile(r"\.".join(parts) + ("" if match == PREFIX else r"\Z"))

    def pattern(self, names: _Names) -> tuple[str, str]:
        replaced = dict(zip(PLACEHOLDERS, names, strict=True))
        return self.match, ".".join(replaced.get(each, each) for each in self.components)

    def names_in(self, uri: str) -> _Names | None:
        """Return the only names with which this rule matches the exact URI, or None. An unused one is empty."""
        found = self._finder.match(uri)
        if found is None or is_reserved(uri):
            return None
        return tuple(found[f"name{kind}"] if places else "" for kind, places in enumerate(self.places))

    def overrides(self, pattern: tuple[str, str]) -> bool:
        """Return True if this rule is narrower than another permission's pattern, whatever the name."""
        if pattern not in self._wider:
            own = self.pattern(_SOMEBODY)
            self._wider[pattern] = covers(*pattern, *own) and not covers(*own, *pattern)
        return self._wider[pattern]

    def yields_to(self, literal: Permission, names: _Names) -> bool:
        """Return True if the literal permission spells out the names, and matches nothing that this rule does not."""
        return covers(*self.pattern(names), literal.match, literal.uri)


def _rules(permission: Permission) -> Iterator[_Rule]:
    uri = permission.uri
    if permission.match == PREFIX and uri.rpartition(".")[2] in PLACEHOLDERS:  # or else `ann` would match `anna`
        yield _Rule(permission, EXACT, uri)
        uri += "."
    yield _Rule(permission, permission.match, uri)


def _combine(literal: Sequence[Permission], matching: dict[_Rule, _Names], names: _Names) -> Sequence[Permission]:
    """Return the deciding permissions for a URI, from the narrowest literal ones and the rules that match it."""
    rules = [rule for rule, (user, client) in matching.items() if user in ("", names[0]) and client in ("", names[1])]
    return [
        *(each for each in literal if not any(rule.overrides((each.match, each.uri)) for rule in rules)),
        *(
            rule.permission
            for rule in rules
            if not any(other is not rule and other.overrides(rule.pattern(_SOMEBODY)) for other in rules)
            and not any(rule.yields_to(each, names) for each in literal)
        ),
    ]


def _for_anybody(verdicts: Sequence[Verdict]) -> Verdict:
    """Combine the verdicts of all names. The first one is for those that the URI does not contain."""
    first = verdicts[0]
    checks = tuple(sorted({check for each in verdicts for check in each.checks}))
    if REFUSED in verdicts:
        return REFUSED
    return first if checks == first.checks else Verdict(True, first.disclose, first.trustlevel, checks)


class NamedPermissions(Permissions):
    """The static permissions of a role that uses `{authid}`, as they apply to one session.

    A new instance is for sessions without a verified name. `for_name` returns small copies, which share its caches. So
    the caches do not grow with the number of sessions.
    """

    __slots__ = ("_by_name", "_literal", "_names", "_rules")

    def __init__(
        self, permissions: Iterable[Permission], *, role: str = "", filtered: bool = False, any_pattern: bool = False
    ) -> None:
        distinct = {(each.match, each.uri): each for each in permissions}.values()
        literal = [each for each in distinct if not has_placeholder(each.uri)]
        super().__init__(literal, role=role, filtered=filtered, any_pattern=any_pattern)
        self._literal: Final = Permissions(literal)
        self._rules: Final = tuple(rule for each in distinct if has_placeholder(each.uri) for rule in _rules(each))
        # action -> URI -> names -> verdict. `_verdicts` has only the URIs for which the names make no difference.
        self._by_name: Final[dict[str, dict[str, dict[_Names, Verdict]]]] = {action: {} for action in ACTIONS}
        self._names: _Names = tuple(  # `_OTHERS` for a placeholder that the role does not use
            _UNVERIFIED if any(each in rule.components for rule in self._rules) else _OTHERS for each in PLACEHOLDERS
        )
        self._everywhere.clear()
        self._depth = max([self._depth, *(len(rule.components) for rule in self._rules if rule.match == WILDCARD)])

    def for_name(self, authid: str, spell: Callable[[str], str] | None = None, client_id: str = "") -> Permissions:
        if not (authid or client_id):
            return self
        given = zip((authid, client_id), self._names, strict=True)  # an empty component would be a wildcard
        return self._as(tuple((spell or uri_component)(new) if new and old != _OTHERS else old for new, old in given))

    def _as(self, names: _Names) -> NamedPermissions:
        named = copy.copy(self)
        named._names = names
        return named

    def same_as(self, other: Permissions | Authorizer) -> bool:
        return (
            isinstance(other, NamedPermissions)
            and super().same_as(other)
            and {rule.permission for rule in self._rules} == {rule.permission for rule in other._rules}
        )

    def judge(
        self, action: str, match: str, pattern: str, *, mostly: bool = False, hidden: tuple[str, ...] = ()
    ) -> tuple[bool, Sequence[Permission]]:
        if _UNVERIFIED not in self._names:
            # A wildcard in the first place also matches the router's URIs, for which only literal permissions count.
            if match == WILDCARD and pattern.startswith("."):
                literal = self._literal.judge(action, match, pattern, mostly=mostly, hidden=hidden)
                own = super().judge(action, match, pattern, mostly=mostly, hidden=hidden)
                return literal if own[0] else own
            return super().judge(action, match, pattern, mostly=mostly, hidden=hidden)
        variants = self.variants(match, pattern)
        anybody, *named = (each.judge(action, match, pattern, mostly=mostly, hidden=hidden) for each in variants)
        return next((each for each in (anybody, *named) if not each[0]), anybody)

    def variants(self, match: str, pattern: str) -> Sequence[Permissions]:
        choices = []
        for kind, name in enumerate(self._names):
            components = (pattern + _SOMEBODY[kind] if match == PREFIX else pattern).split(".")
            found = (components[at] for rule in self._rules for at in rule.places[kind] if at < len(components))
            choices.append(dict.fromkeys((_SOMEBODY[kind], *filter(None, found)) if name == _UNVERIFIED else (name,)))
        return [self._as(names) for names in product(*choices)]

    def _subject(self) -> str:
        shown = (
            f"without {'a verified name' if each == PLACEHOLDER else 'an MQTT client id'} for {each}"
            if name == _UNVERIFIED
            else f"with {name[:_SHOWN_MAX]!r} for {each}"
            for each, name in zip(PLACEHOLDERS, self._names, strict=True)
            if name != _OTHERS
        )
        return f"{super()._subject()}, {' and '.join(shown)},"

    def _denials(self, action: str) -> Iterator[tuple[str, str]]:
        yield from super()._denials(action)
        yield from (rule.pattern(self._names) for rule in self._rules if action not in rule.permission.allow)

    def _matching(self, uri: str) -> dict[_Rule, _Names]:
        return {rule: found for rule in self._rules if (found := rule.names_in(uri)) is not None}

    def _narrowest(self, uri: str) -> Sequence[Permission]:
        return _combine(self._index.narrowest(uri), self._matching(uri), self._names)

    def _decide(self, action: str, uri: str) -> Verdict:
        verdicts = self._by_name[action].get(uri) or self._decide_by_name(action, uri)
        if verdicts is None:
            return super()._decide(action, uri)
        names = self._names
        return (
            verdicts.get(names)
            or verdicts.get((names[0], _OTHERS))
            or verdicts.get((_OTHERS, names[1]))
            or verdicts[_OTHERS, _OTHERS]
        )

    def _decide_by_name(self, action: str, uri: str) -> dict[_Names, Verdict] | None:
        """Return and cache the verdicts of all names. Return None if no rule matches the URI."""
        if not (matching := self._matching(uri)):
            return None
        literal = self._index.narrowest(uri)
        users, clients = (
            dict.fromkeys((_OTHERS, *filter(None, each))) for each in zip(*matching.values(), strict=True)
        )
        verdicts: dict[_Names, Verdict]
        verdicts = {names: verdict_of(_combine(literal, matching, names), action) for names in product(users, clients)}
        if len(users) > 1:
            verdicts |= {(_UNVERIFIED, c): _for_anybody([verdicts[u, c] for u in users]) for c in clients}
            users[_UNVERIFIED] = None
        if len(clients) > 1:
            verdicts |= {(u, _UNVERIFIED): _for_anybody([verdicts[u, c] for c in clients]) for u in users}
        cache = self._by_name[action]
        if len(cache) >= VERDICTS_MAX:
            cache.clear()
        cache[uri] = verdicts
        return verdicts


def static_permissions(
    permissions: Sequence[Permission], *, role: str = "", filtered: bool = False, any_pattern: bool = False
) -> Permissions:
    """Index a role's permissions, like `Permissions`, but with placeholders."""
    kind = NamedPermissions if any(has_placeholder(each.uri) for each in permissions) else Permissions
    return kind(permissions, role=role, filtered=filtered, any_pattern=any_pattern)
