"""Read the key with which a publisher can repeat an event on an ordered topic (protocol rule 115).

A publisher that lost its connection cannot know if its event was stored. It repeats the event with the same key, and
the log stores nothing if a history or job queue still has that key.

The stored key is a digest that also covers the publisher's identity and the topic. Otherwise one client could suppress
another's event by using its key.
"""

from __future__ import annotations

import hashlib
from typing import Final

import msgspec

from wampha.auth.anonymous import METHOD as ANONYMOUS
from wampha.auth.users import Name, User
from wampha.errors import InvalidArgument
from wampha.messages.model import Publish
from wampha.names.uri import ID_MAX
from wampha.routing.sessions.session import Session

KEY_BYTES_MAX: Final = 256
KEY_LIFETIME_S: Final = 3600  # the least time for which a queue knows a finished job's expiring key; WELCOME has it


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
    digest = _digest(_identity(publisher), publish.topic, key)
    if User.of(publisher.grant).kind is Name.UNVERIFIED:
        return _digest(digest, Name.UNVERIFIED.value)  # so that it shares no key with the name's owner
    return digest


def expiring_id(digest: bytes) -> int:
    """Return the publication id that marks a job's key as expiring (protocol rule 321).

    A finished job leaves only its id and this digest, and earlier releases must compute the same digest.
    """
    return int.from_bytes(digest) % ID_MAX + 1


def _digest(*parts: object) -> bytes:
    return hashlib.blake2b(msgspec.msgpack.encode(parts), digest_size=16).digest()


def _identity(session: Session) -> tuple[object, ...]:
    """Return what makes two sessions the same publisher.

    A publisher never spans two users (`auth/users.py`), and is narrower: a wrong match would lose an event.
    Anonymous clients prove nothing, and may share or choose their authid. So each such session is its own publisher.
    A path of the HTTP bridge is one publisher on all nodes.
    """
    grant = session.grant
    listener_auth = session.listener_auth
    if listener_auth is not None and listener_auth.bridge_path is not None:
        return listener_auth.bridge_path, session.authrole, ANONYMOUS
    method = grant.authmethod if grant.proved is None else grant.proved.method  # for a cookie, the original method
    if method == ANONYMOUS:
        return session.id, session.authid
    return session.authid, session.authrole, method, listener_auth and listener_auth.authenticators.get(method)
