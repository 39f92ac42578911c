"""The life cycle that the parts of a router share."""

from __future__ import annotations

from functools import cached_property


class Part:
    """An object of which a node has one. It overrides the events that it needs."""

    def ticked(self) -> None:
        """Run retries and timeouts (protocol rule 33). See `LedgerEvents.ticked` for the interval."""

    def installed(self) -> None:
        """Catch up with the log entries that a snapshot has skipped."""

    def reset(self) -> None:
        """Drop the work in progress, because the cluster has declared this node dead. The sessions end afterwards."""

    def stop(self) -> None:
        """Stop working, because this node shuts down. The sessions end afterwards."""


class Group(Part):
    """Builds some parts, and passes each event on to every attribute that is a `Part`, in the order of assignment.

    So a part gets an event after those that it builds on. A group must not keep another group's parts.
    """

    @cached_property
    def _parts(self) -> list[Part]:
        return [each for each in vars(self).values() if isinstance(each, Part)]

    def ticked(self) -> None:
        for part in self._parts:
            part.ticked()

    def installed(self) -> None:
        for part in self._parts:
            part.installed()

    def reset(self) -> None:
        for part in self._parts:
            part.reset()

    def stop(self) -> None:
        for part in self._parts:
            part.stop()
