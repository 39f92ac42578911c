"""Decoys: made-up principals for unknown names, so that a challenge does not reveal who exists.

A *shape* is all that a challenge shows of a principal: role, hash parameters and the form of the salt. A decoy takes
one of the shapes in use, and a salt of that form. Both depend only on the decoy key, the name and the set of shapes. So
adding a principal of a known shape, or changing a secret, changes no decoy.

A salt that a person has chosen (`salt123`) cannot be imitated, and neither can one that principals share. Decoys show
such salts unchanged, so that many names have them.
"""

from __future__ import annotations

import base64
import hashlib
import hmac
import re
import string
from collections import Counter
from itertools import groupby, pairwise
from typing import Final, Protocol, Self

import msgspec

_SHAPES_MAX: Final = 1000  # further shapes get no decoys, because each login compares all shapes
_SALTS_MAX: Final = 10_000  # remembered, to notice that two principals share one
_NAME: Final = "\0"  # stands for the authid in a salt
_UUID: Final = re.compile(r"[0-9a-f]{8}-[0-9a-f]{4}-4[0-9a-f]{3}-[0-9a-f]{4}-[0-9a-f]{12}")
_LOWER = string.ascii_lowercase
_UPPER = string.ascii_uppercase
_DIGITS = string.digits
# The alphabets of random salts. The first one that fits is used.
_ALPHABETS: Final = (
    _DIGITS,
    _DIGITS + "abcdef",
    _DIGITS + "ABCDEF",
    _DIGITS + _LOWER,
    _DIGITS + _UPPER,
    _DIGITS + _LOWER + _UPPER,
    _DIGITS + _LOWER + _UPPER + "+/",
    _DIGITS + _LOWER + _UPPER + "-_",
    _DIGITS + _LOWER + _UPPER + "./",
)


class Shaped(Protocol):
    """A principal that decoys, the made-up principals for unknown names, can imitate."""

    @property
    def role(self) -> str:
        """The role of the principal's sessions."""

    @property
    def shown_salt(self) -> str:
        """The salt in the principal's challenge; empty if there is none."""

    def shape(self, form: str) -> Self:
        """Return a template for made-up principals: a copy without secrets and realm, with format `form` as salt."""


class Decoys[S: Shaped]:
    """Makes up principals for unknown names, whose challenges look like those of one method's real principals."""

    def __init__(self, key: bytes) -> None:
        """`key` is the secret from which the made-up principals are derived.

        Its bytes are read at each use, because they change when the node adopts its cluster's key.
        """
        self._key: Final = key
        self._users: Final[Counter[S]] = Counter()  # how many principals have each shape
        self._ranks: Final[dict[S, tuple[int, int]]] = {}
        self._owners: Final[dict[str, tuple[str, S] | None]] = {}  # salt -> authid and shape; None: it is shared

    def add(self, authid: str, principal: S) -> None:
        """Record a real principal's role, hash parameters and salt format, for made-up principals to imitate.

        Beyond 1000 different combinations, new ones are ignored.
        """
        salt = principal.shown_salt
        shape = principal.shape(_form(salt, authid))
        owner = self._owners.get(salt, (authid, shape))
        if salt and (owner is None or owner[0] != authid):
            shape = principal.shape(f"={salt}")
            if owner is not None:
                self._owners[salt] = None
                self._count(owner[1], -1)
                self._count(owner[1].shape(f"={salt}"), 1)
        elif salt in self._owners and shape in self._users:
            return
        elif salt and len(self._owners) < _SALTS_MAX:
            self._owners[salt] = authid, shape
        self._count(shape, 1)

    def _count(self, shape: S, change: int) -> None:
        if shape not in self._users:
            if change < 0 or len(self._users) >= _SHAPES_MAX:
                return
            # The role ranks last, so that a new role changes no decoy's salt.
            roleless = msgspec.structs.replace(shape, role="")  # type: ignore[type-var]  # all are structs
            self._ranks[shape] = _number(msgspec.msgpack.encode(roleless)), _number(msgspec.msgpack.encode(shape))
        self._users[shape] += change
        if not self._users[shape]:
            del self._users[shape], self._ranks[shape]

    def like(self, authid: str) -> S | None:
        """Return the role, hash parameters and salt format to show for an unknown `authid`, as a template principal.

        Rendezvous hashing picks one of the templates from `add`, so a name always gets the same one, and a new template
        affects few names. Return None if there is none.
        """
        mixer = int.from_bytes(self.noise("shape", authid, 8)) | 1
        ranks = self._ranks
        return min(
            ranks, key=lambda each: (ranks[each][0] * mixer % 2**64, ranks[each][1] * mixer % 2**64), default=None
        )

    def salt(self, method: str, authid: str, form: str) -> str:
        """Make up a salt in the format `form` for an unknown name. It differs between methods, as real ones do."""
        if form.startswith("="):
            return form[1:].replace(_NAME, authid)
        kind, _, rest = form.partition(" ")
        purpose = f"salt {method} {form}"
        if kind == "text":
            return base64.b64encode(self.salt(method, authid, rest).encode(errors="replace")).decode()
        if kind == "uuid":
            text = self.noise(purpose, authid, 16).hex()
            return f"{text[:8]}-{text[8:12]}-4{text[13:16]}-{'89ab'[int(text[16], 16) % 4]}{text[17:20]}-{text[20:]}"
        if kind in ("+/", "-_"):
            return base64.b64encode(self.noise(purpose, authid, int(rest)), kind.encode()).decode()
        numbers = memoryview(self.noise(purpose, authid, 4 * int(rest))).cast("I")
        return "".join(kind[number % len(kind)] for number in numbers)

    def noise(self, purpose: str, authid: str, length: int) -> bytes:
        """Return bytes that are always the same for these arguments, and unpredictable without the decoy key."""
        seed = hmac.digest(self._key, f"{purpose}\0{authid}".encode(errors="surrogatepass"), "sha256")
        return hashlib.shake_256(seed).digest(length)


def _form(salt: str, authid: str) -> str:
    """Describe a salt's format, so that similar salts can be made up for unknown names.

    The result is `uuid`, or an alphabet and a length for a random salt. It is `text FORM` for base64 of a text with the
    format FORM. Otherwise it is `=TEXT`: copy this text, with a placeholder where the salt has the authid.
    """
    if _UUID.fullmatch(salt):
        return "uuid"
    for extra in ("+/", "-_"):
        data = _decoded(salt, extra)
        if extra == "+/" and len(data) >= 4 and data.isascii() and data.decode().isprintable():
            return f"text {_form(data.decode(), authid)}"
        if len(data) >= 8 and salt.endswith("=") and _varies(salt):
            return f"{extra} {len(data)}"
    alphabet = next((each for each in _ALPHABETS if set(salt) <= set(each)), None)
    if alphabet is not None and _looks_random(salt, alphabet):
        return f"{alphabet} {len(salt)}"
    has_name = authid and (len(authid) > 2 or salt == authid)
    return f"={salt.replace(authid, _NAME) if has_name else salt}"


def _decoded(text: str, extra: str) -> bytes:
    """Decode canonical base64 whose last two alphabet characters are `extra`. Return b"" for any other text."""
    try:
        data = base64.b64decode(text.translate(str.maketrans(extra, "+/")))  # `altchars` would warn of a "+"
    except ValueError:
        return b""
    return data if base64.b64encode(data, extra.encode()).decode() == text else b""


def _looks_random(salt: str, alphabet: str) -> bool:
    """Return True if the salt looks randomly generated, rather than chosen by a person.

    If in doubt, return False. Challenges for unknown names then copy the salt, which does not reveal who exists.
    """
    if len(salt) < 16 or not _varies(salt):
        return False
    runs = sum(1 for _ in groupby(salt, lambda each: (each.isdigit(), each.isupper())))
    return len(alphabet) <= 16 or runs >= 0.45 * len(salt)  # words have long runs of one kind of character


def _varies(salt: str) -> bool:
    """Return True if the salt is irregular, unlike a repetition or a sequence such as 0123456789abcdef."""
    return len({ord(second) - ord(first) for first, second in pairwise(salt)}) >= 7


def _number(data: bytes) -> int:
    return int.from_bytes(hashlib.sha256(data).digest()[:8])
