"""`wampha pub`: publish events."""

from __future__ import annotations

import sys
from typing import Any, Final

import attrs
import click
from twisted.internet import task

from wampha.cli.client.lines import Lines
from wampha.cli.client.one_shot import run_in_session
from wampha.cli.client.patterns import warn_about_wildcards
from wampha.cli.client.session import NoReply, Session, wamp
from wampha.cli.client.target import Target, router_options
from wampha.cli.exit_status import CommandFailed, Exit
from wampha.cli.values import Printer, is_terminal, parse_args, parse_argument, parse_kwargs, print_note

AT_ONCE_MAX: Final = 100  # with --lines, let the reactor run after this many events
UNSURE_MAX: Final = 1000  # unacknowledged events before waiting for a router that may be slow
_PROGRESS_EVERY: Final = 10  # events per acknowledgement that shows that a throttling router is still working


@click.command()
@click.argument("topic")
@click.argument("args", nargs=-1)
@click.option("-k", "--kwarg", "kwargs", multiple=True, metavar="KEY=VALUE", help="a keyword argument; may be repeated")
@click.option("-a", "--acknowledge", is_flag=True, help="wait for PUBLISHED and print the publication ID")
@click.option("--retain", is_flag=True, help="ask the router to keep the event for later subscribers")
@click.option("--count", default=1, show_default=True, type=click.IntRange(1), help="number of events")
@click.option("-l", "--lines", is_flag=True, help="publish an event per line of stdin, with the line as last argument")
@click.option("--interval", default=0.0, type=click.FloatRange(0, 86400), help="seconds between events")
@router_options
def pub(
    target: Target,
    *,
    topic: str,
    args: tuple[str, ...],
    kwargs: tuple[str, ...],
    acknowledge: bool,
    retain: bool,
    count: int,
    interval: float,
    lines: bool,
) -> None:
    """Publish an event to TOPIC.

    Each of ARGS is parsed as JSON, or sent as a string if it is not valid JSON: 12 is a number, while hello and '"12"'
    are strings. Without --acknowledge, the command waits for the router to acknowledge only the first and every 1000th
    event.

    If the router stops answering, the command sends the unacknowledged event to the next URL, so it may arrive twice.
    Without another URL, or with several unacknowledged events, the exit status is 5.

    \b
        wampha pub com.example.hello "hello world"
        wampha pub com.example.reading 21.5 --kwarg unit=celsius --kwarg 'tags=["a", "b"]'
        wampha pub --acknowledge --retain com.example.state on
        wampha pub --count 3 --interval 0.1 com.example.tick
        wampha pub -- com.example.temperature -12
        echo 21.5 | wampha pub --lines com.example.reading
    """
    positional = parse_args(args)
    named = parse_kwargs(kwargs)
    options = {"retain": True} if retain else {}
    warn_about_wildcards(topic, None)
    if lines and count > 1:
        raise click.UsageError("--lines and --count cannot be used together")
    if lines and sys.stdin is None:
        raise click.UsageError("--lines reads standard input, which is closed")
    if args == ("-",) and not lines and not is_terminal(sys.stdin):
        print_note('publishing the string "-"; to publish standard input, use --lines')

    publisher = _Publisher(topic, positional, named, options, acknowledge, None if lines else count, interval)
    run_in_session(target, publisher.run)


@attrs.define(eq=False, repr=False)
class _Publisher:
    """Publishes the events of one command. After NoReply, another `run` continues with the unacknowledged event."""

    _topic: str
    _args: list[Any]
    _kwargs: dict[str, Any]
    _options: dict[str, Any]
    _acknowledge: bool
    _count: int | None  # None for one event per line of standard input
    _interval_s: float
    _printer: Printer = attrs.field(init=False, factory=Printer)
    _lines: Lines | None = attrs.field(init=False, default=None)
    _number: int = attrs.field(init=False, default=0)  # of the current event, from 0
    _current: list[Any] | None = attrs.field(init=False, default=None)  # that event's arguments

    async def run(self, reactor: Any, session: Session) -> None:
        if self._current is None:
            self._lines = Lines(reactor) if self._count is None else None
            self._current = await self._next_args(reactor)
        while self._current is not None:
            await self._publish(session, self._current)
            self._number += 1
            self._current = await self._next_args(reactor)

    async def _next_args(self, reactor: Any) -> list[Any] | None:
        """Wait until the next event is due, and return its arguments. Return None after the last event."""
        if self._number == self._count:
            return None
        if self._number and (self._interval_s or self._lines is None or self._number % AT_ONCE_MAX == 0):
            # Let the reactor run even if the interval is 0, so that it handles input and Ctrl-C.
            await task.deferLater(reactor, self._interval_s)
        if self._lines is None:
            return self._args
        line = await self._lines.next()
        return None if line is None else [*self._args, parse_argument(line)]

    async def _publish(self, session: Session, args: list[Any]) -> None:
        # The first confirmation reveals a missing permission. Later ones provide backpressure.
        if not self._acknowledge and self._number % UNSURE_MAX:
            shows_progress = self._number % _PROGRESS_EVERY == 0
            session.publish(self._topic, args, self._kwargs, acknowledge=shows_progress or None, **self._options)
            return
        fields = {"args": args, "kwargs": self._kwargs, "acknowledge": True, **self._options}
        try:
            publication = (await session.request(wamp.Publish, self._topic, **fields)).publication
        except NoReply as silence:
            if self._acknowledge or not self._number:
                raise
            raise CommandFailed(Exit.TIMEOUT, f"{silence.message}; up to {UNSURE_MAX} events may be lost") from None
        if self._acknowledge:
            self._printer.record({"topic": self._topic, "publication": publication}, f"published {publication}")
