"""Make a session's messages take effect in the order sent, although some go through the log (protocol rules 80-85).

    arriving -> intake -> window -> ahead -> done

A *step* is one message, or the meta events that one has caused. Steps get their *turn* in order.

* *Ahead* are the steps that have had their turn, but are not in effect on all nodes yet.
* The *window* has the steps that wait for their turn. Requests that need the log start early, so that they share log
  entries, but they too take effect only in their turn.
* The *intake* has a request that may not start yet, and all messages behind it.

A session has a pipeline only while it has an unfinished step.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable, Iterator
from functools import partial
from itertools import chain, islice
from typing import Any, Final, NoReturn, Protocol

from wampha.errors import AwaitingAuthorization, PipelineBusy, RetryLater
from wampha.limits import KIB
from wampha.routing.order.kinds import ADD, END, EVENT, FORCE, PASSES, STORE, UNNOTICED, Kinds
from wampha.routing.ports import Client, Ports
from wampha.routing.rules.client_features import LIFE_SIGN_S
from wampha.routing.rules.permissions import Rights
from wampha.routing.runtime.life_cycle import Part

_PIPELINE_BYTES_MAX: Final = 64 * KIB  # of a session's messages; above this, the router stops reading from its client
_PORTION_S: Final = 0.005  # time for waiting messages per event-loop iteration; one event may have very many receivers
_LOOK_AHEAD: Final = 128  # waiting messages that an authorizer may be asked about
_BEHIND_S: Final = 3.0  # the status names a session whose messages wait this long for earlier authorizations
_OVERDUE_S: Final = 2.0  # after an early event's start, a declaration waits this long for the plain events before it


class Sender(Protocol):
    """The part of a session that its pipeline needs."""

    pipeline: Pipeline | None
    open: bool

    @property
    def realm(self) -> str: ...

    @property
    def client(self) -> Client: ...

    @property
    def permissions(self) -> Rights: ...

    def show_life_to_heartbeat(self) -> None: ...


class Step:
    """A request that has started and is not in effect yet. Its subclasses are messages, which may have to wait."""

    __slots__ = ("action", "has_turn", "kind", "pipeline", "since", "size", "started", "yields")

    def __init__(self, kind: str, action: Callable[[], None] | None = None) -> None:
        self.kind: Final = kind
        self.size = 0  # the bytes that its pipeline has counted for it
        self.action = action  # to run in its turn
        self.pipeline: Pipeline | None = None  # set while the step is in one
        self.started = False  # True for a request that is under way, and False for a message that waits
        self.has_turn = False
        self.since = 0.0  # when it started, or began to wait
        # Called when a later step waits for this one. It returns True if that step may pass. It may also finish this.
        self.yields: Callable[[], bool] | None = None

    def __repr__(self) -> str:
        return f"<Step {self.kind} {'done' if self.pipeline is None else 'started' if self.started else 'waiting'}>"

    def postpones(self, action: Callable[..., None], *args: Any) -> bool:
        """Return True if this started request must not take effect yet. In that case, call `action` in its turn."""
        if self.has_turn or self.pipeline is None or self.pipeline.takes_turn(self):
            return False
        self.pipeline.postpone(self, partial(action, *args))
        return True

    def progressed(self) -> None:
        """Restart the later steps' wait, because a part of this request has taken effect."""
        if self.pipeline is not None:
            self.since = self.pipeline.now()

    def insist(self) -> None:
        """Make the later steps wait without a time limit, because this request waits for work that is sure to end."""
        if self.pipeline is not None:
            self.yields = self._keeps_waiting
            self.pipeline.on_insisting(self)

    def _keeps_waiting(self) -> bool:
        self.progressed()
        return False

    def finish(self) -> None:
        """Let the session's later steps continue, because this request is in effect or has failed. Idempotent."""
        if self.pipeline is not None:
            self.pipeline.finish(self)

    def run(self) -> None:
        """Handle the message in its turn. Raises RetryLater, without any effect, if it must wait longer."""
        action = self.action
        self.action = None
        if action is not None:
            action()

    def weight(self) -> int:
        """Return the size in bytes of the message that this step keeps."""
        return 0

    def starts_past(self) -> Kinds | None:
        """Return the kinds of earlier steps that let this message start early, or None if it never does."""
        return None

    def start(self) -> bool:
        """Start the request before its turn. Return False, without any effect, if it must wait for its turn after all.

        The request takes over this step (`Pipeline.early`) and finishes it. Raises RetryLater like `run`.
        """
        raise NotImplementedError

    def has_changed_kind(self) -> bool:
        """Return True if this waiting message would have another kind if it arrived now, as after a reload."""
        return False

    def may_be_passed(self) -> bool:
        """Return True if a later stored event may enter the log while this step waits (protocol rule 109)."""
        return True

    def ask_ahead(self, *, is_settled: bool) -> bool:
        """Ask the session's authorizer about this waiting message. Return False if that must wait (rule 88)."""
        return True

    def on_waiting(self, pipeline: Pipeline) -> None:
        """Prepare for a wait. Called once, if the message cannot be handled on arrival."""

    def on_waited(self, pipeline: Pipeline) -> None:
        """Undo `on_waiting`. Called when a message that never starts early has been handled or dropped."""


class Pipeline:
    """The unfinished steps of one session."""

    _watchers: tuple[Callable[[], None], ...] = ()  # see `after_change`; few pipelines have any
    _authorized_at = -math.inf  # when the last wait for the authorizer ended; infinity during such a wait
    _first_paused_at = math.inf
    _showed_life_at = -math.inf

    def __init__(self, pipelines: Pipelines, session: Sender) -> None:
        self._ahead: Final[dict[str, dict[Step, None]]] = {}  # kind -> its steps, oldest first
        self._window_kinds: Final[dict[str, int]] = {}  # kind -> number of its steps in the window
        self.called: Final[dict[str, int]] = {}  # procedure -> number of waiting calls
        self.streams: Final[set[int]] = set()  # request ids of waiting calls that will have further parts
        self._window: Final[deque[Step]] = deque()
        self._intake: Final[deque[Step]] = deque()
        self._pipelines: Final = pipelines
        self.now: Final = pipelines.now
        self.session: Final = session
        self.early: Step | None = None  # set while its request starts before its turn
        self.messages = 0  # that wait in the window or the intake
        self._postponed = 0  # started requests that only wait for their turn
        self._bytes = 0
        self._progress_at = 0.0  # when a step last finished
        self._paused = False  # the router has stopped reading from the client
        self._awaited: object = None  # the authorizer's decision that wakes this pipeline

    def __repr__(self) -> str:
        return f"<Pipeline ahead={list(self._ahead)} window={len(self._window)} intake={len(self._intake)}>"

    @property
    def is_waiting(self) -> bool:
        """True if a message or an answer waits for its turn."""
        return bool(self.messages or self._postponed)

    def has(self, kind: str) -> bool:
        """Return True if a step of this kind is ahead or in the window."""
        return kind in self._ahead or kind in self._window_kinds

    def has_early_events(self) -> bool:
        """Return True if a stored event has started, but has not had its turn."""
        return STORE in self._window_kinds

    def has_overdue_event(self) -> bool:
        """Return True if a declaration may have stopped waiting for the next plain event (protocol rule 109)."""
        return any(wait_s >= _OVERDUE_S for wait_s in self._early_waits_s())

    def delays_declaration(self) -> bool:
        """Return True if a plain event's topic is now a stored one, and an early event is not overdue."""
        is_affected = any(step.kind == EVENT and step.has_changed_kind() for step in self._window)
        return is_affected and any(wait_s < _OVERDUE_S for wait_s in self._early_waits_s())

    def _early_waits_s(self) -> Iterator[float]:
        now = self.now()
        return (now - step.since for step in self._window if step.kind == STORE)

    def keeps_event_plain(self) -> bool:
        """Return True if the current PUBLISH must not enter the log, because a later one is there (rule 109)."""
        return self.early is None and self.has_early_events()

    def lets_store_early(self) -> bool:
        """Return True if the stored event that is starting may pass all steps in the window."""
        for step in islice(reversed(self._window), 1, None):
            if step.pipeline is None:
                continue
            if step.kind == STORE:  # it has passed the remaining steps
                break
            if not step.may_be_passed():
                return False
        return True

    def has_only(self, kinds: Kinds) -> bool:
        """Return True if no message waits, and all unfinished requests have one of these kinds."""
        return not self.messages and self._ahead.keys() <= kinds and self._window_kinds.keys() <= kinds

    def has_authorized_since(self, time: float) -> bool:
        """Return True if a message waits for the session's authorizer, or has done so since that time."""
        return self._authorized_at >= time

    def after_change(self, callback: Callable[[], None]) -> None:
        """Call `callback` once, in the event-loop iteration after a step may have finished or got its turn."""
        self._watchers += (callback,)

    def _notify_watchers(self) -> None:
        for callback in self._watchers:
            self._pipelines.clock.call_later(0, callback)
        self._watchers = ()

    # ---- new steps

    def lets_pass(self, kind: str) -> bool:
        """Return True if a new message of this kind can be handled at once."""
        return not (self._window or self._intake) and self._ahead.keys() <= PASSES[kind]

    def receive(self, step: Step) -> None:
        """Handle a message now, start it early, or queue it. Raises RetryLater if the transport must keep it."""
        if self._bytes > _PIPELINE_BYTES_MAX:
            self.pause()
        # A shortcut for bursts: an ADD always starts early if all unfinished steps are ADDs.
        kinds = self._window_kinds
        is_burst = step.kind is ADD and ADD in kinds and ADD in self._ahead and len(kinds) == len(self._ahead) == 1
        if self._intake or not (self._start_early(step) if is_burst else self._admit(step)):
            self.queue(step)

    def queue(self, step: Step) -> None:
        """Queue a step behind all others, even if the pipeline is full."""
        self._intake.append(step)
        self._begin_wait(step)

    def pause(self) -> NoReturn:
        """Stop reading from the client until this pipeline has advanced."""
        self._paused = True
        self._first_paused_at = min(self._first_paused_at, self.now())
        raise PipelineBusy(self)

    def hold(self, step: Step) -> None:
        """Add a request that has started in its turn."""
        step.pipeline, step.started, step.since = self, True, self.now()
        self._give_turn(step)

    def _admit(self, step: Step) -> bool:
        """Run a message, start it early, or add it to the window. Return False if it must wait in the intake."""
        past = step.starts_past()
        may_start = past is not None and self._ahead.keys() <= past and self._window_kinds.keys() <= past
        if not self._window and not self._must_wait(step, insists=not may_start):
            self._run(step)
        elif past is None:
            self._enter_window(step)
            if step.pipeline is None:
                self._begin_wait(step)
        else:
            return may_start and self._start_early(step)
        return True

    def _start_early(self, step: Step) -> bool:
        was_waiting = step.pipeline is not None
        self._enter_window(step)
        step.pipeline, step.started, step.since = self, True, self.now()
        self.early = step
        started = False
        try:
            started = step.start()
        finally:
            self.early = None
            if not started:
                self._leave_window(self._window.pop())
                step.pipeline = self if was_waiting else None
                step.started = False
        if started and was_waiting:
            self.messages -= 1
        if started and step.pipeline is not None and (step.size or step.action):
            self._count_bytes(step, step.weight())
        return started

    def _count_bytes(self, step: Step, size: int) -> None:
        self._bytes += size - step.size
        step.size = size

    def _begin_wait(self, step: Step) -> None:
        step.pipeline, step.since = self, self.now()
        self.messages += 1
        self._count_bytes(step, step.weight())
        self._pipelines.counters.add("order_waits")
        step.on_waiting(self)
        if self.messages == 1 or self._awaited is not None:
            self.wake()

    def _end_wait(self, step: Step) -> None:
        """Forget a waiting message. If it is in a queue, it stays there until it reaches the front."""
        step.pipeline = None
        self.messages -= 1
        self._bytes -= step.size
        step.on_waited(self)

    def _enter_window(self, step: Step) -> None:
        self._window.append(step)
        self._window_kinds[step.kind] = self._window_kinds.get(step.kind, 0) + 1

    def _leave_window(self, step: Step) -> None:
        kinds = self._window_kinds
        kind = step.kind
        if kinds[kind] > 1:
            kinds[kind] -= 1
        else:
            del kinds[kind]

    def _give_turn(self, step: Step) -> None:
        step.has_turn = True
        if step.kind in self._ahead:
            self._ahead[step.kind][step] = None
        else:
            self._ahead[step.kind] = {step: None}

    # ---- started requests

    def takes_turn(self, step: Step) -> bool:
        """Give a started request its turn and return True, if nothing is before it."""
        if step.action is not None or self._window[0] is not step:
            return False
        if self._ahead and not self._ahead.keys() <= PASSES[step.kind]:
            return False
        self._leave_window(self._window.popleft())
        self._give_turn(step)
        return True

    def postpone(self, step: Step, action: Callable[[], None]) -> None:
        if step.action is None:
            self._postponed += 1
            self._pipelines.on_postponed(step)
        step.action = action

    def on_insisting(self, step: Step) -> None:
        self._pipelines.on_postponed(step)

    def finish(self, step: Step) -> None:
        if step.has_turn:
            self._progress_at = self.now()
        self._remove(step)
        if self.messages or self._postponed or self._paused or (self._window and self._window[0].pipeline is None):
            self.wake()
        elif not (self._ahead or self._window):
            self._pipelines.remove(self)

    def _remove(self, step: Step) -> None:
        """Forget a started request. If it is in the window, it stays there until it reaches the front."""
        if step.yields is not None:
            self._pipelines.postponed.pop(step, None)
        if self._watchers:
            self._notify_watchers()
        step.pipeline = step.yields = None
        self._bytes -= step.size
        if step.action is not None:
            self._take_action(step)
        if step.has_turn:
            steps = self._ahead[step.kind]
            del steps[step]
            if not steps:
                del self._ahead[step.kind]

    def _take_action(self, step: Step) -> Callable[[], None] | None:
        action = step.action
        step.action = None
        if action is not None:
            self._postponed -= 1
            self._pipelines.postponed.pop(step, None)
        return action

    def _must_wait(self, step: Step, *, insists: bool) -> bool:
        """Return True if an unfinished request keeps the step from having its turn.

        With `insists`, first give up on the requests that yield or have taken too long (protocol rule 84).
        """
        passes = PASSES[step.kind]
        while not self._ahead.keys() <= passes:
            if not insists:
                return True
            earlier = next(next(iter(steps)) for kind, steps in self._ahead.items() if kind not in passes)
            if earlier.yields is not None and earlier.yields():
                self._give_up(earlier, "order_waits_skipped")
            elif earlier.pipeline is not None:
                if not self._pipelines.has_expired(max(earlier.since, self._progress_at)):
                    return True
                self._give_up(earlier, "order_waits_expired")
        return False

    def _give_up(self, step: Step, counter: str) -> None:
        self._pipelines.counters.add(counter)
        self._remove(step)

    # ---- advancing

    def wake(self) -> None:
        """Advance in the next event-loop iteration, when the code that has finished a step is done."""
        self._pipelines.wake(self)

    def advance(self, until: float) -> bool:
        """Give the waiting steps their turns, in order. Return False if the time `until` came first."""
        if self._authorized_at == math.inf:
            self._authorized_at = self.now()
        try:
            while self._next():
                if self.now() > until:
                    return False
        except AwaitingAuthorization as awaiting:
            if self._awaited is not awaiting.awaited:
                self._awaited = awaiting.awaited
                awaiting.awaited.then(self.wake)
                self._report_if_behind()
            self._authorized_at = math.inf
            self._ask_ahead()
        except RetryLater:
            pass  # a queue is full, so the next tick tries again
        self._settle()
        return True

    def _report_if_behind(self) -> None:
        """Report a long backlog at the authorizer. If the router has stopped reading, most of it is with the client."""
        if self.messages <= 1:
            return
        since = (self._window or self._intake)[0].since
        if self._paused:
            since = min(since, self._first_paused_at)
        now = self.now()
        if now < since + _BEHIND_S:
            return
        self.session.permissions.report_backlog()
        if now >= self._showed_life_at + LIFE_SIGN_S:
            self._showed_life_at = now
            self.session.show_life_to_heartbeat()

    def _ask_ahead(self) -> None:
        """Ask about the waiting messages. By default, stop at one that could change the authorizer's later answers."""
        has_started = self._window_kinds.keys() <= UNNOTICED | {STORE}  # then skip the window, which may be long
        unstarted = () if has_started else self._window
        is_settled = True
        for step in list(islice(chain(unstarted, self._intake), _LOOK_AHEAD)):
            is_settled = is_settled and step.kind in UNNOTICED
            if not (is_settled or self.session.permissions.is_parallel):
                return
            if step.pipeline is not None and not step.started and not step.ask_ahead(is_settled=is_settled):
                return

    def _next(self) -> bool:
        """Advance one step. Return False if none can."""
        if self._window:
            first = self._window[0]
            if first.pipeline is None or not self._must_wait(first, insists=self.is_waiting):
                self._take_turn()
                return True
        if not self._intake:
            return False
        step = self._intake.popleft()
        admitted = True
        try:
            admitted = step.pipeline is None or self._admit(step)
        except RetryLater:
            admitted = False
            raise
        finally:
            if not admitted:
                self._intake.appendleft(step)
        return admitted

    def _take_turn(self) -> None:
        step = self._window.popleft()
        self._leave_window(step)
        if step.pipeline is None:
            return
        if step.started:
            self._give_turn(step)
            if action := self._take_action(step):
                action()
            return
        try:
            self._run(step)
        except RetryLater:
            self._enter_window(step)
            self._window.rotate()
            raise

    def _run(self, step: Step) -> None:
        if step.pipeline is None:  # it has just arrived
            step.run()
            self._settle()
            return
        retries = False
        try:
            step.run()
        except RetryLater:
            retries = True
            raise
        finally:
            if not retries:
                self._end_wait(step)

    def _settle(self) -> None:
        if self._watchers:
            self._notify_watchers()
        if self._paused and self._bytes <= _PIPELINE_BYTES_MAX // 2:
            self._paused = False
            self._pipelines.outbox.unblock(self)
        if not (self._ahead or self._window or self._intake):
            self._pipelines.remove(self)

    # ---- the session's end

    def flush(self) -> None:
        """Handle the waiting messages now, because the router ends the session. Drop them if this node has no lease."""
        serving = self._pipelines.ledger.serving()
        if self._waiting_messages():
            self._pipelines.counters.add("order_waits_expired")
        try:
            while serving and (steps := self._window or self._intake) and steps[0].kind != END:
                if not self._window:
                    self._enter_window(self._intake.popleft())
                self._take_turn()
        except RetryLater:
            pass
        self.clear()

    def drop_messages(self) -> None:
        """Drop the waiting messages, except for the session's end. Called after a protocol violation."""
        for step in self._waiting_messages():
            self._end_wait(step)
        self.wake()

    def _waiting_messages(self) -> list[Step]:
        steps = (*self._window, *self._intake)
        return [step for step in steps if step.pipeline is not None and not step.started and step.kind != END]

    def clear(self) -> None:
        """Forget all steps. Those that end the session still run, in the next event-loop iteration."""
        steps = (*(step for steps in self._ahead.values() for step in steps), *self._window, *self._intake)
        for each in (self._window, self._window_kinds, self._intake):
            each.clear()
        for step in steps:
            if step.pipeline is None:
                continue
            if step.started:
                self._remove(step)
                continue
            self._end_wait(step)
            if step.kind == END:
                self._pipelines.clock.call_later(0, step.run)
        self._settle()


class Pipelines(Part):
    """The pipelines of this node's sessions."""

    def __init__(self, ports: Ports) -> None:
        self._all: Final[dict[Pipeline, None]] = {}
        self._due: Final[dict[Pipeline, None]] = {}  # to advance in the next event-loop iteration, oldest first
        self.postponed: Final[dict[Step, None]] = {}  # SUBSCRIBEs and REGISTERs whose answers wait only for this node
        self.ledger: Final = ports.ledger
        self.outbox: Final = ports.outbox
        self.counters: Final = ports.counters
        self.clock: Final = ports.clock
        self.now: Final = ports.clock.now
        self._limits: Final = ports.limits
        self._scheduled = False
        self._suspended_at = 0.0  # the last time that this node was seen without a lease

    def hold(self, session: Sender, kind: str) -> Step:
        """Make the session's later messages wait for a request, until `finish` is called on the returned step."""
        step = Step(kind)
        if session.open:
            self.of(session).hold(step)
        return step

    def delay(self, session: Sender, action: Callable[[], None], *, ignoring: Kinds) -> bool:
        """Return True if the session has unfinished steps, apart from started ones of the kinds `ignoring`.

        In that case, call `action` after them, or soon after the router has ended the session.
        """
        pipeline = session.pipeline
        if pipeline is None or pipeline.has_only(ignoring):
            return False
        pipeline.queue(Step(END, action=action))
        return True

    def of(self, session: Sender) -> Pipeline:
        """Return the session's pipeline, and create it if needed. The caller must add a step."""
        if session.pipeline is None:
            session.pipeline = Pipeline(self, session)
            self._all[session.pipeline] = None
        return session.pipeline

    def remove(self, pipeline: Pipeline) -> None:
        if pipeline.session.pipeline is pipeline:
            pipeline.session.pipeline = None
            del self._all[pipeline]

    def has_passed_events(self) -> bool:
        """Return True if a declaration must wait for plain events that early ones have passed (protocol rule 109)."""
        return any(pipeline.delays_declaration() for pipeline in self._all)

    def on_postponed(self, step: Step) -> None:
        if step.kind in (ADD, FORCE):
            self.postponed[step] = None
        if step.pipeline is not None:
            self.wake(step.pipeline)

    def has_expired(self, since: float) -> bool:
        """Return True if `order_wait_s` has passed since this time. Time without a lease does not count."""
        return self.now() >= max(since, self._suspended_at) + self._limits.order_wait_s

    def wake(self, pipeline: Pipeline) -> None:
        self._due[pipeline] = None
        if not self._scheduled:
            self._scheduled = True
            self.clock.call_later(0, self._advance_due)

    def _advance_due(self) -> None:
        self._scheduled = False
        until = self.now() + _PORTION_S
        for pipeline in list(self._due):
            if not self.ledger.serving():
                # Without a lease, the tables may be outdated (protocol rule 1). `serving_changed` or a tick continues.
                self._suspended_at = self.now()
                return
            del self._due[pipeline]
            try:
                if not pipeline.advance(until):
                    self.wake(pipeline)
                    return
            except Exception:  # a bug in one session's message must not stop the other sessions
                self.wake(pipeline)
                pipeline.session.client.failed()

    def serving_changed(self) -> None:
        """Restart all waits, because this node has lost or regained its lease."""
        self._suspended_at = self.now()
        self.ticked()

    def ticked(self) -> None:
        """Check the waits for expiry, and retry the messages that found a queue full."""
        for pipeline in self._all:
            if pipeline.is_waiting or pipeline in self._due:
                self.wake(pipeline)

    def reset(self) -> None:
        """Drop all waiting messages. Called when the cluster has declared this node dead."""
        for pipeline in list(self._all):
            pipeline.clear()
