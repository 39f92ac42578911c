"""Path type `info`: a page that shows the node's name, its version and how to connect, and nothing sensitive."""

from __future__ import annotations

from html import escape
from typing import Any, Final

from twisted.web.resource import Resource

from wampha import __version__
from wampha.config.paths import InfoPath
from wampha.extensions.web.context import WebContext
from wampha.extensions.web.origin import origin_of

_PAGE: Final = """\
<!DOCTYPE html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width">
<title>{node} - wampha</title>
<style>
:root {{ color-scheme: light dark; font: 100%/1.5 system-ui, sans-serif }}
body {{ max-width: 40em; margin: 3em auto; padding: 0 1em }}
dt {{ font-weight: bold; margin-top: 1em }} dd {{ margin: 0 }} code {{ font-size: 1.1em }}
</style>
</head>
<body>
<h1>{node}</h1>
<p>This is a WAMP router, wampha {version}.</p>
<dl>
{entries}
</dl>
</body>
</html>
"""
# The page loads nothing else and runs no scripts.
_POLICY: Final = b"default-src 'none'; style-src 'unsafe-inline'; base-uri 'none'; frame-ancestors 'none'"


class InfoPage(Resource):
    isLeaf = True  # noqa: N815 - Twisted's name

    def __init__(self, context: WebContext[InfoPath]) -> None:
        super().__init__()
        listener = context.listener
        self._node: Final = context.shared.node
        configured = [section.path for section in listener.paths if section.type == "websocket"]
        self._websockets: Final = configured or listener.websocket_paths[:1]  # the two default paths are equivalent
        self._longpolls: Final = [section.path for section in listener.paths if section.type == "longpoll"]
        self._rawsocket: Final = listener.admits("rawsocket")

    def render_GET(self, request: Any) -> bytes:  # noqa: N802 - Twisted's name
        """Render the page with the URLs as this client sees them."""
        origin = origin_of(request)
        endpoints = [("WebSocket", f"{origin.websocket}{path}") for path in self._websockets]
        endpoints += [("HTTP long-poll", f"{origin.http}{path}") for path in self._longpolls]
        if self._rawsocket:
            endpoints.append(("RawSocket", f"{origin.host}, over {'TLS' if origin.encrypted else 'TCP'}"))
        entries = "\n".join(f"<dt>{escape(kind)}</dt><dd><code>{escape(url)}</code></dd>" for kind, url in endpoints)
        request.setHeader(b"Content-Type", b"text/html; charset=utf-8")
        request.setHeader(b"Content-Security-Policy", _POLICY)
        request.setHeader(b"Cache-Control", b"no-cache")
        return _PAGE.format(node=escape(self._node), version=escape(__version__), entries=entries).encode()
