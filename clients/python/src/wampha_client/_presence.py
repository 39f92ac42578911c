"""The list of a topic's users."""

from __future__ import annotations

from wampha_client._attachment import Attachment
from wampha_client._link import Link, RawEvent
from wampha_client._scope import Outcome
from wampha_client._values import PresenceChange


class Roster(Attachment):
    """The users who subscribe to a topic. During a failover, the old list stays until the new one is complete."""

    users: tuple[str, ...] = ()
    _has_list = False

    def renew(self) -> None:
        super().renew()
        self.users = ()
        self._has_list = False

    def unsubscribe(self) -> None:
        self._remove()

    async def _set_up(self, link: Link) -> None:
        names: set[str] | None = None
        complete: Outcome[None] = self.guard(Outcome())

        def on_event(event: RawEvent) -> None:
            nonlocal names
            change = event["args"][0]
            if change["reset"]:
                names = set()
            if names is None:  # a change for another watcher of this client
                return
            names.update(change["joined"])
            names.difference_update(change["left"])
            if not change["more"]:
                self._show(names)
                complete.settle()

        def on_revoked() -> None:
            self._revoked()
            complete.settle()

        subscribed, self._undo = link.subscribe(f"wampha.presence.{self.uri}", {"match": "exact"}, on_event, on_revoked)
        subscribed.when_failed(lambda error: complete.settle(error=error))
        guarded = link.guard(complete)
        guarded.when_done(complete.settle)
        await guarded

    def _show(self, names: set[str]) -> None:
        joined = tuple(sorted(names.difference(self.users)))
        left = tuple(name for name in self.users if name not in names)
        if not self.error and (joined or left or not self._has_list):
            self._has_list = True
            self.users = tuple(sorted([*(name for name in self.users if name in names), *joined]))
            self._host.notify(self._handler, self.users, PresenceChange(joined, left))
