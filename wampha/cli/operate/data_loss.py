"""`wampha accept-loss`: end the wait for a voter whose stored data is gone, and clear the report of the loss."""

from __future__ import annotations

from pathlib import Path
from urllib.parse import urlencode

import click

from wampha.cli.operate.admin import socket_options, socket_path
from wampha.cli.operate.admin_client import admin_request
from wampha.cli.operate.strict_command import StrictCommand
from wampha.cli.values import print_note


@click.command("accept-loss", cls=StrictCommand)
@click.argument("voters", nargs=-1)
@click.option("--segments", is_flag=True, help="give up the events of histories whose files no running voter can read")
@socket_options
def accept_loss(voters: tuple[str, ...], segments: bool, path: Path | None, config: Path | None) -> None:
    """Start the cluster without the stored data of the missing VOTERS. Run this on one voter that waits for them.

    The cluster loses the acknowledged events that only those voters have. The command deletes no file: a voter that
    returns keeps its journal as `journal.unused-GENERATION`.

    Afterwards, each node reports that data may be lost. Run the command without VOTERS, on any node, to clear that.

    With --segments, run it on a standalone node or voter that reports the problem `segments_lost`.

    \b
        wampha accept-loss c -c config.yaml
        wampha accept-loss -c config.yaml
        wampha accept-loss --segments -c config.yaml
    """
    if segments and voters:
        raise click.UsageError("--segments takes no VOTERS")
    if segments:
        print_note(admin_request(socket_path(path, config), "/accept-loss/segments"))
        return
    query = f"?{urlencode({'voters': ','.join(voters)}, errors='surrogateescape')}" if voters else ""
    address = socket_path(path, config, "a start of each missing voter with an empty node.data_dir" if voters else "")
    print_note(admin_request(address, f"/accept-loss{query}"))
