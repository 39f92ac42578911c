"""OpenTelemetry's spans for a client: `Client(..., hooks=[tracing()])`. This needs the package opentelemetry-api."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any, Final, NamedTuple
from urllib.parse import urlsplit

from opentelemetry import context, propagate, trace
from opentelemetry.context import Context
from opentelemetry.trace import Link, Span, SpanKind, StatusCode, TracerProvider

from wampha_client._host import PLACE, Place
from wampha_client._scope import Interrupted
from wampha_client._values import CANCELED, LEFT, Call, Event, Hooks, Outgoing, WampError

__all__ = ["tracing"]

_FIELD_BYTES_MAX: Final = 8192  # W3C's limit for baggage, the longest field
_LATER: Final = "wampha.job.later"
_TWISTED_CANCELED: Final = "twisted.internet.defer.CancelledError"  # unlike asyncio's, it is an Exception
_ID: Final = re.compile(r"(?!v[0-9]+$).*[0-9@:%]")  # a URI component that probably names a user or a device
_RECEIVED: Final = context.create_key("wampha_client.received")  # the `_traceparent` of the handler's own message


class _Operation(NamedTuple):
    """A span's description, by OpenTelemetry's conventions for RPC and messaging."""

    name: str
    kind: SpanKind
    attributes: dict[str, str]


def tracing(tracer_provider: TracerProvider | None = None) -> Hooks:
    """Return hooks that give each request and handler a span, and pass its context on as metadata."""
    tracer = trace.get_tracer("wampha_client", tracer_provider=tracer_provider)

    @contextmanager
    def span_of(operation: _Operation, parent: Context, linked: Span = trace.INVALID_SPAN) -> Iterator[None]:
        links = [Link(linked.get_span_context())] if linked.get_span_context().is_valid else []
        attributes = {**operation.attributes, **_server(PLACE.get(Place()).url)}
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
        operation = _sending(request)
        own = _own_span(request.meta)
        has_own = own.get_span_context().is_valid
        if has_own:  # the conventions call only the span that a message names its producer
            operation = operation._replace(kind=SpanKind.CLIENT)
        with span_of(operation, context.get_current(), own):
            fields: dict[str, str] = {}
            propagate.inject(fields, trace.set_span_in_context(own) if has_own else None)
            request.meta.update({f"_{name}": value for name, value in fields.items() if _is_field(value)})
            yield

    @contextmanager
    def around_handler(message: Call | Event) -> Iterator[None]:
        operation = _handling(message, PLACE.get(Place()))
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


def _sending(request: Outgoing) -> _Operation:
    """Keep the URI out of the name, because a sender cannot know which part names a user or a device."""
    if request.kind == "call":
        return _rpc(request.uri, SpanKind.CLIENT)
    return _messaging(request.kind, request.uri, SpanKind.PRODUCER)


def _handling(message: Call | Event, place: Place) -> _Operation:
    if isinstance(message, Event):
        is_exact = place.pattern == message.topic  # pages subscribe to the topics of single users and rooms
        return _messaging("process", message.topic, SpanKind.CONSUMER, "" if is_exact else _template(place))
    if message.is_job:
        operation = _messaging("process", message.args[0]["topic"], SpanKind.CONSUMER)
        operation.attributes["messaging.message.id"] = str(message.args[0]["id"])
        return operation._replace(name=f"process {_template(place)}".rstrip())
    return _rpc(message.procedure, SpanKind.SERVER, _template(place))


def _template(place: Place) -> str:
    """Return the handler's URI with `*` for each id, and for the open components of a pattern."""
    if not place.pattern:
        return ""
    components = place.pattern.split(".")
    for index, component in enumerate(components):
        is_own_name = index > 0 and component == place.authid  # a service's URIs often start with its name
        if not component or is_own_name or _ID.match(component):
            components[index] = "*"
    return ".".join(components)


def _rpc(procedure: str, kind: SpanKind, template: str = "") -> _Operation:
    attributes = {"rpc.system.name": "wamp", "rpc.method": template or "_OTHER"}
    if template != procedure:
        attributes["rpc.method_original"] = procedure
    return _Operation(template or "wamp", kind, attributes)


def _messaging(name: str, topic: str, kind: SpanKind, template: str = "") -> _Operation:
    attributes = {
        "messaging.system": "wamp",
        "messaging.operation.name": name,
        "messaging.operation.type": "send" if kind is SpanKind.PRODUCER else "process",
        "messaging.destination.name": topic,
    }
    if not template:
        return _Operation(name, kind, attributes)
    return _Operation(f"{name} {template}", kind, attributes | {"messaging.destination.template": template})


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
