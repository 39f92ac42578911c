"""Verify signed requests, in the format of Crossbar.io's HTTP bridge.

The query contains `key`, `timestamp`, `seq`, `nonce` and `signature`. The signature is the HMAC-SHA256 of the first
four values and the body, concatenated, in URL-safe base64. Its secret is shared between the client and the router.

The router does not store `seq` and `nonce`, so an eavesdropper can replay a request while its timestamp is valid. Use
TLS. The signature does not cover the path: paths with the same secret accept each other's requests.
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

import attrs

from wampha.extensions.web.refusal import Refused

_FIELDS: Final = ("key", "timestamp", "seq", "nonce", "signature")
_INTEGER: Final = re.compile(rb"-?[0-9]{1,20}")
_TIMESTAMP: Final = re.compile(rb"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d{1,6})?Z")


@attrs.frozen(repr=False, kw_only=True)
class SignatureVerifier:
    _key: str
    _secret: str
    _tolerance_s: float  # how far a timestamp may differ from this node's clock; 0 disables the limit

    def check(self, query: Mapping[bytes, Sequence[bytes]], body: bytes, now_s: float) -> None:
        """Raise Refused unless the key, signature and timestamp are valid. `now_s` is in seconds since 1970."""
        values = [query.get(name.encode(), (b"",))[0] for name in _FIELDS]
        missing = [name for name, value in zip(_FIELDS, values, strict=True) if not value]
        if missing:
            raise Refused(HTTPStatus.BAD_REQUEST, f"The request must be signed. Its query lacks {', '.join(missing)}.")
        key, timestamp, seq, nonce, signature = values
        for name, value in (("seq", seq), ("nonce", nonce)):
            if _INTEGER.fullmatch(value) is None:
                raise Refused(HTTPStatus.BAD_REQUEST, f"`{name}` is not an integer.")
        self._check_age(timestamp, now_s)
        digest = hmac.digest(self._secret.encode(), key + timestamp + seq + nonce + body, hashlib.sha256)
        matches = hmac.compare_digest(base64.urlsafe_b64encode(digest), signature)
        if not (hmac.compare_digest(self._key.encode(), key) and matches):
            raise Refused(HTTPStatus.UNAUTHORIZED, "Unknown key or invalid signature.")

    def _check_age(self, timestamp: bytes, now_s: float) -> None:
        try:
            if _TIMESTAMP.fullmatch(timestamp) is None:
                raise ValueError
            at_s = datetime.datetime.fromisoformat(timestamp.decode()).timestamp()
        except ValueError:
            raise Refused(
                HTTPStatus.BAD_REQUEST, "`timestamp` must be a UTC time such as 2026-01-31T16:59:51.123Z."
            ) from None
        if self._tolerance_s and abs(at_s - now_s) > self._tolerance_s:
            raise Refused(
                HTTPStatus.BAD_REQUEST,
                f"`timestamp` differs from this node's time by more than {self._tolerance_s:g} s. Check both clocks.",
            )
