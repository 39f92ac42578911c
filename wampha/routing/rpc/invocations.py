"""Deliver the calls of one realm: the callee's side, with INVOCATION and INTERRUPT, and the callee's YIELD or ERROR.

A call comes from this node's dealer or from another node (protocol rule 3). Its answer returns the same way.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final, Protocol

from wampha.auth.principals import ROUTER_AUTHID
from wampha.errors import (
    Canceled,
    ConcurrencyReached,
    FeatureNotSupported,
    InvalidUri,
    PayloadSizeExceeded,
    ProtocolViolation,
    Unavailable,
    WampError,
)
from wampha.messages.headers import Header
from wampha.messages.model import NO_OPTIONS, Error, Invocation, Options, Yield
from wampha.messages.options import BINARY
from wampha.messages.payload import NOTHING, Payload
from wampha.messages.relayed import PROGRESS, RESULT, CallEnd, Invoke, InvokeMore, Reply
from wampha.names.workers import node_of
from wampha.routing import replies
from wampha.routing.ports import Ports
from wampha.routing.replies import error_payload
from wampha.routing.rpc.call_answers import CallAnswers
from wampha.routing.rpc.call_history import NotTaken
from wampha.routing.rpc.calls import KILLNOWAIT
from wampha.routing.rpc.choice.invocation_policy import SPREADING
from wampha.routing.rpc.invocation_details import details_for_callee
from wampha.routing.rpc.job_calls import JOB
from wampha.routing.rpc.parts import CallParts
from wampha.routing.rpc.registrations import LocalRegistration, LocalRegistrations
from wampha.routing.rpc.waiting.failover_policy import WaitPolicy
from wampha.routing.rpc.waiting.for_lease import not_delivered
from wampha.routing.rpc.waiting.for_registered import EarlyCall, EarlyCalls
from wampha.routing.rpc.waiting.free_slots import FreeCallee
from wampha.routing.rules.realm_rules import RealmRules
from wampha.routing.sessions.realm_scope import RealmScope
from wampha.routing.sessions.session import ConcurrencySlots, IncomingCall, PendingCall, Session
from wampha.state.apply_registrations import LAST, SINGLE
from wampha.state.commands import JOB_RUNS_SINCE, Incarnation
from wampha.state.tables import Callee, Registration

# The URI with which a node reports each reason for returning a call.
_REASONS: Final = {
    NotTaken.ABSENT: "",
    NotTaken.SUSPENDED: Unavailable.uri,
    NotTaken.FULL: ConcurrencyReached.uri,
    NotTaken.QUEUE_FULL: ConcurrencyReached.uri,
}


class LocalDealer(Protocol):
    """The `Dealer` method that takes back the calls from this node's sessions."""

    def declined(self, pending: PendingCall, reason: NotTaken) -> None: ...


class Callees:
    """Sends INVOCATIONs to this node's callees in one realm, and handles their answers."""

    def __init__(
        self,
        ports: Ports,
        scope: RealmScope,
        rpc: CallParts,
        *,
        registrations: LocalRegistrations,
        waits: WaitPolicy,
        answers: CallAnswers,
        dealer: LocalDealer,
    ) -> None:
        self._realm: Final = scope.rules.name
        self._uris: Final = scope.uris
        self._limits: Final = ports.limits
        self._counters: Final = ports.counters
        self._counts: Final = ports.counters.values
        self._outbox: Final = ports.outbox
        self._ledger: Final = ports.ledger
        self._active: Final = registrations.active
        self._registrations: Final = registrations
        self._calls: Final = rpc.calls
        self._away: Final = rpc.away_callees
        self._free_slots: Final = rpc.free_slots
        self._connections: Final = rpc.full_connections
        self.measure_connection: Final = rpc.full_connections.measure
        self._reachable: Final = rpc.failovers.reachable
        self._health: Final = rpc.health
        self._largest_users: Final = rpc.largest_users
        self._watched: Final = rpc.health.watched
        self.registrations_of: Final = registrations.of
        self.early: Final[dict[Session, EarlyCalls]] = {}  # by callee
        self.unacknowledged: Final = registrations.unacknowledged
        self.queue_max = scope.rules.call_queue_max  # calls that may wait for one callee with a `concurrency` limit
        self._roles_with_turns = scope.rules.roles_with_turns()
        self._waits: Final = waits
        self._answers: Final = answers
        self._dealer = dealer
        registrations.attach(self)

    def release(self) -> None:
        """Break the reference cycle with the dealer. Called when the realm is dropped."""
        del self._dealer

    def adapt(self, rules: RealmRules) -> None:
        """Apply a reload, after the dealer has got its new `procedures`."""
        self.queue_max = rules.call_queue_max
        self._roles_with_turns = rules.roles_with_turns()
        for local in self._active.values():
            self._health.revise(local, self)

    def takes_turns(self, work: PendingCall | IncomingCall) -> bool:
        """Return True if other users' calls may overtake or displace this queued call (rule 390)."""
        return work.caller.authrole in self._roles_with_turns or work.caller.authid == ROUTER_AUTHID

    def silence_s(self, local: LocalRegistration) -> float:
        return self._waits.rules.silence_s(local.key.match, local.key.uri)

    def counts_calls(self, local: LocalRegistration) -> bool:
        """Return True if the choice of a callee depends on this registration's running calls."""
        if local.terms.policy not in SPREADING:
            return False
        rules = self._waits.rules.of_registration(local.key.match, local.key.uri)
        return bool(local.slots and self.queue_max) or any(rule.least_busy for rule in rules)

    # ---- INVOCATION

    def invoke(self, source: Incarnation, invoke: Invoke) -> None:
        """Deliver a call from another node to its local callee (protocol rule 3).

        If this node has no lease or the callee is at its concurrency limit, queue the call where allowed. Otherwise,
        and if the callee is gone, report the call to `source` as not delivered.
        """
        if not self._ledger.serving():
            self._queue_or_decline(source, invoke)
            return
        if self._calls.held.is_busy:
            self._calls.held.release()  # held calls arrived before this one
            if source in self._calls.held.returning:
                self._calls.held.decline(source, invoke)
                return
        local = self._active.get((invoke.registration, invoke.callee))
        if local is None and "progress" not in invoke.details:
            local = self.unacknowledged(invoke.procedure, invoke.callee)
            local = None if local and self._is_replaced(local, invoke.registration) else local
        if local is None or not (self._owns(local) or local.retired or local.is_pending()):
            is_away = self._calls.is_closed or self._waits.is_killed_component(invoke.callee)
            self._outbox.forward(source, not_delivered(invoke.call, Unavailable.uri if is_away else ""))
            return
        details = invoke.details
        payload = invoke.payload
        if details or not local.plain:
            if JOB in details and local.session.client.slow:  # the job can wait in its queue (rule 328)
                self._outbox.forward(source, not_delivered(invoke.call, ConcurrencyReached.uri))
                return
            try:
                details = details_for_callee(details, local, invoke.caller, invoke.procedure)
            except FeatureNotSupported as error:
                self._calls.reply_error(source, invoke.call, error)
                return
            if BINARY in details:
                payload = payload.readable(takes_binary=local.session.features.callee_takes_binary)
        served = IncomingCall(source, invoke.call, invoke.caller)
        served.registration = invoke.registration
        is_refused = invoke.has_queue and self._refuses(source, invoke, local)
        if not is_refused and self.deliver(local, served, details, payload, waits=invoke.waits or invoke.has_queue):
            self._calls.add_incoming(served)
            return
        if invoke.has_queue:
            self._free_slots.refusing.add((self._realm, invoke.registration, source))
        self._outbox.forward(source, not_delivered(invoke.call, ConcurrencyReached.uri))

    def _refuses(self, source: Incarnation, invoke: Invoke, local: LocalRegistration) -> bool:
        """Return True if a call must return to its procedure's queue: it has no slot, or follows a refused call."""
        is_full = not invoke.waits and local.slots is not None and local.slots.full
        return is_full or (self._realm, invoke.registration, source) in self._free_slots.refusing

    def _queue_or_decline(self, source: Incarnation, invoke: Invoke) -> None:
        """While this node has no lease, queue a call to a procedure's only callee. Decline any other call.

        A progressive call invocation is never queued, because its later parts would have to be queued too.
        """
        local = self._active.get((invoke.registration, invoke.callee))
        row = local and self._ledger.tables.registration(self._realm, local.key.match, local.key.uri)
        if not row or len(row.callees) > 1 or "progress" in invoke.details:
            self._calls.held.decline(source, invoke)
        elif invoke.has_queue and (self._realm, invoke.registration, source) in self._free_slots.refusing:
            self._outbox.forward(source, not_delivered(invoke.call, ConcurrencyReached.uri))  # rule 245
        else:
            self._calls.held.hold(source, invoke, self.invoke)

    def _owns(self, local: LocalRegistration) -> bool:
        """Return True if the replicated table still lists this local callee under its registration id.

        Table rows are immutable, so the search among the callees is skipped while the row is the same object.
        """
        row = self._ledger.tables.registration(self._realm, local.key.match, local.key.uri)
        if row is None or row.id != local.id:
            return False
        if row is not local.row:
            if row.callee(self._ledger.incarnation, local.session.id) is None:
                return False
            local.row = row
        return True

    def deliver(
        self,
        local: LocalRegistration,
        work: PendingCall | IncomingCall,
        details: Options,
        payload: Payload,
        *,
        waits: bool,
    ) -> bool:
        """Send the INVOCATION, or queue it. Return False if the callee can take the call neither now nor later.

        The call is queued while the callee awaits its REGISTERED. At the callee's concurrency limit, it is queued only
        if `waits` is set, the queue has room, and the call is not sent in parts.
        """
        if (self.early or not local.id) and self._queue_early(local, work, EarlyCall(local, details, payload, waits)):
            return True
        return self._deliver_registered(local, work, details, payload, waits)

    def _deliver_registered(
        self,
        local: LocalRegistration,
        work: PendingCall | IncomingCall,
        details: Options,
        payload: Payload,
        waits: bool,
    ) -> bool:
        slots = local.slots
        if slots is not None and slots.queue:
            self.fill_slots(local)  # queued calls arrived before this one
        if slots is not None and (slots.full or slots.queue):
            # Queueing a progressive call would queue its later parts too, without a memory limit.
            if not waits or "progress" in details:
                self._counters.add("callees_full")
                return False
            return self._queue(local, slots, work, details, payload)
        self.send(local, work, details, payload)
        return True

    def _queue(
        self,
        local: LocalRegistration,
        slots: ConcurrencySlots,
        work: PendingCall | IncomingCall,
        details: Options,
        payload: Payload,
    ) -> bool:
        """Queue a call for a slot. Return False if the queue is full, and no call gives way (rule 390)."""
        displaced = None
        if not self._has_room(local, slots, details):
            self._counters.add("callees_full")
            self._largest_users.report_queue(self._realm, local.key.uri, slots.queue)
            displaced = slots.queue.to_displace(work.owner)
            if displaced is None or not self.takes_turns(displaced):
                return False
            slots.dequeue(displaced)
        if not slots.offered:  # otherwise the call comes from its procedure's queue
            self._counters.add("calls_queued")
        if isinstance(work, IncomingCall):
            work.began = self._counters.turn_began
        slots.enqueue(work, details, payload)
        if displaced is not None:
            self._reroute(displaced, NotTaken.QUEUE_FULL)
        return True

    def _has_room(self, local: LocalRegistration, slots: ConcurrencySlots, details: Options) -> bool:
        """Return True if another call may wait for a slot.

        After a failover, the calls that have waited arrive in a burst. The queue may then grow to the limits for those.
        """
        if len(slots.queue) < self.queue_max + slots.offered:
            return True
        limits = self._limits
        vacancies = self._ledger.tables.vacancies.by_realm.get(self._realm)
        has_failed_over = vacancies is not None and vacancies.get(local.key.match, local.key.uri) is not None
        is_small = len(slots.queue) < limits.calls_waiting_max and slots.bytes < limits.calls_waiting_bytes_max
        return is_small and (has_failed_over or self._waits.is_restarting(details.get("procedure", local.key.uri)))

    def send(
        self, local: LocalRegistration, work: PendingCall | IncomingCall, details: Options, payload: Payload
    ) -> None:
        """Send the INVOCATION. If the callee has a concurrency limit, one of its slots must be free."""
        session = local.session
        if session not in self._watched:
            self._health.watch(session, self)
        request = self._calls.add_invocation(session, work, local.id, details)
        if local.slots is not None:
            local.slots.take(session, request)
        session.client.send(Invocation(request, local.id, details, payload))

    def fill_slots(self, local: LocalRegistration) -> None:
        """Deliver queued calls, up to the callee's concurrency limit, once this node has a lease (rule 2)."""
        slots = local.slots
        assert slots is not None, "only a registration with a concurrency limit has a queue"
        while slots.queue and not slots.full:
            if not self._ledger.serving():
                self._calls.held.queue_slots(slots)
                return
            work = slots.queue.due(self.takes_turns)
            slots.queue.end_turn(work)
            details, payload = slots.dequeue(work)
            self.send(local, work, details, payload)
        if local.id in self._free_slots.demands:
            self._free_slots.offer(local.id)

    def free_slots(self, row: Registration) -> list[FreeCallee]:
        """Return the local callees that should get a queued call now, best first."""
        free = []
        callees: Sequence[Callee] = self._reachable(self._away.present(row)) or row.callees
        if self._connections.levels:
            callees = self._connections.emptiest(row, callees)
        responsive = {callee.session for callee in self._away.responsive(row, callees)}
        for callee in callees:
            local = self._active.get((row.id, callee.session))
            if not (local and local.slots) or local.slots.full or local.slots.queue or local.session in self.early:
                continue
            if callee.session in responsive or self._health.may_be_busy(local.session):
                free.append((callee.session, local.slots, self.queue_max))
        if row.policy in SPREADING:
            free.sort(key=lambda each: -each[1].free)
        return free[::-1] if row.policy == LAST else free

    def has_last_backlog(self, session: Session, *, is_late: bool) -> bool:
        """Return True if one of the session's shared procedures has queued calls, and no callee on another node.

        With `is_late`, there must be no other node at all, so that the calls cannot wait for a successor either.
        """
        tables = self._ledger.tables
        demands = self._free_slots.demands
        queued = (each for each in session.registrations if any(one.since for one in demands.get(each, {}).values()))
        for row in filter(None, (tables.registered(session.realm, each) for each in queued)):
            members = tables.up if is_late else [callee.owner for callee in row.callees]
            if len({node_of(member.name) for member in members}) == 1:
                return True
        return False

    def has_substitute(self, local: LocalRegistration) -> bool:
        """Return True if the procedure has another callee that is connected, reachable and not draining."""
        tables = self._ledger.tables
        row = tables.registered(self._realm, local.id)
        if row is None:
            return False
        for callee in self._reachable(self._away.present(row)):
            other = self._active.get((local.id, callee.session))
            is_departing = other is not None and other.session.departure is not None
            if not (other is local or is_departing or callee.session in tables.vacancies.drained):
                return True
        return False

    def vacated_row(self, session: Session, procedure: str) -> Registration | None:
        """Return the draining session's removed registration for which a call of this URI would wait, if any."""
        vacancies = self._ledger.tables.vacancies.matching(self._realm, procedure)
        if not vacancies:
            return None
        for local in self._registrations.retired(session):
            if (local.key.match, local.key.uri) == (vacancies[0].match, vacancies[0].procedure):
                return local.former_row
        return None

    def _queue_early(self, local: LocalRegistration, work: PendingCall | IncomingCall, call: EarlyCall) -> bool:
        """Queue the call and return True if it must wait until the callee has been sent a REGISTERED.

        That is so if its own registration is pending, or if earlier calls to the same session are waiting. If the queue
        is full or the call is sent in parts, the waiting calls are rerouted first.
        """
        early = self.early.get(local.session)
        if early is not None and (early.full or "progress" in call.details):  # it cannot wait behind the others
            del self.early[local.session]
            for each in list(early.queue):
                early.dequeue(each)
                self._reroute(each)
        if not (local.is_pending() or local.session in self.early):
            return False
        self.early.setdefault(local.session, EarlyCalls()).enqueue(work, call)
        return True

    def _is_replaced(self, local: LocalRegistration, registration: int) -> bool:
        """Return True if the procedure of `local` has a newer registration than the one with this id.

        Ids grow with the log index, but those from a node's time as a standalone node are far higher.
        """
        row = self._ledger.tables.registration(self._realm, local.key.match, local.key.uri)
        return row is not None and 0 < row.id - registration < self._ledger.applied

    def return_replaced_calls(self, callee: int) -> None:
        """Reroute the calls of a callee that was replaced before its REGISTERED, before later ones pass (rule 38)."""
        for session, early in [each for each in self.early.items() if each[0].id == callee]:
            for work, call in list(early.queue.items()):
                if call.local.is_pending() and self._is_replaced(call.local, work.registration):
                    early.dequeue(work)
                    self._reroute(work)
            self._deliver_early(session)

    def registration_decided(self, local: LocalRegistration) -> None:
        """Deliver the calls that waited for the callee's REGISTERED, or reroute them if the registration failed.

        Called when the registration is acknowledged or has ended.
        """
        self._deliver_early(local.session)
        if self._active.get((local.id, local.session.id)) is local:
            self._free_slots.offer(local.id)
        self._health.revise(local, self)

    def _deliver_early(self, session: Session) -> None:
        while (early := self.early.get(session)) is not None:
            work = next(iter(early.queue), None)
            if work is None:
                del self.early[session]
                return
            waited_for = early.queue[work].local
            if waited_for.is_pending() and self._registrations.has(waited_for):
                return
            _, details, payload, waits = early.dequeue(work)
            if self._active.get((work.registration, session.id)) is not waited_for or not self._ledger.serving():
                self._reroute(work)
            elif not self._deliver_registered(waited_for, work, details, payload, waits):
                self._reroute(work, NotTaken.FULL)

    def registration_ended(self, local: LocalRegistration) -> None:
        """Reroute the calls that are queued for a registration that has ended.

        INVOCATIONs in a resumable session's outbox are rerouted only if the cluster gave the registration to another
        session or node. After UNREGISTER, for example, the session still gets them.
        """
        self._return_waiting(local, NotTaken.ABSENT, recall=local.replaced)
        self.registration_decided(local)

    def mark_away(self, session: Session) -> None:
        """Prefer other callees for the shared procedures of a resumable session that is disconnected or drained."""
        may_keep_serving = session.departure is not None and bool(session.invocations)  # but it must get no new job
        if may_keep_serving or any(local.terms.policy != SINGLE for local in self._registrations.of(session)):
            self._away.add(session, self)

    def mark_present(self, session: Session) -> None:
        self._away.discard(session)
        self._health.on_heard(session)

    def return_shared_calls(self, session: Session) -> None:
        """Reroute the calls that wait for a disconnected session, if a connected callee shares their procedure.

        Do nothing for a session that a running drain has disconnected, because it should resume soon.
        """
        resumes_soon = session.departure is not None and not session.departure.overdue
        is_serving = session.departure is None and session.connection is not None
        if resumes_soon or is_serving or not session.invocations:
            return
        for local in self._registrations.of(session):
            row = self._ledger.tables.registration(self._realm, local.key.match, local.key.uri)
            if row is not None and self._away.present(row):
                self._return_waiting(local, NotTaken.SUSPENDED, recall=True)

    def _return_waiting(self, local: LocalRegistration, reason: NotTaken, *, recall: bool) -> None:
        """Reroute, in their original order, the calls that wait for a concurrency slot of this registration.

        With `recall`, also reroute its INVOCATIONs that a resumable session's outbox has not sent yet.
        """
        session = local.session
        slots = local.slots
        queued = [] if slots is None else list(slots.queue)
        if slots is not None:
            for work in queued:
                slots.dequeue(work)
        unsent = self._recall(local) if recall else []
        for work in unsent:
            del session.invocations[work.invocation]
            session.release_slot(work.invocation)
        for work in (*unsent, *queued):
            self._reroute(work, reason)

    @staticmethod
    def _recall(local: LocalRegistration) -> list[PendingCall | IncomingCall]:
        """Remove a registration's queued INVOCATIONs from a resumable session's outbox, and return their calls."""
        session = local.session
        recalled = list[PendingCall | IncomingCall]()

        def unwanted(header: Header) -> bool:
            work = session.invocations.get(header.request)
            if work is None or header.id != local.id or "progress" in work.invocation_details:
                return False
            recalled.append(work)
            return True

        if session.resumable and session.invocations:
            session.client.recall(unwanted)
        return sorted(recalled, key=lambda work: work.invocation)

    def invoke_more(self, served: IncomingCall, part: InvokeMore) -> None:
        """Deliver a later part of another node's call. End the call if this node has no lease (protocol rule 2)."""
        served.parts += 1
        if self._ledger.serving():
            if self._calls.held.is_busy:
                self._calls.held.release()  # held calls arrived before this part
            self.send_part(served, part.more, part.payload)
        else:
            error = Canceled("The callee's node could not deliver a part of the call.", {"outcome": "unknown"})
            self._calls.abandon_incoming(served, KILLNOWAIT, error.uri)
            self._calls.reply_error(served.source, served.number, error)

    def send_part(self, work: PendingCall | IncomingCall, more: bool, payload: Payload) -> None:
        """Send a later part of a progressive call, with the details of the first part."""
        assert work.callee is not None, "the first part was delivered"
        details = work.invocation_details
        if BINARY in details:
            payload = payload.readable(takes_binary=work.callee.features.callee_takes_binary)
        if not more:
            details = {name: value for name, value in details.items() if name != "progress"}
        work.callee.client.send(Invocation(work.invocation, work.registration, details, payload))

    # ---- YIELD and ERROR

    def yielded(self, callee: Session, result: Yield) -> None:
        """Pass the callee's YIELD to the caller, or to the caller's node."""
        self._counts["yields"] += 1
        options = result.options
        if options:
            if options.get("ppt_scheme") and not callee.features.callee_passthru:
                raise ProtocolViolation("YIELD with ppt_scheme by a callee that announced no payload_passthru_mode.")
            if options.get("progress") is True:
                self._progressed(callee, result)
                return
        work = self._calls.pop_invocation(callee, result.request)
        if isinstance(work, IncomingCall):
            self._reply(work, Reply(work.number, RESULT, "", options, result.payload))
            if JOB in work.invocation_details:
                self._calls.finished_jobs.append((work.source, self._realm, work.invocation_details[JOB]))
        elif options and work is not None:
            self._answers.result(work, options, result.payload)
        elif work is not None:
            self._calls.result(work, NO_OPTIONS, result.payload)
        if callee.slots:
            callee.release_slot(result.request)

    def caller_nodes(self, callee: Session, answer: Yield | Error) -> Iterable[Incarnation]:
        """Return the caller's node if this answer must be forwarded, so that its send queue can be checked first."""
        work = callee.invocations.get(answer.request)
        return (work.source,) if isinstance(work, IncomingCall) else ()

    def _progressed(self, callee: Session, result: Yield) -> None:
        work = self._calls.find_invocation(callee, result.request)
        if work is None:
            return
        if "receive_progress" not in work.invocation_details:
            self._counters.add("progress_unwanted")
        elif isinstance(work, PendingCall):
            self._answers.progress(work, result.options, result.payload)
        elif not self._outbox.forward(work.source, Reply(work.number, PROGRESS, "", result.options, result.payload)):
            error = _too_large_between_nodes()
            self._calls.abandon_incoming(work, KILLNOWAIT, error.uri)
            self._calls.reply_error(work.source, work.number, error)

    def failed(self, callee: Session, error: Error) -> None:
        """Pass the callee's ERROR to the caller.

        If the error is `wamp.error.unavailable` and the callee announced `call_reroute`, try another callee instead.
        """
        if error.request_type != replies.INVOCATION:
            raise ProtocolViolation(f"ERROR answers message type {error.request_type}, but may only answer INVOCATION.")
        work = self._calls.pop_invocation(callee, error.request)
        if work is not None:
            self._pass_error(callee, work, error)
        if callee.slots:
            callee.release_slot(error.request)

    def _pass_error(self, callee: Session, work: PendingCall | IncomingCall, error: Error) -> None:
        uri = error.error
        payload = error.payload
        if uri == Unavailable.uri and callee.features.callee_reroutes:
            if isinstance(work, IncomingCall):
                self._reply(work, Reply(work.number, CallEnd.UNAVAILABLE, uri, NO_OPTIONS, NOTHING))
            else:
                self._dealer.declined(work, NotTaken.UNAVAILABLE)
            return
        try:
            self._uris.check_reason(uri)
        except InvalidUri as refused:
            uri = refused.uri
            payload = error_payload(refused)
        if isinstance(work, IncomingCall):
            self._reply(work, Reply(work.number, CallEnd.ERROR, uri, error.details, payload))
        else:
            self._answers.error(work, error.details, uri, payload)

    def undelivered(self, callee: Session, error: Error) -> None:
        """End a call whose INVOCATION could not be sent, as if the callee had answered with `error`."""
        work = callee.invocations.get(error.request)
        if work is not None and work.parts > 1:
            self._calls.interrupt(work, error.error)
        self.failed(callee, error)

    def reroute_unsent(self, session: Session, unsent: Iterable[int]) -> None:
        """Reroute calls whose INVOCATIONs were never sent to the session. `unsent` has their request ids."""
        for request in unsent:
            session.slots.pop(request, None)  # the registration ends too, so no other call gets the slot
            work = session.invocations.pop(request, None)
            if work is not None:
                self._reroute(work)

    def _reroute(self, work: PendingCall | IncomingCall, reason: NotTaken = NotTaken.ABSENT) -> None:
        """Return a call that its callee never received to the caller's dealer, which may try another callee."""
        self._calls.release(work)
        if isinstance(work, IncomingCall):
            self._outbox.forward(work.source, not_delivered(work.number, _REASONS[reason]))
        else:
            self._dealer.declined(work, reason)

    def cancel_progressive(self, callee: Session, work: PendingCall | IncomingCall) -> None:
        """Interrupt a progressive call invocation and send ERROR to its caller: the callee has lost its permission."""
        error = Canceled("The callee has lost its permission to serve this procedure.", {"outcome": "unknown"})
        self._calls.interrupt(work, error.uri)
        callee.slots.pop(work.invocation, None)
        self.failed(callee, replies.refusal(replies.INVOCATION, work.invocation, error))

    def leave(self, session: Session) -> None:
        """Fail the calls that a closed session was serving, with an unknown outcome.

        Try to reroute a call instead if the session registered its procedure with the option `_repeatable`.
        """
        session.slots.clear()
        self._health.leave(session)
        if session.invocations:
            self._lose_calls(session)

    def may_move_with_jobs(self, session: Session) -> bool:
        """Return True if a draining worker should reconnect at once, and then claim its running jobs (rule 327).

        That is so if one of its procedures has no other callee, because new jobs would wait for the whole drain.
        """
        tables = self._ledger.tables
        if session not in self._registrations.joining_workers or tables.readable_by_members() < JOB_RUNS_SINCE:
            return False
        has_other_node = len({node_of(member.name) for member in tables.up}) > 1
        return has_other_node and not all(map(self.has_substitute, self._registrations.of(session)))

    def let_jobs_move(self, session: Session) -> None:
        """Report a worker's jobs as lost without interrupting them, unless it has other calls that a drain awaits."""
        if not session.calls and all(JOB in work.invocation_details for work in session.invocations.values()):
            self._lose_calls(session)

    def _lose_calls(self, session: Session) -> None:
        works = list(session.invocations.values())
        session.invocations.clear()
        for work in works:
            self._calls.release(work)
            if isinstance(work, IncomingCall):
                self._outbox.forward(work.source, Reply(work.number, CallEnd.LOST, "", NO_OPTIONS, NOTHING))
            else:
                self._dealer.declined(work, NotTaken.LOST)

    def _reply(self, served: IncomingCall, reply: Reply) -> None:
        """Send the final reply to the caller's node. If it is too large to forward, send an ERROR to end the call."""
        if not self._outbox.forward(served.source, reply):
            self._calls.reply_error(served.source, served.number, _too_large_between_nodes())


def _too_large_between_nodes() -> WampError:
    return PayloadSizeExceeded("The callee's answer is too large to forward to the caller's node.")
