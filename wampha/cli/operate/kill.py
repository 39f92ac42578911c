"""`wampha kill`: end a session anywhere in the cluster, through one node's admin socket or monitoring port."""

from __future__ import annotations

from pathlib import Path
from urllib.parse import urlencode

import click

from wampha.cli.operate.admin import node_options
from wampha.cli.operate.admin_client import admin_request
from wampha.cli.operate.operator_login import OperatorLogin
from wampha.cli.operate.strict_command import StrictCommand
from wampha.cli.values import print_note


class SessionId(click.IntRange):
    name = "session ID; `wampha sessions AUTHID` shows a client's ID"  # click prints "'x' is not a valid NAME."


@click.command(cls=StrictCommand)
@click.argument("session", type=SessionId(1, 2**53), required=False)
@click.option("--message", default="", help="a message to send to the client in GOODBYE")
@click.option("--durable", type=click.Choice(["offline", "all"]), help="instead, delete these durable MQTT sessions")
@click.option("--realm", help="with --durable: only those of this realm")
@click.option("--user", metavar="AUTHID", help="with --durable: only those of this user")
@node_options
def kill(session: int | None, message: str, where: str | Path, login: OperatorLogin, **selection: str | None) -> None:
    """End a session on any node of the cluster. SESSION is the ID that `wampha sessions` shows.

    The client may reconnect at once. To keep it out, change the configuration. A persistent MQTT session loses its
    subscriptions and its queue.

    \b
        wampha kill 1234567890 -c config.yaml
        wampha kill 1234567890 --message "Please update your client." -c config.yaml
        wampha kill 1234567890 --url https://node-a.example.com:9180 --authid alice
        wampha kill --durable offline --user sensor -c config.yaml
    """
    given = {"which" if name == "durable" else name: value for name, value in selection.items() if value is not None}
    if session is None and "which" in given and not message:
        print_note(admin_request(where, f"/kill-durable?{urlencode(given, errors='surrogateescape')}", login))
        return
    if session is None or given:
        raise click.UsageError("give either SESSION [--message], or --durable [--realm] [--user]")
    query = urlencode({"session": session, "message": message}, errors="surrogateescape")
    print_note(admin_request(where, f"/kill?{query}", login))
    print_note("The client may reconnect. To keep it out, change the configuration.")
