"""Read the key with which a publisher can repeat an event on an ordered topic (protocol rule 115)."""

from __future__ import annotations

import hashlib
from typing import Final

import msgspec

from wampha.auth.anonymous import METHOD as ANONYMOUS
from wampha.errors import InvalidArgument
from wampha.messages.model import Publish
from wampha.routing.sessions.session import Session

KEY_BYTES_MAX: Final = 256


def key_of(publisher: Session, publish: Publish) -> bytes:
    """Return a digest of the publisher's identity, the topic and the key, or b"" without a key.

    Raise InvalidArgument for a bad key. `_key` has priority over `transaction_hash`.
    """
    name = "_key" if "_key" in publish.options else "transaction_hash"
    key = publish.options.get(name, "")
    if key == "":
        return b""
    if type(key) is not str:
        raise InvalidArgument(f"The option `{name}` must be a string that identifies this event, such as a UUID.")
    if (size := len(key.encode(errors="surrogatepass"))) > KEY_BYTES_MAX:
        raise InvalidArgument(
            f"The option `{name}` has {size} bytes, and the limit is {KEY_BYTES_MAX}. Use a shorter key, such as a "
            "UUID or a hash."
        )
    named = msgspec.msgpack.encode((_identity(publisher), publish.topic, key))
    return hashlib.blake2b(named, digest_size=16).digest()


def _identity(session: Session) -> tuple[object, ...]:
    """Return what makes two sessions the same publisher.

    An authid is not enough: two roles, login methods or authenticators may use one name for different people.
    Anonymous clients prove nothing, and may share or choose their authid. So each such session is its own publisher.
    """
    grant, listener_auth = session.grant, session.listener_auth
    method = grant.authmethod if grant.proved is None else grant.proved.method  # for a cookie, the original method
    if method == ANONYMOUS:
        return session.id, session.authid
    return session.authid, session.authrole, method, listener_auth and listener_auth.authenticators.get(method)
