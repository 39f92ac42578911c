"""`wampha sub`: subscribe to a topic and print its events."""

from __future__ import annotations

import time
from typing import Any, Final

import click

from wampha.cli.client.patterns import match_option, warn_about_wildcards
from wampha.cli.client.reconnect import ReconnectingSession
from wampha.cli.client.session import ErrorReply, Session, wamp
from wampha.cli.client.target import Target, router_options
from wampha.cli.exit_status import Exit
from wampha.cli.reactor import run
from wampha.cli.values import Printer, escaped, format_payload, print_note

_DETAILS: Final = ("publisher", "publisher_authid", "publisher_authrole", "retained")


@click.command()
@click.argument("topic")
@match_option("TOPIC")
@click.option("--count", type=click.IntRange(1), help="exit after this many events")
@click.option("--retained", is_flag=True, help="first receive the topic's retained event, if it has one")
@click.option("--reconnect/--no-reconnect", default=True, help="reconnect after a lost connection (default: yes)")
@router_options
def sub(target: Target, *, topic: str, match: str, count: int | None, retained: bool, reconnect: bool) -> None:
    """Subscribe to TOPIC and print each event until Ctrl-C.

    In a pipe or file, each event is one line of JSON with topic, publication, args and kwargs. If the connection is
    lost, the command reconnects with exponential backoff. It misses the events published in the meantime.

    \b
        wampha sub com.example.hello
        wampha sub --match prefix com.example.
        wampha sub --match wildcard com..hello
        wampha sub --count 1 --retained com.example.state
        wampha sub com.example.reading | jq '.args[0]'
    """
    warn_about_wildcards(topic, match)
    events = _Events(topic, count)

    async def set_up(session: Session) -> None:
        session.on_event = events.on_event
        try:
            await session.request(wamp.Subscribe, topic, match=match, get_retained=retained or None)
        except ErrorReply as reply:
            raise reply.as_failure() from None
        print_note(f"subscribed to {escaped(topic) or 'everything'}")

    async def work(reactor: Any) -> None:
        connection = ReconnectingSession(reactor, target, set_up, reconnect=reconnect)
        events.on_done = connection.end
        await connection.run()

    run(work, interrupted=Exit.DONE)


class _Events:
    """Prints events, and calls `on_done` after `count` of them."""

    def __init__(self, topic: str, count: int | None) -> None:
        self._topic: Final = topic
        self.on_done: Any = None
        self._left = count
        self._printer: Final = Printer()

    def on_event(self, event: Any) -> None:
        if self._left == 0:
            return
        topic = event.topic or self._topic
        args = event.args or []
        kwargs = event.kwargs or {}
        details = {name: value for name in _DETAILS if (value := getattr(event, name)) is not None}
        fields = {"topic": topic, "publication": event.publication, "args": args, "kwargs": kwargs, **details}
        self._printer.record(fields, f"{time.strftime('%H:%M:%S')}  {escaped(topic)}  {format_payload(args, kwargs)}")
        if self._left is not None:
            self._left -= 1
            if self._left == 0:
                self.on_done()
