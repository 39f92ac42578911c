"""Mutants: the product with one rule or repair disabled. Some run must detect each of them (MUTANTS.md).

    python -m tests.simulation.mutants --list
    python -m tests.simulation.mutants --search NAME --seeds 500 --first 0

The second command searches for a seed of `runs.run` that detects a mutant. Continue with a higher `--first`.
"""

from __future__ import annotations

import argparse
import inspect
import math
import traceback
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from typing import Any, Final
from unittest.mock import patch

import msgspec
from twisted.logger import LogEvent, globalLogPublisher

from tests.simulation import declined
from tests.simulation import world as world_module
from tests.simulation.runs import run
from wampha.ledger import lease as lease_module
from wampha.ledger.consensus.election import Election
from wampha.ledger.consensus.engine import Engine
from wampha.ledger.consensus.pysyncobj_adapter import REPAIRS, Options
from wampha.ledger.consensus.replication import Leader
from wampha.ledger.consensus.voter_recovery import RecoveryRequest, VoterRecoveries
from wampha.ledger.disk.incarnation_lock import IncarnationLock
from wampha.ledger.founding.bootstrap import Bootstrap
from wampha.ledger.founding.cluster_identity import ClusterIdentity
from wampha.ledger.founding.data_choice import DataChoice, choose_data
from wampha.ledger.founding.free_voters import FreeVoters
from wampha.ledger.founding.pledges import Pledge, Pledged, Proposing
from wampha.ledger.founding.quorum_watch import QuorumWatch
from wampha.ledger.founding.voter_states import Free
from wampha.ledger.frames import Answer, Found, Ping, PreVote, PreVoted, Reply, RequestVote, Vote
from wampha.ledger.lease import LeaseBook
from wampha.ledger.member import RaftMember
from wampha.ledger.peers import Peers
from wampha.ledger.raft import RaftLedger
from wampha.ledger.timing import Timing
from wampha.routing.proposals.reconciler import REGISTRATIONS, TABLES, Rows
from wampha.routing.rpc.call_history import CallHistory
from wampha.routing.rpc.choice.invocation_policy import RoundRobin
from wampha.routing.rpc.dealer import Dealer
from wampha.routing.rpc.incoming_calls import IncomingCalls
from wampha.routing.rpc.registrations import LocalRegistrations
from wampha.state.apply_context import ApplyContext
from wampha.state.apply_nodes import NodeRules
from wampha.state.apply_registrations import RegistrationRules
from wampha.state.apply_routes import RouteRules
from wampha.state.commands import Outcome, Up
from wampha.transport.backpressure import LeaseGate

Off = Callable[[], AbstractContextManager[Any]]
MUTANTS: Final[dict[str, Off]] = {}  # name -> context manager that disables the rule


def _mutant(name: str) -> Callable[[Callable[[], Iterator[None]]], Callable[[], Iterator[None]]]:
    def add(off: Callable[[], Iterator[None]]) -> Callable[[], Iterator[None]]:
        MUTANTS[name] = contextmanager(off)
        return off

    return add


def _replaced(name: str, owner: Any, attribute: str, value: Any) -> None:
    MUTANTS[name] = lambda: patch.object(owner, attribute, value)


def _wrapped(name: str, owner: Any, attribute: str) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    """Define a mutant that replaces a method. The decorated function gets the original as its first argument."""

    def add(instead: Callable[..., Any]) -> Callable[..., Any]:
        original = getattr(owner, attribute)

        def method(*args: Any, **kwargs: Any) -> Any:
            return instead(original, *args, **kwargs)

        static = isinstance(inspect.getattr_static(owner, attribute), staticmethod)
        MUTANTS[name] = lambda: patch.object(owner, attribute, staticmethod(method) if static else method)
        return instead

    return add


def _nothing(*args: Any, **kwargs: Any) -> None:
    """Do nothing."""


# ---- the engine's repairs

for _repair in sorted(REPAIRS):
    _replaced(f"repair-{_repair}", world_module, "Options", partial(Options, repairs=REPAIRS - {_repair}))

# ---- serving: rules 1-5


@_mutant("1-cached")
def _lease_is_looked_at_once_per_turn() -> Iterator[None]:
    serving, tell = RaftLedger.serving, RaftLedger._report_serving
    seen: dict[int, bool] = {}

    def look(self: RaftLedger) -> None:
        seen[id(self)] = serving(self)
        tell(self)

    with (
        patch.object(RaftLedger, "serving", lambda self: seen.get(id(self), False)),
        patch.object(RaftLedger, "_report_serving", look),
    ):
        yield


@_wrapped("2-open-gate", LeaseGate, "__init__")
def _gate_is_always_open(original: Any, self: LeaseGate, **kwargs: Any) -> None:
    original(self, **{**kwargs, "serving": lambda: True})


@_wrapped("3-lease", IncomingCalls, "invoke")
def _called_without_a_lease(original: Any, self: IncomingCalls, source: Any, invoke: Any) -> None:
    with patch.object(self._ledger, "serving", lambda: True):
        original(self, source, invoke)


@_wrapped("3-session", IncomingCalls, "invoke")
def _whoever_offers_it_is_called(original: Any, self: IncomingCalls, source: Any, invoke: Any) -> None:
    registrations = [local for key, local in self._active.items() if key[0] == invoke.registration]
    local = registrations[0] if registrations else None
    original(self, source, msgspec.structs.replace(invoke, callee=local.session.id) if local else invoke)


@_wrapped("3-registered", Dealer, "__init__")
def _called_before_registered(
    original: Any, self: Dealer, *args: Any, registrations: LocalRegistrations, **kwargs: Any
) -> None:
    with patch.object(registrations, "active", _Registered(registrations)):  # each part of the dealer keeps this one
        original(self, *args, registrations=registrations, **kwargs)


class _Registered:
    """All requested registrations, including those that have not been acknowledged with REGISTERED."""

    def __init__(self, registrations: LocalRegistrations) -> None:
        self._registrations: Final = registrations

    def get(self, key: tuple[int, int]) -> Any:
        registration, session = key
        for local in self._registrations:
            if local.session.id == session:
                local.id = registration
                return local
        return None


# The callee's node ignores the owner in its table.
_replaced("3-table", IncomingCalls, "_owns", lambda self, local: True)
_replaced("4-suspended", RaftLedger, "_fence_if_suspended_for_long", _nothing)


# A dead incarnation is not fenced.
@_wrapped("4-dead", ClusterIdentity, "fence")
def _who_is_dead_goes_on(original: Any, self: ClusterIdentity, sentence: str) -> None:
    if "dead" not in sentence:
        original(self, sentence)


# A leaving node keeps its lease.
@_mutant("5-order")
def _leaving_is_no_state() -> Iterator[None]:
    def leave(self: RaftLedger, done: Callable[[], None]) -> None:
        self._membership.leave(self.incarnation, self.tables, done)

    with patch.object(RaftLedger, "leave", leave):
        yield


# ---- the lease: rules 10-17

_replaced("10-probe", Peers, "_probe", _nothing)


@_wrapped("11-arrival", LeaseBook, "record_echo")
def _quorum_time_by_arrival(original: Any, self: LeaseBook, voter: str, stamp: float, now: float) -> None:
    original(self, voter, now, now)


@_wrapped("12-own-lease", RaftMember, "sync_lease_book")
def _new_leader_keeps_its_lease(original: Any, self: RaftMember) -> None:
    kept = self.lease_end
    original(self)
    self.lease_end = max(kept, self.lease_end)


# A leader grants and claims before `start`.
_replaced("12-start", LeaseBook, "may_grant", lambda self, now: now >= self._grants_from)


@_wrapped("13-applied", LeaseBook, "grant")
def _grant_to_those_who_lag(original: Any, self: LeaseBook, node: Any, applied: int, *rest: Any) -> Any:
    return original(self, node, 1 << 60, *rest)


@_wrapped("13-horizon", LeaseBook, "grant")
def _leases_outlast_the_horizon(original: Any, self: LeaseBook, *args: Any) -> Any:
    with patch.dict(vars(self._timing), horizon_s=self._timing.lease_s):
        return original(self, *args)


@_wrapped("14-booking", LeaseBook, "grant")
def _grants_are_not_booked(original: Any, self: LeaseBook, node: Any, *rest: Any) -> Any:
    end = self.records[node].end if node in self.records else -math.inf
    left = original(self, node, *rest)
    if node in self.records:
        self.records[node].end = end
    return left


@_wrapped("15-arrival", RaftMember, "on_reply")
def _lease_from_the_arrival_of_the_answer(original: Any, self: RaftMember, reply: Reply, incarnation: Any) -> Any:
    return original(self, msgspec.structs.replace(reply, sent=self._now()), incarnation)


@_wrapped("15-match", RaftMember, "on_reply")
def _lease_of_any_term_and_incarnation(original: Any, self: RaftMember, reply: Reply, incarnation: Any) -> Any:
    return original(
        self, msgspec.structs.replace(reply, term=self.engine.term, incarnation=incarnation.id), incarnation
    )


_replaced(
    "16-leader-lease",
    LeaseBook,
    "own_lease_end",
    lambda self, now: self.quorum_time(now) + self._timing.lease_s if self.may_grant(now) else -math.inf,
)
_replaced("17-step-down", LeaseBook, "must_step_down", lambda self, now: False)


@_wrapped("18-long-wait", LeaseBook, "__init__")
def _a_new_leader_waits_for_the_longest_timeout(original: Any, self: LeaseBook, **kwargs: Any) -> None:
    original(self, **kwargs)
    self._inherited_end = self.since + self._timing.stretched_lease_s


# ---- the barrier: rules 20-22


@_wrapped("20a-holders", LeaseBook, "_may_hold")
def _holders_are_not_waited_for(original: Any, self: LeaseBook, node: Any, tables: Any, now: float) -> Any:
    record = self.records.get(node)
    return not (record and record.end > now) and original(self, node, tables, now)


@_wrapped("20b-young", LeaseBook, "_may_hold")
def _a_young_leader_waits_for_nobody(original: Any, self: LeaseBook, node: Any, tables: Any, now: float) -> Any:
    record = self.records.get(node)
    return node not in self.dying and record is not None and record.end > now


@_wrapped("20b-short", LeaseBook, "__init__")
def _a_new_leader_waits_for_one_grant_only(original: Any, self: LeaseBook, **kwargs: Any) -> None:
    original(self, **kwargs)
    self._inherited_end = self.since + lease_module.K * self._timing.granted_s


@_wrapped("20c-unwaited", LeaseBook, "_may_hold")
def _the_previous_leader_is_not_waited_for(original: Any, self: LeaseBook, node: Any, tables: Any, now: float) -> Any:
    previous = node.name == tables.previous_leader and node not in self.records
    return not previous and original(self, node, tables, now)


@_wrapped("20c-as-others", LeaseBook, "_may_hold")
def _the_previous_leader_is_waited_for_like_all(
    original: Any, self: LeaseBook, node: Any, tables: Any, now: float
) -> Any:
    if node.name == tables.previous_leader and node not in self.records and node not in self.dying:
        return now - self.since < self._timing.stretched_lease_s
    return original(self, node, tables, now)


@_wrapped("21-falls", LeaseBook, "advance")
def _claims_may_fall(original: Any, self: LeaseBook, *args: Any) -> Any:
    before, self.claim = self.claim, -1
    moved = original(self, *args)
    if not moved:
        self.claim = before
    return moved and self.claim != before


_replaced("21-sent", Peers, "send_claim", _nothing)


# Acknowledgements ignore `safe`.
@_wrapped("22-claim", Rows, "_confirm")
def _rows_stand_when_applied_here(original: Any, self: Rows, row: Any, watcher: Any, table_row: Any) -> None:
    original(self, row, watcher, msgspec.structs.replace(table_row, added=0))


# Acknowledgements ignore pending proposals.
@_wrapped("22-flight", Rows, "_agreed")
def _rows_in_flight_stand(original: Any, self: Rows, row: Any) -> Any:
    flight, row.flight = row.flight, 0
    table_row = original(self, row)
    row.flight = flight
    return table_row


# Acknowledgements ignore the lease.
@_wrapped("22-lease", Rows, "_confirm")
def _rows_stand_without_a_lease(original: Any, self: Rows, row: Any, watcher: Any, table_row: Any) -> None:
    if table_row.added <= self._ledger.safe:
        watcher.confirmed(table_row.id)
    else:
        original(self, row, watcher, table_row)


# A node that applies nothing keeps its lease.
_replaced("24-due", LeaseBook, "_required_index", lambda self, now: 0)

# ---- membership: rules 25-28

_replaced("25-forgotten", NodeRules, "_remember_dead", _nothing)


@_wrapped("25-recovering", RaftMember, "propose")
def _who_recovers_may_not_join(original: Any, self: RaftMember, command: Any, settled: Any) -> None:
    if not (isinstance(command, Up) and self.engine.recovering):
        original(self, command, settled)


@_wrapped("26-lease", LeaseBook, "_is_dead")
def _down_while_a_lease_runs(original: Any, self: LeaseBook, node: Any, youngest: Any, now: float, *more: Any) -> Any:
    record = self.records.get(node)
    if record is None:
        return original(self, node, youngest, now, *more)
    # Ignore the lease, and treat half a second of silence as death.
    return node != youngest or now - record.seen >= 0.5


@_wrapped("26-silence", LeaseBook, "_is_dead")
def _down_as_soon_as_the_lease_is_over(
    original: Any, self: LeaseBook, node: Any, youngest: Any, now: float, *_: Any
) -> Any:
    record = self.records.get(node)
    return not (record and record.end > now)


# The leader's own pause counts as silence.
_replaced("26-still", LeaseBook, "discount_pause", _nothing)


@_wrapped("26-young", LeaseBook, "mark_dying")
def _a_young_leader_declares_dead(original: Any, self: LeaseBook, own: Any, tables: Any, now: float, *more: Any) -> Any:
    for node in tables.up:
        if node != own and node not in self.records:
            self.dying.add(node)
    return original(self, own, tables, math.inf if self.start is not None else now, *more)


@_wrapped("26-term", NodeRules, "_down")
def _down_of_any_term(original: Any, self: NodeRules, index: int, down: Any) -> Any:
    return self._end(index, down.owner, "down")


@_wrapped("26-dying", LeaseBook, "grant")
def _grants_to_the_dying(original: Any, self: LeaseBook, *args: Any) -> Any:
    dying = set(self.dying)
    self.dying.clear()
    left = original(self, *args)
    self.dying.update(dying)
    return left


# A new process gets the lock of a live one.
_replaced("27-lock", IncarnationLock, "_lock", lambda self, path: True)


@_wrapped("27-useless", NodeRules, "_up")
def _predecessors_live_on(original: Any, self: NodeRules, index: int, up: Up) -> Any:
    return original(self, index, msgspec.structs.replace(up, succeeds=()))


_replaced("28-rows", RouteRules, "remove_node", _nothing)

# ---- rows: rules 30-34


@_wrapped("30-numbers", ApplyContext, "admit")
def _any_number_is_taken(original: Any, self: ApplyContext, owner: Any, number: int) -> Any:
    return Outcome.OK if owner in self.tables.up else original(self, owner, number)


# Commands of dead nodes take effect.
@_wrapped("30-dead", ApplyContext, "admit")
def _the_dead_may_speak(original: Any, self: ApplyContext, owner: Any, number: int) -> Any:
    return original(self, owner, number) if owner in self.tables.up else Outcome.OK


@_wrapped("31-one-flight", Rows, "_reconcile")
def _many_proposals_for_one_key(original: Any, self: Rows, row: Any) -> None:
    row.flight = 0
    original(self, row)


# An unknown outcome counts as failure.
@_wrapped("32-dirty", Rows, "_decided")
def _what_is_unknown_is_taken_for_lost(original: Any, self: Rows, row: Any, number: int, *rest: Any) -> None:
    original(self, row, number, *rest)
    row.generation = self._generation


# A snapshot makes no key dirty.
@_mutant("32-installed")
def _a_snapshot_raises_no_doubt() -> Iterator[None]:
    with patch.object(Rows, "installed", _nothing):
        yield


# A node does not reconcile at ticks.
_replaced("33-tick", Rows, "ticked", lambda self: self.notify_confirmed())
_replaced("33-applied", Rows, "applied", lambda self, changes: None)


@_wrapped("34-single", RegistrationRules, "_add")
def _the_last_one_owns(original: Any, self: RegistrationRules, index: int, add: Any) -> Any:
    existing = self._apply_context.tables.registration(add.realm, add.match, add.procedure)
    if existing is not None and existing.callee(add.owner, add.session) is None:
        self._drop(add.realm, existing)
    return original(self, index, add)


# ---- several callees: rules 35-38


@_wrapped("35-order", RegistrationRules, "_join")
def _who_comes_last_stands_first(original: Any, self: RegistrationRules, index: int, existing: Any, add: Any) -> None:
    original(self, index, existing, add)
    row = self._apply_context.tables.registration(add.realm, add.match, add.procedure)
    turned = msgspec.structs.replace(row, callees=(row.callees[-1], *row.callees[:-1]))
    self._apply_context.tables.registrations[add.realm].replace(add.match, add.procedure, turned)


@_wrapped("35-policy", RegistrationRules, "_refusal")
def _any_policy_may_join(original: Any, existing: Any, add: Any) -> Any:
    outcome = original(existing, add)
    return None if outcome is Outcome.CONFLICT else outcome


# An acknowledged registration repeats `force`.
@_mutant("36-once")
def _force_is_said_again() -> Iterator[None]:
    original = TABLES[REGISTRATIONS].add

    def add(owner: Any, row: Any, created: int) -> Any:
        confirmed_id, row.confirmed_id = row.confirmed_id, 0
        command = original(owner, row, created)
        row.confirmed_id = confirmed_id
        return command

    with patch.object(TABLES[REGISTRATIONS], "add", staticmethod(add)):
        yield


# A repeated proposal recreates its row.
@_wrapped("37-renewal", RegistrationRules, "_add")
def _what_is_said_again_is_made_anew(original: Any, self: RegistrationRules, index: int, add: Any) -> Any:
    return original(self, index, msgspec.structs.replace(add, renews=0))


_replaced("37-revoked", Rows, "_revoke", _nothing)


@_wrapped("38-cycle", RoundRobin, "choose")
def _every_call_begins_a_cycle(original: Any, self: RoundRobin, *args: Any, **kwargs: Any) -> Any:
    chosen = original(self, *args, **kwargs)
    self._last.clear()  # afterwards, so that `continued` finds no position either
    return chosen


# A callee gets a call twice.
_replaced("38-once", CallHistory, "free", lambda self, callees: list(callees))


@_wrapped("38-lost", Dealer, "declined")
def _anything_may_be_repeated(original: Any, self: Dealer, pending: Any, why: Any) -> None:
    pending.target = msgspec.structs.replace(pending.target, repeatable=True)
    original(self, pending, why)


# ---- recovering voters: rules 40-45


@_mutant("40-votes")
def _votes_without_memory() -> Iterator[None]:
    received = RaftMember.received

    def believed(self: RaftMember, peer: str, body: Any, recovering: bool) -> None:
        votes = isinstance(body, PreVote | PreVoted | RequestVote | Vote)
        received(self, peer, body, recovering and not votes)

    with (
        patch.object(Engine, "may_vote", property(lambda self: self._me is not None)),
        patch.object(RaftMember, "received", believed),
    ):
        yield


_replaced("40-match", Engine, "reset_match_index", _nothing)


@_wrapped("41-answers", RaftMember, "received")
def _answers_without_memory_count(original: Any, self: RaftMember, peer: str, body: Any, recovering: bool) -> None:
    original(self, peer, body, recovering and not isinstance(body, Answer))


@_wrapped("41-pings", RaftMember, "on_ping")
def _echoes_without_memory_count(original: Any, self: RaftMember, sender: Any, ping: Ping) -> Any:
    return original(self, sender, msgspec.structs.replace(ping, recovering=False))


# A new life asks to vote without waiting for E.
_replaced("42-embargo", Bootstrap, "wants_open", lambda self, now: self.recovering and self.pledge is None)


def _asked(
    self: VoterRecoveries,
    voter: str,
    life: int,
    applied: int,
    *,
    last_index: int,
    quorum_time: float,
    now: float,
    quorum: bool = True,
    log: bool = True,
) -> int | None:
    note = self._requests.get(voter)
    if note is None or note.life != life:
        note = self._requests[voter] = RecoveryRequest(life, now, last_index)
    return life if (quorum_time > note.at or not quorum) and (applied >= note.last_index or not log) else None


_replaced(
    "43-quorum",
    VoterRecoveries,
    "on_request",
    lambda self, *args, **kwargs: _asked(self, *args, quorum=False, **kwargs),
)
_replaced(
    "43-log", VoterRecoveries, "on_request", lambda self, *args, **kwargs: _asked(self, *args, log=False, **kwargs)
)


@_wrapped("44-pledge", ClusterIdentity, "restore_vote")
def _opened_in_spite_of_a_pledge(
    original: Any, self: ClusterIdentity, leader: str, reply: Reply, member: RaftMember
) -> None:
    with patch.object(Bootstrap, "pledge", None):
        original(self, leader, reply, member)


@_wrapped("44-vote", Engine, "restore_vote")
def _opened_with_a_free_vote(original: Any, self: Engine, leader: str) -> None:
    self.recovering = False


@_wrapped("44-life", RaftMember, "restore_vote")
def _opened_in_any_life(original: Any, self: RaftMember, leader: str, reply: Reply, life: int) -> Any:
    return original(self, leader, reply, reply.opens or life)


@_wrapped("44-term", RaftMember, "restore_vote")
def _opened_in_any_term(original: Any, self: RaftMember, leader: str, reply: Reply, life: int) -> Any:
    return original(self, leader, msgspec.structs.replace(reply, term=self.engine.term), life)


@_wrapped("45-late-vote", Engine, "_on_vote")
def _late_votes_count(original: Any, self: Engine, *args: Any) -> None:
    since, self._candidate_since = self._candidate_since, self._now()
    original(self, *args)
    self._candidate_since = since


# A pre-vote postpones no candidacy.
@_wrapped("45-postpone", Election, "on_pre_vote")
def _who_said_yes_asks_soon_too(original: Any, self: Election, *args: Any) -> None:
    with patch.object(self._engine, "postpone", _nothing):
        original(self, *args)


# ---- committing: rule 46


@_wrapped("46-recovering", Leader, "_commit_for")
def _any_voters_copy_commits(original: Any, self: Leader, peer: Any, last: int) -> Any:
    return self._replica.committed_with({**self._replica.match_index, peer: last})


@_wrapped("46-majority", Leader, "_commit_for")
def _any_second_copy_commits(original: Any, self: Leader, peer: Any, last: int) -> Any:
    return last if self._replica.match_index[peer] else original(self, peer, last)


# ---- founding: rules 50-57

# Voters ignore each other's state.
_replaced("50-told", Bootstrap, "on_state", _nothing)


def _own_choice(self: FreeVoters) -> DataChoice:
    return choose_data(self._free, list(self._free))


@_wrapped("51-grace", FreeVoters, "choice_to_propose")
def _a_majority_founds_at_once(original: Any, self: FreeVoters, leaderless_s: float) -> DataChoice | None:
    proposes = 2 * len(self._free) > len(self._context.voters) and self._context.name == min(self._free)
    return _own_choice(self) if proposes else None


@_wrapped("51-leader", FreeVoters, "choice_to_propose")
def _founds_in_spite_of_a_leader(original: Any, self: FreeVoters, leaderless_s: float) -> Any:
    return original(self, math.inf)


@_wrapped("51-smallest", FreeVoters, "choice_to_propose")
def _everybody_proposes(original: Any, self: FreeVoters, leaderless_s: float) -> DataChoice | None:
    return _own_choice(self) if 2 * len(self._deciders()) > len(self._context.voters) else None


@_wrapped("52-exclusive", Bootstrap, "on_found")
def _pledges_are_taken_back(original: Any, self: Bootstrap, *args: Any) -> None:
    if isinstance(self.state, Pledged):
        self.state = Free()
    original(self, *args)


@_wrapped("52-life", Bootstrap, "on_found")
def _any_life_is_pledged(original: Any, self: Bootstrap, voter: str, found: Found, *args: Any) -> None:
    original(self, voter, msgspec.structs.replace(found, life=self._life.id), *args)


_replaced("52-drop", Pledge, "has_expired", lambda self, now: False)


@_wrapped("53-majority", Proposing, "advance")
def _founds_without_pledges(original: Any, self: Proposing, states: Any, now: float) -> None:
    self._ask_for_pledges(states)
    self.grants_from = now + self._life.context.timing.stretched_lease_s


_replaced("53-late", Proposing, "answer_late_pledge", _nothing)


@_wrapped("54-hold", Bootstrap, "_join")
def _a_new_cluster_is_served_at_once(original: Any, self: Bootstrap, pledge: Pledge, grants_from: float) -> None:
    original(self, pledge, -math.inf)


# A member never joins another cluster.
@_wrapped("55-superseded", ClusterIdentity, "on_other_cluster")
def _a_member_stays_what_it_is(original: Any, self: ClusterIdentity, reply: Reply) -> None:
    if self.member is None:
        original(self, reply)


@_wrapped("55-quorate", ClusterIdentity, "on_other_cluster")
def _any_leader_is_followed(original: Any, self: ClusterIdentity, reply: Reply) -> None:
    original(self, msgspec.structs.replace(reply, quorate=True))


_replaced("56-lost", QuorumWatch, "is_quorum_lost", lambda *_: False)


@_wrapped("56-live", RaftMember, "leaderless_s")
def _a_leader_once_known_is_alive(original: Any, self: RaftMember) -> Any:
    return 0.0 if self.engine.leader else original(self)


@_wrapped("57-safe", ClusterIdentity, "_enter")
def _claims_outlive_their_cluster(original: Any, self: ClusterIdentity, *args: Any, **kwargs: Any) -> None:
    safe, lease_end = (self.member.safe, self.member.lease_end) if self.member else (0, -math.inf)
    original(self, *args, **kwargs)
    assert self.member
    self.member.safe, self.member.lease_end = safe, lease_end


@_wrapped("57-incarnation", ClusterIdentity, "_exit")
def _incarnations_outlive_their_cluster(original: Any, self: ClusterIdentity, *args: Any) -> None:
    with patch.object(self, "fence", _nothing):
        original(self, *args)


# ---- clock errors


@_mutant("k-drift")
def _clocks_are_trusted() -> Iterator[None]:
    with (
        patch.object(lease_module, "K", 1.0),
        patch.object(Timing, "stretched_lease_s", property(lambda self: self.lease_s)),
    ):
        yield


@_mutant("clock-stands-still")
def _clocks_stand_still_while_a_host_is_stopped() -> Iterator[None]:
    begun: dict[int, float] = {}

    def stop(self: Any, stopped: bool) -> None:
        now = self.world.clock.time
        if stopped:
            begun[id(self)] = now
        elif id(self) in begun:
            self.world.clocks[self.name].jump(begun.pop(id(self)) - now)

    with patch.object(world_module.Host, "stopped", property(lambda self: id(self) in begun, stop), create=True):
        yield


def main() -> None:
    """Search for a seed that detects a mutant."""
    parser = argparse.ArgumentParser(prog="python -m tests.simulation.mutants", description=__doc__)
    parser.add_argument("--list", action="store_true", help="tell the names")
    parser.add_argument("--search", metavar="NAME", nargs="+", default=[], help="which mutants")
    parser.add_argument("--seeds", type=int, default=500)
    parser.add_argument("--first", type=int, default=0)
    parser.add_argument("--voters", type=int, default=3)
    parser.add_argument("--observers", type=int, default=1)
    options = parser.parse_args()
    if options.list:
        print(*MUTANTS, sep="\n")
    for name in options.search:
        last = options.first + options.seeds
        seed, sentence = search(name, range(options.first, last), options.voters, options.observers)
        print(
            f"{name}: {'not noticed by' if seed is None else 'noticed by'} "
            f"{f'{options.first} to {last - 1}' if seed is None else seed} {sentence}",
            flush=True,
        )


def search(name: str, seeds: Iterable[int], voters: int = 3, observers: int = 1) -> tuple[int | None, str]:
    """Return the first seed that detects the mutant, and its error message."""
    for seed in seeds:
        with MUTANTS[name](), declined.using(declined.ALL):  # as `test_mutants.py` runs its seeds
            sentence = noticed(lambda seed=seed: run(seed, voters, observers))
        if sentence:
            return seed, sentence
    return None, ""


def noticed(scene: Callable[[], object]) -> str:
    """Run a scene. Return the first line of its error, or an empty string if it passes.

    Any failure counts, except a bug in the mutant itself. That is raised, even if a node has caught and logged it.
    """
    errors: list[BaseException] = []

    def observe(event: LogEvent) -> None:
        if (failure := event.get("log_failure")) is not None:
            errors.append(failure.value)

    sentence = ""
    globalLogPublisher.addObserver(observe)
    try:
        scene()
    except Exception as error:
        errors.append(error)
        sentence = (str(error).splitlines() or [type(error).__name__])[0][:300]
    finally:
        globalLogPublisher.removeObserver(observe)
    for error in errors:
        frames = traceback.extract_tb(error.__traceback__)
        if frames and frames[-1].filename == __file__:
            raise error
    return sentence


if __name__ == "__main__":
    main()
