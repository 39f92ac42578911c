"""Recognize an authenticator that denies a login by a failed lookup."""

from __future__ import annotations

from wampha_client._values import Call


def is_unknown_user(call: Call, error: BaseException) -> bool:
    """Return True if an authenticator has raised KeyError for the authid that it was asked about."""
    match call.args, error:
        case [_, str(authid), {"authmethod": _}], KeyError(args=[str(key)]):
            return key == authid
    return False
