"""An Autobahn session whose handlers can read the trace context of their event or call.

Autobahn drops the details that it does not know when it parses a message.
"""

from __future__ import annotations

import copy
from collections.abc import Mapping
from typing import Any, Final

from autobahn.twisted.wamp import ApplicationSession
from autobahn.wamp.message import Event, Invocation

from wampha.messages.trace_context import fields_of, http_fields

_DETAILS_AT: Final = 3  # in both EVENT and INVOCATION


class _Traced:
    """A parsed message with its trace context, on its way from the serializer to the session."""

    def __init__(self, message: Any, fields: Mapping[str, str]) -> None:
        self.message: Final = message
        self.fields: Final = fields


class _Parser:
    """Takes the place of a message class in a serializer."""

    def __init__(self, kind: Any) -> None:
        self._kind: Final = kind

    def parse(self, elements: list[Any]) -> Any:
        message = self._kind.parse(elements)
        fields = fields_of(elements[_DETAILS_AT])
        return _Traced(message, fields) if fields else message


class TracedSession(ApplicationSession):
    """A session that has the HTTP headers of the current message's trace context in `trace_headers`.

    A handler must read them before its first `await`. They include baggage only if `extra.baggage` is true.
    """

    trace_headers: Mapping[str, str] = {}
    message: Any = None  # the current one

    def onOpen(self, transport: Any) -> None:  # noqa: N802 - Autobahn's name
        parsers = {kind.MESSAGE_TYPE: _Parser(kind) for kind in (Event, Invocation)}
        serializer = copy.copy(transport._serializer)  # other connections may share it
        serializer.MESSAGE_TYPE_MAP = {**serializer.MESSAGE_TYPE_MAP, **parsers}
        transport._serializer = serializer
        super().onOpen(transport)

    def onMessage(self, msg: Any) -> None:  # noqa: N802 - Autobahn's name
        is_traced = isinstance(msg, _Traced)
        self.trace_headers = self._allowed(msg.fields) if is_traced else {}
        self.message = msg.message if is_traced else msg
        super().onMessage(self.message)

    def _allowed(self, fields: Mapping[str, str]) -> dict[str, str]:
        names = http_fields(baggage=self.config.extra.get("baggage") is True)
        return {name: value for name, value in fields.items() if name in names}
