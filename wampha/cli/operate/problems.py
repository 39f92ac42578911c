"""`wampha problems` lists past problems and dead nodes, and `wampha forget` removes a dead node from that list."""

from __future__ import annotations

import time
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import click

from wampha.cli.operate.admin import JSON_OPTION, StatusSource, node_options, status_options
from wampha.cli.operate.admin_client import admin_request, fetch_list
from wampha.cli.operate.operator_login import OperatorLogin, login_options
from wampha.cli.operate.status import reading_response
from wampha.cli.operate.strict_command import StrictCommand
from wampha.cli.operate.table import table
from wampha.cli.values import Printer, print_note, to_json


@click.command()
@status_options
@JSON_OPTION
@login_options
def problems(url: str, config: Path | None, as_json: bool, login: OperatorLogin) -> None:
    """List the cluster's problems of the last 24 hours, newest first, its planned stops, and the nodes that died.

    These are the problems that `wampha status` would have shown. A node's clean stop is listed apart as a planned stop,
    and becomes a problem if the node stays away for two minutes. Times are local.

    A node checks for problems about every ten seconds, or every minute in a large cluster, so the list can miss a
    short one. After a normal start, it can show nodes that were briefly not ready.

    \b
        wampha problems
        wampha problems -c config.yaml
    """
    source = StatusSource(url, config)
    response = source.ask(lambda where: fetch_list(where, "/problems", login))
    with reading_response():
        Printer().line(to_json(response) if as_json else "\n".join(_lines(response)))
    if not as_json:
        print_note("This list omits notes. `wampha status` shows if clients are delayed, refused or disconnected.")
    source.warn_if_unconfirmed()


def _lines(response: Mapping[str, Any]) -> list[str]:
    rows = _rows(response["problems"])
    dead = [(node["name"], _local_time(node["died_ms"])) for node in response["dead"]]
    lines = table(("START", "END", "PROBLEM"), rows) if rows else ["No problems in the last 24 hours."]
    if stops := response["planned_stops"]:
        lines = [*lines, "", *table(("START", "END", "EVENT"), _rows(stops))]
    return [*lines, "", *table(("DEAD NODE", "SINCE"), dead)] if dead else lines


def _rows(entries: Iterable[Mapping[str, Any]]) -> list[tuple[str, str, str]]:
    return [
        (_local_time(each["start_ms"]), _local_time(each["end_ms"]) if each["end_ms"] else "ongoing", each["message"])
        for each in entries
    ]


def _local_time(at_ms: int) -> str:
    return time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(at_ms / 1000))


@click.command(cls=StrictCommand)
@click.argument("node")
@node_options
def forget(node: str, where: str | Path, login: OperatorLogin) -> None:
    """Remove a dead node from the dashboard's list and charts, on all nodes. Otherwise it stays for a day.

    A voter remains in the list as long as `cluster.voters` names it.

    \b
        wampha forget d -c config.yaml
    """
    query = urlencode({"node": node}, errors="surrogateescape")
    print_note(admin_request(where, f"/forget?{query}", login))
