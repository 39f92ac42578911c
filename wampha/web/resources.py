"""Which function makes the resource of which type of path."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from importlib import import_module
from typing import Any, Final

from wampha.web.context import WebContext

# type -> module and function; only those are imported that somebody has configured. A function gets a WebContext and
# returns a resource of twisted.web:
#   isLeaf           if true, it answers for all paths below its own too, which are in `request.postpath`
#   needs_no_client_address    if true, it does not matter who asks: proxies may, without naming a client, to see whether we live
#   body_bytes_max   the largest body that it takes, which is in `request.content`; without it, none
#   streams_bodies   if true, it is asked before the body has come, and `request.content` is a `bodies.IncomingBody`
MAKERS: Final[Mapping[str, str]] = {
    "archive": "wampha.web.archive:Archive",
    "caller": "wampha.web.caller:Caller",
    "info": "wampha.web.info:info_page",
    "json": "wampha.web.documents:json_document",
    "longpoll": "wampha.web.longpoll:LongPoll",
    "proxy": "wampha.web.proxy:reverse_proxy",
    "publisher": "wampha.web.publisher:Publisher",
    "redirect": "wampha.web.documents:redirect",
    "resource": "wampha.web.child.proxy:ProgramProxy",
    "static": "wampha.web.static:folder",
    "webhook": "wampha.web.webhook:Webhook",
    "wsgi": "wampha.web.child.proxy:ProgramProxy",
}


def make_resource(context: WebContext) -> Any:
    """The resource of one section of `paths`."""
    module, _, name = MAKERS[context.settings.type].partition(":")
    make: Callable[[WebContext], Any] = getattr(import_module(module), name)
    return make(context)
