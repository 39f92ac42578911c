"""Validate URIs and generate ids (basic profile, "URIs" and "IDs")."""

from __future__ import annotations

import re
from collections.abc import Mapping
from hashlib import blake2b
from typing import Final, Protocol

from wampha.errors import InvalidArgument, InvalidUri
from wampha.names.uri_cache import UriCache

EXACT: Final = "exact"
PREFIX: Final = "prefix"
WILDCARD: Final = "wildcard"
MATCHES: Final = (EXACT, PREFIX, WILDCARD)

# The characters of `\s`. With this list, a match takes half as long.
_SPACES: Final = r"\t-\r\x1c- \x85\xa0\u1680\u2000-\u200a\u2028\u2029\u202f\u205f\u3000"
_LOOSE: Final = rf"[^{_SPACES}.#]"
_STRICT: Final = r"[0-9a-z_]"
_RESERVED: Final = {"wamp": "the protocol", "wampha": "the router"}  # first component -> its owner


HISTORY_RESUME: Final = "wampha.history.resume"
HISTORY_POSITION: Final = "wampha.history.position"
SESSION_CLAIM: Final = "wampha.session.claim"
SESSION_RENEW: Final = "wampha.session.renew"
SESSION_DRAIN: Final = "wampha.session.drain"
SESSION_MOVE: Final = "wampha.session.move"
SESSION_STAY: Final = "wampha.session.stay"
SESSION_FLUSH: Final = "wampha.session.flush"
PRESENCE_LIST: Final = "wampha.presence.list"
# Every session may call these. They concern only that session, or check a permission themselves.
OPEN_PROCEDURES: Final = frozenset(
    (
        HISTORY_RESUME,
        HISTORY_POSITION,
        SESSION_RENEW,
        SESSION_DRAIN,
        SESSION_MOVE,
        SESSION_STAY,
        SESSION_FLUSH,
        PRESENCE_LIST,
    )
)


def _grammar(character: str) -> dict[str, re.Pattern[str]]:
    """Return the regular expression for valid URIs under each match policy.

    A wildcard pattern may have empty components. A prefix may be empty or end in a dot, because only that can express
    "everything below this name".
    """
    return {
        EXACT: re.compile(rf"{character}+(?:\.{character}+)*"),
        PREFIX: re.compile(rf"(?:{character}+\.)*{character}*"),
        WILDCARD: re.compile(rf"(?:{character}*\.)*{character}*"),
    }


_GRAMMARS: Final = {False: _grammar(_LOOSE), True: _grammar(_STRICT)}


class UriRules:
    """Validates URIs for one realm. It caches valid concrete URIs, so the hot path checks each only once."""

    __slots__ = ("_bytes_max", "_cache", "_components_max", "_grammar", "_known")

    def __init__(self, *, strict: bool, bytes_max: int, components_max: int) -> None:
        self._grammar = _GRAMMARS[strict]
        self._bytes_max: Final = bytes_max
        self._components_max: Final = components_max
        self._cache: Final[UriCache[str, None]] = UriCache()
        self._known: Final = self._cache.entries

    def adapt(self, *, strict: bool) -> None:
        """Use strict URI rules (only a-z, 0-9, _ and dots) or loose ones from now on."""
        self._grammar = _GRAMMARS[strict]
        self._known.clear()

    def check(self, uri: str) -> None:
        """Raise InvalidUri unless `uri` has the syntax and length of a concrete topic or procedure.

        This does not reject reserved URIs such as `wamp.session.list`; `check_not_reserved` does.
        """
        if uri in self._known:
            return
        self.check_pattern(EXACT, uri)
        self._cache.put(uri, None)

    def check_reason(self, uri: str) -> None:
        """Raise InvalidUri unless `uri` is a valid ERROR or GOODBYE reason.

        The loose URI rules apply here, even if the realm uses the strict ones.
        """
        if self._grammar is _GRAMMARS[False]:
            self.check(uri)
        else:
            self.check_pattern(EXACT, uri, loose=True)

    def check_pattern(self, match: str, uri: str, loose: bool = False) -> None:
        """Raise InvalidUri unless the URI is valid under the match policy, which must be exact, prefix or wildcard.

        This also checks the limits on its bytes and components. With `loose`, apply the loose URI rules even if the
        realm uses the strict ones.
        """
        grammar = _GRAMMARS[False] if loose else self._grammar
        try:
            size = len(uri.encode())
        except UnicodeEncodeError:
            raise InvalidUri("The URI contains characters that cannot be encoded as UTF-8.") from None
        if size > self._bytes_max:
            raise InvalidUri(f"The URI has {size} bytes; at most {self._bytes_max} are accepted (uri_bytes_max).")
        if uri.count(".") >= self._components_max:
            raise InvalidUri(f"The URI has more than {self._components_max} components (uri_components_max).")
        if grammar[match].fullmatch(uri) is None:
            raise InvalidUri(
                f"{uri!r} is not a valid URI for matching policy {match!r}: {_syntax_error(grammar, uri)}."
            )


def _syntax_error(grammar: Mapping[str, re.Pattern[str]], uri: str) -> str:
    strict = grammar is _GRAMMARS[True]
    if re.search(r"[^0-9a-z_.]" if strict else r"[\s#]", uri):
        return "this realm allows only a-z, 0-9, _ and dots" if strict else "it must not contain whitespace or #"
    return "it has an empty component"


def check_match(match: object) -> str:
    """Return a client's match policy as a string. Raises InvalidArgument if the policy is unknown."""
    if match not in MATCHES:
        raise InvalidArgument(f"Option 'match' is {match!r}; it must be 'exact', 'prefix' or 'wildcard'.")
    return str(match)


def common_prefix(first: str, second: str) -> str:
    for index, (ours, theirs) in enumerate(zip(first, second, strict=False)):
        if ours != theirs:
            return first[:index]
    return first[: len(second)]


def is_misspelt(uri: str, other: str) -> bool:
    """Return True if two URIs differ only in case, or in at most two neighbouring characters that are not digits."""
    if abs(len(uri) - len(other)) > 2 or uri == other or not other:
        return False
    uri = uri.lower()
    other = other.lower()
    start = len(common_prefix(uri, other))
    end = len(common_prefix(uri[start:][::-1], other[start:][::-1]))
    parts = uri[start : len(uri) - end], other[start : len(other) - end]
    return max(map(len, parts)) <= 2 and not "".join(parts).isdigit()


def is_reserved(uri: str) -> bool:
    """Return True if the URI's first component is `wamp` or `wampha` (basic profile, "Reserved URIs")."""
    return uri.startswith("wamp") and uri.partition(".")[0] in _RESERVED


def check_not_reserved(uri: str) -> None:
    """Raise InvalidUri if the URI's first component is `wamp` or `wampha`, which are reserved."""
    if "wamp" in uri and is_reserved(uri):  # the first test saves the hot path a call
        head = uri.partition(".")[0]
        raise InvalidUri(f"{uri!r} is reserved: names that begin with {head!r} belong to {_RESERVED[head]}.")


# ---- ids: session and publication ids are random; all others are counters or come from the log

ID_MAX: Final = 2**53  # a double represents every integer up to this one exactly
PROBE_ID: Final = ID_MAX  # the command line unsubscribes from this unused id to check that a router answers
_BITS: Final = 53
_SECRET_BITS: Final = 256


def derived_publication(topic: str, number: int) -> int:
    """Derive a random-looking publication id that is the same on every node, for an event that each node publishes.

    `number` must identify at most one event on the topic.
    """
    digest = blake2b(b"%b %d" % (topic.encode(), number), digest_size=8).digest()
    return (int.from_bytes(digest, "big") >> (64 - _BITS)) + 1


class RandomBits(Protocol):
    """A source of random bits, such as `random.Random`."""

    def getrandbits(self, bits: int, /) -> int: ...


class Ids:
    """Generates random ids. Production uses the operating system's random source, and simulations use a seeded one."""

    __slots__ = ("_getrandbits", "_publication_bits")

    def __init__(self, rng: RandomBits, publications: RandomBits | None = None) -> None:
        """`rng` is the source of random bits. Publication ids are not secret, so `publications` may be a faster one."""
        self._getrandbits: Final = rng.getrandbits
        self._publication_bits: Final = (publications or rng).getrandbits

    def session(self) -> int:
        """Return a random session id from 1 to 2^53."""
        return self._getrandbits(_BITS) + 1

    def publication(self) -> int:
        """Return a random publication id from 1 to 2^53."""
        return self._publication_bits(_BITS) + 1

    def below(self, bound: int) -> int:
        """Return a random integer from 0 to `bound` - 1. The bias is negligible if `bound` is far below 2^53."""
        return self._getrandbits(_BITS) % bound

    def secret(self) -> str:
        """Return 256 random bits as 64 hexadecimal characters."""
        return f"{self._getrandbits(_SECRET_BITS):064x}"
