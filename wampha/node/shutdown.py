"""Stop a node gracefully within its deadline.

    1. report "not ready", close the ports            at once
    2. transfer leadership and drain the sessions     until DRAIN_END_S before the deadline
       then let the extensions write their last changes
    3. wait until peers confirm all sent messages     until a third of the way from step 2's limit to step 4's
       a sole node's voters wait for its workers      until two thirds of that way
    4. commit `leave` and close client connections    until LINKS_S before the deadline
    5. close the links                                until the deadline
    6. worker 1 waits for the other workers' clients  until the deadline

Before step 1, a standalone node waits for its running calls and serves as usual, as its clients have no other node.

Step 3 precedes step 4 because peers accept no messages from a node that has left. From step 4 on, the node serves
nothing (protocol rule 5). Each step ends when it is done or its time is up, even with no quorum, or with clients or
peers that hang. Sessions that step 2 has left end in slices during the later steps, and nothing is read from them.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, Final

import attrs
from twisted.internet import defer

from wampha.base.clock import Clock
from wampha.config.checks.limits import DRAIN_END_S
from wampha.config.node import Drain
from wampha.ledger.base import NodeLedger
from wampha.links.links import Links
from wampha.names.workers import node_of, nodes_in
from wampha.node.extensions import Extensions
from wampha.node.lifecycle import Lifecycle
from wampha.routing.clients.drain import BEAT_S, await_running_calls
from wampha.routing.router import Router
from wampha.routing.runtime.work import ENDS, Work
from wampha.system.logger import Logger
from wampha.transport.backpressure import LeaseGate
from wampha.transport.listeners import Listeners

LINKS_S: Final = 2.0  # slightly more than the links wait for a peer that does not read
# With a short deadline, these shares of it replace DRAIN_END_S and LINKS_S.
_END_SHARE: Final = 0.5
_LINKS_SHARE: Final = 0.2
_CONFIRM_SHARE: Final = 1 / 3
_FINISH_SHARE: Final = _CONFIRM_SHARE / 2
_WORKERS_SHARE: Final = _CONFIRM_SHARE * 2


@attrs.define(eq=False, repr=False, kw_only=True)
class Shutdown:
    _log = Logger(namespace="wampha.node")

    _name: str
    _drain: Drain
    _router: Router
    _listeners: Listeners
    _ledger: NodeLedger
    _lifecycle: Lifecycle
    _extensions: Extensions
    _links: Links | None
    _lease_gate: LeaseGate
    _clock: Clock
    _work: Work
    _other_workers_stop: Callable[[], bool]  # False if only this process has got a signal
    _other_workers_have_clients: Callable[[], bool]

    @defer.inlineCallbacks
    def run(self) -> Any:
        """Stop the node: close the ports, drain the sessions, leave the cluster and close the links to other nodes.

        The Deferred fires when everything is closed, at the deadline at the latest.
        """
        sessions = self._router.sessions()
        deadline_s = self._drain.deadline_s
        began = self._clock.now()
        end = began + deadline_s
        self._log.info("{name} is stopping; draining {sessions} session(s)", name=self._name, sessions=sessions)
        drain_end = end - min(DRAIN_END_S, deadline_s * _END_SHARE)
        if self._links is None:
            yield self._wait_until(drain_end, _as_deferred(self._await_running_calls))
        drain_sessions = partial(self._drain_sessions, self._clock.now() - began)
        # Close the ports first, so that a drained client cannot reconnect to this node.
        yield self._wait_until(drain_end, self._listeners.shut())
        self._listeners.refuse_opening()
        if not (
            yield self._wait_until(
                drain_end, _as_deferred(self._ledger.transfer_leadership), _as_deferred(drain_sessions)
            )
        ):
            self._warn(
                "{name} could not drain in time, and closes the remaining {sessions} session(s)",
                sessions=self._router.sessions(),
            )
        close_end = end - min(LINKS_S, deadline_s * _LINKS_SHARE)
        yield self._wait_until(drain_end + _FINISH_SHARE * (close_end - drain_end), self._extensions.finish())
        self._lifecycle.on_drained()
        self._router.close()
        if ENDS in self._work:  # too many sessions were left to end at once
            self._lease_gate.open = lambda: False
        drained = self._after_ends(self._listeners.drain)
        confirmed = _as_deferred(self._links.confirm) if self._links else defer.succeed(None)
        if not (yield self._wait_until(drain_end + _CONFIRM_SHARE * (close_end - drain_end), confirmed)):
            self._warn("{name} stops before other nodes confirmed receiving its last messages, which may be lost")
        yield self._await_other_workers(drain_end + _WORKERS_SHARE * (close_end - drain_end))
        if not (yield self._wait_until(close_end, _as_deferred(self._ledger.leave), drained)):
            self._warn("{name} timed out leaving the cluster or closing a client connection, and stops anyway")
        closed = self._after_ends(self._listeners.force_close)
        self._ledger.stop()
        yield self._wait_until(end, closed, self._links.stop() if self._links else defer.succeed(None))
        if node_of(self._name) == self._name and self._other_workers_stop():
            # Worker 1 answers health checks. Without an answer, a load balancer would cut the calls that still run.
            yield self._await_other_clients(end)
        self._log.info("{name} has stopped", name=self._name)

    def _await_running_calls(self, done: Callable[[], None]) -> None:
        until = self._clock.now() + self._drain.calls_s - self._drain.answer_s
        await_running_calls(self._clock, self._router.session_manager.sessions.values(), until, done)

    def _drain_sessions(self, elapsed_s: float, done: Callable[[], None]) -> None:
        drain = self._drain  # components may have used a part of its deadline
        spread_s = min(drain.spread_s, max(0.0, drain.deadline_s - elapsed_s - DRAIN_END_S - drain.answer_s))
        self._router.drain(
            spread_s=spread_s,
            answer_s=drain.answer_s,
            calls_s=drain.calls_s - elapsed_s,
            done=done,
        )

    @defer.inlineCallbacks
    def _await_other_workers(self, end: float) -> Any:
        """If this node has all the voters, let them stay while its other workers need them, or until the time `end`.

        Without those votes, the workers could neither finish their calls nor store the testaments of their sessions.
        """
        voters = list(self._ledger.voters)
        if self._name not in voters or len(nodes_in(voters)) > 1 or not self._other_workers_stop():
            return
        if len(voters) > 1:  # a standalone node's voters cannot all leave last, and its stored data ends with it
            yield self._await_other_clients(end)
            return
        while self._has_other_workers():
            if self._clock.now() >= end:
                self._warn("{name} stops before its other workers have left, so their testaments may be lost")
                return
            yield self._pause(BEAT_S)

    @defer.inlineCallbacks
    def _await_other_clients(self, end: float) -> Any:
        """Wait until the other workers have drained, or until the time `end`."""
        while self._other_workers_have_clients() and self._clock.now() < end:
            yield self._pause(BEAT_S)

    def _has_other_workers(self) -> bool:
        others = (member.name for member in self._ledger.tables.up if member.name != self._name)
        return self._name in map(node_of, others)

    def _pause(self, duration_s: float) -> defer.Deferred[None]:
        over: defer.Deferred[None] = defer.Deferred()
        self._clock.call_later(duration_s, over.callback, None)
        return over

    def _after_ends(self, step: Callable[[], object]) -> defer.Deferred[Any]:
        """Start a step once all sessions have ended, which is usually at once."""
        return _as_deferred(partial(self._work.after, ENDS)).addCallback(lambda _: step())

    def _wait_until(self, end: float, *steps: defer.Deferred[Any]) -> defer.Deferred[bool]:
        """Return a Deferred that fires with True when all steps are done, or with False at the time `end`."""
        result: defer.Deferred[bool] = defer.Deferred()

        def finish(done: bool) -> None:
            if not result.called:
                timer.cancel()
                result.callback(done)

        timer = self._clock.call_later(max(0.0, end - self._clock.now()), finish, False)
        defer.DeferredList(steps).addCallback(lambda _: finish(True))
        return result

    def _warn(self, message: str, **values: object) -> None:
        self._log.warn(message, name=self._name, **values)


def _as_deferred(step: Callable[[Callable[[], None]], None]) -> defer.Deferred[None]:
    """Start a step that takes a completion callback, and return a Deferred for its completion."""
    done: defer.Deferred[None] = defer.Deferred()
    step(lambda: None if done.called else done.callback(None))
    return done
