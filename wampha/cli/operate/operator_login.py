"""The options with which a command logs in to a monitoring port that has `monitoring.auth`."""

from __future__ import annotations

import functools
import sys
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import click

from wampha.cli.client.target import option_with_variable, secret_options, secret_value
from wampha.cli.exit_status import CommandFailed, Exit
from wampha.cli.values import is_terminal


@dataclass(slots=True)
class OperatorLogin:
    """An operator's credentials. A command sends them only if the node asks for a login."""

    authid: str | None = None
    ticket: str | None = field(default=None, repr=False)
    ca: Path | None = None
    token: str = field(default="", repr=False)  # set by a successful login
    is_confined: bool = False  # set with `token`: the operator has a realm

    def credentials(self) -> dict[str, str]:
        """Return the body of POST /login. On a terminal, prompt for a missing password. Raises CommandFailed."""
        if self.authid and self.ticket is None and is_terminal(sys.stdin):
            self.ticket = click.prompt(f"Password of {self.authid}", hide_input=True, err=True)
        if not self.authid or self.ticket is None:
            advice = "give an operator's --authid and --ticket-file, or use the node's admin socket with -c FILE"
            raise CommandFailed(Exit.REFUSED, f"this node needs a login; {advice}")
        return {"authid": self.authid, "ticket": self.ticket}


def login_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add --authid, --ticket, --ticket-file and --ca. The command receives them as one OperatorLogin named `login`."""

    @functools.wraps(command)
    def with_login(authid: str | None, ca: Path | None, **options: Any) -> Any:
        secrets = {name: options.pop(name) for name in ("ticket", "ticket_file")}
        # Without an authid, read no ticket file: WAMPHA_TICKET_FILE may be meant for commands such as `wampha pub`.
        ticket = secret_value(secrets, "ticket", "--ticket") if authid else None
        return command(login=OperatorLogin(authid, ticket, ca), **options)

    decorated: Callable[..., Any] = with_login
    for option in (
        option_with_variable(
            "--ca", "CA", "PEM file of the CAs to trust for https://", type=click.Path(path_type=Path)
        ),
        *reversed(secret_options("--ticket", "TICKET", "the operator's password or token")),
        option_with_variable("--authid", "AUTHID", "the operator to log in as, if the URL needs a login"),
    ):
        decorated = option(decorated)
    return decorated
