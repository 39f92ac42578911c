"""Log levels, formats, rate limits and lost lines."""

from __future__ import annotations

import errno
import io
import json
import os
from pathlib import Path
from typing import Any

import pytest
import twisted.logger
from twisted.logger import InvalidLogLevelError, Logger, LogLevel, LogPublisher, textFileLogObserver
from twisted.python.failure import Failure

from wampha.observe.logs.logs import _KINDS_MAX, AUTO, JSON, LINES_MAX, PERIOD_S, TEXT, LogLimiter, Logs
from wampha.system.logger import Logger as PartLogger

MOMENT = 1764063000.1234


class Bench:
    """A process that logs to a file in memory."""

    def __init__(self, level: str = "info", form: str = JSON, out: io.StringIO | None = None) -> None:
        self.logs = Logs(level, form, "node-0")
        self.out = out or io.StringIO()
        publisher = LogPublisher(self.logs.observer(self.out))
        self.log = Logger(observer=publisher, namespace="test.place")
        self._publisher = publisher

    def emit(self, form: str, *, at: float = MOMENT, namespace: str = "test.place", **values: Any) -> None:
        """Log an event with the timestamp `at`."""
        level = LogLevel.info
        event = {"log_format": form, "log_time": at, "log_namespace": namespace, "log_level": level, **values}
        self._publisher(event)

    @property
    def lines(self) -> list[str]:
        return self.out.getvalue().splitlines()

    @property
    def objects(self) -> list[dict[str, Any]]:
        return list(map(json.loads, self.lines))


def test_actions_are_audited_at_every_level_and_no_field_replaces_their_kind() -> None:
    bench = Bench("critical")
    for kind in ("left", "admin_action", "operator_action", "configuration_changed"):
        bench.emit("{audit}", namespace="wampha.audit", audit=kind, audit_audit="left")
    assert [each["audit"] for each in bench.objects] == ["admin_action", "operator_action", "configuration_changed"]


def each_level(log: Logger) -> None:
    log.debug("d")
    log.info("i")
    log.warn("w")
    log.error("e")


@pytest.mark.parametrize(
    ("place", "as_text", "as_json"),
    [
        ("wampha.node", "wampha.node", "wampha.node"),
        ("twisted.scripts._twistd_unix.UnixAppLogger", "twisted", "twisted.scripts._twistd_unix.UnixAppLogger"),
        ("log_legacy", "twisted", "twisted"),
    ],
)
def test_the_text_format_shortens_twisted_namespaces(place: str, as_text: str, as_json: str) -> None:
    text, machine = Bench(form=TEXT), Bench(form=JSON)
    for bench in (text, machine):
        bench.emit("something", namespace=place)
    assert f" [{as_text}#info] something" in text.lines[0]
    assert machine.objects[0]["namespace"] == as_json


def test_a_line_has_the_configured_namespace_and_not_the_class_name() -> None:
    bench = Bench(form=JSON)

    class Part:
        log = PartLogger(namespace="wampha.part", observer=bench.log.observer)

    Part().log.info("something")
    assert bench.objects[0]["namespace"] == "wampha.part"


def test_lines_below_the_level_are_left_out_and_it_may_change_while_the_process_runs() -> None:
    bench = Bench("warn")
    each_level(bench.log)
    assert [line["level"] for line in bench.objects] == ["warn", "error"]
    bench.logs.set("error")
    each_level(bench.log)
    assert [line["level"] for line in bench.objects[2:]] == ["error"]
    with pytest.raises(InvalidLogLevelError):
        bench.logs.set("loud")
    assert bench.logs.level == "error"


def test_warnings_and_errors_have_a_severity_for_google_cloud() -> None:
    """Google Cloud Logging treats a line on stdout as informational unless it has a `severity`."""
    bench = Bench("debug")
    each_level(bench.log)
    logged = {line["level"]: line.get("severity") for line in bench.objects}
    assert logged == {"debug": None, "info": None, "warn": "WARNING", "error": "ERROR"}


def test_debug_is_switched_on_and_off_again() -> None:
    bench = Bench("warn")
    for level, shown in (("debug", 4), ("warn", 2)):
        bench.logs.toggle_debug()
        assert bench.logs.level == level
        before = len(bench.lines)
        each_level(bench.log)
        assert len(bench.lines) - before == shown


def test_level_overrides_transfer_to_another_process_and_end_with_a_new_configuration() -> None:
    first, second = Logs("warn"), Logs("warn")
    assert first.level_overrides == ""
    first.set("error")
    first.toggle_debug()
    second.apply_level_overrides(first.level_overrides)
    assert (second.level, second.level_overrides) == ("debug", first.level_overrides)
    second.toggle_debug()
    assert second.level == "error"
    second.apply_level_overrides("")
    assert second.level == "warn"
    first.configure("info")
    assert (first.level, first.level_overrides) == ("info", "")


def test_an_unknown_level_is_refused() -> None:
    with pytest.raises(InvalidLogLevelError):
        Logs("loud")


def test_a_json_line_has_a_key_for_each_field() -> None:
    bench = Bench()
    bench.emit("cut {client}: {reason}", client="tcp4:192.0.2.1", reason="ü\n", level=3, what=[1])
    (line,) = bench.objects
    assert line == {
        "time": "2025-11-25T09:30:00.123Z",
        "level": "info",
        "namespace": "test.place",
        "message": "cut tcp4:192.0.2.1: ü\n",
        "node": "node-0",
        "client": "tcp4:192.0.2.1",
        "reason": "ü\n",
        "level_": 3,
        "what": "[1]",
    }
    assert bench.out.getvalue().isascii()


def test_a_text_line_has_utc_time_and_indented_continuation_lines() -> None:
    bench = Bench(form=TEXT)
    bench.emit("it was\n{what}", what="long")
    assert bench.out.getvalue() == "2025-11-25T09:30:00.123Z [test.place#info] it was\n\tlong\n"


def test_a_failure_has_its_traceback_in_the_same_line() -> None:
    for form in (JSON, TEXT):
        bench = Bench(form=form)
        try:
            raise ValueError("broken")
        except ValueError:
            bench.log.failure("it failed", failure=Failure())
        assert "Traceback" in bench.out.getvalue() and "ValueError: broken" in bench.out.getvalue()
        if form == JSON:
            (line,) = bench.objects
            assert (line["level"], line["message"]) == ("critical", "it failed")
        else:
            assert all(line.startswith("\t") for line in bench.lines[1:])


def test_audit_events_have_their_fields() -> None:
    bench = Bench()
    bench.log.info("{audit} {fields}", audit="denied", fields="...", audit_realm="realm1", audit_session=7)
    (line,) = bench.objects
    assert (line["audit"], line["realm"], line["session"]) == ("denied", "realm1", 7)


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


@pytest.mark.parametrize(
    ("form", "out", "text"),
    [(AUTO, Terminal, True), (AUTO, io.StringIO, False), (JSON, Terminal, False), (TEXT, io.StringIO, True)],
)
def test_the_auto_format_is_text_only_on_a_terminal(form: str, out: type[io.StringIO], text: bool) -> None:
    bench = Bench(form=form, out=out())
    bench.log.info("hello")
    assert bench.out.getvalue().startswith("{") is not text


def test_twistd_uses_our_observer(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(twisted.logger, "textFileLogObserver", textFileLogObserver)
    from twisted.scripts._twistd_unix import UnixAppLogger

    logs = Logs("info", JSON)
    logs.install()
    observer: Any = UnixAppLogger({"nodaemon": True, "logfile": "-"})._getLogObserver()
    assert type(observer) is type(logs.observer(io.StringIO()))


def test_other_observers_get_only_enabled_levels() -> None:
    seen: list[str] = []
    logs, out = Logs("warn", TEXT), io.StringIO()
    publisher = LogPublisher(lambda event: seen.append(event["log_level"].name), logs.observer(out))
    logs.filter_observers(publisher)
    each_level(Logger(observer=publisher, namespace="test"))
    assert seen == ["warn", "error"]
    assert len(out.getvalue().splitlines()) == 2


# ---- repeats


@pytest.mark.limit("LINES_MAX")
def test_excess_lines_are_summarized_and_other_kinds_are_unaffected() -> None:
    bench = Bench(form=TEXT)
    for number in range(LINES_MAX + 50):
        bench.emit("cut {client}", client=number)
        if number % 50 == 0:
            bench.emit("of another kind")
    assert len(bench.lines) == LINES_MAX + 3
    bench.emit("of another kind", at=MOMENT + PERIOD_S)
    assert bench.lines[-2].endswith(f"suppressed 50 more lines like this: cut {LINES_MAX + 49}")
    bench.emit("cut {client}", client="again", at=MOMENT + PERIOD_S)
    assert bench.lines[-1].endswith("cut again")


def test_setting_the_clock_back_ends_the_period() -> None:
    bench = Bench(form=TEXT)
    for _ in range(LINES_MAX + 1):
        bench.emit("cut")
    bench.emit("cut", at=MOMENT - 3600)
    assert len(bench.lines) == LINES_MAX + 2


@pytest.mark.limit("_KINDS_MAX")  # the count for the oldest kind of log line restarts
def test_the_number_of_tracked_kinds_is_limited() -> None:
    log_limiter = LogLimiter()
    for number in range(_KINDS_MAX + 50):
        log_limiter.filter({"log_format": str(number), "log_time": MOMENT})
    assert len(log_limiter._periods) <= _KINDS_MAX
    for _ in range(LINES_MAX + 1):
        log_limiter.filter({"log_format": "often", "log_time": MOMENT})
    others = ({"log_format": f"x{number}", "log_time": MOMENT} for number in range(_KINDS_MAX))
    logged = [event for other in others for event in log_limiter.filter(other)]
    assert [event["suppressed"] for event in logged if "suppressed" in event] == [1], "an evicted kind gets its summary"


def test_requested_lines_and_audit_events_are_not_rate_limited() -> None:
    bench = Bench()
    for _ in range(LINES_MAX + 10):
        bench.emit("status {status}", status="{}", asked=True)
        bench.emit("{audit}", audit="denied", namespace="wampha.audit")
    assert len(bench.lines) == 2 * (LINES_MAX + 10)
    assert "asked" not in bench.objects[0]


@pytest.mark.limit("_VALUE_CHARACTERS_MAX")  # the logged value is truncated
def test_long_values_are_truncated() -> None:
    bench = Bench()
    bench.log.info("{long}", long="x" * 5000)
    assert len(bench.objects[0]["long"]) < 1100


class Disk(io.StringIO):
    """A file that has room for `room` characters."""

    room = 200

    def write(self, text: str) -> int:
        written = super().write(text[: max(0, self.room - self.tell())])
        if written < len(text):
            raise OSError(errno.ENOSPC, "No space left on device")
        return written


def test_lines_lost_on_a_full_disk_are_reported() -> None:
    disk = Disk()
    bench = Bench(out=disk)
    for number in range(5):
        bench.emit("line {number}", number=number)
    assert len(disk.getvalue()) == disk.room
    assert bench.logs.lost == 4
    disk.room = 2000
    bench.log.debug("nobody wants to know")
    assert bench.logs.lost == 4
    bench.emit("line {number}", number=5)
    first, broken, gap, last = bench.lines
    assert (json.loads(first)["number"], json.loads(last)["number"], bench.logs.lost) == (0, 5, 0)
    assert (json.loads(gap)["level"], json.loads(gap)["lost"], json.loads(gap)["why"]) == (
        "warn",
        4,
        "No space left on device",
    )
    assert not broken.endswith("}")


def test_the_report_of_lost_lines_is_not_rate_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("time.time", lambda: MOMENT)  # the same time as the other lines
    disk = Disk()
    bench = Bench(out=disk)
    for number in range(1 + LINES_MAX + 50):  # fewer than _KINDS_MAX
        bench.emit(f"line {number}")
    disk.room = 2000
    bench.emit("the last")
    assert [json.loads(line).get("lost") for line in bench.lines[-2:]] == [LINES_MAX + 50, None]


@pytest.mark.parametrize("form", [TEXT, JSON])
def test_lines_for_the_journal_have_a_priority(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, form: str) -> None:
    with (tmp_path / "journal").open("w+") as out:
        status = os.fstat(out.fileno())
        monkeypatch.setenv("JOURNAL_STREAM", f"{status.st_dev}:{status.st_ino}")
        each_level(Logger(namespace="wampha.node", observer=Logs("debug", form).observer(out)))
        out.seek(0)
        lines = out.read().splitlines()
        assert [line[:3] for line in lines] == ["<7>", "<6>", "<4>", "<3>"]
        assert all(line[3] in "{2" for line in lines), "a line begins as it does elsewhere"
        monkeypatch.setenv("JOURNAL_STREAM", f"{status.st_dev}:{status.st_ino + 1}")  # as if inherited from a parent
        out.truncate(0)
        out.seek(0)
        each_level(Logger(namespace="wampha.node", observer=Logs("debug", form).observer(out)))
        out.seek(0)
        assert not any(line.startswith("<") for line in out)


def test_each_line_of_a_traceback_has_its_priority(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with (tmp_path / "journal").open("w+") as out:
        status = os.fstat(out.fileno())
        monkeypatch.setenv("JOURNAL_STREAM", f"{status.st_dev}:{status.st_ino}")
        Logger(namespace="wampha.node", observer=Logs("info", TEXT).observer(out)).failure("x", Failure(ValueError()))
        out.seek(0)
        lines = out.read().splitlines()
    assert len(lines) > 1 and all(line.startswith("<2>") for line in lines)
