"""`wampha trace`: show who gets the events and calls of a topic or user, and why others do not."""

from __future__ import annotations

import signal
import time
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import click

from wampha.cli.client.patterns import match_option, warn_about_wildcards
from wampha.cli.escapes import one_line
from wampha.cli.operate.admin import node_options
from wampha.cli.operate.admin_client import fetch_list
from wampha.cli.operate.operator_login import OperatorLogin
from wampha.cli.values import Printer, print_note, to_json


@click.command()
@click.argument("uri", default="")
@match_option("URI")
@click.option("--user", metavar="AUTHID", default="", help="show only what this user sends or should get")
@click.option("--realm", default="", help="show only this realm")
@click.option(
    "--slower-than",
    metavar="SECONDS",
    type=click.FloatRange(0, 86_400),
    help="show only the calls that took longer; URI is then optional",
)
@click.option("--seconds", type=click.IntRange(1, 600), default=60, show_default=True, help="how long to trace")
@click.option("--json", "as_json", is_flag=True, help="print each entry as one line of JSON")
@node_options
def trace(where: str | Path, login: OperatorLogin, as_json: bool, slower_than: float | None, **query: Any) -> None:
    """Show who gets each event and call on all nodes, and why others do not. URI is a topic or procedure.

    The trace also shows refused requests, and URIs that look like a misspelling. It shows the trace id of a message
    that has a trace context, and no payloads.

    \b
        wampha trace com.example.hello -c config.yaml
        wampha trace --user alice -c config.yaml
        wampha trace --slower-than 0.5 -c config.yaml
    """
    warn_about_wildcards(query["uri"], query["match"])
    if slower_than is not None:
        query["slower_than"] = f"{slower_than:f}"
    found = fetch_list(where, f"/trace?{urlencode(query, errors='surrogateescape')}", login, method="POST")
    interrupts: list[int] = []
    signal.signal(signal.SIGINT, lambda number, _: interrupts.append(number))  # the last fetch ends the trace
    print_note(f"Tracing for {query['seconds']} s. Ctrl-C stops earlier.")
    printer = Printer()
    warning = ""
    while True:
        if found["warning"] not in ("", warning):
            print_note(found["warning"])
        for entry in found["entries"]:
            printer.line(to_json(entry) if as_json else _lines(entry))
        if found["skipped"]:
            print_note(f"Skipped {found['skipped']} entries. To see all, trace a narrower URI or one user.")
        if found["ended"]:
            return
        time.sleep(0.5)
        warning = found["warning"]
        found = fetch_list(where, f"/trace?trace={found['trace']}&stop={len(interrupts)}", login)


def _lines(entry: dict[str, Any]) -> str:
    at = time.strftime("%H:%M:%S", time.localtime(entry["at_ms"] / 1000))
    head = f"{at} {entry['kind']} {entry['uri']}{entry['user'] and ' by '}{entry['user']} in {entry['realm']}"
    if entry.get("trace_id"):
        head += f", trace id {entry['trace_id']}"
    return "\n    ".join(map(one_line, (head, *entry["notes"])))
