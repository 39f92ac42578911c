"""The registrations of this node's sessions: REGISTER and UNREGISTER in one realm.

Who offers a procedure in the whole cluster stands in the replicated registrations; calls are the dealer's.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import Final

from wampha.errors import (
    InvalidArgument,
    NoSuchRegistration,
    PolicyConflict,
    ProcedureAlreadyExists,
    Unavailable,
    WampError,
)
from wampha.messages.model import Options, Register, Registered, Revoked, Unregister, Unregistered
from wampha.names.uri import EXACT, UriRules, check_match, check_not_reserved
from wampha.routing import replies
from wampha.routing.access.auth_procedures import AuthProcedure, ReservedProcedures
from wampha.routing.access.entitlement import Entitlement
from wampha.routing.pending_requests import Adoption, PendingRequests
from wampha.routing.ports import Ports
from wampha.routing.reconciler import PLAIN, REGISTRATIONS, RegistrationTerms, RowKey, Rows
from wampha.routing.replies import revocation
from wampha.routing.resume.session_state import Offered
from wampha.routing.rpc.holders import Holders
from wampha.routing.sessions.session import ConcurrencySlots, PendingRequest, Session, nobody_wants_it
from wampha.state.apply_registrations import CALLEES_MAX, FORCED, POLICIES, SINGLE
from wampha.state.commands import Outcome, Owner
from wampha.state.tables import Registration

_WITHDRAWN_MAX: Final = 500  # procedures of a session that ended, per reactor turn: each is a row to remove


class Offer:
    """A procedure that a session of this node offers, or has asked to."""

    __slots__ = (
        "_offers",
        "discloses",
        "examined",
        "id",
        "keeps",
        "key",
        "pending_request",
        "plain",
        "row",
        "session",
        "slots",
        "terms",
    )

    def __init__(
        self, offers: Offers, key: RowKey, session: Session, terms: RegistrationTerms, *, discloses: bool
    ) -> None:
        self._offers: Final = offers
        self.key: Final = key
        self.session: Final = session
        self.terms: Final = terms
        self.discloses: Final = discloses  # its INVOCATIONs say who calls
        self.plain: Final = not discloses and key.match == EXACT  # they say nothing that the CALL did not
        # A call that was sent to it never comes back to be given to somebody else, unless it waits for a place.
        self.keeps: Final = not (terms.repeatable or session.features.callee_reroutes or session.resumable)
        self.slots: ConcurrencySlots | None = None  # if the calls that it works on at once are limited
        self.row: Registration | None = None  # the last row of the table in which it was found
        self.id = 0  # unknown until REGISTERED was queued
        self.pending_request: PendingRequest | None = None
        self.examined = False  # whether those who were in the way were, once

    def waits(self) -> bool:
        return self.id == 0

    def stands(self, row_id: int) -> None:
        self._offers.acknowledge(self, row_id)

    def refused(self, outcome: Outcome) -> None:
        self._offers.refuse(self, outcome)

    def revoked(self, reason: str) -> None:
        self._offers.revoke(self, reason)

    def withdraw(self, _: PendingRequest) -> None:
        """Its session does not wait any longer."""
        self._offers.withdraw(self)


class Offers:
    """The procedures that sessions of this node offer in one realm."""

    def __init__(
        self,
        ports: Ports,
        *,
        realm: str,
        uris: UriRules,
        rows: Rows,
        pending_requests: PendingRequests,
        holders: Holders,
    ) -> None:
        self._realm: Final = realm
        self._uris: Final = uris
        self._limits: Final = ports.limits
        self._counters: Final = ports.counters
        self._rows: Final = rows
        self._pending_requests: Final = pending_requests
        self._holders: Final = holders
        self._ledger: Final = ports.ledger
        self._clock: Final = ports.clock
        self._reserved: Final = ReservedProcedures(ports, realm)
        # (match, procedure) -> session id -> its offer
        self._offers: Final[dict[tuple[str, str], dict[int, Offer]]] = {}
        self.standing: Final[dict[tuple[int, int], Offer]] = {}  # (registration, session) whose REGISTERED was queued
        self._freed: Callable[[Offer], None]
        self._forgotten: Callable[[ConcurrencySlots], None]

    def attach(self, *, freed: Callable[[Offer], None], forgotten: Callable[[ConcurrencySlots], None]) -> None:
        """Once, before anything else: whom to tell of a free place, and of places whose offer is gone."""
        self._freed = freed
        self._forgotten = forgotten

    def __iter__(self) -> Iterator[Offer]:
        """All offers, those included whose REGISTERED was not queued yet."""
        for offers in self._offers.values():
            yield from offers.values()

    def reserve(self, procedures: Iterable[AuthProcedure]) -> None:
        """Set the realm's authenticators and authorizers, and revoke registrations that may no longer match them."""
        self._reserved.adapt(procedures)
        self._reserved.learn()
        self._revoke_reserved(self if self._reserved.procedures else ())

    def reserve_for_components(self) -> None:
        """Reserve the authenticators and authorizers that a component has registered since the last call."""
        if self._reserved.learn():
            self._revoke_reserved(self)

    def _revoke_reserved(self, offers: Iterable[Offer]) -> None:
        for offer in list(offers):
            if refusal := self._reserved.refusal(offer.session, offer.key.match, offer.key.uri):
                self._deprive(offer, refusal)

    def register(self, session: Session, register: Register) -> None:
        """REGISTERED as soon as the row stands everywhere, or ERROR if others' rows are in the way (rules 22, 34)."""
        procedure, options = register.procedure, register.options
        match, terms = check_match(options.get("match", EXACT)), _terms_of(options)
        self._uris.check_pattern(match, procedure)
        check_not_reserved(procedure)
        if self._reserved.procedures:
            self.reserve_for_components()
            if refusal := self._reserved.refusal(session, match, procedure):
                raise refusal
            if self._reserved.displaces(session, match, procedure):
                terms = _terms_of({**options, "force_reregister": True})
        session.permissions.require_pattern("register", match, procedure, options)
        conflict = self._conflict_here(match, procedure, session, terms)
        self._check_bound(session)
        self._check_room(match, procedure)
        if session.id in self._offers.get((match, procedure), ()):  # it takes the place of its own
            self.remove(self._offers[match, procedure][session.id].id, session.id, FORCED)
        key = RowKey(REGISTRATIONS, self._realm, match, procedure, session.id)
        offer = Offer(self, key, session, terms, discloses=options.get("disclose_caller") is True)
        if terms.concurrency:
            offer.slots = ConcurrencySlots(terms.concurrency, partial(self._freed, offer))
        self._offers.setdefault((match, procedure), {})[session.id] = offer
        offer.pending_request = pending_request = PendingRequest(
            session, replies.REGISTER, register.request, offer.withdraw
        )
        if conflict is None:
            self._rows.want(key, terms, offer)
        else:
            self._examine(offer, conflict)
        self._pending_requests.enter(pending_request)

    def _conflict_here(self, match: str, procedure: str, session: Session, terms: RegistrationTerms) -> Outcome | None:
        """What the cluster would answer because of the offers of this node alone, if it would refuse.

        Raises it if nobody's client has to be examined first.
        """
        others = self._offers.get((match, procedure))
        if not others:
            return None
        mine = others.get(session.id)
        if mine is not None and (mine.waits() or not terms.force):
            raise ProcedureAlreadyExists(f"This session has registered {procedure!r} already.")
        first, last = next(iter(others.values())), next(reversed(others.values()))
        if terms.force or first.terms.policy == terms.policy != SINGLE:
            return None
        conflict = Outcome.TAKEN if first.terms.policy == SINGLE else Outcome.CONFLICT
        if last.waits():  # it was here before
            raise _refusal(procedure, conflict)
        return conflict

    def _examine(self, offer: Offer, conflict: Outcome) -> None:
        """Others are in the way: the offer has to wait until it is known whether they are still there."""
        offer.examined = True
        key = offer.key
        row = self._ledger.tables.registration(key.realm, key.match, key.uri)
        if row is None:
            self._rows.want(key, offer.terms, offer)
        else:
            self._holders.examine(row, partial(self._found, offer, conflict))

    def _found(self, offer: Offer, conflict: Outcome, kept: bool) -> None:
        assert offer.pending_request is not None, "an offer waits from its beginning"
        if not offer.pending_request.open:
            return
        if kept:
            self.refuse(offer, conflict)
        else:
            self._rows.want(offer.key, offer.terms, offer)

    def adopt(self, session: Session, offered: Offered, former: Owner, adoption: Adoption) -> None:
        """The session comes from another node with this registration; it passes to this one in one entry (P1)."""
        key = RowKey(REGISTRATIONS, self._realm, offered.match, offered.procedure, session.id)
        terms = RegistrationTerms(offered.policy, offered.concurrency, offered.repeatable, takes=former)
        offer = Offer(self, key, session, terms, discloses=offered.discloses)
        if terms.concurrency:
            offer.slots = ConcurrencySlots(terms.concurrency, partial(self._freed, offer))
        self._offers.setdefault((offered.match, offered.procedure), {})[session.id] = offer
        offer.pending_request = adoption
        adoption.begin(offer.withdraw)
        self._rows.want(key, terms, offer)

    def acknowledge(self, offer: Offer, row_id: int) -> None:
        """The row stands: REGISTERED, and from here on the procedure can be called."""
        assert offer.pending_request is not None, "an offer waits from its beginning"
        offer.id = row_id
        self.standing[row_id, offer.session.id] = offer
        offer.session.registrations[row_id] = offer.key.uri
        offer.pending_request.answer(Registered(offer.pending_request.request, row_id))
        if self._reserved.procedures:
            self._revoke_reserved((offer,))  # a resumed session may bring it from a node with other rules
            self.reserve_for_components()

    def refuse(self, offer: Offer, outcome: Outcome) -> None:
        """The procedure has other callees, who leave no room for this one (rule 34), if they are still there."""
        assert offer.pending_request is not None, "an offer waits from its beginning"
        if not (offer.examined or outcome is Outcome.FULL or isinstance(offer.pending_request, Adoption)):
            self._examine(offer, outcome)
            return
        self._drop(offer)
        if outcome is Outcome.FULL:
            self._counters.add("callees_refused")
        offer.pending_request.refuse(_refusal(offer.key.uri, outcome))

    def revoke(self, offer: Offer, reason: str) -> None:
        """The registration was taken from its callee, who is told if it understands that (it never asked)."""
        session = offer.session
        del session.registrations[offer.id]
        if not session.moving:  # else it is the session's at its new home
            self._counters.add("registrations_revoked")
            if session.features.callee_revocable:
                session.client.send(Revoked(0, revocation("registration", offer.id, reason)))
        self._forget(offer)

    def remove(self, registration: int, session_id: int, reason: str) -> bool:
        """Take a registration from a session of this node; whether it had it. No call is delivered from here on."""
        offer = self.standing.get((registration, session_id))
        if offer is None:
            return False
        self.revoke(offer, reason)
        self._rows.withdraw(offer.key)
        return True

    def entitlements(self, of: Session | None = None) -> Iterator[Entitlement]:
        """What one session, or (None) each of this node, offers; of all, also what they have asked to.

        It may change while one looks through it.
        """
        for offer in list(self) if of is None else self._of(of):
            key = offer.key
            yield Entitlement(offer.session, "register", key.match, key.uri, partial(self._deprive, offer))

    def _deprive(self, offer: Offer, error: WampError) -> None:
        if offer.id:
            self.remove(offer.id, offer.session.id, error.uri)
        elif offer.pending_request is not None and not isinstance(offer.pending_request, Adoption):
            offer.pending_request.deny(error)

    def withdraw(self, offer: Offer) -> None:
        """Nobody waits for this offer any longer."""
        self._drop(offer)
        self._rows.withdraw(offer.key)

    def unregister(self, session: Session, unregister: Unregister) -> None:
        """No call is delivered from here on; UNREGISTERED once the removal has been applied (rule 22)."""
        if unregister.registration not in session.registrations:
            raise NoSuchRegistration(f"Registration {unregister.registration} is not one of this session.")
        del session.registrations[unregister.registration]
        offer = self.standing[unregister.registration, session.id]
        self._forget(offer)
        pending_request = PendingRequest(session, replies.UNREGISTER, unregister.request, nobody_wants_it)
        self._rows.withdraw(offer.key, lambda: pending_request.answer(Unregistered(pending_request.request)))
        self._pending_requests.enter(pending_request)

    def retire(self, session: Session) -> None:
        """The session will be sent away: no call is delivered to it from here on, and its procedures become free."""
        session.removals += len(session.registrations)
        self._abandon(session, partial(_removed, session))

    def leave(self, session: Session) -> None:
        """The session has ended: forget its offers."""
        self._abandon(session)

    def _abandon(self, session: Session, removed: Callable[[], None] | None = None) -> None:
        """No call is delivered to it from here on. Its rows follow in portions, and are in nobody's way meanwhile."""
        if not session.registrations:
            return
        offers = self._of(session)
        session.registrations.clear()
        for offer in offers:
            self._forget(offer)
            self._rows.abandon(offer.key, removed)
        self._withdraw_some(deque(offer.key for offer in offers), session)

    def _withdraw_some(self, left: deque[RowKey], session: Session) -> None:
        for _ in range(min(_WITHDRAWN_MAX, len(left))):
            self._rows.withdraw(left.popleft())
        if left:
            self._rows.expect_removal(session)
            self._clock.call_later(0, self._withdraw_some, left, session)
        else:
            self._rows.removal_done(session)

    def _of(self, session: Session) -> list[Offer]:
        return [self.standing[each, session.id] for each in session.registrations]

    def offered(self, session: Session) -> list[Offered]:
        """What the session takes along to another node."""
        return [
            Offered(
                offer.key.match,
                offer.key.uri,
                offer.id,
                offer.discloses,
                offer.terms.policy,
                offer.terms.concurrency,
                offer.terms.repeatable,
            )
            for offer in self._of(session)
        ]

    def _forget(self, offer: Offer) -> None:
        """It is not called any more."""
        self._drop(offer)
        del self.standing[offer.id, offer.session.id]
        if offer.slots is not None:
            self._forgotten(offer.slots)

    def _drop(self, offer: Offer) -> None:
        key = (offer.key.match, offer.key.uri)
        offers = self._offers[key]
        del offers[offer.session.id]
        if not offers:
            del self._offers[key]
        if offer.slots is not None:
            offer.slots.close()

    def _check_bound(self, session: Session) -> None:
        if len(session.registrations) + len(session.pending_requests) >= session.bounds.registrations:
            self._counters.add("session_bounds_reached")
            raise Unavailable(f"This session may have {session.bounds.registrations} registrations.")

    def _check_room(self, match: str, procedure: str) -> None:
        """Refuse a procedure that is new to the realm, if it has as many as it may; this node's count at once."""
        procedures_max = self._limits.realm_procedures_max
        tables = self._ledger.tables
        there = max(len(tables.registrations.get(self._realm, ())), len(self._offers))
        if there >= procedures_max and tables.registration(self._realm, match, procedure) is None:
            self._counters.add("realm_bounds_reached")
            raise Unavailable(f"The realm may have {procedures_max} procedures and patterns that have callees.")


def _removed(session: Session) -> None:
    session.removals -= 1


def _refusal(procedure: str, outcome: Outcome) -> WampError:
    if outcome is Outcome.CONFLICT:
        return PolicyConflict(f"{procedure!r} is registered already, and shared by another policy.")
    if outcome is Outcome.FULL:
        return Unavailable(f"{procedure!r} has {CALLEES_MAX} callees already, and there may be no more.")
    return ProcedureAlreadyExists(f"{procedure!r} is registered already.")


def _terms_of(options: Options) -> RegistrationTerms:
    if not options:
        return PLAIN
    invoke, concurrency = options.get("invoke", SINGLE), options.get("concurrency")
    if invoke not in POLICIES:
        raise InvalidArgument(f"Option 'invoke' is {invoke!r}; it may be one of {', '.join(POLICIES)}.")
    if concurrency == 0:
        raise InvalidArgument("Option 'concurrency' is 0; a callee takes at least one call at a time.")
    return RegistrationTerms(
        policy=str(invoke),
        concurrency=concurrency or 0,
        repeatable=options.get("_repeatable") is True,
        force=options.get("force_reregister") is True,
    )
