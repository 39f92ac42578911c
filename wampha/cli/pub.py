"""`wampha pub`: publish events."""

from __future__ import annotations

import itertools
import sys
from typing import Any, Final

import click
from twisted.internet import task

from wampha.cli.lines import Lines
from wampha.cli.one_shot import run_in_session
from wampha.cli.patterns import warn_about_wildcards
from wampha.cli.session import Session, wamp
from wampha.cli.target import Target, router_options
from wampha.cli.values import Printer, is_terminal, parse_args, parse_argument, parse_kwargs, print_note

AT_ONCE_MAX: Final = 100  # with --lines, let the reactor run after this many events
UNSURE_MAX: Final = 1000  # unacknowledged events before waiting for a router that may be slow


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

    \b
        wampha pub com.example.hello "hello world"
        wampha pub com.example.reading 21.5 --kwarg unit=celsius --kwarg 'tags=["a", "b"]'
        wampha pub --acknowledge --retain com.example.state on
        wampha pub --count 3 --interval 0.1 com.example.tick
        wampha pub -- com.example.temperature -12
        echo 21.5 | wampha pub --lines com.example.reading
    """
    positional, named = parse_args(args), parse_kwargs(kwargs)
    options = {"retain": True} if retain else {}
    warn_about_wildcards(topic, None)
    if lines and count > 1:
        raise click.UsageError("--lines and --count cannot be used together")
    if lines and sys.stdin is None:
        raise click.UsageError("--lines reads standard input, which is closed")
    if args == ("-",) and not lines and not is_terminal(sys.stdin):
        print_note('publishing the string "-"; to publish standard input, use --lines')

    async def publish(session: Session, args: list[Any], *, confirm: bool) -> int | None:
        """Publish one event. If `confirm` is set, wait for PUBLISHED and return the publication ID."""
        if not confirm:
            session.publish(topic, args, named, **options)
            return None
        fields = {"topic": topic, "args": args, "kwargs": named, "acknowledge": True, **options}
        publication: int = (await session.request(wamp.Publish, **fields)).publication
        return publication

    async def work(reactor: Any, session: Session) -> None:
        printer, source = Printer(), Lines(reactor) if lines else None
        for number in itertools.count() if lines else range(count):
            if number and (interval or not lines or number % AT_ONCE_MAX == 0):
                # Let the reactor run even if the interval is 0, so that it handles input and Ctrl-C.
                await task.deferLater(reactor, interval)
            last = []
            if source is not None:
                line = await source.next()
                if line is None:
                    return
                last.append(line)
            # The first confirmation reveals a missing permission. Later ones provide backpressure.
            confirm = acknowledge or number % UNSURE_MAX == 0
            publication = await publish(session, [*positional, *map(parse_argument, last)], confirm=confirm)
            if acknowledge:
                printer.record({"topic": topic, "publication": publication}, f"published {publication}")

    run_in_session(target, work)


COMMANDS: Final = {"pub": pub}
