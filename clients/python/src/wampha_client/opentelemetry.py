"""OpenTelemetry's spans for a client: `Client(..., hooks=[tracing()])`. This needs the package opentelemetry-api."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from typing import Any, Final, NamedTuple
from urllib.parse import urlsplit

from opentelemetry import context, propagate, trace
from opentelemetry.context import Context
from opentelemetry.trace import Link, Span, SpanKind, StatusCode, TracerProvider

from wampha_client._host import SERVER_URL
from wampha_client._scope import Interrupted
from wampha_client._values import CANCELED, LEFT, Call, Event, Hooks, Outgoing, WampError

__all__ = ["tracing"]

_FIELD_BYTES_MAX: Final = 8192  # W3C's limit for baggage, the longest field
_LATER: Final = "wampha.job.later"
_TWISTED_CANCELED: Final = "twisted.internet.defer.CancelledError"  # unlike asyncio's, it is an Exception
_TEMPLATE: Final = re.compile(r"(\*|[^.*\s]+)(\.(\*|[^.*\s]+))*")
_RECEIVED: Final = context.create_key("wampha_client.received")  # the `_traceparent` of the handler's own message


class _Operation(NamedTuple):
    """A span's description, by OpenTelemetry's conventions for RPC and messaging."""

    name: str
    kind: SpanKind
    attributes: dict[str, str]


class _Names:
    """The application's templates, which stand for URIs in the names of spans."""

    def __init__(self, templates: Iterable[str] | None) -> None:
        if isinstance(templates, str):
            raise TypeError(f"`templates` must be a list, such as [{templates!r}].")
        self._patterns: Final = {each: _pattern_of(each) for each in templates or ()}  # template -> its URIs

    def of(self, uri: str) -> str:
        """Return the first template that matches, or else ""."""
        return next((template for template, pattern in self._patterns.items() if pattern.fullmatch(uri)), "")


def _pattern_of(template: str) -> re.Pattern[str]:
    if not isinstance(template, str) or not _TEMPLATE.fullmatch(template):
        raise ValueError(f"`templates` has {template!r}. Use a URI with * for whole components, such as 'lamp.*.on'.")
    rest = ".*" if template.endswith("*") else ""
    return re.compile(re.escape(template).replace(r"\*", "[^.]*") + rest)


def tracing(tracer_provider: TracerProvider | None = None, *, templates: Iterable[str] | None = None) -> Hooks:
    """Return hooks that give each request and handler a span, and pass its context on as metadata.

    A span's name has the first of the `templates` that matches its URI, such as `lamp.*.on`, or else no URI.
    """
    names = _Names(templates)
    tracer = trace.get_tracer("wampha_client", tracer_provider=tracer_provider)

    @contextmanager
    def span_of(operation: _Operation, parent: Context, linked: Span = trace.INVALID_SPAN) -> Iterator[None]:
        links = [Link(linked.get_span_context())] if linked.get_span_context().is_valid else []
        attributes = {**operation.attributes, **_server(SERVER_URL.get())}
        span = tracer.start_span(operation.name, parent, operation.kind, attributes, links)
        token = context.attach(trace.set_span_in_context(span, parent))
        try:
            yield
        except Exception as error:
            _record(error, span, operation)
            raise
        finally:
            context.detach(token)
            span.end()

    @contextmanager
    def around_request(request: Outgoing) -> Iterator[None]:
        operation = _sending(request, names)
        own = _own_span(request.meta)
        has_own = own.get_span_context().is_valid
        if has_own:  # by the conventions, the span in the message is its only producer
            operation = operation._replace(kind=SpanKind.CLIENT)
        with span_of(operation, context.get_current(), own):
            fields: dict[str, str] = {}
            propagate.inject(fields, trace.set_span_in_context(own) if has_own else None)
            request.meta.update({f"_{name}": value for name, value in fields.items() if _is_field(value)})
            yield

    @contextmanager
    def around_handler(message: Call | Event) -> Iterator[None]:
        operation = _handling(message, names)
        parent = context.set_value(_RECEIVED, message.meta.get("_traceparent"), _context_in(message.meta))
        producer = trace.get_current_span(parent) if operation.kind is SpanKind.CONSUMER else trace.INVALID_SPAN
        with span_of(operation, parent, producer):
            yield

    return Hooks(around_request=around_request, around_handler=around_handler)


def _context_in(meta: Mapping[str, Any]) -> Context:
    """Return the sender's context. Start from an empty one, because the client may have started inside a span."""
    fields = {name[1:]: value for name, value in meta.items() if _is_field(value)}
    return propagate.extract(fields, Context())


def _own_span(meta: Mapping[str, Any]) -> Span:
    """Return the span that the sender has put into `meta`. A handler that only passes its `meta` on has none."""
    if meta.get("_traceparent") in (None, context.get_value(_RECEIVED)):
        return trace.INVALID_SPAN
    return trace.get_current_span(_context_in(meta))


def _is_field(value: object) -> bool:
    """Return True if the value could be that of an HTTP header."""
    return isinstance(value, str) and len(value) <= _FIELD_BYTES_MAX and value.isascii() and value.isprintable()


def _server(url: str) -> dict[str, str | int]:
    parts = urlsplit(url)
    if not parts.hostname:
        return {}
    default_port = 443 if parts.scheme == "wss" else 80
    return {"server.address": parts.hostname, "server.port": parts.port or default_port}


def _sending(request: Outgoing, names: _Names) -> _Operation:
    if request.kind == "call":
        return _rpc(request.uri, SpanKind.CLIENT, names)
    return _messaging(request.kind, request.uri, SpanKind.PRODUCER, names)


def _handling(message: Call | Event, names: _Names) -> _Operation:
    if isinstance(message, Event):
        return _messaging("process", message.topic, SpanKind.CONSUMER, names)
    if message.is_job:
        operation = _messaging("process", message.args[0]["topic"], SpanKind.CONSUMER, names)
        operation.attributes["messaging.message.id"] = str(message.args[0]["id"])
        return operation
    return _rpc(message.procedure, SpanKind.SERVER, names)


def _rpc(procedure: str, kind: SpanKind, names: _Names) -> _Operation:
    template = names.of(procedure)
    attributes = {"rpc.system.name": "wamp", "rpc.method": template or "_OTHER"}
    if template != procedure:
        attributes["rpc.method_original"] = procedure
    return _Operation(template or "wamp", kind, attributes)


def _messaging(name: str, topic: str, kind: SpanKind, names: _Names) -> _Operation:
    template = names.of(topic)
    attributes = {
        "messaging.system": "wamp",
        "messaging.operation.name": name,
        "messaging.operation.type": "send" if kind is SpanKind.PRODUCER else "process",
        "messaging.destination.name": topic,
    }
    if not template:
        return _Operation(name, kind, attributes)
    if template != topic:
        attributes["messaging.destination.template"] = template
    return _Operation(f"{name} {template}", kind, attributes)


def _record(error: Exception, span: Span, operation: _Operation) -> None:
    if _is_intended(error, operation):
        return
    uri = error.uri if isinstance(error, WampError) else None
    span.set_status(StatusCode.ERROR, str(error))
    span.set_attribute("error.type", uri or _type_name(error))
    if uri and "rpc.method" in operation.attributes:
        span.set_attribute("rpc.status_code", uri)


def _is_intended(error: Exception, operation: _Operation) -> bool:
    """Return True for a postponed job, a stream that its caller has left, and a handler that stops with its call."""
    if isinstance(error, WampError):
        return error.uri == _LATER or (error.uri == CANCELED and error.kwargs.get("outcome") == LEFT)
    is_canceled = isinstance(error, Interrupted) or _type_name(error) == _TWISTED_CANCELED
    return is_canceled and operation.kind is SpanKind.SERVER


def _type_name(error: Exception) -> str:
    kind = type(error)
    return f"{kind.__module__}.{kind.__qualname__}".removeprefix("builtins.")
