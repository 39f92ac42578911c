"""Dynamic authorizers: roles whose permissions a procedure of the user's decides, called as Crossbar calls it.

    authorize(session: dict, uri: str, action: str, options: dict) -> bool | dict

`session` has `realm`, `session`, `authid`, `authrole`, `authmethod`, `authprovider`, `authextra` and `transport`;
`options` are those of the message, with `match` for a pattern. A dict may have `allow`, `disclose` and `cache`. While
it is asked, the client's message waits and nothing behind it is read (`errors.AwaitingAuthorization`): so nothing is
overtaken. If nobody is there to answer, the message waits for a while (`auth_calls.py`). Then it is refused
as one of which nobody could say, and so it is after an error or nonsense (`wamp.error.authorization_failed`).
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from typing import Final, NamedTuple

import msgspec

from wampha.auth.steps import CallProcedure, Grant, ProcedureResult
from wampha.errors import AuthorizationFailed, AwaitingAuthorization, NotAuthorized
from wampha.messages.model import NO_OPTIONS, Options
from wampha.metrics import Counters
from wampha.names.uri import EXACT
from wampha.routing.access.auth_calls import AuthCall, AuthCalls
from wampha.routing.access.permissions import PLAIN, Authorizer, Verdict
from wampha.routing.ports import Audit, Client, Clock, Outbox

_VERDICTS_MAX: Final = 1000  # remembered per session; more empty the memory
_REFUSED: Final = Verdict(allowed=False)
_NO: Final = (NotAuthorized.uri, "wamp.error.authorization_denied")  # errors by which it says no
_DISCLOSED: Final = Verdict(allowed=True, disclose=True)


class _Said(msgspec.Struct):
    """The answer of an authorizer; keys that are not known here are passed over."""

    allow: bool
    disclose: bool = False
    cache: bool = False


class _Key(NamedTuple):
    action: str
    match: str
    uri: str


class Decision:
    """One that is awaited."""

    __slots__ = ("_waiting", "made")

    def __init__(self) -> None:
        self.made = False
        self._waiting: list[Callable[[], None]] = []

    def then(self, call: Callable[[], None]) -> None:
        """Call when it has been made, once; it has not been made yet."""
        self._waiting.append(call)

    def make(self) -> None:
        """It has been made: go on."""
        self.made = True
        waiting, self._waiting = self._waiting, []
        for call in waiting:
            call()


class _Verdict(NamedTuple):
    verdict: Verdict
    until: float  # by the clock
    once: bool  # it may not be cached: it holds for the message that waited
    known: bool = True  # else nobody could say


class Authorization:
    """What one session may do, as the authorizer says: in the place of `Permissions`."""

    def __init__(
        self,
        *,
        authorizer: Authorizer,
        realm: str,
        session: int,
        grant: Grant,
        client: Client,
        questions: AuthCalls,
        outbox: Outbox,
        waiting_s: float,
        clock: Clock,
        counters: Counters,
        audit: Audit,
    ) -> None:
        """The authorizer has `waiting_s` seconds to answer."""
        self._authorizer: Final = authorizer
        self._realm: Final = realm
        self._subject: Final = {
            "realm": realm,
            "session": session,
            "authid": grant.authid,
            "authrole": grant.authrole,
            "authmethod": grant.authmethod,
            "authprovider": grant.authprovider,
        }
        self._authextra: Final = dict(grant.authextra)
        self._client: Final = client
        self._questions: Final = questions
        self._outbox: Final = outbox
        self._waiting_s: Final = waiting_s
        self._clock: Final = clock
        self._counters: Final = counters
        self._audit: Final = audit
        self._verdicts: Final[dict[_Key, _Verdict]] = {}
        self._awaited: Final[dict[_Key, Decision]] = {}
        self._in_vain = False  # the last message has waited for an authorizer that did not come: the next ones do not

    def require(self, action: str, uri: str, options: Options = NO_OPTIONS) -> Verdict:
        """As `Permissions.require`; raises AwaitingAuthorization while the authorizer is asked."""
        return self._require(_Key(action, EXACT, uri), options)

    def may_receive(self, _: str) -> bool:
        """Whether the session may get events on a topic: the authorizer was asked about the whole subscription."""
        return True

    def require_pattern(self, action: str, match: str, pattern: str, options: Options = NO_OPTIONS) -> None:
        """As `Permissions.require_pattern`, likewise."""
        self._require(_Key(action, match, pattern), options)

    def require_explicit(self, action: str, uri: str) -> None:
        """As `Permissions.require_explicit`: the authorizer knows what it allows."""
        self._require(_Key(action, EXACT, uri))

    def purge(self) -> None:
        """Forget all decisions, those included that are awaited: whatever waits for one asks again."""
        self._verdicts.clear()
        self._awaited.clear()

    def _require(self, key: _Key, options: Options = NO_OPTIONS) -> Verdict:
        found = self._verdicts.get(key)
        if found is None or found.until < self._clock.now():
            self._begin(key, options)
            found = self._verdicts[key]  # it was answered at once
        if found.once:
            del self._verdicts[key]
        if not found.known:
            raise AuthorizationFailed(
                f"Nobody can say at the moment whether this session may {key.action} {key.uri!r}; try again."
            )
        if not found.verdict.allowed:
            raise NotAuthorized(f"This session is not allowed to {key.action} {key.uri!r}.")
        return found.verdict

    def _begin(self, key: _Key, options: Options) -> None:
        decision = self._awaited.get(key)
        if decision is None:
            self._counters.add("authorizations_asked")
            decision = self._awaited[key] = Decision()
            told = {name: value for name, value in options.items() if name != "match"}
            if key.match != EXACT:
                told["match"] = key.match
            subject = {**self._subject, "authextra": self._authextra, "transport": self._client.connection_details()}
            args = (subject, key.uri, key.action, told)
            asking = CallProcedure(self._realm, self._authorizer.procedure, args)
            answered = partial(self._told, key, decision)
            self._questions.ask(AuthCall(asking, answered, may_wait=not self._in_vain))
        if not decision.made:
            raise AwaitingAuthorization(decision)

    def _told(self, key: _Key, decision: Decision, asked: ProcedureResult) -> None:
        if self._awaited.get(key) is decision:
            del self._awaited[key]
            self._decide(key, asked)
        decision.make()
        self._outbox.unblock(decision)

    def _decide(self, key: _Key, asked: ProcedureResult) -> None:
        said = _read(asked)
        self._in_vain = not asked.final
        known = not isinstance(said, str)
        if isinstance(said, str):
            self._counters.add("authorizations_failed")
            fields = {**self._subject, "procedure": self._authorizer.procedure, "action": key.action, "uri": key.uri}
            self._audit.record("authorizer_failed", {**fields, "why": said})
            said = _Said(allow=False)
        if len(self._verdicts) >= _VERDICTS_MAX:
            self._verdicts.clear()
        verdict = _REFUSED if not said.allow else _DISCLOSED if said.disclose else PLAIN
        holds_s = self._authorizer.cache_s if said.cache else self._waiting_s
        self._verdicts[key] = _Verdict(verdict, self._clock.now() + holds_s, once=not said.cache, known=known)


def _read(asked: ProcedureResult) -> _Said | str:
    """What the authorizer has decided, or why that cannot be known."""
    if asked.error in _NO:
        return _Said(allow=False)
    if asked.error is not None:
        return f"it answered {asked.error}" + (f": {asked.text}" if asked.text else "")
    if isinstance(asked.value, bool):
        return _Said(allow=asked.value)
    if not isinstance(asked.value, Mapping):
        return f"it answered a {type(asked.value).__name__}, which is neither true, false nor a dict with `allow`"
    try:
        return msgspec.convert(asked.value, _Said)
    except msgspec.ValidationError as error:
        return f"what it answered makes no sense: {error}"
