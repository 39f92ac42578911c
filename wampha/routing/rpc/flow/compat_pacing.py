"""Keep existing configurations and clients working while the node holds callers back (protocol rule 248)."""

from __future__ import annotations

from typing import Final

from wampha.limits import Limits
from wampha.messages.model import NO_OPTIONS, Interrupt
from wampha.routing.sessions.session import Session

_NO_INVOCATION: Final = Interrupt(2**53 - 1, NO_OPTIONS)  # a valid id that no session reaches, so it has no effect


def has_strict_budget(limits: Limits) -> bool:
    """Return True if the budget may also hold back a session's only call, and a session that owes answers.

    That can stall an application that works without a budget. So it needs a stated `calls_bytes_max`, of any value.
    """
    return limits.calls_bytes_max is not None


def show_life(caller: Session) -> None:
    """Keep a waiting caller from taking the node for dead. A library that overlooks pings gets a message."""
    if caller.features.overlooks_pings:
        caller.client.send(_NO_INVOCATION)
    else:
        caller.client.ping()
