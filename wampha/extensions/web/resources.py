"""Create the resource for each type of path."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from importlib import import_module
from typing import Any, Final

from wampha.config.paths import AnyPath
from wampha.extensions.web.context import WebContext

# Path type -> module and factory. A module is imported only if its type is configured. A factory takes a WebContext and
# returns a twisted.web resource, which may have these attributes:
#   isLeaf                   True: it also handles all paths below its own, given in `request.postpath`
#   needs_no_client_address  True: a trusted proxy need not name a client, so its health checks work
#   accepts_websocket        True: it also gets WebSocket handshakes
#   body_bytes_max           the largest body that it accepts in `request.content`; without this it gets no body
#   on_oversized(request)    called before a larger body gets 413, if `request.content` has the start of that body
#   streams_bodies           True: it is called before the body arrives, and `request.content` is an `IncomingBody`
FACTORIES: Final[Mapping[str, str]] = {
    "archive": "wampha.extensions.web.files.archive:Archive",
    "caller": "wampha.extensions.web.bridge.caller:Caller",
    "info": "wampha.extensions.web.info:InfoPage",
    "json": "wampha.extensions.web.documents:JsonDocument",
    "longpoll": "wampha.extensions.web.longpoll:LongPoll",
    "proxy": "wampha.extensions.web.proxy:ReverseProxy",
    "publisher": "wampha.extensions.web.bridge.publisher:Publisher",
    "redirect": "wampha.extensions.web.documents:Redirect",
    "resource": "wampha.extensions.web.child.proxy:ProgramProxy",
    "static": "wampha.extensions.web.files.static:Directory",
    "webhook": "wampha.extensions.web.bridge.webhook:Webhook",
    "wsgi": "wampha.extensions.web.child.wsgi_proxy:WsgiProxy",
}


def make_resource(context: WebContext[AnyPath]) -> Any:
    module, _, name = FACTORIES[context.settings.type].partition(":")
    make: Callable[[WebContext[Any]], Any] = getattr(import_module(module), name)
    return make(context)
