"""Convert a role's permissions so that Wampha makes the same decisions as Crossbar.

A permission's text is its URI without a final star. Crossbar picks the permission with the longest text that the
requested URI starts with, and denies the action if that permission does not match. So `com.ab` is denied if an exact
`com.a` exists, even if `*` allows it. Among permissions with the same text, the last wins.

Wildcards (a star between two dots) beat all but exact permissions. Crossbar tries only the wildcard with the longest
text before its star. A role that may call everything may also call the meta procedures that change state.
"""

from __future__ import annotations

import copy
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import combinations
from typing import Any, Final, NamedTuple

from pydantic import ValidationError

from wampha.config.crossbar.comments import Added
from wampha.config.realms import Permission as Stated
from wampha.config.rules import permission_of
from wampha.config.section import parse_stars, with_stars
from wampha.names.patterns import common, matcher
from wampha.names.uri import EXACT, PREFIX, WILDCARD
from wampha.routing.rules.permissions import ACTIONS, Permission, Permissions

_META: Final = "wamp."
_COMPONENT: Final = re.compile(r"[a-z0-9][a-z0-9_\-]*")  # Crossbar ignores wildcards with other components
_NOTHING: Final[Mapping[str, Any]] = {}
_HIDDEN: Final = (
    "in Crossbar.io, an exact permission also denies the longer URIs that start with it. Delete this to allow them."
)
_META_CALLS: Final = "in Crossbar.io, this role may also call wamp.session.kill and the like. Delete this to deny that."


class _Rule(NamedTuple):
    """A permission from the Crossbar file."""

    match: str
    uri: str  # without stars
    stated: dict[str, Any]  # in Wampha's format

    @property
    def allow(self) -> Mapping[str, bool]:
        allow: Mapping[str, bool] = self.stated.get("allow", _NOTHING)
        return allow


class Converted(NamedTuple):
    permissions: list[dict[str, Any]]
    filtered: bool  # True if the role may subscribe to a pattern, but not to all topics that match it
    differences: list[str]  # decisions that differ from Crossbar; each message follows the role's name


def convert_permissions(stated: Iterable[dict[str, Any]]) -> Converted:
    """Return Wampha permissions that decide as Crossbar does, and messages about the differences that were found.

    Each input has Wampha's format, with `uri`, `allow`, and optionally `match` and `disclose`.
    """
    rules = _Rules(stated)
    result = [*rules.literal_permissions(), *rules.wildcard_permissions()]
    meta = rules.meta_permission()
    if meta is not None:
        result.append(meta)
    parsed = [_permission(each) for each in result]
    valid = [each for each in parsed if each is not None]  # invalid ones are removed later
    permissions = Permissions(valid)
    patterns = [each for each in valid if each.match != EXACT]
    filtered = any(_is_partly_allowed(permissions, "subscribe", each.match, each.uri) for each in patterns)
    differences = []
    if rules.wild and (message := _difference(rules, permissions, valid)):
        differences.append(message)
    if message := _register_difference(permissions, patterns):
        differences.append(message)
    return Converted(result, filtered, differences)


def _register_difference(permissions: Permissions, patterns: Iterable[Permission]) -> str | None:
    """Describe the first denial that keeps the role from registering one of its patterns, or return None."""
    for pattern in patterns:
        if _is_partly_allowed(permissions, "register", pattern.match, pattern.uri):
            _, deciding = permissions.judge("register", pattern.match, pattern.uri)
            refusing = next(each for each in deciding if "register" not in each.allow)
            name = with_stars(refusing.match, refusing.uri)
            return f'cannot register a pattern that also matches "{name}", since the role may not register that URI'
    return None


class _Rules:
    """A model of how Crossbar looks up a role's permissions."""

    def __init__(self, stated: Iterable[dict[str, Any]]) -> None:
        self.plain: Final[dict[str, _Rule]] = {}  # exact and prefix permissions, by their text
        self.wild: Final[dict[str, _Rule]] = {}  # wildcards, by the text before the first star
        for each in stated:
            if "match" in each:
                match = each["match"]
                uri = each["uri"]
            else:
                match, uri = parse_stars(each["uri"])
            rule = _Rule(match, uri, each)
            if ".." in uri:
                self.wild[uri.partition("..")[0]] = rule
            else:
                self.plain[uri] = rule

    def literal_permissions(self) -> Iterator[dict[str, Any]]:
        """Yield the role's exact and prefix permissions, plus denials that imitate Crossbar's lookup.

        In Crossbar, an exact permission for `com.a` hides a shorter prefix such as `*` from URIs like `com.ab`. If that
        prefix allows anything, also yield a permission for `com.a*` that allows nothing.
        """
        for uri, rule in self.plain.items():
            if uri.startswith(".") or (not uri and rule.match != PREFIX):
                continue  # no URI can match it
            if rule.match == PREFIX:
                yield copy.copy(rule.stated)  # keeps the reason of an `Added`
                continue
            if not uri.endswith("."):
                exact = {**rule.stated, "uri": uri}
                if "*" in uri:  # or else the star would be a wildcard
                    exact["match"] = EXACT
                yield exact
            hides_grant = any(self._allowed_below(uri[:-1]).values())
            if hides_grant and "*" not in uri:
                yield Added({**_prefix(uri, rule.stated), "allow": {}}, _HIDDEN)

    def wildcard_permissions(self) -> Iterator[dict[str, Any]]:
        """Yield the wildcard permissions that have an effect in Crossbar."""
        for rule in self.wild.values():
            if not _is_possible(rule.uri):
                continue
            uses_stars = rule.match == WILDCARD and "match" not in rule.stated
            if uses_stars:
                yield dict(rule.stated)
            else:
                yield {**rule.stated, "uri": rule.uri, "match": WILDCARD}

    def _allowed_below(self, text: str) -> Mapping[str, bool]:
        """Find the exact or prefix permission with the longest URI that `text` starts with. Return its `allow`.

        Return {} if there is no such permission, or if it is not a prefix permission.
        """
        rule = self._longest(text)
        if rule is None or rule.match != PREFIX:
            return _NOTHING
        return rule.allow

    def _longest(self, uri: str) -> _Rule | None:
        """Return the exact or prefix permission with the longest text that the URI starts with, or None."""
        for length in reversed(range(len(uri) + 1)):
            if rule := self.plain.get(uri[:length]):
                return rule
        return None

    def _wildcard_for(self, uri: str) -> _Rule | None:
        """Return the only wildcard that Crossbar tries for a URI, if that matches."""
        starts = [text for text in self.wild if uri.startswith(text)]
        if not starts:
            return None
        rule = self.wild[max(starts, key=len)]
        if _is_possible(rule.uri) and matcher(WILDCARD, rule.uri)(uri):
            return rule
        return None

    def meta_permission(self) -> dict[str, Any] | None:
        """Return an extra permission for the prefix `wamp.` if the role needs one, or else None.

        In Crossbar, a shorter prefix that allows calls, such as `*`, also covers the meta procedures that change state.
        Wampha requires an explicit permission for those, so this function copies the shorter one.
        """
        rule = self._longest(_META)
        if rule is None or rule.uri == _META or not self._allowed_below(_META).get("call"):
            return None
        return Added({**rule.stated, **_prefix(_META, rule.stated)}, _META_CALLS)

    def allowed(self, uri: str) -> frozenset[str]:
        """Return the actions that Crossbar allows on a URI."""
        rule = self._longest(uri)
        if rule is not None and rule.match != PREFIX and rule.uri != uri:
            rule = None
        if rule is None or rule.match != EXACT:
            rule = self._wildcard_for(uri) or rule
        if rule is None:
            return frozenset()
        return frozenset(action for action in ACTIONS if rule.allow.get(action))


def _prefix(text: str, like: Mapping[str, Any]) -> dict[str, Any]:
    """Return the keys of a prefix permission for `text`, in the same notation as the permission `like`.

    That is `uri: text` with `match: prefix` if `like` has a `match` key, and otherwise `uri: text*`.
    """
    return {"uri": text, "match": PREFIX} if "match" in like else {"uri": f"{text}*"}


def _is_possible(wildcard: str) -> bool:
    """Return True if the wildcard's fixed components have only characters that Crossbar accepts in wildcards."""
    return all(not each or _COMPONENT.fullmatch(each) for each in wildcard.split("."))


def _permission(result: Mapping[str, Any]) -> Permission | None:
    try:
        return permission_of(Stated.model_validate(result))
    except ValidationError:
        return None


def _is_partly_allowed(permissions: Permissions, action: str, match: str, pattern: str) -> bool:
    """Return True if the action is allowed for a pattern in general, but denied for some URIs that match it."""
    in_general, _ = permissions.judge(action, match, pattern, mostly=True)
    if not in_general:
        return False
    everywhere, _ = permissions.judge(action, match, pattern)
    return not everywhere


def _difference(rules: _Rules, permissions: Permissions, result: Sequence[Permission]) -> str | None:
    """Describe one URI on which Wampha and Crossbar decide differently, or return None."""
    for uri in _examples(rules, result):
        before = rules.allowed(uri)
        now = frozenset(action for action in ACTIONS if permissions.judge(action, EXACT, uri)[0])
        if before != now:
            more = ", ".join(sorted(now - before))
            less = ", ".join(sorted(before - now))
            what = " and ".join(
                filter(None, (f"allowed here: {more}" if more else "", f"refused here: {less}" if less else ""))
            )
            return f"has wildcard permissions that work differently than in Crossbar; for example with {uri}, {what}"
    return None


def _examples(rules: _Rules, result: Sequence[Permission]) -> Iterator[str]:
    """Yield an example URI for each pattern, and for each pair of overlapping patterns."""
    patterns = [(each.match, each.uri) for each in result] + [(PREFIX, text) for text in rules.wild]
    for one, other in (*((each, each) for each in patterns), *combinations(patterns, 2)):
        if (uri := common(*one, *other)) is not None:
            yield uri.replace("#", "x")
