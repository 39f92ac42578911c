"""Static permissions: what the roles of a realm may do, in Crossbar.io's terms.

Everything is denied unless a permission allows it. The narrowest matching permission decides: `com.shop.admin` before
`com.*.admin` before `com.*` before `*`. If neither of two covers the other, like `com.*.read` and `com.secret.*`, both
must allow the action and the disclosure, and the lower trustlevel applies. A role may subscribe to or register a
pattern if it may do so for every URI that the pattern matches; `filtered` relaxes this for subscriptions.
`named_permissions.py` adds the placeholders `{authid}` and `{client_id}`.

A pattern never allows a message that only the router should send, such as a call of an authenticator.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Final, Protocol

from wampha.errors import NotAuthorized
from wampha.messages.model import NO_OPTIONS, Options
from wampha.names.patterns import PatternIndex, common
from wampha.names.uri import EXACT, OPEN_PROCEDURES, PREFIX, WILDCARD, is_reserved
from wampha.names.uri_cache import UriCache

ACTIONS: Final = ("call", "register", "publish", "subscribe", "presence")
# For error messages; the other actions are verbs themselves.
VERBS: Final = {"publish": "publish to", "subscribe": "subscribe to", "presence": "see the presence of"}
_ROUTER_PREFIXES: Final = ("wamp.", "wampha.")
_ROUTER_ONLY_ACTIONS: Final = ("register", "publish")  # clients can never do these with the router's URIs

RouterOnly = Collection[tuple[str, str]]  # the action and URI of each message that only the router should send


@dataclass(frozen=True, slots=True)
class Permission:
    """The actions that a role may perform on the URIs that match. `allow` and `disclose` are subsets of `ACTIONS`."""

    uri: str
    match: str
    allow: frozenset[str]
    disclose: frozenset[str] = frozenset()
    trustlevel: int | None = None
    payload: str | None = None  # the local procedure that checks the payloads of calls and publications


@dataclass(frozen=True, slots=True)
class Verdict:
    """The result of a permission check, with the details that the router adds to the event or invocation."""

    allowed: bool
    disclose: bool = False  # reveal the sender's identity, even if it did not ask for that
    trustlevel: int | None = None
    checks: tuple[str, ...] = ()  # the local procedures that must all accept the payload


PLAIN: Final = Verdict(allowed=True)  # allowed, with no details added
REFUSED: Final = Verdict(allowed=False)
UNDECIDED: Final = Verdict(allowed=True)  # no permission matches, so the role's authorizer must be asked


class _Rest(Permission):
    """The type of `REST`, which makes it differ from a configured permission for everything."""

    __slots__ = ()


# The widest permission of a role that also has an authorizer. Its verdict is `UNDECIDED`.
REST: Final = _Rest("", PREFIX, frozenset(ACTIONS))


class Rights(Protocol):
    """A session's permission checks: static `Permissions`, or an authorizer (`authorizer.Authorization`)."""

    def require(self, action: str, uri: str, options: Options = NO_OPTIONS) -> Verdict:
        """Raise NotAuthorized unless the session may perform `action`, one of `ACTIONS`, on this exact URI."""

    def require_pattern(self, action: str, match: str, pattern: str, options: Options = NO_OPTIONS) -> None:
        """Raise NotAuthorized unless the session may subscribe to or register (`action`) this pattern."""

    def require_explicit(self, action: str, uri: str) -> None:
        """Like `require`, but a static permission counts only if its own URI starts with `wamp.` or `wampha.`."""

    def ask_ahead(self, action: str, match: str, uri: str, options: Options, *, is_settled: bool) -> bool:
        """Ask the authorizer about a waiting message, if needed.

        `is_settled` is False if the session's waiting messages could change the answer. A denial then does not count.
        Return False if the authorizer has no spare time. May raise WampError.
        """

    def report_backlog(self) -> None:
        """Show in the status that the session sends requests faster than its authorizer decides on them."""

    @property
    def is_parallel(self) -> bool:
        """True if the role has `authorizer_parallel`."""

    @property
    def version(self) -> object:
        """An object that is replaced whenever the answers to `ask_ahead` are discarded."""

    def may_receive(self, topic: str) -> bool:
        """Return True if a subscriber may get events on this exact topic. Never calls an authorizer."""

    @property
    def fixed(self) -> Permissions | None:
        """The static permissions, which can be checked at any time. None if the role has only an authorizer."""

    @property
    def is_waiting(self) -> bool:
        """True while an authorizer decides on one of the session's messages."""


class Permissions:
    """The static permissions of one role. Verdicts are cached, so a check on the hot path is one dict lookup."""

    __slots__ = (
        "_any_pattern",
        "_by_pattern",
        "_caches",
        "_depth",
        "_everywhere",
        "_filtered",
        "_index",
        "_role",
        "_verdicts",
        "_withheld",
    )

    is_parallel = False
    is_waiting = False
    version = None

    def __init__(
        self,
        permissions: Iterable[Permission],
        *,
        role: str = "",
        filtered: bool = False,
        any_pattern: bool = False,
        router_only: RouterOnly = (),
    ) -> None:
        """Index a role's permissions. `role` is its name for error messages.

        Of two permissions with the same pattern, the later one wins.

        With `filtered`, the role may subscribe to a pattern that matches some denied topics. The broker must then call
        `may_receive` for each event. With `any_pattern` too, the role may subscribe to every pattern.

        An entry of `router_only` is denied, unless a permission has exactly its URI, or the role's authorizer decides.
        """
        self._index: Final[PatternIndex[Permission]] = PatternIndex()
        self._by_pattern: Final = {(each.match, each.uri): each for each in permissions}
        for permission in self._by_pattern.values():
            self._index.add(permission.match, permission.uri, permission)
        # action -> the verdict for all URIs, if the only permission matches everything
        self._everywhere: Final[dict[str, Verdict]] = (
            {action: verdict_of(tuple(self._index), action) for action in ACTIONS}
            if [*self._by_pattern] == [(PREFIX, "")]
            else {}
        )
        self._depth = max((uri.count(".") + 1 for match, uri in self._by_pattern if match == WILDCARD), default=0)
        named = {uri for _, uri in self._by_pattern}
        self._withheld: Final = frozenset((action, uri) for action, uri in router_only if uri not in named)
        self._filtered: Final = filtered
        self._any_pattern: Final = filtered and any_pattern
        self._role: Final = role
        self._caches: Final[dict[str, UriCache[str, Verdict]]] = {action: UriCache() for action in ACTIONS}
        self._verdicts: Final = {action: cache.entries for action, cache in self._caches.items()}

    @property
    def fixed(self) -> Permissions:
        return self

    def for_name(self, authid: str, spell: Callable[[str], str] | None = None, client_id: str = "") -> Permissions:
        """Return the permissions of one session. `authid` is empty unless the router has verified or assigned it.

        `spell` replaces `uri_component`; see `Client.name_spelling`.
        """
        return self

    def variants(self, match: str, pattern: str) -> Sequence[Permissions]:
        """Return the role's permissions for each name that could make a difference for this pattern."""
        return (self,)

    def same_as(self, other: Permissions | Authorizer) -> bool:
        """Return True if `other` has the same permissions and the same rule for patterns."""
        return (
            type(other) is type(self)
            and self._by_pattern == other._by_pattern
            and self._withheld == other._withheld
            and (self._filtered, self._any_pattern) == (other._filtered, other._any_pattern)
        )

    def require(self, action: str, uri: str, options: Options = NO_OPTIONS) -> Verdict:
        """Return the verdict for `action` on this exact URI, or raise NotAuthorized. `options` is ignored.

        A verdict that allows the action without disclosure, trustlevel or checks is always the object `PLAIN`.
        """
        verdict = self._verdicts[action].get(uri)
        if verdict is None:
            verdict = self._decide(action, uri)
        if verdict is REFUSED:
            raise self._denial(action, uri)
        return verdict

    def withholds(self, action: str, uri: str) -> bool:
        """Return True if only the router should send this message, and no permission of the role has its URI."""
        return (action, uri) in self._withheld

    def ask_ahead(self, action: str, match: str, uri: str, options: Options, *, is_settled: bool) -> bool:
        return False

    def report_backlog(self) -> None:
        """Do nothing, because static permissions make no message wait."""

    def may_receive(self, topic: str) -> bool:
        return (self._verdicts["subscribe"].get(topic) or self._decide("subscribe", topic)) is not REFUSED

    def require_pattern(self, action: str, match: str, pattern: str, options: Options = NO_OPTIONS) -> None:
        if self._everywhere.get(action, REFUSED) is not REFUSED:
            return
        if match == EXACT:
            self.require(action, pattern)
        elif self._any_pattern and action == "subscribe":
            return
        elif not self.judge(action, match, pattern, mostly=self._filtered and action == "subscribe")[0]:
            verb = VERBS.get(action, action)
            raise NotAuthorized(
                f"{self._subject()} may not {verb} everything that {match} pattern {pattern!r} matches."
            )

    def judge(
        self, action: str, match: str, pattern: str, *, mostly: bool = False, hidden: tuple[str, ...] = ()
    ) -> tuple[bool, Sequence[Permission]]:
        """Check `action` for all URIs that match the pattern. Return (allowed, the deciding permissions).

        For a denial, these are the permissions that deny some of the URIs, or none if no permission matches them. With
        `mostly`, ignore permissions that cover only a part of the pattern. Also ignore the denials for URIs that start
        with one of `hidden`.
        """
        whole = common(match, pattern, match, pattern, self._depth)
        assert whole is not None, "a pattern overlaps itself"
        deciding = self._narrowest(whole)
        if not _allow(deciding, action):
            return False, deciding
        if match == EXACT and self.withholds(action, pattern) and REST not in deciding:
            return False, deciding
        if match != EXACT and not mostly:
            for denial in self._denials(action):
                part = common(*denial, match, pattern, self._depth)
                if part is None or part.startswith(hidden) or (action in _ROUTER_ONLY_ACTIONS and is_reserved(part)):
                    continue
                inside = self._narrowest(part)
                if not _allow(inside, action):
                    return False, inside
        return True, deciding

    def require_explicit(self, action: str, uri: str) -> None:
        """Raise NotAuthorized unless the narrowest matching permission allows `action` and is for router URIs.

        That permission's URI must start with `wamp.` or `wampha.`. So a role that may call everything may still not
        kill other sessions.
        """
        deciding = self._index.narrowest(uri)
        if not _allow(deciding, action) or not any(each.uri.startswith(_ROUTER_PREFIXES) for each in deciding):
            suggested = f"{uri.partition('.')[0]}.*"
            raise NotAuthorized(
                f"To {action} {uri!r}, a role needs an explicit permission, such as one for '{suggested}'."
            )

    def _denial(self, action: str, uri: str) -> NotAuthorized:
        message = f"{self._subject()} may not {VERBS.get(action, action)} {uri!r}."
        if self.withholds(action, uri):
            message += " That is the router's task, so a role needs a permission for exactly this URI."
        return NotAuthorized(message)

    def _subject(self) -> str:
        return f"Role {self._role!r}" if self._role else "This session's role"

    def _denials(self, action: str) -> Iterator[tuple[str, str]]:
        """Yield the match policy and pattern of each permission that does not allow `action`."""
        return ((each.match, each.uri) for each in self._index if action not in each.allow)

    def _narrowest(self, uri: str) -> Sequence[Permission]:
        return self._index.narrowest(uri)

    def _decide(self, action: str, uri: str) -> Verdict:
        verdict = self._unless_withheld(
            self._everywhere.get(action) or verdict_of(self._index.narrowest(uri), action), action, uri
        )
        if uri in OPEN_PROCEDURES and action == "call":
            verdict = PLAIN
        self._caches[action].put(uri, verdict)
        return verdict

    def _unless_withheld(self, verdict: Verdict, action: str, uri: str) -> Verdict:
        if (action, uri) in self._withheld and verdict is not UNDECIDED:
            return REFUSED
        return verdict


def _allow(deciding: Sequence[Permission], action: str) -> bool:
    for each in deciding:
        if action not in each.allow:
            return False
    return bool(deciding)


def verdict_of(deciding: Sequence[Permission], action: str) -> Verdict:
    """Combine the narrowest matching permissions into one verdict: all must allow `action`."""
    if len(deciding) == 1:
        (only,) = deciding
        if action not in only.allow:
            return REFUSED
        if not only.disclose and only.trustlevel is None and only.payload is None:
            return UNDECIDED if only is REST else PLAIN
    elif not _allow(deciding, action):
        return REFUSED
    disclose = all(action in each.disclose for each in deciding)
    trustlevel = min((each.trustlevel for each in deciding if each.trustlevel is not None), default=None)
    checks = tuple(sorted({each.payload for each in deciding if each.payload}))
    return PLAIN if not disclose and trustlevel is None and not checks else Verdict(True, disclose, trustlevel, checks)


@dataclass(frozen=True, slots=True)
class Authorizer:
    """The settings of a role's authorizer, a procedure that decides where no permission matches (`authorizer.py`)."""

    procedure: str
    cache_s: float = 60.0  # how long a cacheable decision stays valid
    fixed: Permissions | None = None  # the role's permissions, after `REST`
    is_parallel: bool = False  # ask ahead of calls and publications too

    def same_as(self, other: Permissions | Authorizer) -> bool:
        if not isinstance(other, Authorizer) or (self.procedure, self.cache_s) != (other.procedure, other.cache_s):
            return False
        if self.is_parallel != other.is_parallel:
            return False
        return self.fixed.same_as(other.fixed) if self.fixed and other.fixed else self.fixed is other.fixed
