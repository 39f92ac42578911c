"""Simulated nodes whose histories have segments of a few events, and a client that uses them."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from io import BytesIO
from itertools import count
from typing import Any, Final
from unittest.mock import patch

from tests.simulation.disks import Disk
from tests.simulation.lost_disks.cluster import FragileCluster
from tests.simulation.nodes.world import Host
from tests.support.wampclient import CALL, ERROR, PUBLISH, PUBLISHED, RESULT, SUBSCRIBE, SUBSCRIBED, WELCOME
from wampha.config.schema import Settings
from wampha.ledger.consensus.pysyncobj_adapter import Options
from wampha.ledger.disk.kept_journals import FORMER, kept_journals
from wampha.ledger.disk.segment_directory import SEGMENTS, SegmentDirectory, path_of
from wampha.ledger.disk.segment_file import UNREADABLE, SegmentFile
from wampha.limits import MIB
from wampha.routing.storage import disk_use
from wampha.state.segments import Segment

OBSERVER: Final = "w0"
GET_EVENTS: Final = "wamp.subscription.get_events"
RESUME: Final = "wampha.history.resume"
UNAVAILABLE: Final = "wamp.error.unavailable"
ROOMY: Final = 1024 * MIB  # no run reaches this `disk_bytes_max`
_ANSWER_S: Final = 30.0  # a query waits for the disks for about 20 s


class RefusedError(AssertionError):
    """A request's ERROR. Its first argument is the URI."""


class SegmentCluster(FragileCluster):
    """Serving voters and the observer `w0`, or a standalone node. A `disk_bytes_max` may be as small as a segment."""

    def __init__(
        self,
        histories: Sequence[dict[str, Any]],
        *,
        seed: int = 1,
        voters: int = 3,
        segment_events: int = 4,
        segment_bytes: int = 200_000,
        has_short_log: bool = True,
    ) -> None:
        """With `has_short_log`, a node that was away gets a snapshot, and so must copy the files."""
        self._has_short_log: Final = has_short_log
        self.histories = [dict(each) for each in histories]
        self.segment_events: Final = segment_events
        self.observers: Final = [OBSERVER] if voters > 1 else []
        super().__init__(seed, voters)
        sizes = patch.multiple(disk_use, SEGMENT_EVENTS=segment_events, SEGMENT_BYTES=segment_bytes)
        self._systems.enter_context(sizes)
        self.names = [*self.names, OBSERVER] if self.observers else list(self.voters)
        if self.observers:
            self.serve(OBSERVER)

    def sections(self, name: str) -> dict[str, Any]:
        given = super().sections(name)
        realm = given["realms"][0]
        realm["history"] = [each | {"disk_bytes_max": ROOMY} for each in self.histories]
        realm["roles"][0]["permissions"].append({"uri": "wampha.history.*", "allow": {"call": True}})
        given["limits"]["kept_event_bytes_max"] = MIB
        return given

    def settings(self, name: str, certified: bool) -> Settings:
        """Set each `disk_bytes_max` after the validation, which demands 16 MiB."""
        settings = super().settings(name, certified)
        (realm,) = settings.realms
        limits = ({"disk_bytes_max": each.get("disk_bytes_max")} for each in self.histories)
        histories = [each.model_copy(update=limit) for each, limit in zip(realm.history, limits, strict=True)]
        realm = realm.model_copy(update={"history": type(realm.history)(histories)})
        return settings.model_copy(update={"realms": type(settings.realms)([realm])})

    def start(self, name: str, **options: Any) -> Host:
        if self._has_short_log:
            self.options = Options(log_entries_max=10)
        return super().start(name, **options)

    def begin_change(self, voters: Sequence[str]) -> None:
        super().begin_change(voters)
        self.reload_nodes(self.observers)

    def reload_nodes(self, names: Sequence[str]) -> None:
        for name in names:
            self.hosts[name].process.enter(self.hosts[name].node.reload)

    # ---- the files

    def rows(self, name: str) -> list[Segment]:
        """Return the segments that a node's tables list."""
        all_segments = self.hosts[name].node.ledger.tables.kept.all_segments()
        return [row for segments in all_segments.values() for row in segments.rows]

    def has_whole_files(self, name: str) -> bool:
        directory = SegmentDirectory(self._directories[name])
        return all(directory.is_whole(row.name) for row in self.rows(name))

    def has_exact_files(self, name: str) -> bool:
        """Return True if a voter has a whole file for each segment, and no other one."""
        names = SegmentDirectory(self._directories[name]).names()
        return names == {row.name for row in self.rows(name)} and self.has_whole_files(name)

    def files_with(self, name: str, text: str) -> list[str]:
        """Return the names of the files on a machine's disk that have this text, even in a compressed payload."""
        disk = self.disks[name]
        return [path for path in disk.files if text.encode() in _plain_content(disk, path)]

    def damage_segment(self, name: str, segment: bytes) -> None:
        """Delete a file, cut it, or flip one of its bits."""
        disk = self.disks[name]
        path = path_of(segment)
        data = disk.files[path].data
        way = self.chance.choice(("delete", "cut", "flip"))
        self.note(f"{name}: {way} {path}")
        if way == "delete" or not data:
            del disk.files[path]
            disk.synced_files.pop(path, None)
        elif way == "cut":
            del data[self.chance.randrange(len(data)) :]
            disk.files[path].synced = len(data)
        else:
            data[self.chance.choice((0, 20, len(data) - 1)) % len(data)] ^= 1

    def delete_kept_journals(self, name: str) -> None:
        """Follow the status's advice for a damaged or unused journal, which keeps all files of segments."""
        directory = self._directories[name]
        for kept in kept_journals(directory):
            if kept != FORMER:
                directory.remove(kept)


def _plain_content(disk: Disk, path: str) -> bytes:
    data = bytes(disk.files[path].data)
    if not path.startswith(f"{SEGMENTS}/"):
        return data
    try:
        events = SegmentFile(data[17:33], BytesIO(data)).events()
    except UNREADABLE:
        return data
    return b" ".join(stored.event.topic.encode() + stored.event.data for stored in events)


class Session:
    """A client whose methods run the world until their answers arrive. They raise `RefusedError`."""

    def __init__(self, cluster: SegmentCluster, node: str) -> None:
        self._subscriptions: Final[dict[tuple[str, str], int]] = {}  # match policy and topic -> id
        self._cluster: Final = cluster
        self._requests: Final = count(1)
        self._line, self._got = cluster.session(node, resumable=False)
        self._answers: Final[dict[int, list[Any]]] = {}  # by request id

    @property
    def is_open(self) -> bool:
        return bool(self._got or self._answers) and not self._line.closed

    def close(self) -> None:
        if self._line.transport is not None:
            self._line.transport.loseConnection()

    def send(self, kind: int, *rest: Any) -> int:
        request = next(self._requests)
        if not self._line.closed:
            self._line.send([kind, request, *rest])
        return request

    def answer(self, request: int) -> list[Any] | None:
        """Return a request's answer if it has arrived."""
        for message in self._got:
            if message[0] == WELCOME:
                self._answers[0] = message
            elif message[0] == ERROR:
                self._answers[message[2]] = message
            elif message[0] in (PUBLISHED, SUBSCRIBED, RESULT):
                self._answers[message[1]] = message
        self._got.clear()
        return self._answers.get(request)

    def wait(self, request: int) -> list[Any]:
        self._cluster.run(_ANSWER_S, lambda: self.answer(request) is not None or self._line.closed)
        answer = self.answer(request)
        if answer is None:
            assert self._line.closed, f"a request has had no answer for {_ANSWER_S:.0f} s"
            raise RefusedError(UNAVAILABLE, "the connection has ended")
        if answer[0] == ERROR:
            raise RefusedError(*answer[4:])
        return answer

    def start_publishing(self, topic: str, *args: Any) -> int:
        return self.send(PUBLISH, {"acknowledge": True}, topic, list(args))

    def publish(self, topic: str, values: Sequence[Any]) -> list[int]:
        """Publish an event with each value, and return their publication ids."""
        return [self.wait(request)[2] for request in [self.start_publishing(topic, value) for value in values]]

    def subscription(self, match: str, topic: str) -> int:
        if (match, topic) not in self._subscriptions:
            self._subscriptions[match, topic] = self.wait(self.send(SUBSCRIBE, {"match": match}, topic))[2]
        return self._subscriptions[match, topic]

    def call(
        self, procedure: str, *args: Any, meanwhile: Callable[[], None] = lambda: None, **kwargs: Any
    ) -> tuple[list[Any], dict[str, Any]]:
        """Return a result's args and kwargs. Run `meanwhile` after sending the call."""
        request = self.send(CALL, {}, procedure, list(args), kwargs)
        meanwhile()
        result = self.wait(request)
        return result[3] if result[3:] else [], result[4] if result[4:] else {}

    def events(self, prefix: str) -> list[dict[str, Any]]:
        """Return all stored events below a prefix, oldest first."""
        subscription = self.subscription("prefix", prefix)
        events, kwargs = self.call(GET_EVENTS, subscription)
        while kwargs.get("more"):
            page, kwargs = self.call(GET_EVENTS, subscription, after_publication=events[-1]["publication"])
            events += page
        return events

    def values(self, prefix: str) -> list[Any]:
        return [event["args"][0] for event in self.events(prefix)]
