"""Convert MQTT's topics and filters to WAMP's URIs and patterns, and back.

A level becomes a component. White space, `.` and `%` become `%XX` per byte of UTF-8, and an empty level becomes `%`.
No conversion runs Python code for each level or character, because one packet can hold millions.
"""

from __future__ import annotations

import re
from itertools import compress
from typing import Final, NamedTuple
from urllib.parse import unquote

from wampha.extensions.mqtt.wire.strings import is_allowed
from wampha.names.authids import uri_component
from wampha.names.uri import EXACT, PREFIX, WILDCARD, UriRules, is_reserved

SHARE: Final = "$share/"
_SPACE: Final = re.compile(r"\s")
_AMBIGUOUS: Final = re.compile(r"%(?:(?=[0-9A-Fa-f]{2})|(?<![^.]%)(?![^.]))")  # like an escape, or an empty level
_ANY: Final = ""  # a `+` among a filter's components, as in WAMP's wildcards


class Patterns(NamedTuple):
    """The WAMP subscriptions for a topic filter. No URI matches two of them."""

    parts: tuple[tuple[str, str], ...]  # (match, pattern); the filter works if the first one is granted
    # Set if the parts match too much. A string for each level would take many times the size of the filter.
    is_literal: bytes | None = None  # for each level before `#`: 0 for a `+`, or else 1
    literals: str = ""  # the components of the other levels, with dots

    def accepts(self, uri: str) -> bool:
        """Return True if the filter matches a URI that one of its parts has matched."""
        is_literal = self.is_literal
        if is_literal is None:
            return True
        if not (is_literal and is_literal[0]) and (uri[0] == "$" or is_reserved(uri)):  # 4.7.2
            return False
        found = uri.split(".", len(is_literal))
        return len(found) >= len(is_literal) and ".".join(compress(found, is_literal)) == self.literals


def _without_spaces(text: str) -> str:
    while found := _SPACE.search(text):
        text = text.replace(found[0], uri_component(found[0]))
    return text


def split_group(text: str) -> tuple[str, str]:
    """Return the group and the topic filter of a shared subscription (4.8.2). Any other filter has the group ""."""
    group, _, rest = text.removeprefix(SHARE).partition("/") if text.startswith(SHARE) else ("", "", text)
    return group, rest


def name_in_uris(authid: str) -> str:
    """Spell a user's name as the component of a level that equals it. If none can, spell it as for WAMP clients.

    Both spellings turn back into the name when `%XX` is decoded, so no two users share one.
    """
    if "/" in authid or "+" in authid or "#" in authid:
        return uri_component(authid)
    return Naming(dots_separate=False).uri_of(authid)


class Naming(NamedTuple):
    """The conversion of names for one listener."""

    dots_separate: bool  # a dot in a topic equals a slash, and most percent signs stay, as in Crossbar

    def uri_of(self, topic: str) -> str:
        if self.dots_separate:
            uri = _AMBIGUOUS.sub("%25", topic.replace("/", "."))
        else:
            uri = topic.replace("%", "%25").replace(".", "%2E").replace("/", ".")
        return f".{_without_spaces(uri)}.".replace("..", ".%.").replace("..", ".%.")[1:-1]

    def topic_of(self, uri: str) -> str | None:
        """Return the MQTT topic that has this URI, or None if there is none."""
        topic = unquote(f".{uri}.".replace(".%.", "..").replace(".%.", "..")[1:-1].replace(".", "/"))
        is_valid = topic and "+" not in topic and "#" not in topic and is_allowed(topic)
        return topic if is_valid and self.uri_of(topic) == uri else None

    def patterns_of(self, text: str, uris: UriRules | None = None) -> Patterns:
        """Return the subscriptions for a valid topic filter. Raise InvalidUri if it exceeds the limits of `uris`."""
        if text == "#":
            return Patterns(((PREFIX, ""),), b"")
        written = self.uri_of(text.removesuffix("/#"))
        literal, plus, _ = written.partition("+")
        uri = written.replace("+", _ANY)
        if uris is not None:  # the router may see only the beginning
            uris.check_pattern(WILDCARD, uri, loose=True)
        if not text.endswith("#"):
            return Patterns(((WILDCARD if plus else EXACT, uri),), None if literal else b"\0")
        if not plus:
            return Patterns(((PREFIX, f"{uri}."), (EXACT, uri)))
        components = uri.split(".")  # no WAMP pattern has both `+` and `#`
        return Patterns(((PREFIX, literal),), bytes(map(bool, components)), ".".join(filter(None, components)))
