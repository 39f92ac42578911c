"""`wampha call`: call a procedure and print its results."""

from __future__ import annotations

from typing import Any

import click
from twisted.internet import defer

from wampha.cli.client.one_shot import run_in_session
from wampha.cli.client.patterns import warn_about_wildcards
from wampha.cli.client.session import Session
from wampha.cli.client.target import Target, router_options
from wampha.cli.escapes import escape_controls
from wampha.cli.exit_status import CommandFailed, Exit
from wampha.cli.values import Printer, format_payload, parse_args, parse_kwargs, to_json


@click.command()
@click.argument("procedure")
@click.argument("args", nargs=-1)
@click.option("-k", "--kwarg", "kwargs", multiple=True, metavar="KEY=VALUE", help="a keyword argument; may be repeated")
@click.option(
    "--timeout", "timeout_s", type=click.FloatRange(0.001, 86400), help="cancel the call after this many seconds"
)
@click.option("--progress/--no-progress", default=True, help="request progressive results (default: yes)")
@click.option("--raw", is_flag=True, help="print only the result's values, one per line, and strings without quotes")
@router_options
def call(
    target: Target,
    *,
    procedure: str,
    args: tuple[str, ...],
    kwargs: tuple[str, ...],
    timeout_s: float | None,
    progress: bool,
    raw: bool,
) -> None:
    """Call PROCEDURE and print the result. Progressive results are printed as they arrive.

    Each of ARGS is parsed as JSON, or sent as a string if it is not valid JSON. In a pipe or file, each result is one
    line of JSON with args and kwargs, and with "progress": true if more results follow.

    Errors go to standard error. The exit status is 4 if the call is not allowed, 5 on a timeout, and 1 for any other
    error result.

    Without --timeout, the procedure may take any time, but the command times out if the router stops answering. It
    never repeats a call at another URL.

    \b
        wampha call com.example.add 2 3
        wampha call --timeout 5 com.example.search --kwarg 'query=red shoes'
        wampha call --raw wamp.session.count
    """
    positional = parse_args(args)
    named = parse_kwargs(kwargs)
    show = _print_raw if raw else _print_result
    warn_about_wildcards(procedure, None)

    async def work(reactor: Any, session: Session) -> None:
        printer = Printer()
        if target.has_url_after(session.url) and timeout_s is None:
            await session.probe()  # once the call is sent, it is too late to fail over
        called = session.call(procedure, positional, named, (lambda part: show(printer, part)) if progress else None)
        if timeout_s is not None:
            called.addTimeout(timeout_s, reactor)
        try:
            show(printer, await (session.while_responsive(called) if timeout_s is None else called))
        except defer.TimeoutError:
            raise CommandFailed(Exit.TIMEOUT, f"{procedure} did not answer within {timeout_s:g} s") from None

    run_in_session(target, work)


def _print_result(printer: Printer, result: Any) -> None:
    args = result.args or []
    kwargs = result.kwargs or {}
    more = {"progress": True} if result.progress else {}
    printer.record({"args": args, "kwargs": kwargs, **more}, format_payload(args, kwargs))


def _print_raw(printer: Printer, result: Any) -> None:
    values = list(result.args or [])
    if result.kwargs:
        values.append(result.kwargs)
    for value in values:
        if isinstance(value, str):
            printer.line(escape_controls(value) if printer.on_terminal else value)
        else:
            printer.line(to_json(value))
