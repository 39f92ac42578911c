"""`wampha stored --file`: show what a backup or a journal contains, and check that it is whole."""

from __future__ import annotations

import sys
from collections.abc import Iterator, Mapping
from functools import partial
from pathlib import Path
from typing import Any, Final

import click
from click.core import ParameterSource

from wampha.cli.exit_status import CommandFailed, Exit
from wampha.cli.operate.table import table
from wampha.cli.values import Printer, escaped, is_terminal, print_note, to_json
from wampha.ledger.disk.backup_file import Origin
from wampha.ledger.disk.backup_segments import SegmentSink
from wampha.ledger.disk.data_directory import DataDirectory
from wampha.ledger.disk.segment_directory import SegmentDirectory
from wampha.ledger.disk.stored_data import durable_sessions, format_time, queued_events, stored_jobs
from wampha.ledger.disk.stored_file import JOURNAL, StoredFile, UnusableFileError, read_stored_file
from wampha.state.event_table import Archive

STANDARD: Final = "-"  # as a file's name: standard input or output
UNVERIFIED: Final = (
    "A journal does not name its cluster or its length. A copy that was cut between two records looks whole, so check "
    "the time of its last change."
)


def name_of(path: str) -> str:
    return "standard input" if path == STANDARD else path


def read_file(path: str, *, only_whole: bool = False, sink: SegmentSink | None = None) -> StoredFile:
    """Read a file, or standard input, with `read_stored_file`. Also raises CommandFailed."""
    read = partial(read_stored_file, only_whole=only_whole, report=_report_progress, sink=sink)
    try:
        if path != STANDARD:
            with open(path, "rb") as file:
                return read(file, beside=SegmentDirectory(DataDirectory(Path(path).parent)))
        if is_terminal(sys.stdin):
            advice = "redirect it from the backup, and run `kubectl exec` or `docker run` with -i, but without -t"
            raise CommandFailed(Exit.USAGE, f"standard input is a terminal; {advice}")
        return read(sys.stdin.buffer)
    except OSError as error:
        advice = "name a backup or journal file that this user may read"
        raise CommandFailed(Exit.FAILED, f"cannot read {name_of(path)}: {error.strerror}; {advice}") from None


def _report_progress(megabytes: int) -> None:
    print_note(f"Read {megabytes} MB so far.")


def show_file(path: str, *, as_json: bool) -> None:
    """Print the facts of a backup or journal. Raise CommandFailed afterwards unless it is whole."""
    _refuse_other_options()
    try:
        stored = read_file(path)
    except UnusableFileError as error:
        if as_json:
            Printer().line(to_json({"whole": False, "fault": str(error)}))
        raise CommandFailed(Exit.FAILED, f"cannot read {name_of(path)}: {error}") from None
    Printer().line(to_json(facts_of(stored)) if as_json else "\n".join(describe(stored)))
    if stored.fault:
        raise CommandFailed(Exit.FAILED, f"{name_of(path)} is not whole: {stored.fault}; use another backup")


def _refuse_other_options() -> None:
    context = click.get_current_context()
    for parameter in context.command.params:
        given = context.get_parameter_source(parameter.name or "") is ParameterSource.COMMANDLINE
        if given and parameter.name not in ("file", "as_json"):
            raise click.UsageError(f"--file works only with --json; omit {parameter.get_error_hint(context)}")


def facts_of(stored: StoredFile) -> dict[str, Any]:
    data = stored.data
    origin = stored.origin
    archives = data.tables.kept.archives
    return {
        "whole": stored.fault is None,
        "fault": stored.fault,
        "kind": stored.kind,
        "format": stored.file_format,
        "bytes": stored.size_bytes,
        "cluster": origin and origin.cluster,
        "node": origin and origin.node,
        "release": origin and origin.release,
        "time_ms": data.time_ms,
        "position": list(data.position),
        "cookies": len(data.tables.cookies) - data.tables.cookies.bindings,
        "durable_sessions": durable_sessions(data.tables),
        "queued_messages": queued_events(data.tables),
        "jobs": stored_jobs(data.tables),
        "realms": {realm: _counts(archives[realm]) for realm in sorted(data.tables.kept.realms())},
    }


def _counts(archive: Archive) -> dict[str, int]:
    histories = [history for history in archive.event_histories().values() if not history.is_empty]
    return {
        "retained_topics": len(archive.retained),
        "histories": len(histories),
        "history_events": sum(history.count for history in histories),
        "bytes": archive.retained_bytes + sum(history.bytes + history.disk_bytes for history in histories),
    }


def describe(stored: StoredFile) -> Iterator[str]:
    """Yield the facts of a backup or journal as lines for a terminal."""
    facts = facts_of(stored)
    lines = {"File": f"{stored.kind} of format {stored.file_format}, {stored.size_bytes} bytes"}
    if stored.origin:
        lines |= {"Source": f"{source_of(stored.origin)}, release {stored.origin.release}"}
    lines["Time" if stored.origin else "Last change"] = format_time(stored.data.time_ms)
    lines["Position"] = "generation {}, log index {}".format(*stored.data.position)
    if stored.kind == JOURNAL:
        lines["Cookies"] = str(facts["cookies"])
    if count := facts["durable_sessions"]:
        lines["MQTT"] = f"{count} durable session(s), {facts['queued_messages']} queued message(s)"
    if count := facts["jobs"]:
        lines["Jobs"] = str(count)
    intact = "yes" if stored.origin else f"no damage found. {UNVERIFIED}"
    lines["Whole"] = f"NO: {stored.fault}" if stored.fault else intact
    yield from (f"{name:<13}{escaped(value)}" for name, value in lines.items())
    yield ""
    yield from _realm_lines(facts["realms"])


def _realm_lines(realms: Mapping[str, Mapping[str, int]]) -> list[str]:
    rows = [(realm, *map(str, counts.values())) for realm, counts in realms.items()]
    head = ("REALM", "RETAINED TOPICS", "HISTORIES", "HISTORY EVENTS", "BYTES")
    return table(head, rows) if rows else ["It has no retained events or histories."]


def source_of(origin: Origin) -> str:
    return f"node {origin.node} of cluster {origin.cluster}" if origin.cluster else f"standalone node {origin.node}"
