"""`wampha stored --delete`: delete stored data, wait for the voters' journals, and name the copies that remain."""

from __future__ import annotations

import sys
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlencode

import attrs
import click
import msgspec
from click.core import ParameterSource

from wampha.cli.escapes import escape_controls
from wampha.cli.exit_status import CommandFailed, Exit
from wampha.cli.operate.admin_client import admin_request, fetch_status
from wampha.cli.operate.operator_login import OperatorLogin
from wampha.cli.operate.status import reading_response
from wampha.cli.values import Printer, is_terminal, print_note, to_json
from wampha.status import ClusterReport

Json = Mapping[str, Any]

_POLL_S: Final = 0.3
_NOTE_AFTER_S: Final = 3.0
_SILENT_S: Final = 10.0  # a member that does not answer for this long counts as absent
_QUEUES_SPARED: Final = (
    "Queues of durable sessions may still have the data. Only a deletion that rewrites the journals removes it there, "
    "and only with mqtt.extended_queues. `wampha kill` deletes whole sessions."
)
_JOBS_COVERED: Final = "That number includes waiting and failed jobs. Finished jobs are only in the journals."
_WAIT_S: Final = 300.0  # for the deletion, and again for the journals


@attrs.define
class Copies:
    """The state of the voters' files after a deletion."""

    rewritten: list[str] = attrs.Factory(list)  # voters
    pending: list[str] = attrs.Factory(list)
    absent: list[str] = attrs.Factory(list)
    older: list[str] = attrs.Factory(list)  # voters of a release that does not rewrite its journal for a deletion
    failed: dict[str, str] = attrs.Factory(dict)  # voter -> why it cannot write
    kept: dict[str, list[str]] = attrs.Factory(dict)  # voter -> the paths of its kept journals


def delete(realm: str | None, history: str | None, match: str | None, *, yes: bool, options: Json) -> None:
    """Delete a realm's stored data, or a part of it. Raises CommandFailed if a journal still has it."""
    context = click.get_current_context()
    for name in ("search", "sort", "limit", "file"):
        if context.get_parameter_source(name) is ParameterSource.COMMANDLINE:
            shown = "SEARCH" if name == "search" else f"--{name}"
            raise click.UsageError(f"--delete takes no {shown}; to delete one history or topic, use --history URI")
    if not realm:
        raise click.UsageError("--delete needs --realm NAME")
    erase = "false" if options["no_erase"] else None
    part = {"history": history, "retained": options["retained"], "match": match, "publication": options["publication"]}
    if not yes and is_terminal(sys.stdin):
        what = _describe(**part)
        question = escape_controls(f"Delete {what} of realm {to_json(realm)} on all nodes? This cannot be undone.")
        if not click.confirm(question, err=True):
            raise CommandFailed(Exit.FAILED, "nothing was deleted")
    given = {"realm": realm, **part, "erase": erase}
    query = urlencode({name: value for name, value in given.items() if value is not None}, errors="surrogateescape")
    where = options["where"]
    login = options["login"]
    as_json = options["as_json"]
    with reading_response():
        result = request_deletion(where, f"/stored/delete?{query}", login)
        if not as_json:
            Printer().line(escape_controls(_summary(result)))
            if result.get("covers_jobs"):
                Printer().line(_JOBS_COVERED)
            if result.get("spares_queues"):
                Printer().line(_QUEUES_SPARED)
        if erase:
            Printer().line(to_json(result) if as_json else "The journals have the data until their next rewrite.")
            return
        copies = await_journals(where, login, result["erased"])
    Printer().line(
        to_json({**result, **attrs.asdict(copies)}) if as_json else "\n".join(map(escape_controls, _lines(copies)))
    )
    if copies.failed or copies.pending:
        voters = ", ".join((*copies.failed, *copies.pending))
        status = Exit.FAILED if copies.failed else Exit.TIMEOUT
        raise CommandFailed(status, f"the data is still in the journal of {voters}; see `wampha status`")


def _describe(*, history: str | None, retained: str | None, match: str | None, publication: str | None) -> str:
    if retained is not None:
        return f"the retained events of {match or 'exact'} {to_json(retained)}"
    if history is None:
        return "all stored events, jobs, durable sessions and login cookies"
    if publication:
        return f"event {publication} of {to_json(history)}"
    return f"the {'events below' if match == 'below' else 'history'} {to_json(history)}"


def request_deletion(where: str | Path, request: str, login: OperatorLogin | None) -> Json:
    """Send the request until the node reports that the deletion has ended."""
    deadline = time.monotonic() + _WAIT_S
    while time.monotonic() < deadline:
        try:
            result: Json = msgspec.json.decode(admin_request(where, request, login))
        except CommandFailed as error:
            if error.message.startswith("This path does not exist"):
                raise CommandFailed(Exit.FAILED, "that node's release cannot delete stored data; upgrade it") from None
            if error.message.startswith("The parameter 'retained' is unknown"):
                raise CommandFailed(Exit.FAILED, "that node's release lacks --retained; use an upgraded node") from None
            raise
        if result["erased"] is not None:
            return result
        print_note("The deletion is still in progress.")
    raise CommandFailed(Exit.TIMEOUT, f"the deletion has not ended within {_WAIT_S:g} s; see `wampha status`")


def _summary(result: Json) -> str:
    events = f"{result['history_events']} history event(s)"
    realm = to_json(result["realm"])
    if result.get("is_retained"):
        pattern = f"{result['match']} {to_json(result['topic'])}"
        return f"Deleted {result['retained_topics']} retained topic(s) of {pattern} in realm {realm}."
    if result["match"]:
        events = f"at least {events}" if result["match"] == "below" else events
        return f"Deleted {events} of {result['match']} {to_json(result['topic'])} in realm {realm}."
    events += f", {result['inboxes']} durable session(s)" if result.get("inboxes") else ""
    return f"Deleted {result['retained_topics']} retained topic(s), {events} and all login cookies of realm {realm}."


def await_journals(where: str | Path, login: OperatorLogin | None, erased: int) -> Copies:
    """Wait until each voter that can has rewritten its journal after the deletion with the number `erased`."""
    began = time.monotonic()
    has_noted = False
    heard: dict[str, float] = {}  # voter -> when it last answered
    while True:
        status = fetch_status(where, login)
        now = time.monotonic()
        heard.update((node["name"], now) for node in status["nodes"])
        slow = [name for name in status["missing"] if now - heard.get(name, began) < _SILENT_S]
        copies = _copies(status, erased, slow)
        if not copies.pending or now - began > _WAIT_S:
            return copies
        if not has_noted and now - began > _NOTE_AFTER_S:
            has_noted = True
            print_note(f"Waiting for {', '.join(copies.pending)} to rewrite the journal.")
        time.sleep(_POLL_S)


def _copies(status: ClusterReport, erased: int, slow: list[str]) -> Copies:
    copies = Copies()
    nodes = {node["name"]: node for node in status["nodes"]}
    for name in dict.fromkeys((*status["voters"], *nodes)):
        if name not in nodes:
            (copies.pending if name in slow else copies.absent).append(name)
        elif storage := nodes[name].get("storage"):
            if "erased" not in storage:
                copies.older.append(name)
            elif storage["erased"] >= erased:
                copies.rewritten.append(name)
            elif storage["failure"]:
                copies.failed[name] = storage["failure"]
            else:
                copies.pending.append(name)
            if storage.get("kept"):
                copies.kept[name] = storage["kept"]
    return copies


def _lines(copies: Copies) -> list[str]:
    places = [
        *(f"{name}: {path}; delete that file" for name, paths in copies.kept.items() for path in paths),
        *(f"{name}: this voter is absent; it rewrites its journal when it returns" for name in copies.absent),
        *(f"{name}: its release is too old; upgrade it, and delete its journal.former" for name in copies.older),
        *(f"{name}: cannot write its journal ({why}); it keeps retrying" for name, why in copies.failed.items()),
        *(f"{name}: it has not rewritten its journal yet" for name in copies.pending),
    ]
    lines = [f"Rewrote the journal of {', '.join(copies.rewritten)}."] if copies.rewritten else []
    if places:
        lines += ["The data may still be at:", *(f"  {place}" for place in places)]
    return [*lines, "Backups made earlier still have the data."]
