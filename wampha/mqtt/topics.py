"""Convert MQTT's topics and filters to WAMP's URIs and patterns, and back.

A level becomes a component. White space, `.` and `%` become `%XX` per byte of UTF-8, and an empty level becomes `%`.
"""

from __future__ import annotations

import re
from typing import Final, NamedTuple
from urllib.parse import unquote

from wampha.mqtt.wire.strings import is_allowed
from wampha.names.uri import EXACT, PREFIX, WILDCARD, is_reserved

_ESCAPED: Final = re.compile(r"[\s.%]")
_ESCAPED_FOR_CROSSBAR: Final = re.compile(r"\s|%(?=[0-9A-Fa-f]{2})|^%\Z")  # other percent signs stay, as they do there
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
        return len(found) >= len(wanted) and all(
            each in (_ANY, other) for each, other in zip(wanted, found, strict=False)
        )


def component(level: str, escaped: re.Pattern[str] = _ESCAPED) -> str:
    return escaped.sub(lambda found: "".join(f"%{byte:02X}" for byte in found[0].encode()), level) or "%"


class Naming(NamedTuple):
    """The conversion of names for one listener."""

    dots_separate: bool  # a dot in a topic equals a slash

    def _levels(self, text: str) -> list[str]:
        return (text.replace(".", "/") if self.dots_separate else text).split("/")

    def _component(self, level: str) -> str:
        return component(level, _ESCAPED_FOR_CROSSBAR if self.dots_separate else _ESCAPED)

    def uri_of(self, topic: str) -> str:
        return ".".join(map(self._component, self._levels(topic)))

    def topic_of(self, uri: str) -> str | None:
        """Return the MQTT topic that has this URI, or None if there is none."""
        topic = "/".join("" if each == "%" else unquote(each) for each in uri.split("."))
        is_valid = topic and "+" not in topic and "#" not in topic and is_allowed(topic)
        return topic if is_valid and self.uri_of(topic) == uri else None

    def patterns_of(self, text: str) -> Patterns:
        """Return the subscriptions for a valid topic filter."""
        levels = self._levels(text)
        is_open = levels[-1] == "#"
        wanted = tuple(_ANY if each == "+" else self._component(each) for each in levels[: -1 if is_open else None])
        uri = ".".join(wanted)
        if not is_open:
            return Patterns(((WILDCARD if _ANY in wanted else EXACT, uri),), wanted if wanted[0] == _ANY else None)
        if wanted and _ANY not in wanted:
            return Patterns(((EXACT, uri), (PREFIX, f"{uri}.")))
        literal = wanted[: wanted.index(_ANY)] if wanted else ()  # no WAMP pattern has both `+` and `#`
        return Patterns(((PREFIX, "".join(f"{each}." for each in literal)),), wanted)
