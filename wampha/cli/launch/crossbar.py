"""`crossbar init`, `upgrade` and `version`: commands that exist only under the name `crossbar`."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Final

import click

from wampha import __version__
from wampha.cli.exit_status import CommandFailed, Exit
from wampha.config.crossbar.file import NAMES, NODE_DIRECTORY, find, node_directory, read_node
from wampha.errors import ConfigError
from wampha.system.directories import path_exists

# A new node has the same realm, ports and paths as a new Crossbar.io node, because tutorials rely on them.
_ALLOW: Final = dict.fromkeys(("call", "register", "publish", "subscribe"), True)
_ROLE: Final = {"name": "anonymous", "permissions": [{"uri": "", "match": "prefix", "allow": _ALLOW}]}
_PATHS: Final = {
    "/": {"type": "static", "directory": "../web", "options": {"enable_directory_listing": True}},
    "ws": {"type": "websocket"},
    "info": {"type": "nodeinfo"},
}
_ROUTER: Final = {
    "type": "router",
    "realms": [{"name": "realm1", "roles": [_ROLE]}],
    "transports": [
        {"type": "rawsocket", "endpoint": {"type": "tcp", "port": 8081}},
        {"type": "web", "endpoint": {"type": "tcp", "port": 8080}, "paths": _PATHS},
    ],
}


@click.command()
@click.option("--appdir", default=".", type=click.Path(path_type=Path), help="default: the current directory")
def init(appdir: Path) -> None:
    """Create .crossbar/config.json and the directory web. Keep an existing configuration."""
    directory = appdir / NODE_DIRECTORY
    for each in (directory, appdir / "web"):
        each.mkdir(parents=True, exist_ok=True)
    if any(path_exists(directory / name) for name in NAMES):
        click.echo(f"{directory} already has a configuration, which stays unchanged.")
        return
    file = directory / "config.json"
    file.write_text(json.dumps({"version": 2, "workers": [_ROUTER]}, indent=2) + "\n")
    click.echo(f"Created {file}. It allows anyone who reaches port 8080 or 8081 to do everything in realm1.")
    click.echo(f"To start the node, run: crossbar start --cbdir {directory}")


@click.command()
@click.option("--cbdir", help="the node directory; default: $CROSSBAR_DIR, ./.crossbar or the current directory")
@click.option("--config", help="configuration file in the node directory; default: config.yaml or config.json")
def upgrade(cbdir: str | None, config: str | None) -> None:
    """Check that the configuration is readable, and leave it unchanged. Wampha reads versions 1 and 2."""
    try:
        file = find(node_directory(cbdir), config)
        read_node(file)
    except ConfigError as error:
        raise CommandFailed(Exit.FAILED, str(error)) from None
    click.echo(f"{file} needs no upgrade: Wampha reads it as it is.")


@click.command()
def version() -> None:
    """Print Wampha's version, and a line for installers that search the output for "Crossbar.io"."""
    click.echo(f"wampha {__version__}\nThis command replaces Crossbar.io.")
