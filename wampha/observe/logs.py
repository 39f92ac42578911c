"""The log: which lines are shown, how they look, and the audit log of logins, refusals and ends of sessions.

Lines are written by `twisted.logger`; `twistd` decides where they go.

    2026-11-25T09:30:00.123Z [wampha.node#info] a serves                            for people
    {"time": "2026-11-25T09:30:00.123Z", "level": "info", "namespace": ...}         for machines, one object a line

In JSON each value that the line was made of has a key of its own: `realm`, `session`, `authid`, ... Lines that repeat
are shown so many times, and then counted. So are lines that cannot be written, since the disk is full.
"""

from __future__ import annotations

import json
import os
import time
from collections.abc import Callable, Mapping
from datetime import UTC, datetime
from functools import partial
from operator import itemgetter
from typing import IO, Any, Final, cast

import twisted.logger
from twisted.logger import (
    FileLogObserver,
    ILogObserver,
    LogEvent,
    Logger,
    LogLevel,
    LogPublisher,
    eventAsText,
    formatEvent,
)
from zope.interface import implementer

from wampha.observe.log_pipe import log_file
from wampha.routing.ports import Cancellable, Clock

LINES_MAX: Final = 100  # of a kind
PERIOD_S: Final = 10.0  # in so much time
_KINDS_MAX: Final = 200


class _Period:
    """One kind of line, since a line of it came after a pause."""

    __slots__ = ("began", "last", "lines")

    def __init__(self, began: float) -> None:
        self.began: Final = began
        self.lines = 0
        self.last: LogEvent = {}


class LogLimiter:
    """What was told of each kind of line in its present period."""

    def __init__(self) -> None:
        self._periods: Final[dict[Any, _Period]] = {}  # the one that began first is first

    def told(self, event: LogEvent) -> list[LogEvent]:
        """What is to be told now: how many were left out in periods that are over, then the event, if it is told.

        Time is that of the events.
        """
        now = event.get("log_time", 0.0)
        told = self._close(now)
        kind = (event.get("log_namespace"), event.get("log_level"), event.get("log_format"))
        period = self._periods.get(kind)
        if period is None:
            period = self._periods[kind] = _Period(now)
        period.lines += 1
        if period.lines <= LINES_MAX:
            return [*told, event]
        period.last = event
        return told

    def _close(self, now: float) -> list[LogEvent]:
        told = []
        while self._periods:
            kind, period = next(iter(self._periods.items()))
            over = not 0 <= now - period.began < PERIOD_S  # a clock that was set back ends it too
            if not over and len(self._periods) < _KINDS_MAX:
                break
            del self._periods[kind]
            if period.lines > LINES_MAX:
                told.append(_summary(period, now))
        return told


def _summary(period: _Period, now: float) -> LogEvent:
    last = period.last
    return {
        "log_time": now,
        "log_level": last.get("log_level"),
        "log_namespace": last.get("log_namespace"),
        "log_format": "{suppressed} more lines like this were left out: {like}",
        "suppressed": period.lines - LINES_MAX,
        "like": formatEvent(last),
    }


# ---- the log


TEXT: Final = "text"
JSON: Final = "json"
AUTO: Final = "auto"  # TEXT on a terminal, else JSON
TWISTED: Final = "twisted"  # what text shows for each place in Twisted
_LEGACY: Final = "log_legacy"  # what Twisted says of lines of its older log, for want of a place
AUDIT: Final = "wampha.audit"  # its events have a bound of their own, and `audit_` before the names of their values
_ASKED: Final = "asked"  # a value of events that somebody has asked for: they are no repeats
_VALUE_CHARACTERS_MAX: Final = 1000
_FIXED: Final = ("time", "level", "namespace", "message", "node", "severity")
# Google Cloud knows no `level`, and takes a line for unimportant unless it says this.
_SEVERITIES: Final = {LogLevel.warn: "WARNING", LogLevel.error: "ERROR", LogLevel.critical: "CRITICAL"}
_PRIORITIES: Final = {  # syslog(3)
    LogLevel.debug: 7,
    LogLevel.info: 6,
    LogLevel.warn: 4,
    LogLevel.error: 3,
    LogLevel.critical: 2,
}
# What Twisted's older log adds, and the text that is the message already.
_UNTOLD: Final = (_ASKED, "isError", "message", "time", "format", "system", "fields")
_SIMPLE: Final = (str, int, float, bool, type(None))

Format = Callable[[LogEvent], str]


class Logs:
    """How one process logs."""

    def __init__(self, level: str, form: str = AUTO, node: str = "") -> None:
        """`level`: debug, info, warn, error or critical; raises `twisted.logger.InvalidLogLevelError` for another one.

        `form`: TEXT, JSON or AUTO.
        """
        self._configured = self._chosen = self._least = LogLevel.levelWithName(level)
        self._form: Final = form
        self._node: Final = node
        self._log_limiter: Final = LogLimiter()
        self._lines: _Lines | None = None  # once twistd has asked for its observer

    @property
    def lost(self) -> int:
        """How many lines could not be written since the last one that was."""
        return 0 if self._lines is None else self._lines.lost

    # ---- which lines

    @property
    def level(self) -> str:
        """The least important lines that are shown."""
        name: str = self._least.name
        return name

    def configure(self, level: str) -> None:
        """The configuration has another level now."""
        self.set(level)
        self._configured = self._chosen

    def set(self, level: str) -> None:
        """Show lines of this level and above from now on; raises as the constructor does, and changes nothing then."""
        self._chosen = self._least = LogLevel.levelWithName(level)

    def toggle_debug(self) -> None:
        """Show everything, or, if it does so already, what it had been told to show."""
        self._least = LogLevel.debug if self._least is not LogLevel.debug else self._chosen

    @property
    def by_hand(self) -> str:
        """What `set` and `toggle_debug` have made of the configuration, for `take_by_hand`; empty if nothing."""
        levels = (self._chosen, self._least)
        return "" if set(levels) == {self._configured} else " ".join(level.name for level in levels)

    def take_by_hand(self, levels: str) -> None:
        """Show what another process of this node does by its `by_hand`."""
        names = levels.split() or [self._configured.name] * 2
        self._chosen, self._least = map(LogLevel.levelWithName, names)

    # ---- where they go

    def take_over(self) -> None:
        """Let `twistd` write our lines: it makes its observer by this name of Twisted's when it has got its service.

        With --syslog and --logger it does not; `filter_observers` still sees to the level then.
        """
        cast(Any, twisted.logger).textFileLogObserver = self.observer

    def observer(self, out: IO[Any], *_: Any, **__: Any) -> FileLogObserver:
        """What writes lines to a file; it takes the arguments of `twisted.logger.textFileLogObserver`."""
        is_terminal = bool(getattr(out, "isatty", bool)())
        as_text = self._form == TEXT or (self._form == AUTO and is_terminal)
        form = _as_text if as_text else self._as_json
        if _is_journal(out):
            form = partial(_with_priority, form)
        self._lines = _Lines(log_file(out), lambda event: "".join(map(form, self._told(event))))
        return self._lines

    def write(self, lines: str) -> bool:
        """Add lines as they are, where `twistd` lets us write; whether it does."""
        if self._lines is None:
            return False
        self._lines.add(lines)
        return True

    def filter_observers(self, publisher: LogPublisher) -> None:
        """Let only what is shown reach the observers that `publisher` has now and that are not ours; once."""
        # The observers that twistd has begun with can only be found here; a test holds this name in place.
        for observer in tuple(publisher._observers):
            if not isinstance(observer, _Lines):
                publisher.removeObserver(observer)
                publisher.addObserver(cast(ILogObserver, _Shown(self._shows, observer)))

    def _shows(self, event: LogEvent) -> bool:
        return bool(event.get("log_level", LogLevel.info) >= self._least)

    def _told(self, event: LogEvent) -> list[LogEvent]:
        """The event, if it is shown and no repeat too many, behind what is now to be said of earlier repeats."""
        if not self._shows(event):
            return []
        if event.get("log_namespace") == AUDIT or event.get(_ASKED):
            return [event]
        return self._log_limiter.told(event)

    # ---- how they look

    def _as_json(self, event: LogEvent) -> str:
        line = {
            "time": _time(event),
            "level": event.get("log_level", LogLevel.info).name,
            "namespace": _namespace(event),
            "message": formatEvent(event),
            "node": self._node,
        }
        if severity := _SEVERITIES.get(event.get("log_level")):
            line["severity"] = severity
        for key, value in event.items():
            if not key.startswith("log_") and key not in _UNTOLD:
                name = key.removeprefix("audit_")
                line[f"{name}_" if name in _FIXED else name] = _plain(value)
        if event.get("log_failure") is not None:
            line["traceback"] = eventAsText(event, includeTimestamp=False, includeSystem=False)
        return json.dumps(line) + "\n"


class _Lines(FileLogObserver):
    """An observer of ours, which says how many lines it could not write as soon as it can."""

    def __init__(self, out: Any, form: Callable[[LogEvent], str]) -> None:
        super().__init__(out, itemgetter("text"))
        self._form: Final = form
        self.lost = 0
        self._why = ""  # could the last one not be written

    def __call__(self, event: LogEvent) -> None:
        self.add(self._form(event))

    def add(self, text: str) -> None:
        """Write finished lines."""
        if not text:
            return
        count = text.count("\n")
        if self.lost:  # what was written last may have ended within a line
            text = f"\n{self._form(_gap(self.lost, self._why))}{text}"
        try:
            super().__call__({"text": text})
        except OSError as error:
            self.lost += count
            self._why = error.strerror or str(error)
        else:
            self.lost = 0


def _gap(lost: int, why: str) -> LogEvent:
    return {
        "log_time": time.time(),
        "log_level": LogLevel.warn,
        "log_namespace": "wampha.observe",
        "log_format": "{lost} lines could not be written here: {why}",
        "lost": lost,
        "why": why,
        _ASKED: True,  # each line that fails asks for it
    }


@implementer(ILogObserver)
class _Shown:
    """Another one's, that gets only what is shown."""

    def __init__(self, shows: Callable[[LogEvent], bool], observer: Any) -> None:
        self._shows: Final = shows
        self._observer: Final = observer

    def __call__(self, event: LogEvent) -> None:
        if self._shows(event):
            self._observer(event)


def _as_text(event: LogEvent) -> str:
    level = event.get("log_level", LogLevel.info).name
    text = eventAsText(event, includeTimestamp=False, includeSystem=False).replace("\n", "\n\t")
    place = _namespace(event)
    return f"{_time(event)} [{TWISTED if place.startswith(f'{TWISTED}.') else place}#{level}] {text}\n"


def _is_journal(out: IO[Any]) -> bool:
    """Whether what is written there goes to systemd's journal: it says so by device and inode (systemd.exec(5))."""
    told = os.environ.get("JOURNAL_STREAM")
    if not told:
        return False
    try:
        status = os.fstat(out.fileno())
    except (OSError, ValueError):  # closed, or no file
        return False
    return told == f"{status.st_dev}:{status.st_ino}"


def _with_priority(form: Format, event: LogEvent) -> str:
    """Each line behind its priority, which the journal takes off (sd-daemon(3)): `journalctl -p err` goes by it."""
    priority = _PRIORITIES.get(event.get("log_level"), _PRIORITIES[LogLevel.info])
    return "".join(f"<{priority}>{line}\n" for line in form(event)[:-1].split("\n"))


def _namespace(event: LogEvent) -> str:
    """Where the line comes from; of Twisted's older lines nobody knows more than that."""
    place: str = event.get("log_namespace", "-")
    return TWISTED if place == _LEGACY else place


def _time(event: LogEvent) -> str:
    """RFC 3339, UTC, milliseconds."""
    moment = datetime.fromtimestamp(event.get("log_time", 0.0), UTC)
    return moment.isoformat(timespec="milliseconds").replace("+00:00", "Z")


def _plain(value: Any) -> Any:
    """A value as JSON has it; of anything else its text."""
    if isinstance(value, _SIMPLE) and not isinstance(value, str):
        return value
    text = str(value)
    return text if len(text) <= _VALUE_CHARACTERS_MAX else text[:_VALUE_CHARACTERS_MAX] + "..."


# ---- the audit log: one structured line for each event, repeats cut short

_log: Final = Logger(namespace="wampha.audit")  # not of the class, which would give it its own name

AUDIT_LINES_MAX: Final = 20  # of one kind in AUDIT_PERIOD_S; what is more is told in one line
AUDIT_PERIOD_S: Final = 1.0
SHOWN_MAX: Final = 1000  # characters of a value; strangers may write many


class Audit:
    """The audit log: namespace `wampha.audit`, with the event's fields beside the text."""

    def __init__(self, clock: Clock) -> None:
        self._clock: Final = clock
        self._began: Final[dict[str, float]] = {}  # kind -> when its present period began
        self._count: Final[dict[str, int]] = {}  # kind -> events in that period
        self._timers: Final[dict[str, Cancellable]] = {}  # kind -> when it is told how many were too many

    def record(self, kind: str, fields: Mapping[str, Any]) -> None:
        """Tell one event, e.g. `authentication_failed`; values must hold no secret."""
        now = self._clock.now()
        if now - self._began.get(kind, -AUDIT_PERIOD_S) >= AUDIT_PERIOD_S:
            self._close(kind)
            self._began[kind] = now
        self._count[kind] = count = self._count.get(kind, 0) + 1
        if count <= AUDIT_LINES_MAX:
            shown = {name: _cut(value) for name, value in fields.items()}
            text = " ".join(f"{name}={value!r}" for name, value in shown.items())
            _log.info("{audit} {fields}", audit=kind, fields=text, **{f"audit_{k}": v for k, v in shown.items()})
        elif kind not in self._timers:
            self._timers[kind] = self._clock.call_later(self._began[kind] + AUDIT_PERIOD_S - now, self._close, kind)

    def stop(self) -> None:
        """Tell what is still to be told."""
        for kind in list(self._timers):
            self._close(kind)

    def _close(self, kind: str) -> None:
        timer = self._timers.pop(kind, None)
        if timer is not None:
            timer.cancel()
        untold = self._count.pop(kind, 0) - AUDIT_LINES_MAX
        if untold > 0:
            _log.info("{audit} {untold} more within {period} s", audit=kind, untold=untold, period=AUDIT_PERIOD_S)


def _cut(value: Any) -> Any:
    return value[:SHOWN_MAX] + "..." if isinstance(value, str) and len(value) > SHOWN_MAX else value
