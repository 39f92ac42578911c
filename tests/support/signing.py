"""Wrap keys for `jwt.encode`. PyJWT 2.16 warns about a raw key, and 2.15 lacks `jwt.Key`, but both accept a JWK."""

from __future__ import annotations

from functools import lru_cache
from typing import Any

import jwt


@lru_cache  # loading an RSA key is slow
def signing_key(key: Any, algorithm: str = "HS256") -> jwt.PyJWK:
    """Return a secret or a private key as a JWK that signs with `algorithm`."""
    return jwt.PyJWK(jwt.get_algorithm_by_name(algorithm).to_jwk(key, as_dict=True), algorithm)
