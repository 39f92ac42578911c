"""Run a program on a router: slowly to learn the correct outcome, or as fast as its cues allow."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Any

from tests.simulation.programs import program as p
from tests.simulation.programs.actor import Actor
from tests.simulation.programs.oracle import Oracle
from tests.simulation.programs.program import Expected, IdFrom, Observation, Program, Step
from tests.simulation.programs.routers import Router

IDLE_S = 0.15  # after this time without a message, the router has finished its batches
PATIENCE_S = 0.9  # the longest silence; a wait that ends only by its expiry after one second counts as a hang
GAPS_S = (0.0002, 0.004)  # range of the time between two steps of a turn, unless they share one write


class Stage:
    """The sessions of one run, and everything that they have received."""

    def __init__(self, router: Router, places: Mapping[str, int]) -> None:
        self.actors: dict[str, Actor] = {}  # session name -> actor
        self.seen: dict[Observation, int] = {}  # received message -> the id that it carries, or 0; oldest first
        self.log: list[tuple[float, Step | Observation]] = []  # what was sent and received, and when
        self._names: dict[int, str] = {}  # session id -> session name
        self.router, self._places = router, places
        self._joining = ""

    def observed(self, observation: Observation, carried_id: int) -> None:
        self.seen[observation] = carried_id
        self.log.append((self.router.timeline.time, observation))

    def introduce(self, session_id: int, name: str) -> None:
        self._names[session_id] = name

    def name_of(self, session_id: int) -> str:
        """Return a session's name. An unknown id belongs to the newest session, whose WELCOME is still under way."""
        return self._names.get(session_id, self._joining) if session_id else "session 0"

    def send(self, step: Step) -> None:
        self.log.append((self.router.timeline.time, step))
        if step.code == p.HELLO:
            self._joining = step.session
            self.actors[step.session] = Actor(self.router, step.session, self)
            self.actors[step.session].join(self.router.node_at(self._places[step.session]))
        else:
            self.actors[step.session].send(step, self._with_ids(step.message))

    def _with_ids(self, part: Any) -> Any:
        if isinstance(part, list):
            return [self._with_ids(each) for each in part]
        return self.seen[part.source] if isinstance(part, IdFrom) else part

    def wait_until_idle(self) -> None:
        while self._receives_within(IDLE_S):
            pass

    def wait_for(self, observations: Collection[Observation]) -> bool:
        """Run until these messages have arrived. Return False if the router falls silent before that."""
        while any(each not in self.seen for each in observations):
            if not self._receives_within(PATIENCE_S):
                return False
        return True

    def _receives_within(self, seconds: float) -> bool:
        count = len(self.seen)
        return self.router.timeline.run(seconds, lambda: len(self.seen) > count)


class Rehearsal(Stage):
    """A run in which the router becomes idle after each step. No step can overtake another, so the outcome is right."""

    def __init__(self, router: Router, places: Mapping[str, int]) -> None:
        super().__init__(router, places)
        self.steps: list[Step] = []
        self.expected: Expected = {}
        self.latest: list[Observation] = []  # the messages that the last step caused

    def take(self, step: Step) -> None:
        self.send(step)
        self.wait_until_idle()
        self.steps.append(step)
        self.latest = list(self.seen)[len(self.expected) :]
        self.expected.update(dict.fromkeys(self.latest, step))

    def program(self) -> Program:
        return Program(tuple(self.steps), {name: self._places[name] for name in self.actors})


def perform(router: Router, oracle: Oracle) -> Stage:
    """Send each step as early as its outcome is determined. Stop at the first message that fails to arrive."""
    stage, chance = Stage(router, oracle.program.places), router.chance
    gaps = chance.choice((0.0, 0.0, 0.3))  # probability of a gap
    for step, messages, pauses in oracle.waits():
        if not stage.wait_for(messages):
            return stage
        if pauses:
            stage.wait_until_idle()
        elif not step.starts_turn and chance.random() < gaps:
            router.timeline.run(chance.uniform(*GAPS_S))
        stage.send(step)
    if stage.wait_for(oracle.required):
        stage.wait_until_idle()
    return stage
