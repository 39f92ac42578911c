"""Keep a session's publications in order while some of them are being stored (protocol promise P3)."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Final

import msgspec

from wampha.errors import WampError
from wampha.limits import KIB
from wampha.messages.model import Error, Options, Publish, Published
from wampha.routing.order.pipeline import Step
from wampha.routing.sessions.message_steps import weight_of
from wampha.routing.sessions.receiver_filter import ReceiverFilter
from wampha.routing.sessions.session import Session
from wampha.routing.storage.store_conditions import Kept
from wampha.state.commands import Clear, EventToStore

_WAITING_BYTES_MAX: Final = 64 * KIB  # queued bytes above which the publisher must wait, except by protocol rule 266
UNSTORED: Final = Kept(0, 0, False)  # the outcome of a publication without requests


class Publication(msgspec.Struct):
    """An authorized PUBLISH that may have to wait until it, or an earlier one of its publisher, is stored."""

    publisher: Session
    publish: Publish
    id: int
    details: Options
    receiver_filter: ReceiverFilter | None
    retained: bool  # it becomes its topic's retained event
    requests: tuple[EventToStore | Clear, ...] = ()  # for the log; the last one decides
    outcome: Kept | WampError | None = UNSTORED  # None until the requests are in effect; an error prevents delivery
    acknowledged: bool = False
    is_early: bool = False  # it entered the log before its turn (protocol rule 109)
    blocks: bool = False  # a later event in the log could overtake it, or the messages before it
    size: int = 0  # in bytes, while it is queued
    answer: Callable[[int, int], Published | Error] = Published  # gets the ids of the request and the publication
    sync_index: int = 0  # only its answer waits until the disks have this log index (protocol rule 440)
    awaits_disks: bool = False  # it stays queued until the disks have it (protocol rule 255)

    @property
    def may_time_out(self) -> bool:
        """False for MQTT, where each error means "not published" (protocol rule 257)."""
        return not self.publisher.features.publisher_retains_if_room


class PublisherQueue:
    """A queue of a session's unfinished publications. The started ones come before those that wait to start."""

    def __init__(self) -> None:
        self.started: Final[deque[Publication]] = deque()  # their requests, if any, were passed to the log's writer
        self.unstarted: Final[deque[Publication]] = deque()
        self.bytes = 0
        self.is_full = False  # it has exceeded its byte limit, and has not drained since
        self.blockers = 0  # the started publications with `blocks`
        self.is_advancing = False
        self.is_confirming = False  # other nodes have yet to confirm that the session's earlier events arrived
        self.step: Step | None = None  # makes the publisher's other messages wait
        self._owes_wait = False  # `renew_wait` was called during the confirmation
        self.watchers: tuple[Callable[[], None], ...] = ()  # they wait until the queue is empty

    def append(self, publication: Publication, started: bool) -> None:
        """Queue a publication. One without an outcome blocks all later ones."""
        (self.started if started else self.unstarted).append(publication)
        if started and publication.blocks:
            self.blockers += 1
        publish = publication.publish
        publication.size = weight_of(publish.topic, publish.options, publish.payload)
        self.bytes += publication.size
        if self.bytes > _WAITING_BYTES_MAX:
            self.is_full = True

    def is_storing(self) -> bool:
        """Return True if all publications have started, their step is open, and the log may follow them at once."""
        if self.unstarted or self.is_confirming or self.blockers:
            return False
        return self.step is not None and self.step.pipeline is not None

    def renew_wait(self) -> None:
        """Drop the expired step, so that a new one follows. Wait for a silent node only once (protocol rule 102)."""
        self._owes_wait = self.is_confirming
        if not self.is_confirming and self.step is not None and self.step.pipeline is None:
            self.step = None

    def on_confirmed(self) -> None:
        self.is_confirming = False
        if self._owes_wait:
            self.renew_wait()

    def start_next(self) -> Publication:
        """Mark the first unstarted publication as started, and return it."""
        publication = self.unstarted.popleft()
        self.started.append(publication)
        self.blockers += publication.blocks
        return publication

    def take_first(self) -> Publication:
        """Remove and return the oldest publication, which must have started."""
        first = self.started.popleft()
        self.bytes -= first.size
        self.blockers -= first.blocks
        return first

    def has_drained(self) -> bool:
        """Return True, and clear `is_full`, if the queue has shrunk to half its byte limit. It must have been full."""
        self.is_full = self.bytes > _WAITING_BYTES_MAX // 2
        return not self.is_full
