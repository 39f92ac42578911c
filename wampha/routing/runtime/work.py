"""A node's one scheduler. It runs long work in short slices, so that no event-loop iteration is long (rule 210).

A task is an iterator that yields after each small step. All tasks share one budget. So a thousand cheap requests at
once are sliced like one expensive request, and so are a thousand sessions with a thousand subscriptions each.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Hashable, Iterable, Iterator
from typing import Final, NamedTuple, Protocol

from wampha.routing.runtime.life_cycle import Part
from wampha.state.disposal import DISPOSAL

SLICE_S: Final = 0.01  # of work; the step that exceeds it is the last one before a pause
_TURN_S: Final = 0.002  # a lane's part of a slice, before the next lane runs
_PAUSE_MAX_S: Final = 0.02
_SWEEP_TASKS: Final = 1000  # a lane drops its unwanted tasks each time its length reaches a multiple of this

# A step may yield the seconds of work that it causes later. Sockets, for example, are written when the iteration ends.
Steps = Iterator[float | None]

# The lanes that other parts wait for.
ENDS: Final = "sessions that must end"  # a kill is answered after these (rule 211)
# A reload reports its result after these (rule 212).
NEW_RULES: Final = "sessions that still have the rules from before a reload"


def in_steps[Item](items: Iterable[Item], handle: Callable[[Item], int | None], size: int = 10) -> Steps:
    """Pass each item to `handle`, `size` of them in one step. `handle` may return how many more an item counts for.

    The first exception is raised only after the last item. A bug in one killed session must not spare the others.
    """
    count = 0
    failure = None
    for item in items:
        if count >= size:  # never after the last item, so that a short task ends in its first step
            count = 0
            yield None
        try:
            count += 1 + (handle(item) or 0)
        except Exception as error:
            count = count + 1
            failure = failure or error
    if failure is not None:
        raise failure


class Task(NamedTuple):
    steps: Steps
    wanted: Callable[[], bool] = lambda: True  # the task is dropped once this returns False
    failed: Callable[[], None] | None = None  # called instead of raising an exception of `steps`
    needs_lease: bool = True  # it answers clients (rule 1); otherwise it also outlives a fence, and runs during a stop
    takes_turns: bool = False  # after each turn, it waits behind the other tasks of its lane


class _Timers(Protocol):
    def now(self) -> float: ...

    def call_later(self, delay_s: float, call: Callable[..., None]) -> object: ...


class _Lease(Protocol):
    def serving(self) -> bool: ...


class Work(Part):
    """A node's tasks. Those of one *lane* run one after the other, and the lanes take turns.

    A lane's name is any hashable value but None. Each lane gets the same share, so use one for each kind of work.
    """

    def __init__(self, clock: _Timers, ledger: _Lease) -> None:
        self._lanes: Final[dict[Hashable, deque[Task]]] = {}  # name -> its tasks; the next lane to run comes first
        self._clock: Final = clock
        self._ledger: Final = ledger
        self._spent_s = 0.0  # of the current slice
        self._measured_at = 0.0  # while a task runs, `_spent_s` includes the time up to here
        self._is_running = False
        self._pause_s: float | None = None  # set while a timer waits to start the next slice

    def __repr__(self) -> str:
        return f"<Work tasks={sum(map(len, self._lanes.values()))}>"

    def __contains__(self, lane: Hashable) -> bool:
        """Return True if the lane has a task that has not ended."""
        return lane in self._lanes

    @property
    def has_time(self) -> bool:
        """True if the current slice is not used up."""
        return self._spent_s < SLICE_S

    def run(self, lane: Hashable, task: Task) -> None:
        """Add a task to a lane. A short task ends before this returns, unless the lane is busy or the slice is used up.

        No other lane runs during this call. A task that another task adds runs after the current step.
        """
        try:
            if self._add(lane, task) == 1 and not self._is_running:
                self._take_turn(lane, SLICE_S)
        finally:
            self._plan()

    def run_later(self, lane: Hashable, task: Task) -> None:
        """Add a task to a lane, but never start it during this call."""
        self._add(lane, task)
        self._plan()

    def begin(self, lane: Hashable, steps: Steps, *, takes_turns: bool = False) -> None:
        """Do the first step at once, and further steps while the slice lasts. Add the rest to a lane.

        The task needs no lease. Its start overtakes the lane's tasks, and also works inside another task.
        """
        task = Task(steps, needs_lease=False, takes_turns=takes_turns)
        try:
            if not self._advance(task, SLICE_S):
                self._add(lane, task)
        finally:
            self._plan()

    def call(self, lane: Hashable, callback: Callable[[], None]) -> None:
        """Add a call to a lane, as a task that needs no lease and never starts during this call."""
        self.run_later(lane, Task(in_steps([callback], lambda call: call()), needs_lease=False))

    def after(self, lane: Hashable, callback: Callable[[], None]) -> None:
        """Call `callback` once the lane's present tasks have ended, which may be at once. This needs no lease."""
        if lane in self._lanes:
            self.call(lane, callback)
        else:
            callback()

    def drop(self, lane: Hashable) -> None:
        """Drop a lane's tasks."""
        self._lanes.pop(lane, deque()).clear()

    def resume(self) -> None:
        """Run tasks until the slice is used up. Call this when the lease returns."""
        try:
            while not self._is_running and self._spent_s < SLICE_S and (lane := self._next_lane()) is not None:
                self._take_turn(lane, min(self._spent_s + _TURN_S, SLICE_S))
        finally:  # a bug in one task must not stop the others
            self._plan()

    def ticked(self) -> None:
        """Start to free the tables that were dropped, and continue the tasks that waited for the lease."""
        if DISPOSAL and DISPOSAL not in self:
            self._add(DISPOSAL, Task(DISPOSAL.steps(), needs_lease=False))
        self._plan()

    def reset(self) -> None:
        """Drop the tasks that need the lease. Called when the cluster has declared this node dead, and at shutdown."""
        for lane, tasks in list(self._lanes.items()):
            kept = [task for task in tasks if not task.needs_lease]
            if len(kept) < len(tasks):
                self.drop(lane)
                if kept:
                    self._lanes[lane] = deque(kept)
        self._plan()

    stop = reset

    def _add(self, lane: Hashable, task: Task) -> int:
        """Append a task to a lane, and return the lane's length."""
        tasks = self._lanes.setdefault(lane, deque())
        if tasks and not (len(tasks) + 1) % _SWEEP_TASKS and not self._is_running:
            tasks = self._lanes[lane] = deque(each for each in tasks if each.wanted())
        tasks.append(task)
        return len(tasks)

    def _may_run(self, task: Task) -> bool:
        return not task.needs_lease or self._ledger.serving()

    def _next_lane(self) -> Hashable | None:
        return next((lane for lane, tasks in self._lanes.items() if self._may_run(tasks[0])), None)

    def _plan(self) -> None:
        """Set the timer for the next slice, if there are tasks for it, or if this slice has been used noticeably."""
        if self._pause_s is not None or self._is_running:
            return
        if self._spent_s >= _TURN_S or self._next_lane() is not None:
            # A node reads only a few sockets per iteration. So it needs many iterations between two full slices.
            self._pause_s = min(self._spent_s / 2, _PAUSE_MAX_S) if self._spent_s >= SLICE_S else 0
            self._clock.call_later(self._pause_s, self._start_slice)

    def _start_slice(self) -> None:
        if self._pause_s or self._spent_s < SLICE_S:  # otherwise it was used up meanwhile, and the pause is still due
            self._spent_s = 0.0
        self._pause_s = None
        self.resume()

    def _take_turn(self, lane: Hashable, until_s: float) -> None:
        """Run a lane's tasks until `until_s` of the slice are spent. The lane then waits behind the others."""
        tasks = self._lanes[lane] = self._lanes.pop(lane)
        while tasks and self._spent_s < until_s and self._may_run(tasks[0]):
            has_ended = True
            try:
                has_ended = self._advance(tasks[0], until_s)
            finally:
                if has_ended and tasks:  # the task may have dropped its own lane
                    tasks.popleft()
                    if not tasks:
                        del self._lanes[lane]
                elif tasks and tasks[0].takes_turns:
                    tasks.rotate(-1)

    def _advance(self, task: Task, until_s: float) -> bool:
        """Run at least one step of a task, and stop once `until_s` of the slice are spent. Return True if it ended."""
        was_running = self._is_running
        self._is_running = True
        if not was_running:
            self._measured_at = self._clock.now()
        try:
            if task.wanted():
                for cost_s in task.steps:
                    if self._spend(cost_s) >= until_s:
                        return False
        except Exception:
            if task.failed is None:
                raise
            task.failed()
        finally:
            self._is_running = was_running
            self._spend(None)
        return True

    def _spend(self, cost_s: float | None) -> float:
        now = self._clock.now()
        self._spent_s += now - self._measured_at + (cost_s or 0.0)
        self._measured_at = now
        return self._spent_s
