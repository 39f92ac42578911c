"""Convert MQTT's topics and filters to WAMP's URIs and patterns, and back.

A level becomes a component. White space, `.` and `%` become `%XX` per byte of UTF-8, and an empty level becomes `%`.
No conversion runs Python code for each level or character, because one packet can hold millions.
"""

from __future__ import annotations

import re
from typing import Final, NamedTuple
from urllib.parse import unquote

from wampha.mqtt.wire.strings import is_allowed
from wampha.names.authids import uri_component
from wampha.names.uri import EXACT, PREFIX, WILDCARD, is_reserved

_SPACE: Final = re.compile(r"\s")
_AMBIGUOUS: Final = re.compile(r"%(?:(?=[0-9A-Fa-f]{2})|(?<![^.]%)(?![^.]))")  # like an escape, or an empty level
_ANY: Final = ""  # a `+` among a filter's components, as in WAMP's wildcards


class Patterns(NamedTuple):
    """The WAMP subscriptions for a topic filter. No URI matches two of them."""

    parts: tuple[tuple[str, str], ...]  # (match, pattern); the filter works if the last one is granted
    components: tuple[str, ...] | None = None  # set if the parts match too much: a URI must also start with these

    def accepts(self, uri: str) -> bool:
        """Return True if the filter matches a URI that one of its parts has matched."""
        wanted = self.components
        if wanted is None:
            return True
        if (not wanted or wanted[0] == _ANY) and (uri[0] == "$" or is_reserved(uri)):  # 4.7.2
            return False
        found = uri.split(".", len(wanted))
        if len(found) < len(wanted):
            return False
        for each, other in zip(wanted, found, strict=False):  # noqa: SIM110 - `all` takes twice as long
            if each and each != other:
                return False
        return True


def _without_spaces(text: str) -> str:
    while found := _SPACE.search(text):
        text = text.replace(found[0], uri_component(found[0]))
    return text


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

    def patterns_of(self, text: str) -> Patterns:
        """Return the subscriptions for a valid topic filter."""
        if text == "#":
            return Patterns(((PREFIX, ""),), ())
        written = self.uri_of(text.removesuffix("/#"))
        literal, plus, _ = written.partition("+")
        uri = written.replace("+", _ANY)
        if not text.endswith("#"):
            return Patterns(((WILDCARD if plus else EXACT, uri),), None if literal else (_ANY,))
        if not plus:
            return Patterns(((EXACT, uri), (PREFIX, f"{uri}.")))
        return Patterns(((PREFIX, literal),), tuple(uri.split(".")))  # no WAMP pattern has both `+` and `#`
