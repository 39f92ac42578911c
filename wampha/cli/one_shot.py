"""Run a command that joins a realm, does one job and leaves."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any

from wampha.cli.connect import connect
from wampha.cli.exit_status import CommandFailed, Exit
from wampha.cli.reactor import run
from wampha.cli.session import ErrorReply, Session, SessionLost
from wampha.cli.target import Target


def run_in_session(target: Target, action: Callable[[Any, Session], Awaitable[None]]) -> None:
    """Open a session, await `action(reactor, session)`, and leave. Raises CommandFailed."""

    async def work(reactor: Any) -> None:
        session = await connect(reactor, target)
        try:
            await action(reactor, session)
        except SessionLost as lost:
            raise CommandFailed(Exit.UNREACHABLE, f"connection lost: {lost}") from None
        except ErrorReply as reply:
            raise reply.as_failure() from None
        finally:
            await session.leave(reactor)

    run(work)
