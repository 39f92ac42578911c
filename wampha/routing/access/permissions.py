"""Static permissions: what the roles of a realm may do, in Crossbar's words.

Denied unless allowed. Of all permissions that match a URI the one decides that covers least: `com.shop.admin` before
`com.*.admin` before `com.*` before `*`. Where neither of two covers the other, as `com.*.read` and `com.secret.*`, both
decide: what one of them refuses is refused, the session's identity is disclosed only if both say so, and the lower
trustlevel holds. A pattern may be subscribed to or registered if this allows it for every URI that the pattern matches.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Any, Final, Protocol

from wampha.errors import NotAuthorized
from wampha.messages.model import NO_OPTIONS, Options
from wampha.names.patterns import PatternIndex, common
from wampha.names.uri import EXACT, PREFIX, WILDCARD, is_reserved

ACTIONS: Final = ("call", "register", "publish", "subscribe")
_DOING: Final = {"publish": "publish to", "subscribe": "subscribe to"}  # in a sentence
_DISCLOSED: Final = (("call", "caller"), ("publish", "publisher"))  # action -> who does it
_OURS: Final = ("wamp.", "wampha.")
_NOT_WITH_OURS: Final = ("register", "publish")  # no client does it with names of the router, whatever it may
_VERDICTS_MAX: Final = 10_000  # verdicts remembered per role and action; more empty the memory


@dataclass(frozen=True, slots=True)
class Permission:
    """What a role may do with the URIs that match; `allow` and `disclose` hold some of `ACTIONS`."""

    uri: str
    match: str
    allow: frozenset[str]
    disclose: frozenset[str] = frozenset()
    trustlevel: int | None = None

    @classmethod
    def of(cls, permission: Any) -> Permission:
        """From the configuration's `config.schema.Permission`."""
        return cls(
            uri=permission.uri,
            match=str(permission.match),
            allow=frozenset(action for action in ACTIONS if getattr(permission.allow, action)),
            disclose=frozenset(action for action, role in _DISCLOSED if getattr(permission.disclose, role)),
            trustlevel=permission.trustlevel,
        )


@dataclass(frozen=True, slots=True)
class Verdict:
    """What a role may do with one URI, and what the router says of the session that does it."""

    allowed: bool
    disclose: bool = False  # the identity goes along, whether asked for or not
    trustlevel: int | None = None


PLAIN: Final = Verdict(allowed=True)  # the one that adds nothing
_REFUSED: Final = Verdict(allowed=False)


class Rights(Protocol):
    """What a session may do: `Permissions`, or what a procedure of the user's says (`authorizer.Authorization`)."""

    def require(self, action: str, uri: str, options: Options = NO_OPTIONS) -> Verdict:
        """Raise NotAuthorized unless the session may do `action` of `ACTIONS` with a concrete URI."""

    def require_pattern(self, action: str, match: str, pattern: str, options: Options = NO_OPTIONS) -> None:
        """Raise NotAuthorized unless it may do `action` with everything that the pattern matches."""

    def require_explicit(self, action: str, uri: str) -> None:
        """Raise NotAuthorized unless a permission names this procedure of the router's own."""

    def may_receive(self, topic: str) -> bool:
        """Whether it may get events on a concrete topic."""


class Permissions:
    """The permissions of one role; verdicts are remembered, so that the hot path asks one dictionary."""

    __slots__ = ("_depth", "_everywhere", "_filtered", "_index", "_stated", "_verdicts", "_who")

    def __init__(self, permissions: Iterable[Permission], *, role: str = "", filtered: bool = False) -> None:
        """If a pattern is stated twice, the later statement holds. `role`: its name, for who is refused something.

        `filtered`: a pattern may be subscribed to though some topics that match may not; whoever delivers events asks
        `may_receive` then.
        """
        self._index: Final[PatternIndex[Permission]] = PatternIndex()
        self._stated: Final = {(each.match, each.uri): each for each in permissions}
        for permission in self._stated.values():
            self._index.add(permission.match, permission.uri, permission)
        # action -> what holds for every URI, if only one pattern is stated, and everything matches it
        self._everywhere: Final[dict[str, Verdict]] = (
            {action: verdict_of(tuple(self._index), action) for action in ACTIONS}
            if [*self._stated] == [(PREFIX, "")]
            else {}
        )
        self._depth: Final = max((uri.count(".") + 1 for match, uri in self._stated if match == WILDCARD), default=0)
        self._filtered: Final = filtered
        self._who: Final = f"Role {role!r}" if role else "This session's role"
        self._verdicts: Final[dict[str, dict[str, Verdict]]] = {action: {} for action in ACTIONS}

    def same_as(self, other: Permissions | Authorizer) -> bool:
        """Whether the other says the same."""
        return isinstance(other, Permissions) and self._stated == other._stated and self._filtered == other._filtered

    def require(self, action: str, uri: str, options: Options = NO_OPTIONS) -> Verdict:
        """Raise NotAuthorized unless the role may do `action` of `ACTIONS` with a concrete URI.

        Returns `PLAIN` itself if the router has nothing to add. `options` of the message are for authorizers.
        """
        verdict = self._verdicts[action].get(uri)
        if verdict is None:
            verdict = self._decide(action, uri)
        if verdict is _REFUSED:
            raise NotAuthorized(f"{self._who} may not {_DOING.get(action, action)} {uri!r}.")
        return verdict

    def may_receive(self, topic: str) -> bool:
        """Whether the role may get events on a concrete topic."""
        return (self._verdicts["subscribe"].get(topic) or self._decide("subscribe", topic)) is not _REFUSED

    def require_pattern(self, action: str, match: str, pattern: str, options: Options = NO_OPTIONS) -> None:
        """Raise NotAuthorized unless the role may do `action` with everything that the pattern matches."""
        if match == EXACT:
            self.require(action, pattern)
        elif not self.judge(action, match, pattern, mostly=self._filtered and action == "subscribe")[0]:
            raise NotAuthorized(
                f"{self._who} may not {_DOING.get(action, action)} everything that {match} pattern {pattern!r} matches."
            )

    def judge(
        self, action: str, match: str, pattern: str, *, mostly: bool = False
    ) -> tuple[bool, Sequence[Permission]]:
        """Whether the role may do `action` with everything that matches, and the permissions that decide it.

        If it may not, they are those for some of the URIs; none if no permission matches these. `mostly`: URIs do not
        matter for which a permission decides that covers only a part of the pattern.
        """
        whole = common(match, pattern, match, pattern, self._depth)
        assert whole is not None, "a pattern meets itself"
        deciding = self._index.narrowest(whole)
        if not _allow(deciding, action):
            return False, deciding
        if match != EXACT and not mostly:
            for each in self._index:
                if action in each.allow:
                    continue
                part = common(each.match, each.uri, match, pattern, self._depth)
                if part is None or (action in _NOT_WITH_OURS and is_reserved(part)):
                    continue
                inside = self._index.narrowest(part)
                if not _allow(inside, action):
                    return False, inside
        return True, deciding

    def require_explicit(self, action: str, uri: str) -> None:
        """Raise NotAuthorized unless a permission that was meant for the router's own procedures allows `action`.

        Its pattern begins below a reserved name: who may call everything may not yet end other sessions.
        """
        deciding = self._index.narrowest(uri)
        if not _allow(deciding, action) or not any(_beginning(each).startswith(_OURS) for each in deciding):
            meant = f"{uri.partition('.')[0]}.*"
            raise NotAuthorized(
                f"To {action} {uri!r}, a role needs a permission that was meant for it, as for '{meant}'."
            )

    def _decide(self, action: str, uri: str) -> Verdict:
        verdict = self._everywhere.get(action) or verdict_of(self._index.narrowest(uri), action)
        verdicts = self._verdicts[action]
        if len(verdicts) >= _VERDICTS_MAX:
            verdicts.clear()
        verdicts[uri] = verdict
        return verdict


def _allow(deciding: Sequence[Permission], action: str) -> bool:
    for each in deciding:
        if action not in each.allow:
            return False
    return bool(deciding)


def verdict_of(deciding: Sequence[Permission], action: str) -> Verdict:
    """What follows from the permissions that decide together."""
    if len(deciding) == 1:
        (only,) = deciding
        if action not in only.allow:
            return _REFUSED
        if not only.disclose and only.trustlevel is None:
            return PLAIN
    elif not _allow(deciding, action):
        return _REFUSED
    disclose = all(action in each.disclose for each in deciding)
    trustlevel = min((each.trustlevel for each in deciding if each.trustlevel is not None), default=None)
    return PLAIN if not disclose and trustlevel is None else Verdict(True, disclose, trustlevel)


def _beginning(permission: Permission) -> str:
    """What everything begins with that the permission matches."""
    return _literal(permission.uri) if permission.match == WILDCARD else permission.uri


def _literal(wildcard: str) -> str:
    """What every match of a wildcard pattern begins with."""
    components = wildcard.split(".")
    if "" not in components:
        return wildcard
    return "".join(f"{component}." for component in components[: components.index("")])


@dataclass(frozen=True, slots=True)
class Authorizer:
    """A procedure of the user's that decides instead (`authorizer.py`)."""

    procedure: str
    cache_s: float = 60.0  # how long a decision holds that may be cached

    def same_as(self, other: Permissions | Authorizer) -> bool:
        """Whether the other is the same."""
        return self == other
