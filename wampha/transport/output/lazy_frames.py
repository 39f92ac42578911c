"""Frame a new subscription's retained events only when the client can take them (protocol rule 616)."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from wampha.errors import WamphaError
from wampha.messages.model import Event
from wampha.routing.ports import LazyEvents
from wampha.transport.output.frames import Frame, FrameGroup


class LazyFrames:
    """A backlog's entry for `LazyEvents`. It keeps the wire format, which a closing connection has forgotten."""

    __slots__ = ("_group", "events", "is_scheduled")

    def __init__(self, events: LazyEvents, group: FrameGroup) -> None:
        self.events: Final = events
        self.is_scheduled = False  # its next step waits for its turn
        self._group: Final = group

    def take(self, unsendable: Callable[[Event, WamphaError], None]) -> list[Frame]:
        """Return the frames of one step. Pass each event that the client cannot get to `unsendable`."""
        frames: list[Frame] = []
        for event in self.events.take(self._group.serializer.family):
            try:
                frames.append(self._group.frame(event))
            except WamphaError as problem:
                unsendable(event, problem)
        return frames
