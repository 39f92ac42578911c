"""The meta procedures `wampha.retained.list` and `wampha.retained.clear`."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from typing import Final

from wampha.errors import InvalidArgument, NodeBehind, PayloadSizeExceeded, Unavailable
from wampha.names.uri import EXACT
from wampha.routing.meta.listing import match_of
from wampha.routing.meta.procedures import MetaCall
from wampha.routing.order.kinds import STORE_QUERY
from wampha.routing.ports import Ports
from wampha.routing.pubsub.erasures import Erasures
from wampha.routing.pubsub.retained_clears import RetainedClears
from wampha.routing.realm import Realm
from wampha.routing.slices import Job, Slices
from wampha.state.commands import Clear

LIST: Final = "wampha.retained.list"
CLEAR: Final = "wampha.retained.clear"


class RetainedApi:
    def __init__(
        self, ports: Ports, *, realm: Realm, slices: Slices, clears: RetainedClears, erasures: Erasures
    ) -> None:
        self._realm: Final = realm
        self._ledger: Final = ports.ledger
        self._limits: Final = ports.limits
        self._slices: Final = slices
        self._clears: Final = clears
        self._erasures: Final = erasures

    def offer(self) -> None:
        self._realm.procedures.add(LIST, self.list_topics, kind=STORE_QUERY)
        self._realm.procedures.add(CLEAR, self.clear, changes=True)

    def list_topics(self, call: MetaCall) -> None:
        """Answer with the matching topics that have a retained event. Fail the call if they exceed `meta_list_max`."""
        match, topic = self._pattern(call)
        if match == EXACT:
            archive = self._ledger.tables.kept.of(self._realm.name)
            call.answer([topic] if archive is not None and archive.retained.of(topic) else [])
            return
        job = Job(self._list(call, match, topic), lambda: not call.ended, call.caller.client.failed)
        self._slices.run(self._realm.retention.lane(match, topic), job)
        call.insist()

    def _list(self, call: MetaCall, match: str, pattern: str) -> Iterator[None]:
        """List the topics as they are at the first step."""
        archive, count_max = self._ledger.tables.kept.of(self._realm.name), self._limits.meta_list_max
        topics: list[str] = []
        count = 0
        for part, *search in archive.retained.view(match, pattern).searches() if archive else ():
            found = part.topics(*search)
            count += len(found)
            if count <= count_max:
                topics += sorted(found)
            yield
        if count <= count_max:
            call.answer(topics)
        else:
            cause = f"{count} entries; `limits.meta_list_max` allows {count_max}"
            call.refuse(PayloadSizeExceeded(f"The list is too long to return: {cause}."))

    def clear(self, call: MetaCall) -> None:
        """Delete the retained events of the matching topics. Answer once all serving nodes have applied that.

        With the option `erase`, the voters then remove the events from their files too.
        """
        clear = Clear(self._realm.name, *self._pattern(call))
        erases = (call.optional(1, "options", dict, "an object") or {}).get("erase", False)
        if type(erases) is not bool:
            raise InvalidArgument(f"{CLEAR}: the option erase must be true or false.")
        done: Callable[[], None] = partial(self._erasures.mark, clear.realm, call.answer) if erases else call.answer
        try:
            self._realm.event_store_writer.check_room()
        except NodeBehind:  # the call is already pending, so the transport must not submit it again
            raise Unavailable("Too many events wait to be stored on this node; try again.") from None
        if clear.match == EXACT:
            self._realm.event_store_writer.keep_all((clear,), done)
        else:
            self._clears.clear(clear, done)
            call.insist()

    def _pattern(self, call: MetaCall) -> tuple[str, str]:
        match, topic = match_of(call), call.text(0, "topic")
        self._realm.uris.check_pattern(match, topic)
        return match, topic
