"""Check that calls and jobs make only legal transitions (`routing/rpc/call_states.py`, `extensions/jobs/job.py`)."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any
from unittest.mock import patch

from wampha.extensions.jobs.job import Job
from wampha.routing.rpc.call_states import BaseCall

# class -> state -> the states that may follow it
LEGAL = {
    "PendingCall": {
        None: {"Routing"},
        "Routing": {"Waiting", "Forwarded", "Queued", "Running", "Lost", "InRouter", "Ended"},
        "Waiting": {"Routing"},
        "Forwarded": {"Routing"},
        "Queued": {"Routing"},
        "Running": {"Routing"},
        "Lost": {"Routing"},
        "InRouter": {"Ended"},
    },
    "IncomingCall": {
        None: {"Routing"},
        "Routing": {"Queued", "Running", "Lost", "Ended"},
        "Queued": {"Routing"},
        "Running": {"Routing"},
        "Lost": {"Routing"},
    },
    "Job": {
        None: {"DUE"},
        "DUE": {"RUNNING", "PAUSED", "LOST", "KEPT", "FAILING", "SETTLED"},
        "RUNNING": {"DUE", "PAUSED", "LOST", "FAILING", "SETTLED"},
        "PAUSED": {"RUNNING", "LOST", "KEPT", "FAILING", "SETTLED"},
        "LOST": {"DUE", "RUNNING", "PAUSED", "FAILING", "SETTLED"},
        "KEPT": {"DUE", "PAUSED", "LOST"},
        "FAILING": {"SETTLED"},
    },
}
_CALL_STATE = BaseCall.state  # the descriptors of the slots
_JOB_STATE = Job.state


class Transitions:
    """Sees each assignment to a state while `watching` is active."""

    def __init__(self, violated: Callable[[str, str], None]) -> None:
        self._violated = violated
        self._routing: set[Any] = set()

    @contextmanager
    def watching(self) -> Iterator[None]:
        call_state = self._checked(_CALL_STATE, lambda state: type(state).__name__)
        job_state = self._checked(_JOB_STATE, lambda state: state.name)
        with patch.object(BaseCall, "state", call_state), patch.object(Job, "state", job_state):
            yield

    def _checked(self, slot: Any, name_of: Callable[[Any], str]) -> property:
        def enter(owner: Any, state: Any) -> None:
            former = name_of(owner.state) if hasattr(owner, "state") else None
            self._check(owner, former, name_of(state))
            slot.__set__(owner, state)

        return property(slot.__get__, enter)

    def _check(self, owner: Any, former: str | None, state: str) -> None:
        kind = type(owner).__name__
        if state not in LEGAL[kind].get(former, ()):
            self._violated("transition", f"a {kind} went from {former} to {state}")
        if state == "Routing":
            self._routing.add(owner)
        else:
            self._routing.discard(owner)

    def look(self) -> None:
        """Check that the dealer has left no call without a place. Call this between two event-loop iterations."""
        while self._routing:
            self._violated("transition", f"{self._routing.pop()} has stayed in Routing")
