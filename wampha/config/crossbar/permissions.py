"""The permissions of a role, so that they give the answers that Crossbar gives.

Crossbar takes the permission whose text is the longest that the URI begins with, and what it then does not match is
refused: `com.a` hides `*` from `com.ab`. Of two with the same text the last one counts. Permissions with a star between
two dots go before those that are not exact; of several, only the one with the longest text before the star is looked
at. Who may call everything may also call the procedures of the meta API that change something.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import combinations
from typing import Any, Final, NamedTuple

from pydantic import ValidationError

from wampha.config.schema import Permission as Stated
from wampha.config.section import parse_stars, with_stars
from wampha.names.patterns import common, matcher
from wampha.names.uri import EXACT, PREFIX, WILDCARD
from wampha.routing.access.permissions import ACTIONS, Permission, Permissions

_META: Final = "wamp."
_COMPONENT: Final = re.compile(r"[a-z0-9][a-z0-9_\-]*")  # others make a wildcard ineffective there
_NOTHING: Final[Mapping[str, Any]] = {}


class _Given(NamedTuple):
    """A permission of the old file."""

    match: str
    uri: str  # without stars
    stated: Mapping[str, Any]  # in our words

    @property
    def allow(self) -> Mapping[str, bool]:
        allow: Mapping[str, bool] = self.stated.get("allow", _NOTHING)
        return allow


class Converted(NamedTuple):
    """What becomes of the permissions of a role."""

    permissions: list[dict[str, Any]]
    filtered: bool  # it may subscribe to patterns of which it may not have all
    differences: list[str]  # sentences about what is judged otherwise here, without their subject: the role


def alike(stated: Iterable[Mapping[str, Any]]) -> Converted:
    """From permissions in our words, each with `uri`, `allow`, and perhaps `match` and `disclose`."""
    rules = _Rules(stated)
    made = [*rules.plain_ones(), *rules.wild_ones()]
    if (meta := rules.about_meta()) is not None:
        made.append(meta)
    valid = [permission for each in made if (permission := _permission(each)) is not None]  # others are left out later
    permissions = Permissions(valid)
    differences = [sentence] if rules.wild and (sentence := _difference(rules, permissions, valid)) else []
    patterns = [(each.match, each.uri) for each in valid if each.match != EXACT]
    filtered = any(_is_partly(permissions, "subscribe", *pattern) for pattern in patterns)
    partly = next((pattern for pattern in patterns if _is_partly(permissions, "register", *pattern)), None)
    if partly is not None:
        refusing = next(each for each in permissions.judge("register", *partly)[1] if "register" not in each.allow)
        name = with_stars(refusing.match, refusing.uri)
        differences.append(f'cannot register a pattern that matches "{name}" too, since it may not register that')
    return Converted(made, filtered, differences)


class _Rules:
    """The permissions of a role, found as Crossbar finds them."""

    def __init__(self, stated: Iterable[Mapping[str, Any]]) -> None:
        self.plain: Final[dict[str, _Given]] = {}  # by their text, whatever the policy
        self.wild: Final[dict[str, _Given]] = {}  # those with a star between two dots, by the text before it
        for each in stated:
            match, uri = (each["match"], each["uri"]) if "match" in each else parse_stars(each["uri"])
            given = _Given(match, uri, each)
            if ".." in uri:
                self.wild[uri.partition("..")[0]] = given
            else:
                self.plain[uri] = given

    def plain_ones(self) -> Iterator[dict[str, Any]]:
        """In our words, with what they hide."""
        for uri, given in self.plain.items():
            if uri.startswith(".") or (not uri and given.match != PREFIX):
                continue  # no URI is like this
            if given.match == PREFIX:
                yield dict(given.stated)
            else:
                if not uri.endswith("."):
                    yield {**given.stated, "uri": uri, **({} if "*" not in uri else {"match": EXACT})}
                if "*" not in uri and any(self._behind(uri[:-1]).values()):
                    yield {**_prefix(uri, given.stated), "allow": {}}

    def wild_ones(self) -> Iterator[dict[str, Any]]:
        """Those with a star between two dots, in our words, if they have any effect."""
        for given in self.wild.values():
            if _is_possible(given.uri):
                said = given.match == WILDCARD and "match" not in given.stated
                yield {**given.stated, **({} if said else {"uri": given.uri, "match": WILDCARD})}

    def _behind(self, text: str) -> Mapping[str, bool]:
        """What is allowed with a longer URI that begins like this, and with no longer text of a permission."""
        given = self._longest(text)
        return given.allow if given is not None and given.match == PREFIX else _NOTHING

    def _longest(self, uri: str) -> _Given | None:
        return next((self.plain[uri[:end]] for end in range(len(uri), -1, -1) if uri[:end] in self.plain), None)

    def about_meta(self) -> dict[str, Any] | None:
        """The permission for the meta API that here has to be meant for it; None if there is one, or none is due."""
        given = self._longest(_META)
        if given is None or given.uri == _META or not self._behind(_META).get("call"):
            return None
        return {**given.stated, **_prefix(_META, given.stated)}

    def allowed(self, uri: str) -> frozenset[str]:
        """What the role may do with a URI."""
        given = self._longest(uri)
        if given is not None and given.match != PREFIX and given.uri != uri:
            given = None
        if given is None or given.match != EXACT:
            begun = max((text for text in self.wild if uri.startswith(text)), key=len, default=None)
            if begun is not None and _is_possible(pattern := self.wild[begun].uri) and matcher(WILDCARD, pattern)(uri):
                given = self.wild[begun]
        return frozenset(action for action in ACTIONS if given is not None and given.allow.get(action))


def _prefix(text: str, like: Mapping[str, Any]) -> dict[str, Any]:
    """All that begins with the text, said as another permission says it."""
    return {"uri": text, "match": PREFIX} if "match" in like else {"uri": f"{text}*"}


def _is_possible(wildcard: str) -> bool:
    """Whether a permission with a star between two dots is ever found."""
    return all(not each or _COMPONENT.fullmatch(each) for each in wildcard.split("."))


def _permission(made: Mapping[str, Any]) -> Permission | None:
    try:
        return Permission.of(Stated.model_validate(made))
    except ValidationError:
        return None


def _is_partly(permissions: Permissions, action: str, match: str, pattern: str) -> bool:
    """Whether the role may do it with most of what matches, and not with all."""
    return (
        permissions.judge(action, match, pattern, mostly=True)[0] and not permissions.judge(action, match, pattern)[0]
    )


def _difference(rules: _Rules, permissions: Permissions, made: Sequence[Permission]) -> str | None:
    """An example of what is judged otherwise here, if there is one."""
    for uri in _examples(rules, made):
        before = rules.allowed(uri)
        now = frozenset(action for action in ACTIONS if permissions.judge(action, EXACT, uri)[0])
        if before != now:
            more, less = ", ".join(sorted(now - before)), ", ".join(sorted(before - now))
            what = " and ".join(
                filter(None, (f"allowed here: {more}" if more else "", f"refused here: {less}" if less else ""))
            )
            return f"is judged otherwise by permissions with a star in the middle; for example with {uri}, {what}"
    return None


def _examples(rules: _Rules, made: Sequence[Permission]) -> Iterator[str]:
    """A URI for each two permissions that match one."""
    patterns = [(each.match, each.uri) for each in made] + [(PREFIX, text) for text in rules.wild]
    for one, other in (*((each, each) for each in patterns), *combinations(patterns, 2)):
        if (uri := common(*one, *other)) is not None:
            yield uri.replace("#", "x")
