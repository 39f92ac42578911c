"""The dealer of one realm, the caller's side: CALL and CANCEL, and RESULT or ERROR to the caller.

Who offers a procedure stands in the replicated registrations; see `registrations.py` for those of this node's sessions,
and `invocations.py` for what is done for a callee whose home this is.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from typing import Final

from wampha.errors import Canceled, ConcurrencyReached, FeatureNotSupported, ProtocolViolation, Unavailable, WampError
from wampha.messages.model import NO_OPTIONS, Call, Cancel, Error, Options
from wampha.messages.options import BINARY
from wampha.messages.payload import Payload
from wampha.messages.relayed import PROGRESS, RESULT, CallEnd, Invoke, InvokeMore, Reply
from wampha.names.uri import EXACT, UriRules, is_reserved
from wampha.routing.access.entitlement import may_serve
from wampha.routing.access.permissions import PLAIN
from wampha.routing.details import call_details, details_for_callee
from wampha.routing.meta.procedures import Procedures
from wampha.routing.ports import Ports
from wampha.routing.replies import payload_options
from wampha.routing.rpc.calls import KILLNOWAIT, Calls, canceled_by_caller
from wampha.routing.rpc.invocation_policy import RoundRobin
from wampha.routing.rpc.invocations import Callees
from wampha.routing.rpc.registrations import Offer, Offers
from wampha.routing.rpc.rerouting import NotTaken, callee_lost, candidates
from wampha.routing.rpc.timeouts import MILLISECOND_S
from wampha.routing.sessions.session import PendingCall, Session
from wampha.state.commands import Owner
from wampha.state.tables import Callee, Registration


class Dealer:
    """WAMP's remote procedure calls for the sessions of one realm on this node."""

    def __init__(
        self,
        ports: Ports,
        *,
        realm: str,
        uris: UriRules,
        offers: Offers,
        calls: Calls,
        procedures: Procedures,
        timeout_unit_s: float | None,
        queue_max: int = 0,
    ) -> None:
        """`procedures` are the router's own.

        `timeout_unit_s`: what a `timeout` of 1 means; None: what the caller's library means by it, which is by the
        specification a millisecond. `queue_max`: see `Callees`.
        """
        self._realm: Final = realm
        self._uris: Final = uris
        self._limits: Final = ports.limits
        self._counters: Final = ports.counters
        self._outbox: Final = ports.outbox
        self._ledger: Final = ports.ledger
        self._calls: Final = calls
        self._procedures: Final = procedures
        self.timeout_unit_s = timeout_unit_s
        self._standing: Final = offers.standing
        self._round_robin: Final = RoundRobin(ports.ids.below)
        self.callees: Final = Callees(
            ports, realm=realm, uris=uris, offers=offers, calls=calls, queue_max=queue_max, home=self
        )
        self._send: Final = self.callees.send

    def leave(self, session: Session) -> None:
        """The session has ended: calls of it and to it end."""
        self._calls.caller_left(session)
        self.callees.leave(session)

    # ---- CALL

    def call(self, caller: Session, call: Call) -> None:
        """Send an INVOCATION to a callee of the procedure, at this node or another."""
        request, calls = call.request, caller.calls
        if request in calls or request in caller.unfinished:
            self._continue(caller, call)
            return
        procedure, options, details = call.procedure, call.options, NO_OPTIONS
        self._uris.check(procedure)
        verdict = caller.permissions.require("call", procedure, options)
        if options or verdict is not PLAIN:
            details = call_details(caller, options, verdict)
        if len(calls) >= caller.bounds.calls:
            self._counters.add("session_bounds_reached")
            raise Unavailable(f"This session may have {caller.bounds.calls} calls that wait for their end.")
        pending = self._calls.open(caller, call, details)
        if options and (timeout := options.get("timeout", 0)):
            self._calls.limit(pending, timeout * self._timeout_unit_s(caller))
        self._route(pending)

    def refused(self, caller: Session, call: Call) -> None:
        """The call has got its ERROR before it began: parts that follow get none, and begin nothing."""
        if call.options.get("progress") is True:
            self._calls.expect_parts(caller, call.request)

    def _timeout_unit_s(self, caller: Session) -> float:
        if self.timeout_unit_s is not None:
            return self.timeout_unit_s
        return 1.0 if caller.features.caller_counts_seconds else MILLISECOND_S

    def callee_nodes(self, caller: Session, call: Call) -> Iterable[Owner]:
        """The node that the call goes to, or its next part; none if it can go past those that are behind."""
        pending = caller.calls.get(call.request)
        if pending is not None:
            return () if pending.target is None else (pending.target.owner,)
        if call.request in caller.unfinished:
            return ()
        self._uris.check(call.procedure)
        registration = self._registration(call.procedure)
        owners = [] if registration is None else [callee.owner for callee in registration.callees]
        return owners[:1] if all(owner in self._outbox.behind for owner in owners) else ()

    def _continue(self, caller: Session, call: Call) -> None:
        """The next part of a progressive call, or of one that has ended meanwhile; all options but one are frozen."""
        pending = caller.calls.get(call.request)
        more = call.options.get("progress") is True
        if pending is None or pending.call.procedure != call.procedure:
            self._counters.add("late_parts")
            if not more:
                caller.unfinished.pop(call.request, None)
        elif not pending.more:
            raise ProtocolViolation(f"CALL with request id {call.request}, which an earlier CALL still uses.")
        else:
            pending.more = more
            pending.parts += 1
            payload = call.payload
            if BINARY in call.options and BINARY not in pending.details:  # nobody would expect it
                payload = payload.readable(takes_binary=False)
            self._pass_on(pending, more, payload)

    def _pass_on(self, pending: PendingCall, more: bool, payload: Payload) -> None:
        if pending.callee is not None:
            self.callees.send_part(pending, more, payload)
            return
        assert pending.target is not None, "a call that has not ended was sent to somebody"
        if not self._outbox.forward(pending.target.owner, InvokeMore(pending.number, more, payload)):
            sentence = "A part of the call could not be sent to the callee's node."
            self._calls.abandon(pending, KILLNOWAIT, Canceled.uri)
            self._calls.refuse(pending, Canceled(sentence, {"outcome": "unknown"}))

    def _registration(self, procedure: str) -> Registration | None:
        """The registration that a call goes to (advanced profile, "Calls matching multiple registrations")."""
        rows = self._ledger.tables.registrations.get(self._realm)
        if rows is None:
            return None
        exact = rows.get(EXACT, procedure)
        if exact is not None or is_reserved(procedure):  # a pattern never stands for the router's own procedures
            return exact
        matches = rows.match(procedure)
        return matches[0] if matches else None

    def _route(self, pending: PendingCall) -> None:
        """Give the call to a callee that has not refused it yet; if there is none, the call ends."""
        registration = self._registration(pending.call.procedure)
        if registration is not None:
            callees = registration.callees
            target = callees[0]
            if len(callees) > 1 or pending.refusals is not None or target.concurrency:
                self._search(pending, registration)
                return
            offer = self._standing.get((registration.id, target.session))
            if offer is not None and offer.keeps and pending.caller.asked is None:
                pending.target = target
                pending.attempts += 1
                why = self._invoke_here(pending, offer, waits=False)
            else:
                why = self._ask(pending, registration, target, waits=False)
            if why is None:
                return
            pending.asked().note(target, why)
        elif pending.refusals is None:
            self._procedures.take(pending)
            return
        self._calls.refuse(pending, pending.asked().error(pending.call.procedure))

    def _search(self, pending: PendingCall, registration: Registration) -> None:
        """`_route`, where there are several callees, or something stands against one."""
        callees, full = registration.callees, partial(self._full, registration.id)
        while pending.attempts < self._limits.call_attempts_max:
            free, waits = candidates(callees, pending.refusals, full=full, queues=self.callees.queue_max > 0)
            if not free:
                pending.asked().close(callees)
                break
            target = self._turn(registration, free)
            why = self._ask(pending, registration, target, waits)
            if why is None:
                return
            pending.asked().note(target, why)
        else:
            self._counters.add("call_attempts_reached")
        self._calls.refuse(pending, pending.asked().error(pending.call.procedure))

    def _turn(self, registration: Registration, free: list[Callee]) -> Callee:
        rows = self._ledger.tables.registrations[self._realm]
        return self._round_robin.choose(registration, free, rows=rows, place=self._place)

    def _place(self) -> tuple[int, int]:
        """This node's place among those that are up, and how many those are."""
        up, owner = self._ledger.tables.up, self._ledger.owner
        return (list(up).index(owner), len(up)) if owner in up else (0, 1)

    def _full(self, registration: int, callee: Callee) -> bool:
        """Whether a callee is known to have no place: for certain here, elsewhere by what this node has sent it."""
        if callee.owner != self._ledger.owner:
            return self._calls.load(callee) >= callee.concurrency
        offer = self._standing.get((registration, callee.session))
        return offer is not None and offer.slots is not None and offer.slots.full

    def _ask(self, pending: PendingCall, registration: Registration, target: Callee, waits: bool) -> NotTaken | None:
        """Send the call to this callee, or to its home; else why that is not possible."""
        if not self._calls.hand(pending, target):
            return NotTaken.OVERTAKEN
        pending.target = target
        pending.attempts += 1
        if waits:
            pending.asked().may_wait = True
        if target.owner == self._ledger.owner:
            offer = self._standing.get((registration.id, target.session))
            # The reload that took the call from one callee may have taken the same right from this one.
            if pending.attempts > 1 and offer is not None and not may_serve(offer.session, pending.call.procedure):
                return NotTaken.ABSENT
            return self._invoke_here(pending, offer, waits)
        return self._invoke_there(pending, registration, target, waits)

    def _invoke_here(self, pending: PendingCall, offer: Offer | None, waits: bool) -> NotTaken | None:
        if offer is None:
            return NotTaken.ABSENT
        details, payload = pending.details, pending.call.payload
        if details or not offer.plain:
            try:
                details = details_for_callee(details, offer, pending.caller.originator, pending.call.procedure)
            except FeatureNotSupported as error:
                self._calls.refuse(pending, error)
                return None
            if BINARY in details:
                payload = payload.readable(takes_binary=offer.session.features.callee_takes_binary)
        if offer.slots is None:
            self._send(offer, pending, details, payload)
            return None
        if self.callees.deliver(offer, pending, details, payload, waits=waits):
            return None
        return NotTaken.QUEUE_FULL if waits else NotTaken.FULL

    def _invoke_there(
        self, pending: PendingCall, registration: Registration, target: Callee, waits: bool
    ) -> NotTaken | None:
        if target.owner in self._outbox.behind:
            return NotTaken.BEHIND
        call, caller = pending.call, pending.caller
        number = self._calls.await_reply(pending, target.owner)
        invoke = Invoke(
            number,
            self._realm,
            registration.id,
            call.procedure,
            target.session,
            caller.originator,
            pending.details,
            call.payload,
            waits,
        )
        if self._outbox.forward(target.owner, invoke):
            return None
        self._calls.replied(target.owner, number)
        return NotTaken.UNREACHABLE

    # ---- what ends a call, or sends it on

    def replied(self, pending: PendingCall, reply: Reply) -> None:
        """Another node has ended a call, or tells of a result on the way, or has not delivered it (rule 3)."""
        answer = reply.answer
        if answer is RESULT:
            if reply.options:
                self.result(pending, reply.options, reply.payload)
            else:
                self._calls.result(pending, NO_OPTIONS, reply.payload)
        elif answer is PROGRESS:
            self.progress(pending, reply.options, reply.payload)
        elif answer is CallEnd.ERROR:
            self.error(pending, reply.options, reply.error, reply.payload)
        elif answer is CallEnd.NOT_DELIVERED:
            self.declined(pending, _not_delivered(reply.error, pending.asked().may_wait))
        else:
            self.declined(pending, NotTaken.UNAVAILABLE if answer is CallEnd.UNAVAILABLE else NotTaken.LOST)

    def declined(self, pending: PendingCall, why: NotTaken) -> None:
        """A callee has not taken the call, or was lost with it: another one may be asked (P6).

        After a loss only if the callee said that its work may be repeated. What the caller has seen of the work, or
        has sent after its beginning, cannot be repeated in any case.
        """
        assert pending.target is not None, "it was sent to somebody"
        if pending.interrupted:
            self._calls.refuse(pending, canceled_by_caller())
            return
        if why is NotTaken.LOST and not pending.target.repeatable:
            self._calls.refuse(pending, callee_lost())
            return
        refusals = pending.asked()
        if why is NotTaken.ABSENT and self._is_late(pending):
            self._calls.later(pending, self._try_again)
            return
        refusals.note(pending.target, why)
        serving = self._ledger.serving()
        if serving and pending.parts == 1 and not refusals.begun:
            self._counters.add("calls_rerouted")
            self._route(pending)
        elif serving or refusals.invoked:
            self._calls.refuse(pending, refusals.error(pending.call.procedure))
        else:
            self._calls.refuse(pending, Unavailable("This node does not serve at the moment; nothing was called."))

    def _is_late(self, pending: PendingCall) -> bool:
        """Whether this node's table still shows the one callee where it is no longer: it has left, or has moved to
        another node, and the log will tell in a moment which. Parts that follow the first would have to wait, too."""
        if pending.more or pending.parts > 1:
            return False
        registration = self._registration(pending.call.procedure)
        shown = () if registration is None else registration.callees
        return shown == (pending.target,) and pending.attempts < self._limits.call_attempts_max

    def _try_again(self, pending: PendingCall) -> None:
        if self._ledger.serving():
            self._route(pending)
        else:
            self._calls.later(pending, self._try_again)

    def cancel(self, caller: Session, cancel: Cancel) -> None:
        """CANCEL of a call that has ended is no error: the two may cross."""
        pending = caller.calls.get(cancel.request)
        if pending is not None:
            self._calls.cancel(pending, cancel.options.get("mode", KILLNOWAIT))

    def undelivered(self, caller: Session, error: Error) -> None:
        """The caller could not be sent a progressive RESULT: the call ends, since what follows would make no sense."""
        pending = caller.calls.get(error.request)
        if pending is not None:
            self._calls.abandon(pending, KILLNOWAIT, error.error)
            self._calls.error(pending, error.details, error.error, error.payload)

    def result(self, pending: PendingCall, options: Options, payload: Payload) -> None:
        """The last result of the callee."""
        if options.get("ppt_scheme") and not _takes_passthru(pending):
            self._calls.refuse(pending, _caller_lacks_passthru())
        else:
            details = payload_options(options)
            self._calls.result(pending, details, _readable(pending, details, payload) if details else payload)

    def progress(self, pending: PendingCall, options: Options, payload: Payload) -> None:
        """A result on the way."""
        if options.get("ppt_scheme") and not _takes_passthru(pending):
            error = _caller_lacks_passthru()
            self._calls.abandon(pending, KILLNOWAIT, error.uri)
            self._calls.refuse(pending, error)
        else:
            details = payload_options(options)
            self._calls.progress(pending, details, _readable(pending, details, payload) if details else payload)

    def error(self, pending: PendingCall, details: Options, error: str, payload: Payload) -> None:
        """The callee's ERROR."""
        self._calls.error(pending, payload_options(details), error, _readable(pending, details, payload))


def _not_delivered(why: str, patient: bool) -> NotTaken:
    """`patient`: the call would have waited for a place."""
    if why == ConcurrencyReached.uri:
        return NotTaken.QUEUE_FULL if patient else NotTaken.FULL
    return NotTaken.SUSPENDED if why == Unavailable.uri else NotTaken.ABSENT


def _readable(pending: PendingCall, details: Options, payload: Payload) -> Payload:
    """What the callee has answered, in a form that the caller can read."""
    if BINARY not in details:
        return payload
    return payload.readable(takes_binary=pending.caller.features.caller_takes_binary)


def _takes_passthru(pending: PendingCall) -> bool:
    """Whether the caller has announced payload passthru mode, or uses it for this call."""
    return pending.caller.features.caller_takes_passthru or "ppt_scheme" in pending.call.options


def _caller_lacks_passthru() -> WampError:
    return FeatureNotSupported("The callee answered in payload passthru mode, which the caller did not announce.")
