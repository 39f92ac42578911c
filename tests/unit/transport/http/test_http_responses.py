"""Plain HTTP responses are valid for any text."""

from __future__ import annotations

from http.client import HTTPResponse
from io import BytesIO
from typing import Any, cast

import pytest

from wampha.transport.http.responses import answer, greeting


class Wire:
    def __init__(self, octets: bytes) -> None:
        self.octets = octets

    def makefile(self, mode: str) -> BytesIO:
        return BytesIO(self.octets)


def read(octets: bytes) -> tuple[HTTPResponse, str]:
    response = HTTPResponse(cast(Any, Wire(octets)))
    response.begin()
    return response, response.read().decode()


@pytest.mark.parametrize("sentence", ["No.", "Nichts für \u20ac ist hier.", "\ud800"])
def test_a_response_has_a_content_length_and_closes_the_connection(sentence: str) -> None:
    response, text = read(answer(404, sentence))
    assert response.status == 404
    assert text.encode() == (sentence + "\n").encode("utf-8", "replace")
    assert response.getheader("Connection") == "close"
    assert response.getheader("X-Content-Type-Options") == "nosniff"
    assert response.getheader("Cache-Control") == "no-store"


def test_headers_of_autobahn_are_passed_on() -> None:
    response, _ = read(answer(400, "No.", [("Sec-WebSocket-Version", "13")]))
    assert response.getheader("Sec-WebSocket-Version") == "13"
    assert response.getheader("Upgrade") is None


def test_a_405_response_lists_the_allowed_methods() -> None:
    assert read(answer(405, "No."))[0].getheader("Allow") == "GET, HEAD"
    assert read(answer(404, "No."))[0].getheader("Allow") is None


def test_a_plain_http_request_gets_a_greeting_or_404() -> None:
    status, sentence = greeting(True, ["wamp.2.json", "wamp.2.cbor"])
    assert "subprotocols wamp.2.json, wamp.2.cbor" in sentence
    response, _ = read(answer(status, sentence))
    assert response.getheader("Upgrade") == "websocket"
    assert response.getheader("Connection") == "upgrade, close"
    assert greeting(False, ["wamp.2.json"]) == (404, "Nothing is at this path; a WAMP router is at /ws.")
