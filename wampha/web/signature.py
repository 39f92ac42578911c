"""Signed requests, as the HTTP bridge of Crossbar.io has them.

The query of the request has `key`, `timestamp`, `seq`, `nonce` and `signature`: the HMAC-SHA256, in base64 for URLs, of
the first four and the body, one behind the other, by a secret that the client shares with the router. Nobody remembers
`seq` and `nonce`: who can read a request can send it again for as long as its timestamp is good, so use TLS.

The signature does not cover the path: paths with the same secret accept each other's requests.
"""

from __future__ import annotations

import base64
import datetime
import hashlib
import hmac
import re
from collections.abc import Mapping, Sequence
from http import HTTPStatus
from typing import Final

from wampha.web.refusal import Refused

_FIELDS: Final = ("key", "timestamp", "seq", "nonce", "signature")
_INTEGER: Final = re.compile(rb"-?[0-9]{1,20}")
_TIMESTAMP: Final = re.compile(rb"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d{1,6})?Z")


class Signatures:
    """What requests to one path must be signed with."""

    def __init__(self, *, key: str, secret: str, tolerance_s: float) -> None:
        """`tolerance_s`: how far a timestamp may be from this node's time, in either direction; 0: any."""
        self._key: Final = key.encode()
        self._secret: Final = secret.encode()
        self._tolerance_s: Final = tolerance_s

    def check(self, query: Mapping[bytes, Sequence[bytes]], body: bytes, now_s: float) -> None:
        """Raise Refused unless the request is signed; `now_s` counts from 1970."""
        values = [query.get(name.encode(), (b"",))[0] for name in _FIELDS]
        missing = [name for name, value in zip(_FIELDS, values, strict=True) if not value]
        if missing:
            raise Refused(HTTPStatus.BAD_REQUEST, f"The request must be signed; its query lacks {', '.join(missing)}.")
        key, timestamp, seq, nonce, signature = values
        for name, value in (("seq", seq), ("nonce", nonce)):
            if _INTEGER.fullmatch(value) is None:
                raise Refused(HTTPStatus.BAD_REQUEST, f"`{name}` is not an integer.")
        self._check_age(timestamp, now_s)
        digest = hmac.digest(self._secret, key + timestamp + seq + nonce + body, hashlib.sha256)
        fits = hmac.compare_digest(base64.urlsafe_b64encode(digest), signature)
        if not (hmac.compare_digest(self._key, key) and fits):
            raise Refused(HTTPStatus.UNAUTHORIZED, "The key is unknown here, or the signature does not fit.")

    def _check_age(self, timestamp: bytes, now_s: float) -> None:
        try:
            if _TIMESTAMP.fullmatch(timestamp) is None:
                raise ValueError
            at_s = datetime.datetime.fromisoformat(timestamp.decode()).timestamp()
        except ValueError:
            raise Refused(
                HTTPStatus.BAD_REQUEST, "`timestamp` is not a time in UTC such as 2026-01-31T16:59:51.123Z."
            ) from None
        if self._tolerance_s and abs(at_s - now_s) > self._tolerance_s:
            raise Refused(
                HTTPStatus.BAD_REQUEST,
                f"`timestamp` is more than {self._tolerance_s:g} s away from this node's time; are both clocks right?",
            )
