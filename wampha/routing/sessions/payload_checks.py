"""Pass the payload of a publication, call or testament to the local procedures that its permissions name.

    check(session: dict, uri: str, action: str, options: dict, payload: Payload) -> bool | Payload

The arguments are an authorizer's, without `transport`. Only True or a replacement lets the message through. If the
answer comes later, the message waits as for an authorizer: its connection keeps it, and reads nothing else meanwhile.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final, Protocol

from wampha.auth.principals import STATIC
from wampha.auth.steps import CallProcedure, ProcedureResult
from wampha.errors import LASTING, AwaitingAuthorization, InvalidArgument, Unavailable, WampError
from wampha.messages.model import Options
from wampha.messages.options import without_senders
from wampha.messages.payload import Payload
from wampha.routing.ports import Ports
from wampha.routing.rules.permissions import Verdict
from wampha.routing.sessions.pending_decision import PendingDecision
from wampha.routing.sessions.session import Session

_KEPT_S: Final = 1.0  # an answer that no message fetches is dropped after one to two such intervals
_UNREADABLE: Final = ("ppt_scheme", "enc_algo")  # with these options, only the receiver can read the payload


class Procedures(Protocol):
    """The part of `LocalProcedures` that payload checks need."""

    def find(self, uri: str) -> Callable[[CallProcedure, Callable[[ProcedureResult], None]], None] | None: ...


class _Check(PendingDecision):
    """The progress of one message's checks."""

    __slots__ = ("error", "is_stale", "message", "payload", "procedures")

    def __init__(self, message: object, procedures: tuple[str, ...], payload: Payload) -> None:
        super().__init__()
        self.message: Final = message  # while it is kept, no other message can get its `id`
        self.procedures: Final = procedures
        self.payload = payload
        self.error: WampError | None = None
        self.is_stale = False


class PayloadChecks:
    """The payload checks of a node."""

    def __init__(self, ports: Ports, procedures: Procedures) -> None:
        self._late: Final[dict[int, _Check]] = {}  # id of a waiting message -> its check
        self._procedures: Final = procedures
        self._clock: Final = ports.clock
        self._outbox: Final = ports.outbox
        self._is_sweeping = False

    def checked(
        self, message: object, session: Session, verdict: Verdict, request: tuple[str, str, Options], payload: Payload
    ) -> Payload:
        """Return the payload to send for `request`, which has the URI, action and options. Raise WampError to refuse.

        After AwaitingAuthorization, call this again with the same `message` object.
        """
        check = self._late.pop(id(message), None)
        if check is None or check.procedures != verdict.checks:  # a reload may have changed the checks
            uri, action, options = request
            if any(name in options for name in _UNREADABLE) or (action == "call" and options.get("progress") is True):
                raise InvalidArgument(
                    f"The router checks payloads for {uri!r}, so they cannot be passthru, encrypted or sent in parts."
                )
            check = _Check(message, verdict.checks, payload)
            self._ask(check, 0, session, (uri, action, without_senders(options)))
        if not check.made:
            self._late[id(message)] = check
            self._sweep_later()
            raise AwaitingAuthorization(check)
        if check.error is not None:
            try:
                raise check.error
            finally:
                del check  # the error's traceback has this frame, which would complete a reference cycle
        return check.payload

    def _ask(self, check: _Check, index: int, session: Session, request: tuple[str, str, Options]) -> None:
        uri = check.procedures[index]
        grant = session.grant
        subject = {
            "realm": session.realm,
            "session": session.id,
            "authid": grant.authid,
            "authrole": grant.authrole,
            "authmethod": grant.authmethod,
            "authprovider": grant.authprovider,
            "authextra": {} if grant.authprovider == STATIC else dict(grant.authextra),  # a static login echoes HELLO's
        }
        answer = partial(self._answered, check, index, session, request)
        procedure = self._procedures.find(uri)
        if procedure is None:
            answer(ProcedureResult(error=Unavailable.uri))
        else:
            procedure(CallProcedure(session.realm, uri, (subject, *request, check.payload)), answer)

    def _answered(
        self, check: _Check, index: int, session: Session, request: tuple[str, str, Options], result: ProcedureResult
    ) -> None:
        if result.error is None and type(result.value) is Payload:
            check.payload = result.value
        elif result.error is not None or result.value is not True:
            check.error = _refusal(result, request[0])
        if check.error is None and index + 1 < len(check.procedures):
            self._ask(check, index + 1, session, request)
        else:
            check.make()
            self._outbox.unblock(check)

    def _sweep_later(self) -> None:
        if self._late and not self._is_sweeping:
            self._is_sweeping = True
            self._clock.call_later(_KEPT_S, self._sweep)

    def _sweep(self) -> None:
        """Forget the answers that no message has fetched. A message that still returns is checked again."""
        self._is_sweeping = False
        for key, check in list(self._late.items()):
            if check.is_stale:
                del self._late[key]
            check.is_stale = check.made
        self._sweep_later()


def _refusal(result: ProcedureResult, uri: str) -> WampError:
    if result.error is None and result.value is False:
        return InvalidArgument(f"The payload is not valid for {uri!r}.")
    if result.error is None or result.is_lasting:
        return Unavailable(f"The router's check for {uri!r} has failed on this payload, so nothing was sent.", LASTING)
    if result.error == Unavailable.uri and result.text is None:
        return Unavailable(f"The router cannot check the payload for {uri!r} now, so nothing was sent. Try again.")
    cause = f"A check has refused the payload for {uri!r}. Only the sender gets the reason, which can quote it."
    error = WampError(result.text or f"The payload is not valid for {uri!r}.", cause=cause)
    error.uri = result.error  # type: ignore[misc]  # the procedure chooses it
    return error
