"""A router in memory, with the retained values and the ordered history that an uplink asks for."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import Any, Final, NamedTuple

from tests.unit.extensions.uplinks.fake_sessions import SENDER, FakeSession
from wampha.messages.payload import Payload
from wampha.messages.value_digests import value_digest
from wampha.names.patterns import matcher
from wampha.names.timestamps import iso
from wampha.names.uplinks import COUNT_BACKLOG, COUNT_LOSSES, GET_VALUES, LIST_VALUES
from wampha.names.uri import HISTORY_POSITION
from wampha.state.session_updates import CLEAR
from wampha_client import WampError
from wampha_client.relay import Failure, Handle, Message, Publication, pack

NOW_MS: Final = 1_800_000_000_000
EPOCH: Final = "epoch-of-today"
SERIES: Final = EPOCH[-8:]
FIRST: Final = 1 << 52  # the position before all events


class Kept(NamedTuple):
    """A retained value."""

    value: Any
    age_ms: int = 1000
    is_copy: bool = False
    position: int = 0

    @property
    def digest(self) -> bytes:
        return value_digest(Payload.of([self.value]))


class FakeRouter(FakeSession):
    """One site, as its uplink's session sees it. `retained` has only the uplink's own records."""

    takes_json_bytes = True

    def __init__(self, *, is_hub: bool = False) -> None:
        super().__init__()
        self.values: Final[dict[str, Kept]] = {}  # by topic
        self.clears: Final[dict[str, Kept]] = {}  # topic -> the last event that has cleared it
        self.known_ms: int | None = 60_000
        self.now_ms = NOW_MS
        self.listed_max = 1000
        self.events: list[int] = []  # the positions that the history still has
        self.details: Final[dict[int, dict[str, Any]]] = {}  # an event's position -> its details, if it has some
        self.age_ms = 0  # of all events
        self.dropped: list[int] = []  # those that it has lost
        self.epoch = EPOCH  # in the answer of `HISTORY_POSITION`
        self.begins_after = FIRST  # for a new pattern
        self.reset_at = FIRST  # the events after this position are new to a caller from another epoch
        self.is_ordered = True
        self.waiting = 0  # the events of any backlog
        self.errors: Final[dict[str, str]] = {}  # procedure, or "subscribe" and a topic -> its error
        self.asked: Final[list[tuple[Any, ...]]] = []  # each call's procedure, arguments and keywords
        self.current: FakeRouter | None = self
        self._role: Final = "site" if is_hub else "wampha.uplink.ship1"

    def calls_of(self, procedure: str) -> list[tuple[Any, ...]]:
        return [each[1:] for each in self.asked if each[0] == procedure]

    def hold(self, publication: Publication) -> None:
        """Retain one of the uplink's records."""
        self.retained[publication.topic] = publication.payload

    async def ended(self) -> None:
        await asyncio.Event().wait()

    async def subscribe(self, uri: str, options: dict[str, Any], on_event: Any, *_: Any) -> Handle:
        self._note(f"subscribe {uri}")
        if options.get("get_retained"):
            for topic in filter(matcher(options["match"], uri), self.values):
                event = self._event(topic)
                details = {**event["details"], "retained": True}
                on_event(Message(topic, details, pack(*event["args"]), event["publication"]))
        return await super().subscribe(uri, options, on_event)

    def publish(self, publication: Publication, on_answer: Callable[[Failure], object]) -> None:
        (answer,) = self.publish_together([publication])
        answer.add_done_callback(lambda done: on_answer(done.result()))

    def publish_together(self, publications: Sequence[Publication]) -> list[asyncio.Future[Failure]]:
        answers = super().publish_together(publications)
        for each in publications:
            if CLEAR in each.options:
                self.retained.pop(each.topic, None)
        return answers

    async def ask(self, procedure: str, *args: Any, **keywords: Any) -> Any:
        self._note(procedure, *args, **keywords)
        if procedure == LIST_VALUES:
            return self._list(args[0], args[1]["match"], **keywords)
        if procedure == COUNT_LOSSES:
            return {"events": sum(each > args[1] for each in self.dropped), "newest": max(self.dropped, default=0)}
        if procedure == COUNT_BACKLOG:
            return {"events": self.waiting, "bytes": 100 * self.waiting}
        assert procedure == HISTORY_POSITION
        return (
            {"ordered": True, "epoch": self.epoch, "position": self._position}
            if self.is_ordered
            else {"ordered": False}
        )

    async def ask_raw(self, procedure: str, *args: Any, **keywords: Any) -> bytes:
        self._note(procedure, *args, **keywords)
        if procedure != GET_VALUES:
            return self._resume(*args[1:])
        prefix = "" if args[1]["match"] == "wildcard" else args[0]
        names = keywords["names"]
        events = [self._event(prefix + name) for name in names if prefix + name in self.values]
        return pack({"events": events, "count": len(names), "now": iso(self.now_ms)})

    def _note(self, procedure: str, *args: Any, **keywords: Any) -> None:
        self.asked.append((procedure, args, keywords))
        if procedure in self.errors:
            raise WampError(self.errors[procedure])

    def _list(self, uri: str, match: str, *, start: str = "", end: str | None = None, **more: Any) -> dict[str, Any]:
        prefix = "" if match == "wildcard" else uri
        found = {topic.removeprefix(prefix): kept for topic, kept in self.values.items() if matcher(match, uri)(topic)}
        names = [name for name in sorted(found) if name >= start and (end is None or name < end)]
        if "names" in more:
            names = [name for name in more["names"] if name in found]
        elif len(names) > self.listed_max:
            end = names[self.listed_max]
            names = names[: self.listed_max]
        values = {
            name: [found[name].digest, found[name].is_copy, found[name].age_ms, found[name].position] for name in names
        }
        digest = repr([(name, found[name].digest) for name in names]).encode()
        page = {"end": end, "digest": digest, "now_ms": self.now_ms, "known_ms": self.known_ms}
        page["oldest_ms"] = max((found[name].age_ms for name in names), default=0)
        if "clears_after" in more:
            page["clears"] = {
                name: [clear.digest, clear.is_copy, clear.age_ms, clear.position]
                for name in more["names"]
                if (clear := self.clears.get(prefix + name)) and clear.position > more["clears_after"]
            }
        return {**page, "values": None if digest == more.get("digest") else values}

    def _event(self, topic: str) -> dict[str, Any]:
        kept = self.values[topic]
        details: dict[str, Any] = {"_publication": kept.position}
        if kept.is_copy:
            details |= {"publisher_authid": SENDER["authid"], "publisher_authrole": self._role}
        event = {"topic": topic, "publication": kept.position or 1, "details": details, "args": [kept.value]}
        return {**event, "timestamp": iso(self.now_ms - kept.age_ms)}

    @property
    def _position(self) -> int:
        return max([FIRST, *self.events, *self.dropped])

    def _resume(self, after: int, epoch: str, limit: int) -> bytes:
        start = after if epoch == EPOCH else min(after, self.reset_at)
        if after == FIRST:
            start = self.begins_after
        later = [each for each in self.events if each > start]
        common = {"timestamp": iso(self.now_ms - self.age_ms), "topic": "log.a"}
        events = [{**common, "publication": each, "details": self.details.get(each, {})} for each in later[:limit]]
        position = later[limit] - 1 if later[limit:] else self._position
        missed = epoch != EPOCH or any(each > after for each in self.dropped)
        page = {"events": events, "epoch": EPOCH, "position": position, "last": position, "more": bool(later[limit:])}
        page |= {"missed": missed, "loss": f"loss{len(self.dropped)}", "invalid_epoch": epoch != EPOCH}
        return pack({**page, "now": iso(self.now_ms)})
