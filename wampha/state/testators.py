"""Tracks the retained testaments, so that they survive the end of all nodes (protocol rule 587).

This is no replicated table, and snapshots omit it. A running node derives it from its sessions. Stored data has no
sessions, so there it holds the testaments that are left to publish (rule 589).
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

import msgspec

from wampha.state.session_updates import Testament


class Testator(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A session with retained testaments."""

    session: int
    realm: str
    testaments: tuple[Testament, ...]  # the retained ones, in the order of publication; they may be sealed


class Testators:
    """The sessions with retained testaments, and their changes that the journal has yet to write."""

    __slots__ = ("_changed", "by_session")

    def __init__(self) -> None:
        self.by_session: Final[dict[int, Testator]] = {}  # session id -> row
        self._changed: dict[int, None] | None = None  # session ids; None unless a journal takes them

    def __len__(self) -> int:
        return len(self.by_session)

    def put(self, session: int, realm: str, testaments: Iterable[Testament]) -> None:
        """Replace a session's testaments with the retained ones among `testaments`."""
        retained = tuple(each for each in testaments if each.unsealed().is_retained)
        former = self.by_session.get(session)
        if retained == (former.testaments if former else ()):
            return
        if retained:
            self.by_session[session] = Testator(session, realm, retained)
        else:
            del self.by_session[session]
        if self._changed is not None:
            self._changed[session] = None

    def remove(self, sessions: Iterable[int]) -> None:
        removed = dict.fromkeys(filter(self.by_session.__contains__, sessions))
        for session in removed:
            del self.by_session[session]
        if self._changed is not None:
            self._changed.update(removed)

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
