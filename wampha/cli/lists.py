"""`wampha sessions`, `wampha topics` and `wampha procedures`: cluster-wide lists from any node."""

from __future__ import annotations

import shutil
import time
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final
from urllib.parse import urlencode

import click

from wampha.cli.admin import socket_options, socket_path
from wampha.cli.admin_client import fetch_list
from wampha.cli.status import format_duration, unreadable_response
from wampha.cli.table import table
from wampha.cli.values import Printer, print_note, to_json

Json = Mapping[str, Any]


def _options(*sorts: str) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    """Add the options that all lists share. The first of `sorts` is the default order."""
    url = click.option("--url", help="ask this monitoring URL instead of a socket; needs monitoring.show_clients")
    realm = click.option("--realm", help="show only this realm")
    sort = click.option("--sort", type=click.Choice(sorts), default=sorts[0], show_default=True, help="sort order")
    limit = click.option("--limit", type=click.IntRange(1, 1000), default=100, show_default=True, help="maximum rows")
    as_json = click.option("--json", "as_json", is_flag=True, help="print the node's response as one line of JSON")
    return lambda command: socket_options(url(realm(sort(limit(as_json(command))))))


@click.command()
@click.argument("search", default="")
@_options("since", "waits", "authid", "role", "realm", "node")
def sessions(search: str, **options: Any) -> None:
    """List the sessions in the cluster, with their user, address, age and node.

    SEARCH selects sessions whose authid, role, address or ID contains it. The column WAITS shows the data queued for a
    client that reads too slowly. `--sort since` puts the newest sessions first, and `--sort waits` the slowest.

    \b
        wampha sessions -c config.yaml
        wampha sessions alice --realm realm1 -c config.yaml
        wampha sessions --sort waits --limit 10 -c config.yaml
    """
    head = ("SESSION", "AUTHID", "ROLE", "REALM", "FROM", "SINCE", "WAITS", "NODE")
    _show("sessions", search, head, _session_row, options)


@click.command()
@click.argument("search", default="")
@_options("uri", "created", "subscribers")
def topics(search: str, **options: Any) -> None:
    """List the topics and patterns that have subscribers.

    SEARCH selects topics whose URI contains it. The column WHO names the first few subscribers.

    \b
        wampha topics -c config.yaml
        wampha topics com.example --sort subscribers -c config.yaml
    """
    _show("topics", search, ("TOPIC", "MATCH", "REALM", "SUBSCRIBERS", "WHO"), _topic_row, options)


@click.command()
@click.argument("search", default="")
@_options("uri", "created", "callees")
def procedures(search: str, **options: Any) -> None:
    """List the registered procedures and patterns, with their callees and invocation policy.

    SEARCH selects procedures whose URI contains it. The column WHO names the first few callees.

    \b
        wampha procedures -c config.yaml
        wampha procedures com.example --sort callees -c config.yaml
    """
    _show("procedures", search, ("PROCEDURE", "MATCH", "REALM", "POLICY", "CALLEES", "WHO"), _procedure_row, options)


def _show(
    kind: str, search: str, head: Sequence[str], row: Callable[[Json], Sequence[str]], options: Mapping[str, Any]
) -> None:
    query = {"search": search, "sort": options["sort"], "limit": options["limit"], "realm": options["realm"] or ""}
    address = socket_path(options["path"], options["config"]) if options["url"] is None else options["url"]
    response = fetch_list(address, f"/{kind}?{urlencode(query, errors='surrogateescape')}")
    printer = Printer()
    if options["as_json"]:
        printer.line(to_json(response))
        return
    try:
        rows = [row(each) for each in response[kind]]
        more = response["count"] - len(rows)
        missing = response["missing"]
    except (KeyError, TypeError, ValueError) as error:
        raise unreadable_response(error) from None
    if rows:
        width = shutil.get_terminal_size().columns if printer.on_terminal else None
        printer.line("\n".join(table(head, rows, width)))
    else:
        print_note(f"No {kind} found.")
    if more:
        print_note(f"{more} more not shown. Narrow the search, or raise --limit.")
    if response.get("apart"):
        print_note(
            "The queried node has no contact with the cluster, so the list may be outdated. See `wampha status`."
        )
    if missing:
        print_note(f"The list may be incomplete: no response from {', '.join(missing)}.")


def _session_row(session: Json) -> Sequence[str]:
    since_ms, queued = session["since_ms"], session["waiting_bytes"]
    return (
        str(session["session"]),
        session["authid"],
        session["authrole"],
        session["realm"],
        _address(session["peer"]) if session["peer"] else "(away)",
        "?" if since_ms is None else format_duration(max(0.0, time.time() - since_ms / 1000)),
        "?" if queued is None else _size(queued),
        session["node"],
    )


def _topic_row(topic: Json) -> Sequence[str]:
    count = topic["count"]
    return topic["uri"], topic["match"], topic["realm"], str(count), _name_sessions(topic["subscribers"], count)


def _procedure_row(procedure: Json) -> Sequence[str]:
    count, callees = procedure["count"], procedure["callees"]
    return *(procedure[key] for key in ("uri", "match", "realm", "policy")), str(count), _name_sessions(callees, count)


def _name_sessions(sessions: Sequence[Json], count: int) -> str:
    named = [f"{each['authid'] or each['session']} ({each['node']})" for each in sessions]
    return ", ".join([*named, *([f"{count - len(named)} more"] if count > len(named) else [])])


def _address(peer: str) -> str:
    kind, _, address = peer.partition(":")
    return address if kind in ("tcp4", "tcp6") else peer


def _size(count: int) -> str:
    """Format a byte count as B, KiB or MiB, and 0 as "-"."""
    if count < 1024:
        return f"{count} B" if count else "-"
    return f"{count / 1024:.0f} KiB" if count < 2**20 else f"{count / 2**20:.0f} MiB"


COMMANDS: Final = {"sessions": sessions, "topics": topics, "procedures": procedures}
