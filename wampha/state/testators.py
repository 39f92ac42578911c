"""Tracks the retained testaments, so that they survive the end of all nodes (protocol rule 587).

This is no replicated table, and snapshots omit it. A running node derives it from its sessions. Stored data has no
sessions, so there it holds the testaments that are left to publish (rule 589).
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

import msgspec

from wampha.state.commands import KeptEvent
from wampha.state.session_updates import SEALED, Testament


class Testator(msgspec.Struct, frozen=True, gc=False):
    """A session with retained testaments."""

    session: int
    realm: str
    testaments: tuple[Testament, ...]  # the retained ones, in the order of publication; they may be sealed


class Testators:
    """The sessions with retained testaments, and their changes that the journal has yet to write."""

    __slots__ = ("_changed", "by_session", "unstored")

    def __init__(self) -> None:
        self.by_session: Final[dict[int, Testator]] = {}  # session id -> row
        self.unstored: Final[dict[int, tuple[Testament, ...]]] = {}  # session id -> the due ones that begin its row
        self._changed: dict[int, None] | None = None  # session ids; None unless a journal takes them

    def __len__(self) -> int:
        return len(self.by_session)

    def put(self, session: int, realm: str, testaments: Iterable[Testament]) -> None:
        """Replace a session's testaments with the retained ones among `testaments`. Its unstored ones stay."""
        retained = tuple(each for each in testaments if each.unsealed().is_retained)
        self._set(session, realm, self.unstored.get(session, ()) + retained)

    def remove(self, sessions: Iterable[int]) -> None:
        """Do the work of `put` for many sessions that have no testaments any more."""
        removed = dict.fromkeys(filter(self.by_session.__contains__, sessions))
        for session in removed:
            testator = self.by_session.pop(session)
            if session in self.unstored:
                self.by_session[session] = Testator(session, testator.realm, self.unstored[session])
        if self._changed is not None:
            self._changed.update(removed)

    def keep_unstored(self, session: int, realm: str, due: Iterable[Testament]) -> None:
        """Keep those of a session's due testaments that only a later log entry retains (protocol rule 382)."""
        sealed = tuple(each for each in due if SEALED in each.options and each.unsealed().is_retained)
        if not sealed:
            return
        earlier = self.unstored.get(session, ())
        others = self._of(session)[len(earlier) :]
        self.unstored[session] = earlier + sealed
        self._set(session, realm, earlier + sealed + others)

    def on_stored(self, event: KeptEvent) -> None:
        """Forget the unstored testament that this event publishes, if there is one."""
        session = event.publisher
        earlier = self.unstored.pop(session, ())
        if not earlier:
            return
        others = self._of(session)[len(earlier) :]
        remaining = tuple(each for each in earlier if each.publication != event.publication)
        if remaining:
            self.unstored[session] = remaining
        self._set(session, self.by_session[session].realm, remaining + others)

    def _of(self, session: int) -> tuple[Testament, ...]:
        testator = self.by_session.get(session)
        return testator.testaments if testator else ()

    def _set(self, session: int, realm: str, testaments: tuple[Testament, ...]) -> None:
        if testaments == self._of(session):
            return
        if testaments:
            self.by_session[session] = Testator(session, realm, testaments)
        else:
            del self.by_session[session]
        if self._changed is not None:
            self._changed[session] = None

    def watch(self) -> None:
        """Begin to record the changes. The caller must take them after each log entry."""
        self._changed = {}

    @property
    def has_changes(self) -> bool:
        return bool(self._changed)

    def take_changed(self) -> list[int]:
        """Return and forget the ids of the sessions whose retained testaments have changed."""
        changed = list(self._changed or ())
        self.watch()
        return changed
