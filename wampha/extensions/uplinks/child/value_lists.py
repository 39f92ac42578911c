"""List and fetch one site's retained values for a comparison (protocol rule 644).

The *name* of a value is the part of its topic that is the same at both sites.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterable
from contextlib import suppress
from itertools import batched
from typing import Any, Final, NamedTuple

import msgspec

from wampha.extensions.uplinks.child.marks import publish, read_retained
from wampha.extensions.uplinks.child.pages import read_values
from wampha.extensions.uplinks.child.route import Route, normal_payload, position_of
from wampha.messages.payload import Family, Payload
from wampha.messages.value_digests import value_digest
from wampha.names.uplinks import GET_VALUES, LIST_VALUES, since_prefix
from wampha_client import WampError
from wampha_client.relay import Message, Publication, RelaySession, pack

FORMAT: Final = 1  # of the retained event that says since when a site has had its data
NAMES_MAX: Final = 200  # in one call
_EMPTY_LIST: Final = 0x80  # in CBOR; a payload's first byte is this plus its length


class Value(msgspec.Struct, frozen=True, array_like=True):
    digest: bytes
    is_copy: bool  # this uplink has published it
    age_ms: int  # by its site's clock
    position: int  # in an ordered history, or 0
    waited_ms: int = 0  # its age at its arrival from another site

    @property
    def rank(self) -> tuple[bool, int]:
        """A key by which the winner of two values comes first."""
        return self.is_copy, self.age_ms + self.waited_ms


class ValueList(msgspec.Struct, frozen=True):
    """A site's values with some names."""

    values: dict[str, Value] | None  # None if they equal those of the other site
    end: str | None = None  # the list covers the names before this one; None for all
    digest: bytes = b""
    now_ms: int = 0  # by its site's clock
    oldest_ms: int = 0  # the age of its oldest value
    known_ms: int | None = None  # the site has had its data for this long; None if that is unknown
    clears: dict[str, Value] = {}  # name -> the last event that has cleared it; see `Names.clears_after`


class Names(NamedTuple):
    """The names to compare: those that are `listed`, or else a range."""

    listed: list[str] | None = None
    start: str = ""
    end: str | None = None
    clears_after: int | None = None  # also describe the events after this position that have cleared a listed name

    def has(self, name: str) -> bool:
        """Return True if a name is in the range."""
        return name >= self.start and (self.end is None or name < self.end)


class Values:
    """One end of a route, at a router that lists its values. The coroutines raise WampError or Lost."""

    def __init__(self, route: Route, session: RelaySession, *, is_source: bool) -> None:
        self._route: Final = route
        self._session: Final = session
        self._is_source: Final = is_source
        self._uri: Final = route.uri if is_source else route.alias

    async def list_of(self, names: Names, digest: bytes | None = None) -> ValueList:
        """Describe the values. `digest` is that of the other site's list."""
        keywords: dict[str, Any] = {"names": names.listed, "start": names.start, "end": names.end, "digest": digest}
        keywords["clears_after"] = names.clears_after
        keywords["as_receiver"] = not self._is_source
        stated = {name: value for name, value in keywords.items() if value}
        answer = await self._session.ask(LIST_VALUES, self._uri, {"match": self._route.match}, **stated)
        try:
            return msgspec.convert(answer, ValueList)
        except msgspec.ValidationError as error:
            raise WampError("wamp.error.protocol_violation", f"{LIST_VALUES} has a wrong result: {error}.") from None

    async def fetch(self, names: list[str]) -> AsyncIterator[list[Message]]:
        """Yield the present values of these names, in portions."""
        options = {"match": self._route.match}
        while names:
            payload = await self._session.ask_raw(GET_VALUES, self._uri, options, names=names[:NAMES_MAX])
            events, count = read_values(payload)
            names = names[max(count, 1) :]
            yield events

    async def record_age(self, age_ms: int) -> None:
        """Record that the site has had its data for this long."""
        topic = since_prefix(self._route.prefix) + self._route.key
        await publish(self._session, Publication(topic, {"retain": True}, pack(format=FORMAT, earlier_ms=age_ms)))


class SubscribedValues(Values):
    """One end of a route, at a hub that cannot list its values, such as Crossbar.io. It serves one comparison.

    That hub's ages are unknown. So all its originals count as `age_ms` old, and it causes no deletion.
    """

    def __init__(self, route: Route, session: RelaySession, *, is_source: bool, age_ms: int) -> None:
        super().__init__(route, session, is_source=is_source)
        self._age_ms: Final = age_ms
        self._events: dict[str, Message] | None = None  # by name

    async def list_of(self, names: Names, digest: bytes | None = None) -> ValueList:
        if self._events is None:
            self._events = await self._read(names.listed)
        values = {name: self._value(event) for name, event in self._events.items() if names.has(name)}
        return ValueList(values, names.end)

    async def fetch(self, names: list[str]) -> AsyncIterator[list[Message]]:
        assert self._events is not None, "the names are from `list_of`"
        for portion in batched(names, NAMES_MAX, strict=False):
            yield [self._events[name] for name in portion]

    async def record_age(self, age_ms: int) -> None:
        """Do nothing, because this hub would not read the record."""

    async def _read(self, names: list[str] | None) -> dict[str, Message]:
        """Read the values. A hub that only receives them need not permit that, and then seems to have none."""
        if self._is_source:
            return await self._subscribe(names)
        if self._route.is_shared:
            with suppress(WampError):
                return await self._subscribe(names)
        return {}

    async def _subscribe(self, names: list[str] | None) -> dict[str, Message]:
        prefix = "" if self._route.match == "wildcard" else self._uri
        if names is not None:
            with suppress(WampError):  # an authorizer may permit only the route's own pattern
                found = await asyncio.gather(*(read_retained(self._session, "exact", prefix + each) for each in names))
                return _by_name((event for events in found for event in events), prefix)
        events = _by_name(await read_retained(self._session, self._route.match, self._uri), prefix)
        return events if names is None else {name: events[name] for name in names if name in events}

    def _value(self, event: Message) -> Value:
        data = normal_payload(event)
        digest = value_digest(Payload(Family.CBOR, data[0] - _EMPTY_LIST, data[1:]))
        is_copy = self._route.is_copy(event, is_at_source=self._is_source)
        age_ms = -1 if is_copy else self._age_ms  # of two swapped values, the one at the hub wins
        return Value(digest, is_copy, age_ms, position_of(event))


def _by_name(events: Iterable[Message], prefix: str) -> dict[str, Message]:
    return {each.uri.removeprefix(prefix): each for each in events if "retained" in each.details}
