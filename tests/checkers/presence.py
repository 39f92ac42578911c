"""Check that every subscriber gets each session's on_join, testaments and on_leave exactly once (P8)."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator

from tests.checkers.excuses import Excuses
from tests.checkers.history import ENDED, OK, History, Notice, Violation

ON_JOIN, ON_LEAVE, LAST_WORDS = "wamp.session.on_join", "wamp.session.on_leave", "last.words"
PATIENCE_S = 12.0  # time for the last fault to end, its node to be declared dead, and all nodes to learn that


def check_presence(history: History, excuses: Excuses) -> Iterator[Violation]:
    """Check that each watcher gets a session's on_join, then its testaments in order, then on_leave, each once."""
    told: dict[int, dict[int, list[Notice]]] = defaultdict(lambda: defaultdict(list))  # watcher -> session -> notices
    for notice in history.notices:
        told[notice.session][notice.about].append(notice)
    left_behind = defaultdict(list)  # session -> its testaments that were acknowledged
    for operation in history.of("bequeath"):
        if operation.outcome == OK:
            left_behind[operation.session].append(operation)
    for watcher, about in told.items():
        for session, notices in about.items():
            yield from _check_order(watcher, session, notices)
            if _must_have_left(watcher, session, notices, excuses):
                last = notices[-1]
                if last.what != ON_LEAVE:
                    yield Violation(last.time, "P8", f"{last.client} was never told that {session} left")
            if notices[-1].what == ON_LEAVE and notices[0].what == ON_JOIN:
                heard = {notice.number for notice in notices if notice.what == LAST_WORDS}
                for operation in left_behind[session]:
                    if operation.number not in heard and not _was_behind(notices, excuses):
                        sentence = f"{notices[-1].client} missed testament {operation.number} of {session}"
                        yield Violation(notices[-1].time, "P8", sentence)
    yield from _check_publications(history)


def _check_order(watcher: int, session: int, notices: list[Notice]) -> Iterator[Violation]:
    """Check the order of a session's notices: on_join, the testaments in the order they were added, on_leave."""
    ranks = {ON_JOIN: 0, LAST_WORDS: 1, ON_LEAVE: 2}
    places = [(ranks[notice.what], notice.number) for notice in notices]
    for before, after, notice in zip(places, places[1:], notices[1:], strict=False):
        if before >= after:
            what = "twice" if before == after else "too late"
            yield Violation(notice.time, "P8", f"{notice.client} was told {notice.what} of {session} {what}")


def _must_have_left(watcher: int, session: int, notices: list[Notice], excuses: Excuses) -> bool:
    """Return True if the watcher stayed until the end of the test, long after the session had ended."""
    ending = excuses.endings.get(watcher)
    if ending is None or ending.cause != ENDED or session not in excuses.endings:
        return False
    if excuses.over(watcher) < ending.time:  # the watcher's node died without the client noticing
        return False
    return max(excuses.over(session), excuses.held(session)) + PATIENCE_S < ending.time


def _was_behind(notices: list[Notice], excuses: Excuses) -> bool:
    """Return True if a fault may have made the node install a snapshot and so skip the testament."""
    first, last = notices[0], notices[-1]
    return any(fault.begin <= last.time and fault.end + PATIENCE_S >= first.time for fault in excuses.faults)


def _check_publications(history: History) -> Iterator[Violation]:
    """Check that all nodes give the same meta event the same publication id."""
    ids: dict[tuple[str, int, int], int] = {}
    for notice in history.notices:
        event = (notice.what, notice.about, notice.number)
        if ids.setdefault(event, notice.publication) != notice.publication:
            yield Violation(notice.time, "P8", f"{notice.what} of {notice.about} has two publication ids")
