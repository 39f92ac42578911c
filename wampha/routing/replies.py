"""Build the router's own replies, and select the options that travel with a payload."""

from __future__ import annotations

import re
from typing import Final

from wampha.errors import Unavailable, WampError
from wampha.messages.model import NO_OPTIONS, Error, Options, Result
from wampha.messages.payload import NOTHING, Payload

# WAMP codes of the requests that ERROR can answer (basic profile, "Message Codes and Direction").
PUBLISH: Final = 16
SUBSCRIBE: Final = 32
UNSUBSCRIBE: Final = 34
CALL: Final = 48
REGISTER: Final = 64
UNREGISTER: Final = 66
INVOCATION: Final = 68

_URI: Final = re.compile(r"([^\s.#]+\.)*[^\s.#]+")
_PAYLOAD_OPTION_PREFIXES: Final = ("ppt_", "enc_", "_")
_UNDELIVERED: Final = re.compile(r"; (the call was not delivered|no callee got the call)\.")


BY_ROUTER: Final[Options] = {"x_router": True}  # the details of the router's errors for its own calls


def refusal(code: int, request: int, error: WampError) -> Error:
    """Return the ERROR that refuses a request. The error's message is its only positional argument.

    The detail `x_undelivered` lets a caller send its call again. The message cannot, because a callee that has run
    may pass on the same error from a call of its own.
    """
    is_undelivered = code == CALL and isinstance(error, Unavailable) and _UNDELIVERED.search(error.message)
    return Error(
        code, request, {"x_undelivered": True} if is_undelivered else NO_OPTIONS, error.uri, error_payload(error)
    )


def notice(details: Options) -> Result:
    """Return a message for a client library that answers no request. An EVENT could be dropped for a slow client."""
    return Result(0, details, NOTHING)


def error_payload(error: WampError) -> Payload:
    return Payload.of([error.message], error.kwargs or None)


def revocation(kind: str, revoked_id: int, reason: str) -> Options:
    """Return the details of an unsolicited UNSUBSCRIBED or UNREGISTERED.

    `kind` is `subscription` or `registration`. A reason that is not a URI is omitted, because Autobahn would end the
    session.
    """
    return {kind: revoked_id, "reason": reason} if _URI.fullmatch(reason) else {kind: revoked_id}


def payload_options(options: Options) -> Options:
    """Return the options that the receiver gets as details: `ppt_*` and `enc_*` (passthru), and custom `_*` ones."""
    if not options:
        return NO_OPTIONS
    return {name: value for name, value in options.items() if name.startswith(_PAYLOAD_OPTION_PREFIXES)} or NO_OPTIONS
