"""Pass a callee's result or error to a caller on this node, in a form that the caller supports."""

from __future__ import annotations

from typing import Final

from wampha.errors import FeatureNotSupported, WampError
from wampha.messages.model import Options
from wampha.messages.options import BINARY
from wampha.messages.payload import Payload
from wampha.routing.replies import payload_options
from wampha.routing.rpc.call_states import PendingCall
from wampha.routing.rpc.calls import Calls


class CallAnswers:
    """Converts the answers of local and remote callees for their callers."""

    def __init__(self, calls: Calls) -> None:
        self._calls: Final = calls

    def result(self, pending: PendingCall, options: Options, payload: Payload) -> None:
        """Send the final result to the caller, or an ERROR if the caller does not support its passthru mode."""
        if options.get("ppt_scheme") and not _takes_passthru(pending):
            self._calls.refuse(pending, _caller_lacks_passthru())
        else:
            details = payload_options(options)
            self._calls.result(pending, details, _readable(pending, details, payload) if details else payload)

    def progress(self, pending: PendingCall, options: Options, payload: Payload) -> None:
        """Send a progressive result to the caller, or end the call if the caller does not support its passthru mode."""
        if options.get("ppt_scheme") and not _takes_passthru(pending):
            self._calls.abort(pending, _caller_lacks_passthru())
        else:
            details = payload_options(options)
            self._calls.progress(pending, details, _readable(pending, details, payload) if details else payload)

    def error(self, pending: PendingCall, details: Options, error: str, payload: Payload) -> None:
        self._calls.error(pending, payload_options(details), error, _readable(pending, details, payload))


def _readable(pending: PendingCall, details: Options, payload: Payload) -> Payload:
    """Return the callee's payload. A binary one becomes the only argument if the caller lacks support for it."""
    if BINARY not in details:
        return payload
    return payload.readable(takes_binary=pending.caller.features.caller_takes_binary)


def _takes_passthru(pending: PendingCall) -> bool:
    """Return True if the caller may get a passthru result.

    That is so if it announced payload passthru mode, uses it in this call, or its realm assumes that it supports it.
    """
    return pending.caller.features.caller_takes_passthru or "ppt_scheme" in pending.call.options


def _caller_lacks_passthru() -> WampError:
    return FeatureNotSupported("The callee answered in payload passthru mode, which the caller did not announce.")
