"""Convert an ACL file to the permissions of roles.

Mosquitto adds up all matching rules, but here the narrowest permission decides. So each rule, and each overlap of
rules, becomes a permission with the rights of all rules that cover it.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from itertools import zip_longest
from typing import Any, Final, NamedTuple

from wampha.cli.configure.mosquitto.files import Files, Line
from wampha.config.section import parse_stars, with_stars
from wampha.extensions.mqtt.topics import Naming
from wampha.extensions.mqtt.wire.packets import Violation
from wampha.extensions.mqtt.wire.strings import check_filter
from wampha.limits import Limits
from wampha.names.authids import CLIENT_ID, PLACEHOLDER, PLACEHOLDERS
from wampha.names.uri import EXACT, PREFIX, WILDCARD

ROLE_PERMISSIONS_MAX: Final = 1000  # the work grows with the square of this number
_GRANTED_LEVELS: Final = 12  # no WAMP pattern has both `+` and `#`, so such a rule needs one for each length
_DENIED_LEVELS: Final = Limits().uri_components_max
_BOTH: Final = frozenset(("publish", "subscribe"))
_ACCESS: Final = {"read": ["subscribe"], "write": ["publish"], "readwrite": [*_BOTH], "deny": []}
_RULE: Final = re.compile(r"(topic|pattern) +(?:(read|write|readwrite|deny) [ \t]*|(?![^ \t]*[ \t]))(.+)")
_PLAIN_LEVEL: Final = re.compile(r"\$|\$SYS|[\w% -]*")  # `wampha check` may take others for a slip, without `match`
_ROUTER: Final = ("wamp", "wampha")
_BELOW: Final = ("+", "#")  # the end of a filter that is a WAMP prefix

_Filter = tuple[str, ...]  # components of a WAMP name, placeholders, `+`, and a final `#`


class Rule(NamedTuple):
    line: Line
    actions: frozenset[str]  # none: deny
    topic: str
    is_pattern: bool = False
    levels: _Filter = ()  # for one role


class Acl:
    """The rules of an ACL file. Without a file, all clients may do everything."""

    def __init__(self, files: Files, source: Line | None) -> None:
        self.users: Final[dict[str | None, list[Rule]]] = {}  # name -> its `topic` rules; None: anonymous clients
        self._patterns: Final[list[Rule]] = []
        self._files: Final = files
        self._is_open: Final = source is None
        if source is not None:
            self._read(files.lines(files.path(source)))

    def _read(self, lines: Iterable[Line]) -> None:
        user = None
        for line in lines:
            if found := re.fullmatch(r"user +[ \t]*(.+)", line.text):
                user = found[1]
                continue
            rule = _parse_rule(line)
            rules = self._patterns if rule.is_pattern else self.users.setdefault(user, [])
            rules.append(rule)
            if len(rules) > ROLE_PERMISSIONS_MAX:
                raise line.error(f"a user has over {ROLE_PERMISSIONS_MAX} rules; use wider ones")

    def is_special(self, name: str) -> bool:
        """Return True if the user needs its own role, because `{authid}` cannot express its rights."""
        if name in self.users:
            return True
        if self._is_open:
            return False
        levels = [level for rule in self._patterns for level in rule.topic.split("/")]
        has_name_within_level = any("%u" in level and level != "%u" for level in levels)
        return has_name_within_level or not set("/+#").isdisjoint(name)

    def permissions(self, user: str | None, *, id_is_name: bool) -> list[dict[str, Any]]:
        """Return the permissions of a user, of anonymous clients (None), or of all ordinary users ("")."""
        router_denials = [{"uri": f"{name}.*"} for name in _ROUTER]
        if self._is_open:
            return [_entry(_BELOW, _BOTH), *router_denials]
        rules = self._rules_of(user, id_is_name=id_is_name)
        pieces = _pieces_and_overlaps(rules)
        self._note_clashes(rules)
        entries = [_entry(piece, _actions(rules, piece)) for piece in pieces]
        if any(rule.levels[0] in _BELOW for rule in rules):
            entries.append({"uri": "$*"})  # in Mosquitto, wildcards skip topics with `$`
            entries.extend(router_denials)
        return entries

    def _rules_of(self, user: str | None, *, id_is_name: bool) -> list[Rule]:
        """Return the rules that apply to a user, with their `levels`."""
        candidates = list(self.users.get(user, []))
        name_has_wildcard = not set("+#").isdisjoint(user or "")
        if not name_has_wildcard:
            candidates += self._patterns
        rules = [self._for_role(rule, user, id_is_name=id_is_name) for rule in candidates]
        return [rule for rule in rules if rule is not None]

    def _for_role(self, rule: Rule, user: str | None, *, id_is_name: bool) -> Rule | None:
        """Return the rule with its `levels`, or None if it does not apply. A denial may become wider."""
        levels: list[str] = []
        for written in rule.topic.split("/"):
            components = self._convert_level(rule, written, user, id_is_name=id_is_name)
            if components is None:
                return None
            levels += components
        if levels[0] in _ROUTER:
            self._files.note(rule.line, f"grants nothing, because the router reserves {levels[0]}", is_missing=True)
        if levels[0] == "$SYS" and "subscribe" in rule.actions:
            self._files.note(rule.line, "$SYS has only the states of bridges; the statistics are metrics here")
        if levels[-1] == "#" and "+" in levels[:-2]:
            self._files.note(rule.line, f"has both + and #, so topics above {_GRANTED_LEVELS} levels may be denied")
        return rule._replace(levels=tuple(levels))

    def _convert_level(self, rule: Rule, written: str, user: str | None, *, id_is_name: bool) -> list[str] | None:
        """Return the WAMP components for one level of a rule's topic, or None if the rule does not apply."""
        level = written
        variables = []  # those in the level whose values differ among the role's clients
        if rule.is_pattern:
            if id_is_name:
                level = level.replace("%c", "%u")
            if "%c" in level:
                variables.append("%c")
            if "%u" in level and not user:
                variables.append("%u")
        if "%u" in variables and user is None:
            return None
        if level in variables:
            return [CLIENT_ID if level == "%c" else PLACEHOLDER]
        if rule.is_pattern and user:
            level = level.replace("%u", user)
        components = Naming(dots_separate=False).uri_of(level).split(".")
        if not variables and not _has_placeholder(components):
            return components
        problem = f"no permission can express {written}"
        if rule.actions:
            self._files.note(rule.line, f"{problem}, so it grants nothing", is_missing=True)
            return None
        self._files.note(rule.line, f"{problem}, so it denies all names at that level", is_missing=True)
        return ["+"] * len(components)

    def _note_clashes(self, rules: Sequence[Rule]) -> None:
        for rule in rules:
            if not _has_placeholder(rule.levels):
                continue
            for_any_name = tuple("+" if each in PLACEHOLDERS else each for each in rule.levels)
            for other in rules:
                clashes = _overlap(for_any_name, other.levels) and not _overlap(rule.levels, other.levels)
                if clashes and rule.actions != other.actions:
                    remark = f"where {other.line.place} has the same topics for some name, fewer rights may apply"
                    self._files.note(rule.line, remark)


def _parse_rule(line: Line) -> Rule:
    found = _RULE.fullmatch(line.text)
    if found is None:
        raise line.error("should be `user NAME`, or `topic` or `pattern` [read|write|readwrite|deny] TOPIC")
    kind, access, topic = found.groups()
    try:
        check_filter(topic)
    except Violation as error:
        raise line.error(f"{error}; a comment needs its own line") from None
    actions = frozenset(_ACCESS[access or "readwrite"])
    return Rule(line, actions, topic, is_pattern=kind == "pattern")


def _has_placeholder(components: Iterable[str]) -> bool:
    return any(component in PLACEHOLDERS for component in components)


def _overlap(one: _Filter, other: _Filter) -> _Filter | None:
    """Return the filter for the topics that match both, or None. A level such as `%u` equals only itself."""
    common: list[str] = []
    for at, (mine, theirs) in enumerate(zip_longest(one, other)):
        if mine == "#":
            return (*common, *other[at:])
        if theirs == "#":
            return (*common, *one[at:])
        if mine is None or theirs is None:
            return None
        if mine == "+":
            common.append(theirs)
        elif theirs in ("+", mine):
            common.append(mine)
        else:
            return None
    return tuple(common)


def _pieces_and_overlaps(rules: Sequence[Rule]) -> list[_Filter]:
    """Return the filters that need a permission: the pieces of each rule, and their overlaps."""
    pieces: dict[_Filter, None] = {}  # an ordered set
    longest_rule = max((len(rule.levels) for rule in rules), default=0)
    overlap_levels_max = max(_GRANTED_LEVELS, longest_rule + 1)
    for rule in rules:
        levels_max = _GRANTED_LEVELS if rule.actions else _DENIED_LEVELS
        for piece in _pieces(rule.levels, levels_max):
            overlaps = [_overlap(earlier, piece) for earlier in pieces]
            pieces[piece] = None
            for overlap in overlaps:
                if overlap and len(overlap) <= overlap_levels_max:
                    pieces[overlap] = None
            if len(pieces) > ROLE_PERMISSIONS_MAX:
                raise rule.line.error(f"a user needs over {ROLE_PERMISSIONS_MAX} permissions; use fewer rules")
    return list(pieces)


def _pieces(levels: _Filter, levels_max: int) -> Iterator[_Filter]:
    """Divide a filter into those that are WAMP patterns."""
    start = levels[:-1]
    if levels[-1] != "#":
        yield levels
    elif "+" in start[:-1]:  # one wildcard pattern for each length
        yield start
        for length in range(len(start) + 1, levels_max + 1):
            yield start + ("+",) * (length - len(start))
    elif start[-1:] == ("+",):
        yield levels
    else:
        if start:  # `a/#` also matches `a`
            yield start
        yield start + _BELOW


def _actions(rules: Iterable[Rule], piece: _Filter) -> frozenset[str]:
    """Return the rights on all topics of a filter.

    `topic` rules come before patterns. A rule without actions is a denial: it cancels its own group and the later one.
    """
    if piece[0] in _ROUTER:
        return frozenset()
    covering = [rule for rule in rules if _covers(rule, piece)]
    topic_rules = [rule for rule in covering if not rule.is_pattern]
    pattern_rules = [rule for rule in covering if rule.is_pattern]
    granted: frozenset[str] = frozenset()
    for group in (topic_rules, pattern_rules):
        if any(not rule.actions for rule in group):
            break
        for rule in group:
            granted |= rule.actions
    return granted


def _covers(rule: Rule, piece: _Filter) -> bool:
    """Return True if the rule matches all topics of a filter."""
    levels = list(rule.levels)
    if not rule.actions:  # a permission that spells out a name would override this denial
        for at, level in enumerate(rule.levels):
            faces_wildcard = at < len(piece) and piece[at] in _BELOW
            if level in PLACEHOLDERS and not faces_wildcard:
                levels[at] = "+"
    if piece[0].startswith("$") and levels[0] in _BELOW:
        return False
    return _overlap(tuple(levels), piece) == piece


def _entry(piece: _Filter, actions: frozenset[str]) -> dict[str, Any]:
    """Return the permission for a filter, as a configuration file has it."""
    if piece[-1] == "#":
        match = PREFIX
        piece = piece[:-1]
    elif "+" in piece:
        match = WILDCARD
    else:
        match = EXACT
    uri = ".".join("" if level == "+" else level for level in piece)
    starred = with_stars(match, uri)
    entry: dict[str, Any] = {"uri": starred}
    is_plain = all(level in PLACEHOLDERS or _PLAIN_LEVEL.fullmatch(level) for level in uri.split("."))
    if not is_plain or parse_stars(starred) != (match, uri):
        entry = {"match": match, "uri": uri}
    if actions:
        entry["allow"] = dict.fromkeys(sorted(actions), True)
    return entry
