"""The configuration file on the command line, given as an argument or with -c."""

from __future__ import annotations

import functools
from collections.abc import Callable
from pathlib import Path
from typing import Any

import click


def configuration(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the equivalent `[FILE]` and `-c FILE`. The command receives the file, or None, as `path`."""

    @functools.wraps(command)
    def with_path(*, file: Path | None, config: Path | None, **others: Any) -> Any:
        if file is not None and config is not None:
            raise click.UsageError(f"give only one configuration file, not both {file} and {config}")
        return command(path=file or config, **others)

    kind = click.Path(path_type=Path)
    option = click.option(
        "-c", "--config", type=kind, metavar="FILE", help="the configuration file; the same as the argument FILE"
    )
    return option(click.argument("file", required=False, type=kind)(with_path))
