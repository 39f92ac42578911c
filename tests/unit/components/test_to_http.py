"""The request bodies that `Forwarder` sends."""

from __future__ import annotations

from unittest.mock import patch

from autobahn.wamp.types import ComponentConfig

from wampha.components import to_http


def test_bytes_are_forwarded_as_nul_and_base64() -> None:
    forwarder = to_http.Forwarder(ComponentConfig("realm1", {}))
    with patch.object(to_http._Client, "request") as request:
        forwarder._forward("app.news", "http://127.0.0.1/", b"abc", "ä", nested=[{b"abc": b""}])
    assert request.call_args.args[2] == r'{"args":["\u0000YWJj","ä"],"kwargs":{"nested":[{"\u0000YWJj":"\u0000"}]}}'
