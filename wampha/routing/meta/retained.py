"""The meta procedures `wampha.retained.list` and `wampha.retained.clear`."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from typing import Final

from wampha.errors import NodeBehind, PayloadSizeExceeded, Unavailable
from wampha.messages.payload import Payload
from wampha.messages.values import Family, dump
from wampha.names.uri import EXACT
from wampha.routing.meta.auditing import deletion
from wampha.routing.meta.history_clear import CLEAR_SIGNATURE, deletion_options
from wampha.routing.meta.listing import match_of
from wampha.routing.order.kinds import STORE_QUERY
from wampha.routing.ports import Ports
from wampha.routing.realms.realm import Realm
from wampha.routing.rpc.meta_procedures import MetaCall
from wampha.routing.runtime.work import Task
from wampha.routing.storage.retained_clears import RetainedClears
from wampha.state.commands import Clear, EventToStore
from wampha.state.event_table import ERASURES, erasure_mark

LIST: Final = "wampha.retained.list"
CLEAR: Final = "wampha.retained.clear"


class RetainedApi:
    def __init__(self, ports: Ports, *, realm: Realm, clears: RetainedClears) -> None:
        self._realm: Final = realm
        self._ports: Final = ports
        self._clears: Final = clears

    def add_procedures(self) -> None:
        self._realm.procedures.add(LIST, self.list_topics, kind=STORE_QUERY)
        self._realm.procedures.add(CLEAR, self.clear, changes=True, audited=deletion, signature=CLEAR_SIGNATURE)

    def list_topics(self, call: MetaCall) -> None:
        """Answer with the matching topics that have a retained event. Fail the call if they exceed `meta_list_max`."""
        match, topic = self._pattern(call)
        if match == EXACT:
            archive = self._ports.ledger.tables.kept.of(self._realm.name)
            call.answer([topic] if archive is not None and archive.retained.of(topic) else [])
            return
        task = Task(self._list(call, match, topic), lambda: not call.ended, call.caller.client.failed)
        self._ports.work.run(self._realm.retention.lane(match, topic), task)
        call.insist()

    def _list(self, call: MetaCall, match: str, pattern: str) -> Iterator[None]:
        """List the topics as they are at the first step. Serializing 100,000 of them at once would take 70 ms."""
        archive = self._ports.ledger.tables.kept.of(self._realm.name)
        count_max = self._ports.limits.meta_list_max
        family = call.payload.family
        count = 0
        pieces: list[bytes] = []
        if archive:
            for part, *search in archive.retained.view(match, pattern).searches():
                found = part.topics(*search)
                count += len(found)
                if found and count <= count_max:
                    pieces.append(_items(family, sorted(found)))
                yield
        if count <= count_max:
            call.answer_with(_only_argument(family, pieces, count))
        else:
            cause = f"{count} entries; `limits.meta_list_max` allows {count_max}"
            call.refuse(PayloadSizeExceeded(f"The list is too long to return: {cause}."))

    def clear(self, call: MetaCall) -> None:
        """Delete the retained events of the matching topics. Answer once all serving nodes have applied that.

        With the option `erase`, the voters then remove the events from their files too.
        """
        rewrites = deletion_options(call).get("erase")
        clear = Clear(self._realm.name, *self._pattern(call))
        done: Callable[[], None] = partial(self._mark, call) if rewrites else call.answer
        try:
            self._realm.event_store_writer.check_room()
        except NodeBehind:  # the call is already pending, so the transport must not submit it again
            raise Unavailable("Too many events wait to be stored on this node; try again.") from None
        if clear.match == EXACT:
            self._realm.event_store_writer.store_all((clear,), done)
        else:
            self._clears.clear(clear, done)
            call.insist()

    def _mark(self, call: MetaCall) -> None:
        """Make the voters remove all that was deleted so far from their files. Answer when they all know that."""
        mark = erasure_mark(self._realm.name, self._ports.clock.wall_ms())
        self._realm.event_store_writer.store_all((EventToStore(ERASURES, mark, True, ()),), call.answer)

    def _pattern(self, call: MetaCall) -> tuple[str, str]:
        match = match_of(call)
        topic = call.text(0, "topic")
        self._realm.uris.check_pattern(match, topic)
        return match, topic


def _items(family: Family, topics: list[str]) -> bytes:
    """Serialize a list without its brackets or header."""
    data = dump(family, topics)
    return data[1:-1] if family is Family.JSON else data[len(_header(family, len(topics))) :]


def _header(family: Family, count: int) -> bytes:
    """Return the start of a list with `count` items in MessagePack or CBOR. Both write a zero as one byte."""
    return dump(family, [0] * count)[: -count or None]


def _only_argument(family: Family, pieces: list[bytes], count: int) -> Payload:
    """Return the payload whose only argument is the list of the `count` serialized items in `pieces`."""
    if family is Family.JSON:
        return Payload(family, 1, b"[[%b]]" % b",".join(pieces))
    return Payload(family, 1, b"".join((_header(family, 1), _header(family, count), *pieces)))
