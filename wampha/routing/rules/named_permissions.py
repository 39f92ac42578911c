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
from wampha.names.uri_cache import UriCache
from wampha.routing.rules.permissions import (
    ACTIONS,
    REFUSED,
    Authorizer,
    Permission,
    Permissions,
    RouterOnly,
    Verdict,
    verdict_of,
)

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
            if places:
                parts[places[0]] = f"(?P<name{kind}>[^.]+)"
            for at in places[1:]:  # a repeated placeholder must match the same name
                parts[at] = f"(?P=name{kind})"
        expression = r"\.".join(parts)
        if match != PREFIX:
            expression += r"\Z"
        self._finder: Final = re.compile(expression)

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
    user, client = names
    rules = []
    for rule, (needed_user, needed_client) in matching.items():
        if needed_user in ("", user) and needed_client in ("", client):
            rules.append(rule)
    deciding = []
    for permission in literal:
        if not any(rule.overrides((permission.match, permission.uri)) for rule in rules):
            deciding.append(permission)
    for rule in rules:
        has_narrower_rule = any(other.overrides(rule.pattern(_SOMEBODY)) for other in rules if other is not rule)
        if not has_narrower_rule and not any(rule.yields_to(permission, names) for permission in literal):
            deciding.append(rule.permission)
    return deciding


def _names_to_judge(found: Iterable[str]) -> list[str]:
    """Return the distinct names that a URI contains, after the stand-in for all other names."""
    names = [_OTHERS]
    for name in found:
        if name and name not in names:
            names.append(name)
    return names


def _for_anybody(verdicts: Sequence[Verdict]) -> Verdict:
    """Combine the verdicts of all names. The first one is for those that the URI does not contain."""
    if REFUSED in verdicts:
        return REFUSED
    first = verdicts[0]
    checks = tuple(sorted({check for each in verdicts for check in each.checks}))
    if checks == first.checks:
        return first
    return Verdict(True, first.disclose, first.trustlevel, checks)


class AuthidPermissions(Permissions):
    """The static permissions of a role that uses `{authid}`, as they apply to one session.

    A new instance is for sessions without a verified name. `for_name` returns small copies, which share its caches. So
    the caches do not grow with the number of sessions.
    """

    __slots__ = ("_by_name", "_literal", "_name_caches", "_names", "_rules")

    def __init__(
        self,
        permissions: Iterable[Permission],
        *,
        role: str = "",
        filtered: bool = False,
        any_pattern: bool = False,
        router_only: RouterOnly = (),
    ) -> None:
        distinct = {(each.match, each.uri): each for each in permissions}.values()
        literal = [each for each in distinct if not has_placeholder(each.uri)]
        super().__init__(literal, role=role, filtered=filtered, any_pattern=any_pattern, router_only=router_only)
        self._literal: Final = Permissions(literal)
        self._rules: Final = tuple(rule for each in distinct if has_placeholder(each.uri) for rule in _rules(each))
        # action -> URI -> names -> verdict. `_verdicts` has only the URIs for which the names make no difference.
        self._name_caches: Final = {action: UriCache[str, dict[_Names, Verdict]](VERDICTS_MAX) for action in ACTIONS}
        self._by_name: Final = {action: cache.entries for action, cache in self._name_caches.items()}
        used = {component for rule in self._rules for component in rule.components}
        # `_OTHERS` stands for a placeholder that the role does not use.
        self._names: _Names = tuple(_UNVERIFIED if each in used else _OTHERS for each in PLACEHOLDERS)
        self._everywhere.clear()
        for rule in self._rules:
            if rule.match == WILDCARD:
                self._depth = max(self._depth, len(rule.components))

    def for_name(self, authid: str, spell: Callable[[str], str] | None = None, client_id: str = "") -> Permissions:
        if not (authid or client_id):
            return self
        spell = spell or uri_component
        names = list(self._names)
        for kind, given in enumerate((authid, client_id)):
            is_used = names[kind] != _OTHERS
            if is_used and given:  # an empty component would be a wildcard
                names[kind] = spell(given)
        return self._as(tuple(names))

    def _as(self, names: _Names) -> AuthidPermissions:
        named = copy.copy(self)
        named._names = names
        return named

    def same_as(self, other: Permissions | Authorizer) -> bool:
        return (
            isinstance(other, AuthidPermissions)
            and super().same_as(other)
            and {rule.permission for rule in self._rules} == {rule.permission for rule in other._rules}
        )

    def judge(
        self, action: str, match: str, pattern: str, *, mostly: bool = False, hidden: tuple[str, ...] = ()
    ) -> tuple[bool, Sequence[Permission]]:
        if _UNVERIFIED in self._names:  # every name must be allowed
            variants = self.variants(match, pattern)
            judgements = [each.judge(action, match, pattern, mostly=mostly, hidden=hidden) for each in variants]
            for is_allowed, deciding in judgements:
                if not is_allowed:
                    return False, deciding
            return judgements[0]
        is_allowed, deciding = super().judge(action, match, pattern, mostly=mostly, hidden=hidden)
        # A wildcard in the first place also matches the router's URIs, for which only literal permissions count.
        if is_allowed and match == WILDCARD and pattern.startswith("."):
            return self._literal.judge(action, match, pattern, mostly=mostly, hidden=hidden)
        return is_allowed, deciding

    def variants(self, match: str, pattern: str) -> Sequence[Permissions]:
        choices = [self._possible_names(kind, match, pattern) for kind in range(len(PLACEHOLDERS))]
        return [self._as(names) for names in product(*choices)]

    def _possible_names(self, kind: int, match: str, pattern: str) -> list[str]:
        """Return the session's name for one placeholder, or else each name that could get its own verdict."""
        if self._names[kind] != _UNVERIFIED:
            return [self._names[kind]]
        if match == PREFIX:
            pattern += _SOMEBODY[kind]
        components = pattern.split(".")
        names = [_SOMEBODY[kind]]
        for rule in self._rules:
            names += [components[at] for at in rule.places[kind] if at < len(components)]
        return [name for name in dict.fromkeys(names) if name]

    def _subject(self) -> str:
        shown = []
        for placeholder, name in zip(PLACEHOLDERS, self._names, strict=True):
            if name == _UNVERIFIED:
                missing = "a verified name" if placeholder == PLACEHOLDER else "an MQTT client id"
                shown.append(f"without {missing} for {placeholder}")
            elif name != _OTHERS:
                shown.append(f"with {name[:_SHOWN_MAX]!r} for {placeholder}")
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
        matching = self._matching(uri)
        if not matching:
            return None
        literal = self._index.narrowest(uri)
        users = _names_to_judge(user for user, _ in matching.values())
        clients = _names_to_judge(client for _, client in matching.values())
        verdicts: dict[_Names, Verdict] = {}
        for names in product(users, clients):
            verdict = verdict_of(_combine(literal, matching, names), action)
            verdicts[names] = self._unless_withheld(verdict, action, uri)
        if len(users) > 1:
            for client in clients:
                verdicts[_UNVERIFIED, client] = _for_anybody([verdicts[user, client] for user in users])
            users.append(_UNVERIFIED)
        if len(clients) > 1:
            for user in users:
                verdicts[user, _UNVERIFIED] = _for_anybody([verdicts[user, client] for client in clients])
        self._name_caches[action].put(uri, verdicts)
        return verdicts


def static_permissions(
    permissions: Sequence[Permission],
    *,
    role: str = "",
    filtered: bool = False,
    any_pattern: bool = False,
    router_only: RouterOnly = (),
) -> Permissions:
    """Index a role's permissions, like `Permissions`, but with placeholders."""
    kind = AuthidPermissions if any(has_placeholder(each.uri) for each in permissions) else Permissions
    return kind(permissions, role=role, filtered=filtered, any_pattern=any_pattern, router_only=router_only)
