"""Fail over to the next URL if a router opens a session and then answers nothing."""

from __future__ import annotations

import dataclasses
from collections.abc import Awaitable, Callable
from typing import Any

from wampha.cli.client.connect import connect
from wampha.cli.client.session import NoReply, Session, SessionLost
from wampha.cli.client.target import Target
from wampha.cli.exit_status import CommandFailed, Exit
from wampha.cli.values import print_note


async def connect_and_run(reactor: Any, target: Target, action: Callable[[Session], Awaitable[None]]) -> Session:
    """Open a session, await `action(session)`, and return the open session. If the action fails, leave the session.

    If the action raises NoReply, repeat it at the next URL. Raises CommandFailed.
    """
    session = await connect(reactor, target)
    try:
        await action(session)
    except NoReply as silence:
        session.abandon()
        return await _run_at_next_url(reactor, target, action, session, silence)
    except SessionLost as lost:
        raise CommandFailed(Exit.UNREACHABLE, f"connection lost: {lost}") from None
    except BaseException:
        await session.leave(reactor)
        raise
    return session


async def _run_at_next_url(
    reactor: Any, target: Target, action: Callable[[Session], Awaitable[None]], silent: Session, silence: NoReply
) -> Session:
    if not target.has_url_after(silent.url):
        raise silence
    urls = target.urls[target.urls.index(silent.url) + 1 :]
    print_note(f"{silence.message}; trying the next URL")
    try:
        return await connect_and_run(reactor, dataclasses.replace(target, urls=urls), action)
    except CommandFailed as failed:
        if failed.status is Exit.UNREACHABLE:  # the request may still take effect at the silent router
            failed.status = Exit.TIMEOUT
        raise
