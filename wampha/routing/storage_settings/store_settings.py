"""The settings of one configuration file that govern stored data, in the form in which nodes exchange them."""

from __future__ import annotations

import hashlib
import zlib
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from functools import cached_property
from typing import Final

import msgspec

from wampha.names.patterns import PatternIndex, beginning, overlap
from wampha.state.commands import ExtendedHistorySpec

DIGEST_BYTES: Final = 8

Pattern = tuple[str, str]  # a match policy and a URI


@dataclass(frozen=True, slots=True)
class QueueRule:
    """The topics whose events enter a job queue (`config.jobs.QueueSettings`)."""

    match: str
    uri: str
    name: str
    bytes_max: int
    call: str = ""


class EventLimit(msgspec.Struct, frozen=True, array_like=True):
    """A history's `event_bytes_max`. It applies before an event enters the log, so no command carries it."""

    match: str
    topic: str
    bytes_max: int


class DiskLimit(msgspec.Struct, frozen=True, array_like=True):
    """A history's `disk_bytes_max`. The leader enforces it with commands of its own."""

    match: str
    topic: str
    bytes_max: int


class Section(msgspec.Struct, frozen=True, array_like=True, cache_hash=True):
    """The part of a realm or template that decides what is stored."""

    name: str
    pattern: Pattern | None  # None unless it is a template
    histories: tuple[ExtendedHistorySpec, ...]
    queues: tuple[QueueRule, ...]
    event_limits: tuple[EventLimit, ...] = ()
    disk_limits: tuple[DiskLimit, ...] = ()
    exports: tuple[tuple[str, Pattern], ...] = ()  # the `stored` patterns of own uplinks, with their receipts' topics
    with_topic_limit: tuple[Pattern, ...] = ()  # the histories that state a `topic_limit` below their `limit`


class _Content(msgspec.Struct, frozen=True, array_like=True):
    sections: tuple[Section, ...]
    limits: dict[str, int]  # a higher value keeps more
    readers: bytes  # who may read the inboxes, in the format of their extension


class StoreSettings:
    """Holds the histories, queues and storage limits of a configuration file. Instances are immutable."""

    def __init__(self, sections: tuple[Section, ...], limits: Mapping[str, int], readers: bytes) -> None:
        self.sections: Final = sections
        self.limits: Final = dict(sorted(limits.items()))
        self.readers: Final = readers
        self._realms: Final = {each.name: each for each in sections if each.pattern is None}
        self._patterns: Final = sorted(each.pattern for each in sections if each.pattern is not None)
        self._templates: Final = PatternIndex[Section]()
        for section in sections:
            if section.pattern is not None:
                self._templates.add(*section.pattern, section)

    @staticmethod
    def decode(data: bytes, digest: bytes) -> StoreSettings | None:
        """Return the settings that `encoded` describes, or None if this release cannot read them."""
        try:
            content = msgspec.msgpack.decode(zlib.decompress(data), type=_Content)
        except (ValueError, zlib.error):
            return None
        settings = StoreSettings(content.sections, content.limits, content.readers)
        settings.encoded = data  # a later release may have added fields, which must be passed on
        settings.digest = digest
        return settings

    @cached_property
    def encoded(self) -> bytes:
        return zlib.compress(msgspec.msgpack.encode(_Content(self.sections, self.limits, self.readers)))

    @cached_property
    def digest(self) -> bytes:
        return digest_of(self.sections, self.limits, self.readers)

    def section_of(self, realm: str) -> Section | None:
        """Return the section that applies to a realm, by the rule of `Realms`."""
        if (section := self._realms.get(realm)) is not None:
            return section
        return self._template_of(realm)

    def counterpart(self, other: Section) -> Section | None:
        """Return the section that takes the place of another file's section."""
        if other.pattern is None:
            return self.section_of(other.name)
        match, uri = other.pattern
        return self._templates.get(match, uri) or self._template_of(uri)

    def _template_of(self, realm: str) -> Section | None:
        templates = self._templates.narrowest(realm)
        return templates[0] if templates else None

    @cached_property
    def ordered(self) -> Mapping[tuple[Section, Pattern], frozenset[bytes]]:
        """The names under which nodes declare each ordered history (protocol rule 111)."""
        names = {}
        for section in self.sections:
            patterns = [(spec.match, spec.topic) for spec in section.histories if spec.ordered]
            scopes = list(self._scopes(section)) if patterns else []
            for pattern in patterns:
                names[section, pattern] = frozenset(digest_of(scope, *pattern) for scope in scopes)
        return names

    def _scopes(self, section: Section) -> Iterator[object]:
        """Yield values that identify the realms of a section.

        A template has two. The first survives the change of an unrelated template. Nodes that declare no settings know
        only the second.
        """
        if section.pattern is None:
            yield section.name
            return
        start = beginning(*section.pattern)
        near = (each for each, other in self._beginnings if other.startswith(start) or start.startswith(other))
        rivals = [each for each in near if overlap(*section.pattern, *each)]
        yield section.name, digest_of(rivals, self._covered.get(section, [])).hex()
        yield section.name, self._layout

    @cached_property
    def _beginnings(self) -> list[tuple[Pattern, str]]:
        return [(each, beginning(*each)) for each in self._patterns]

    @cached_property
    def _covered(self) -> Mapping[Section, list[str]]:
        """The configured realms that each template's pattern matches."""
        covered: dict[Section, list[str]] = {}
        for realm in sorted(self._realms):
            for template in self._templates.match(realm):
                covered.setdefault(template, []).append(realm)
        return covered

    @cached_property
    def _layout(self) -> str:
        """A digest of everything that decides which template a realm gets."""
        covered = {realm for realms in self._covered.values() for realm in realms}
        return digest_of(self._patterns, sorted(covered)).hex()


def digest_of(*parts: object) -> bytes:
    return hashlib.blake2b(msgspec.msgpack.encode(parts), digest_size=DIGEST_BYTES).digest()
