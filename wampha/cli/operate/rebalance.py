"""`wampha rebalance`: move sessions from fuller nodes and workers to emptier ones."""

from __future__ import annotations

import re
import shlex
import signal
import sys
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from threading import Event
from typing import Final
from urllib.parse import urlencode

import click
import msgspec
from click.core import ParameterSource

from wampha.admin.actions.rebalance.report import CANCELED, EVEN, OBSTACLES, REASONS, RUNNING, SURVEY, Report
from wampha.cli.exit_status import CommandFailed, Exit
from wampha.cli.operate.admin import JSON_OPTION, node_options
from wampha.cli.operate.admin_client import fetch_list
from wampha.cli.operate.operator_login import OperatorLogin
from wampha.cli.operate.table import table
from wampha.cli.values import Printer, is_terminal, print_note, to_json
from wampha.names.hosts import url_host
from wampha.names.urls import shown_url

_POLL_S: Final = 0.25  # the node learns of new moves this often
_TERMINAL_PROGRESS_S: Final = 1.0  # between two lines, for a person who waits
_LOG_PROGRESS_S: Final = 5.0  # a script's log needs fewer
_EXITS: Final = {SURVEY: Exit.DONE, EVEN: Exit.DONE, CANCELED: Exit.INTERRUPTED}
_LOOPBACK: Final = re.compile(r"(localhost|127\.[\d.]+|\[::1\])(:\d+)?")
_NODE_OPTIONS: Final = ("--config", "--socket", "--url", "--authid", "--ticket-file", "--ca")  # for a suggested command


def _check_hosts(_context: click.Context, _option: click.Parameter, values: Sequence[str]) -> list[str]:
    for value in values:
        if not url_host(value):
            raise click.BadParameter(f"{value!r} should be HOST or HOST:PORT, without ws:// and without a path")
    return [url_host(value) for value in values]


@click.command()
@click.option(
    "--host",
    "hosts",
    multiple=True,
    metavar="HOST[:PORT]",
    callback=_check_hosts,
    help="move the clients whose URL has this host and port; repeat it for a list of URLs",
)
@JSON_OPTION
@node_options
def rebalance(hosts: list[str], as_json: bool, where: str | Path, login: OperatorLogin) -> None:
    """Move sessions from fuller nodes and router processes to emptier ones, as after a restart or for a new node.

    Only the sessions of Wampha's libraries move, and those of Autobahn with Wampha's layer. Without --host, none
    does: the command then shows the spread, the hosts that clients use, and the command to run. A run exits with 1 if
    the spread stays uneven. Ctrl-C stops it.

    \b
        wampha rebalance -c config.yaml
        wampha rebalance --host wamp.example.com -c config.yaml
    """
    report = _run(hosts, where, login) if hosts else _request("GET", "/rebalance", where, login)
    if as_json:
        lines: Iterable[str] = [to_json(msgspec.to_builtins(report))]
    elif hosts:
        lines = _result_lines(report, hosts)
    else:
        lines = _survey_lines(report)
    Printer().line("\n".join(lines))
    status = _EXITS.get(report.outcome, Exit.FAILED)
    if status is not Exit.DONE:
        raise CommandFailed(status)


def _request(method: str, request: str, where: str | Path, login: OperatorLogin) -> Report:
    try:
        return msgspec.convert(fetch_list(where, request, login, method, needs_login=True), Report)
    except msgspec.ValidationError:
        raise CommandFailed(Exit.FAILED, "the node sent a response that this version cannot read") from None


def _run(hosts: list[str], where: str | Path, login: OperatorLogin) -> Report:
    _request("GET", "/rebalance", where, login)  # it may ask for a password, and Ctrl-C must still end that prompt
    with _catching_interrupt() as interrupted:
        report = _request("POST", f"/rebalance?{urlencode({'hosts': ','.join(hosts)})}", where, login)
        try:
            return _follow(report, interrupted, where, login)
        except CommandFailed as failed:
            cause = "lost contact with the run, which ends if its node has stopped"
            raise CommandFailed(failed.status, f"{cause}: {failed.message}") from None


@contextmanager
def _catching_interrupt() -> Iterator[Event]:
    """Set an event at the first SIGINT or SIGTERM. A second signal has its usual effect."""
    interrupted = Event()
    previous = {number: signal.getsignal(number) for number in (signal.SIGINT, signal.SIGTERM)}

    def restore() -> None:
        for number, handler in previous.items():
            signal.signal(number, handler)

    def on_signal(*_: object) -> None:
        restore()
        interrupted.set()

    for number in previous:
        signal.signal(number, on_signal)
    try:
        yield interrupted
    finally:
        restore()


def _follow(report: Report, interrupted: Event, where: str | Path, login: OperatorLogin) -> Report:
    """Print a run's progress until it ends, and return its result."""
    query = urlencode({"run": report.run})
    interval_s = _TERMINAL_PROGRESS_S if is_terminal(sys.stderr) else _LOG_PROGRESS_S
    next_line_at = time.monotonic()
    while report.outcome == RUNNING:
        if interrupted.is_set():
            interrupted.clear()
            _request("POST", f"/rebalance-stop?{query}", where, login)
            print_note("Stopping. The moves that have begun will finish.")
        elif report.planned and time.monotonic() >= next_line_at:
            next_line_at = time.monotonic() + interval_s
            print_note(f"moved {report.moved} of {report.planned} session(s), with {report.offers} offer(s)")
        time.sleep(_POLL_S)
        report = _request("GET", f"/rebalance?{query}", where, login)
    return report


# ---- the output


def _survey_lines(report: Report) -> Iterator[str]:
    yield from table(("PROCESS", "SESSIONS"), [(each.name, str(each.before)) for each in report.processes])
    yield ""
    if report.hosts:
        rows = [(use.host, str(use.sessions), ", ".join(use.nodes)) for use in report.hosts]
        yield from table(("HOST", "SESSIONS", "NODES"), rows)
        yield ""
    yield from _reason_lines(report)
    if report.outcome != SURVEY:
        yield report.message
    elif not report.hosts:
        yield "No session can move, because none uses Wampha's client libraries with moves."
    else:
        yield f"Nothing has moved. A run would move up to {report.planned} session(s)."
        yield "Name only the hosts whose clients may use any node. For a list of URLs, add the empty nodes' hosts:"
        yield _command_for(_suggested_hosts(report))


def _suggested_hosts(report: Report) -> list[str]:
    """Prefer a load balancer's host, which leads to several nodes. Any other host beside it is a client's choice."""
    shared = [use.host for use in report.hosts if len(use.nodes) > 1]
    remote = [host for host in shared if not _LOOPBACK.fullmatch(host)]  # each node may have a backend on its machine
    return remote or shared or [use.host for use in report.hosts]


def _result_lines(report: Report, hosts: list[str]) -> Iterator[str]:
    rows = [(each.name, str(each.before), "?" if each.after is None else str(each.after)) for each in report.processes]
    yield from table(("PROCESS", "BEFORE", "AFTER"), rows)
    yield ""
    yield from _reason_lines(report)
    yield f"Moved {report.moved} session(s) with {report.offers} offer(s) in {report.duration_s:g} s. {report.message}"
    used = [use.host for use in report.hosts]
    if used and set(used).isdisjoint(hosts):
        yield f"No client uses a named host. Clients use: {', '.join(used)}"
    if report.unnamed_hosts and report.outcome != EVEN:
        yield "Clients reached an emptier process through a host that was not named. To let them move there, run:"
        yield _command_for([*hosts, *report.unnamed_hosts])


def _reason_lines(report: Report) -> Iterator[str]:
    for process in report.processes:
        if process.obstacle:
            yield f"{process.name} takes no sessions: {OBSTACLES.get(process.obstacle, process.obstacle)}"
        for reason, sessions in process.stayed.items():
            yield f"{process.name} keeps {sessions} session(s): {REASONS.get(reason, reason)}"


def _command_for(hosts: Iterable[str]) -> str:
    """Return the command line for these hosts, and for the node that the running command has contacted."""
    context = click.get_current_context()
    words = ["wampha", "rebalance"]
    for host in hosts:
        words += ["--host", host]
    for option in context.command.params:
        name = option.name or ""
        if option.opts[-1] in _NODE_OPTIONS and context.get_parameter_source(name) is ParameterSource.COMMANDLINE:
            value = str(context.params[name])
            words += [option.opts[0], shown_url(value) if name == "url" else value]
    return f"    {shlex.join(words)}"
