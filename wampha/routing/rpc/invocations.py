"""Deliver the calls of one realm: the callee's side, with INVOCATION and INTERRUPT, and the callee's YIELD or ERROR.

A call comes from this node's dealer or from another node (protocol rule 3). Its answer returns the same way.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final, Protocol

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
from wampha.routing.rpc.calls import KILLNOWAIT
from wampha.routing.rpc.early_calls import EarlyCall, EarlyCalls
from wampha.routing.rpc.free_slots import FreeCallee
from wampha.routing.rpc.held_calls import not_delivered
from wampha.routing.rpc.invocation_details import details_for_callee
from wampha.routing.rpc.invocation_policy import SPREADING
from wampha.routing.rpc.job_calls import JOB
from wampha.routing.rpc.parts import CallParts
from wampha.routing.rpc.registrations import Offer, Offers
from wampha.routing.rpc.waiting import WaitPolicy
from wampha.routing.sessions.call_attempts import NotTaken
from wampha.routing.sessions.realm_scope import RealmScope
from wampha.routing.sessions.session import ConcurrencySlots, IncomingCall, PendingCall, Session
from wampha.state.apply_registrations import LAST, SINGLE
from wampha.state.commands import JOB_RUNS_SINCE, Owner
from wampha.state.tables import Callee, Registration

# The URI with which a node reports each reason for returning a call.
_REASONS: Final = {
    NotTaken.ABSENT: "",
    NotTaken.SUSPENDED: Unavailable.uri,
    NotTaken.FULL: ConcurrencyReached.uri,
    NotTaken.QUEUE_FULL: ConcurrencyReached.uri,
}


class LocalDealer(Protocol):
    """The `Dealer` methods that receive the answers to calls from this node's sessions."""

    def result(self, pending: PendingCall, options: Options, payload: Payload) -> None: ...

    def progress(self, pending: PendingCall, options: Options, payload: Payload) -> None: ...

    def error(self, pending: PendingCall, details: Options, error: str, payload: Payload) -> None: ...

    def declined(self, pending: PendingCall, reason: NotTaken) -> None: ...

    @property
    def waits(self) -> WaitPolicy: ...


class Callees:
    """Sends INVOCATIONs to this node's callees in one realm, and handles their answers."""

    def __init__(self, ports: Ports, scope: RealmScope, rpc: CallParts, *, offers: Offers, dealer: LocalDealer) -> None:
        self._realm: Final = scope.rules.name
        self._uris: Final = scope.uris
        self._limits: Final = ports.limits
        self._counters: Final = ports.counters
        self._counts: Final = ports.counters.values
        self._outbox: Final = ports.outbox
        self._ledger: Final = ports.ledger
        self._active: Final = offers.active
        self._offers: Final = offers
        self._calls: Final = rpc.calls
        self._away: Final = rpc.away_callees
        self._free_slots: Final = rpc.free_slots
        self._connections: Final = rpc.full_connections
        self.measure_connection: Final = rpc.full_connections.measure
        self._reachable: Final = rpc.failovers.reachable
        self._health: Final = rpc.health
        self._largest_users: Final = rpc.largest_users
        self._watched: Final = rpc.health.watched
        self.offers_of: Final = offers.of
        self.early: Final[dict[Session, EarlyCalls]] = {}  # by callee
        self.unacknowledged: Final = offers.unacknowledged
        self.queue_max = scope.rules.call_queue_max  # calls that may wait for one callee with a `concurrency` limit
        self._dealer = dealer
        offers.attach(self)

    def release(self) -> None:
        """Break the reference cycle with the dealer. Called when the realm is dropped."""
        del self._dealer

    def adapt(self, queue_max: int) -> None:
        """Apply a reload, after the dealer has got its new `procedures`."""
        self.queue_max = queue_max
        for offer in self._active.values():
            self._health.revise(offer, self)

    def silence_s(self, offer: Offer) -> float:
        return self._dealer.waits.rules.silence_s(offer.key.match, offer.key.uri)

    def counts_calls(self, offer: Offer) -> bool:
        """Return True if the choice of a callee depends on this registration's running calls."""
        if offer.terms.policy not in SPREADING:
            return False
        rules = self._dealer.waits.rules.of_registration(offer.key.match, offer.key.uri)
        return bool(offer.slots and self.queue_max) or any(rule.least_busy for rule in rules)

    # ---- INVOCATION

    def invoke(self, source: Owner, invoke: Invoke) -> None:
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
        offer = self._active.get((invoke.registration, invoke.callee))
        if offer is None and "progress" not in invoke.details:
            offer = self.unacknowledged(invoke.procedure, invoke.callee)
            offer = None if offer and self._is_replaced(offer, invoke.registration) else offer
        if offer is None or not (self._owns(offer) or offer.retired or offer.is_pending()):
            is_away = self._calls.is_closed or self._dealer.waits.is_killed_component(invoke.callee)
            self._outbox.forward(source, not_delivered(invoke.call, Unavailable.uri if is_away else ""))
            return
        details, payload = invoke.details, invoke.payload
        if details or not offer.plain:
            if JOB in details and offer.session.client.slow:  # the job can wait in its queue (rule 328)
                self._outbox.forward(source, not_delivered(invoke.call, ConcurrencyReached.uri))
                return
            try:
                details = details_for_callee(details, offer, invoke.caller, invoke.procedure)
            except FeatureNotSupported as error:
                self._calls.reply_error(source, invoke.call, error)
                return
            if BINARY in details:
                payload = payload.readable(takes_binary=offer.session.features.callee_takes_binary)
        served = IncomingCall(source, invoke.call, invoke.caller)
        served.registration = invoke.registration
        is_refused = invoke.has_queue and self._refuses(source, invoke, offer)
        if not is_refused and self.deliver(offer, served, details, payload, waits=invoke.waits or invoke.has_queue):
            self._calls.add_incoming(served)
            return
        if invoke.has_queue:
            self._free_slots.refusing.add((self._realm, invoke.registration, source))
        self._outbox.forward(source, not_delivered(invoke.call, ConcurrencyReached.uri))

    def _refuses(self, source: Owner, invoke: Invoke, offer: Offer) -> bool:
        """Return True if a call must return to its procedure's queue: it has no slot, or follows a refused call."""
        is_full = not invoke.waits and offer.slots is not None and offer.slots.full
        return is_full or (self._realm, invoke.registration, source) in self._free_slots.refusing

    def _queue_or_decline(self, source: Owner, invoke: Invoke) -> None:
        """While this node has no lease, queue a call to a procedure's only callee. Decline any other call.

        A progressive call invocation is never queued, because its later parts would have to be queued too.
        """
        offer = self._active.get((invoke.registration, invoke.callee))
        row = offer and self._ledger.tables.registration(self._realm, offer.key.match, offer.key.uri)
        if not row or len(row.callees) > 1 or "progress" in invoke.details:
            self._calls.held.decline(source, invoke)
        elif invoke.has_queue and (self._realm, invoke.registration, source) in self._free_slots.refusing:
            self._outbox.forward(source, not_delivered(invoke.call, ConcurrencyReached.uri))  # rule 245
        else:
            self._calls.held.hold(source, invoke, self.invoke)

    def _owns(self, offer: Offer) -> bool:
        """Return True if the replicated table still lists this local callee under its registration id.

        Table rows are immutable, so the search among the callees is skipped while the row is the same object.
        """
        row = self._ledger.tables.registration(self._realm, offer.key.match, offer.key.uri)
        if row is None or row.id != offer.id:
            return False
        if row is not offer.row:
            if row.callee(self._ledger.owner, offer.session.id) is None:
                return False
            offer.row = row
        return True

    def deliver(
        self, offer: Offer, work: PendingCall | IncomingCall, details: Options, payload: Payload, *, waits: bool
    ) -> bool:
        """Send the INVOCATION, or queue it. Return False if the callee can take the call neither now nor later.

        The call is queued while the callee awaits its REGISTERED. At the callee's concurrency limit, it is queued only
        if `waits` is set, the queue has room, and the call is not sent in parts.
        """
        if (self.early or not offer.id) and self._queue_early(offer, work, EarlyCall(offer, details, payload, waits)):
            return True
        return self._deliver_registered(offer, work, details, payload, waits)

    def _deliver_registered(
        self, offer: Offer, work: PendingCall | IncomingCall, details: Options, payload: Payload, waits: bool
    ) -> bool:
        slots = offer.slots
        if slots is not None and slots.queue:
            self.fill_slots(offer)  # queued calls arrived before this one
        if slots is not None and (slots.full or slots.queue):
            # Queueing a progressive call would queue its later parts too, without a memory limit.
            if not waits or "progress" in details:
                self._counters.add("callees_full")
                return False
            return self._queue(offer, slots, work, details, payload)
        self.send(offer, work, details, payload)
        return True

    def _queue(
        self,
        offer: Offer,
        slots: ConcurrencySlots,
        work: PendingCall | IncomingCall,
        details: Options,
        payload: Payload,
    ) -> bool:
        """Queue a call for a slot. A full queue returns its largest user's last call, or else False (rule 390)."""
        displaced = None
        if not self._has_room(offer, slots, details):
            self._counters.add("callees_full")
            self._largest_users.report_queue(self._realm, offer.key.uri, slots.queue)
            displaced = slots.queue.to_displace(work.owner)
            if displaced is None:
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

    def _has_room(self, offer: Offer, slots: ConcurrencySlots, details: Options) -> bool:
        """Return True if another call may wait for a slot.

        After a failover, the calls that have waited arrive in a burst. The queue may then grow to the limits for those.
        """
        if len(slots.queue) < self.queue_max + slots.offered:
            return True
        limits, vacancies = self._limits, self._ledger.tables.vacancies.by_realm.get(self._realm)
        has_failed_over = vacancies is not None and vacancies.get(offer.key.match, offer.key.uri) is not None
        is_small = len(slots.queue) < limits.calls_waiting_max and slots.bytes < limits.calls_waiting_bytes_max
        return is_small and (
            has_failed_over or self._dealer.waits.is_restarting(details.get("procedure", offer.key.uri))
        )

    def send(self, offer: Offer, work: PendingCall | IncomingCall, details: Options, payload: Payload) -> None:
        """Send the INVOCATION. If the callee has a concurrency limit, one of its slots must be free."""
        session = offer.session
        if session not in self._watched:
            self._health.watch(session, self)
        request = self._calls.add_invocation(session, work, offer.id, details)
        if offer.slots is not None:
            offer.slots.take(session, request)
        session.client.send(Invocation(request, offer.id, details, payload))

    def fill_slots(self, offer: Offer) -> None:
        """Deliver queued calls in turns, up to the callee's concurrency limit, once this node has a lease (rule 2)."""
        slots = offer.slots
        assert slots is not None, "only an offer with a concurrency limit has a queue"
        while slots.queue and not slots.full:
            if not self._ledger.serving():
                self._calls.held.queue_slots(slots)
                return
            work = slots.queue.first()
            slots.queue.end_turn(work)
            details, payload = slots.dequeue(work)
            self.send(offer, work, details, payload)
        if offer.id in self._free_slots.demands:
            self._free_slots.offer(offer.id)

    def free_slots(self, row: Registration) -> list[FreeCallee]:
        """Return the local callees that should get a queued call now, best first."""
        free = []
        callees: Sequence[Callee] = self._reachable(self._away.present(row)) or row.callees
        if self._connections.levels:
            callees = self._connections.emptiest(row, callees)
        responsive = {callee.session for callee in self._away.responsive(row, callees)}
        for callee in callees:
            offer = self._active.get((row.id, callee.session))
            if not (offer and offer.slots) or offer.slots.full or offer.slots.queue or offer.session in self.early:
                continue
            if callee.session in responsive or self._health.may_be_busy(offer.session):
                free.append((callee.session, offer.slots, self.queue_max))
        if row.policy in SPREADING:
            free.sort(key=lambda each: -each[1].free)
        return free[::-1] if row.policy == LAST else free

    def has_last_backlog(self, session: Session, *, is_late: bool) -> bool:
        """Return True if one of the session's shared procedures has queued calls, and no callee on another node.

        With `is_late`, there must be no other node at all, so that the calls cannot wait for a successor either.
        """
        tables, demands = self._ledger.tables, self._free_slots.demands
        queued = (each for each in session.registrations if any(one.since for one in demands.get(each, {}).values()))
        for row in filter(None, (tables.registered(session.realm, each) for each in queued)):
            owners = tables.up if is_late else [callee.owner for callee in row.callees]
            if len({node_of(owner.name) for owner in owners}) == 1:
                return True
        return False

    def has_substitute(self, offer: Offer) -> bool:
        """Return True if the procedure has another callee that is connected, reachable and not draining."""
        tables = self._ledger.tables
        row = tables.registered(self._realm, offer.id)
        if row is None:
            return False
        for callee in self._reachable(self._away.present(row)):
            local = self._active.get((offer.id, callee.session))
            is_departing = local is not None and local.session.departure is not None
            if not (local is offer or is_departing or callee.session in tables.vacancies.drained):
                return True
        return False

    def vacated_row(self, session: Session, procedure: str) -> Registration | None:
        """Return the draining session's removed registration for which a call of this URI would wait, if any."""
        vacancies = self._ledger.tables.vacancies.matching(self._realm, procedure)
        if not vacancies:
            return None
        for offer in self._offers.retired(session):
            if (offer.key.match, offer.key.uri) == (vacancies[0].match, vacancies[0].procedure):
                return offer.former_row
        return None

    def _queue_early(self, offer: Offer, work: PendingCall | IncomingCall, call: EarlyCall) -> bool:
        """Queue the call and return True if it must wait until the callee has been sent a REGISTERED.

        That is so if its own registration is pending, or if earlier calls to the same session are waiting. If the queue
        is full or the call is sent in parts, the waiting calls are rerouted first.
        """
        early = self.early.get(offer.session)
        if early is not None and (early.full or "progress" in call.details):  # it cannot wait behind the others
            del self.early[offer.session]
            for each in list(early.queue):
                early.dequeue(each)
                self._reroute(each)
        if not (offer.is_pending() or offer.session in self.early):
            return False
        self.early.setdefault(offer.session, EarlyCalls()).enqueue(work, call)
        return True

    def _is_replaced(self, offer: Offer, registration: int) -> bool:
        """Return True if the offer's procedure has a newer registration than the one with this id.

        Ids grow with the log index, but those from a node's time as a standalone node are far higher.
        """
        row = self._ledger.tables.registration(self._realm, offer.key.match, offer.key.uri)
        return row is not None and 0 < row.id - registration < self._ledger.applied

    def return_replaced_calls(self, callee: int) -> None:
        """Reroute the calls of a callee that was replaced before its REGISTERED, before later ones pass (rule 38)."""
        for session, early in [each for each in self.early.items() if each[0].id == callee]:
            for work, call in list(early.queue.items()):
                if call.offer.is_pending() and self._is_replaced(call.offer, work.registration):
                    early.dequeue(work)
                    self._reroute(work)
            self._deliver_early(session)

    def offer_decided(self, offer: Offer) -> None:
        """Deliver the calls that waited for the callee's REGISTERED, or reroute them if the registration failed.

        Called when the registration is acknowledged or has ended.
        """
        self._deliver_early(offer.session)
        if self._active.get((offer.id, offer.session.id)) is offer:
            self._free_slots.offer(offer.id)
        self._health.revise(offer, self)

    def _deliver_early(self, session: Session) -> None:
        while (early := self.early.get(session)) is not None:
            work = next(iter(early.queue), None)
            if work is None:
                del self.early[session]
                return
            waited_for = early.queue[work].offer
            if waited_for.is_pending() and self._offers.has(waited_for):
                return
            _, details, payload, waits = early.dequeue(work)
            if self._active.get((work.registration, session.id)) is not waited_for or not self._ledger.serving():
                self._reroute(work)
            elif not self._deliver_registered(waited_for, work, details, payload, waits):
                self._reroute(work, NotTaken.FULL)

    def offer_ended(self, offer: Offer) -> None:
        """Reroute the calls that are queued for a registration that has ended.

        INVOCATIONs in a resumable session's outbox are rerouted only if the cluster gave the registration to another
        session or node. After UNREGISTER, for example, the session still gets them.
        """
        self._return_waiting(offer, NotTaken.ABSENT, recall=offer.replaced)
        self.offer_decided(offer)

    def mark_away(self, session: Session) -> None:
        """Prefer other callees for the shared procedures of a resumable session that is disconnected or drained."""
        may_keep_serving = session.departure is not None and bool(session.invocations)  # but it must get no new job
        if may_keep_serving or any(offer.terms.policy != SINGLE for offer in self._offers.of(session)):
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
        for offer in self._offers.of(session):
            row = self._ledger.tables.registration(self._realm, offer.key.match, offer.key.uri)
            if row is not None and self._away.present(row):
                self._return_waiting(offer, NotTaken.SUSPENDED, recall=True)

    def _return_waiting(self, offer: Offer, reason: NotTaken, *, recall: bool) -> None:
        """Reroute, in their original order, the calls that wait for a concurrency slot of this registration.

        With `recall`, also reroute its INVOCATIONs that a resumable session's outbox has not sent yet.
        """
        session, slots = offer.session, offer.slots
        queued = [] if slots is None else list(slots.queue)
        if slots is not None:
            for work in queued:
                slots.dequeue(work)
        unsent = self._recall(offer) if recall else []
        for work in unsent:
            del session.invocations[work.invocation]
            session.release_slot(work.invocation)
        for work in (*unsent, *queued):
            self._reroute(work, reason)

    @staticmethod
    def _recall(offer: Offer) -> list[PendingCall | IncomingCall]:
        """Remove a registration's queued INVOCATIONs from a resumable session's outbox, and return their calls."""
        session, recalled = offer.session, list[PendingCall | IncomingCall]()

        def unwanted(header: Header) -> bool:
            work = session.invocations.get(header.request)
            if work is None or header.id != offer.id or "progress" in work.invocation_details:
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
            self._dealer.result(work, options, result.payload)
        elif work is not None:
            self._calls.result(work, NO_OPTIONS, result.payload)
        if callee.slots:
            callee.release_slot(result.request)

    def caller_nodes(self, callee: Session, answer: Yield | Error) -> Iterable[Owner]:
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
            self._dealer.progress(work, result.options, result.payload)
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
        uri, payload = error.error, error.payload
        if uri == Unavailable.uri and callee.features.callee_reroutes:
            if isinstance(work, IncomingCall):
                self._reply(work, Reply(work.number, CallEnd.UNAVAILABLE, uri, NO_OPTIONS, NOTHING))
            else:
                self._dealer.declined(work, NotTaken.UNAVAILABLE)
            return
        try:
            self._uris.check_reason(uri)
        except InvalidUri as refused:
            uri, payload = refused.uri, error_payload(refused)
        if isinstance(work, IncomingCall):
            self._reply(work, Reply(work.number, CallEnd.ERROR, uri, error.details, payload))
        else:
            self._dealer.error(work, error.details, uri, payload)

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
        if session not in self._offers.joining_workers or tables.readable_by_members() < JOB_RUNS_SINCE:
            return False
        has_other_node = len({node_of(owner.name) for owner in tables.up}) > 1
        return has_other_node and not all(map(self.has_substitute, self._offers.of(session)))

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
