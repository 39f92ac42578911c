"""Exit statuses, and the exception that ends a command with one."""

from __future__ import annotations

from enum import IntEnum
from typing import IO, Any

import click

from wampha.cli.escapes import escape_controls


class Exit(IntEnum):
    """The exit statuses, as listed in `wampha --help`."""

    DONE = 0
    FAILED = 1
    USAGE = 2
    UNREACHABLE = 3
    REFUSED = 4
    TIMEOUT = 5
    INTERRUPTED = 130


class CommandFailed(click.ClickException):
    """Ends the command with an exit status. A non-empty `message` is printed on standard error."""

    def __init__(self, status: Exit, message: str = "") -> None:
        super().__init__(message)
        self.status = status

    @property
    def exit_code(self) -> int:  # type: ignore[override]  # click defines it as a class attribute
        return int(self.status)

    def show(self, file: IO[Any] | None = None) -> None:
        if self.message:
            click.echo(f"wampha: {escape_controls(self.message)}", err=True, file=file)
