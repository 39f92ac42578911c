"""Compare a run with its rehearsal. This module has every difference that the router may show.

Each session must receive the same messages in the same order. A permitted difference is handled in one of three ways:

* `awaited` delays a step whose outcome would otherwise be open.
* `_may_be_lost` excuses a missing message.
* `_may_overtake` excuses two messages that changed places.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import combinations
from typing import NamedTuple

from tests.simulation.programs import program as p
from tests.simulation.programs.program import Expected, Kind, Observation, Program, Step

_ADDITIONS = (p.SUBSCRIBE, p.REGISTER)
_REMOVALS = (p.UNSUBSCRIBE, p.UNREGISTER)
_ANSWERS = (Kind.ACKNOWLEDGEMENT, Kind.RESULT)


class Difference(NamedTuple):
    rule: str  # unexpected, missing, order, or node for a failure inside a node
    text: str

    def __str__(self) -> str:
        return f"{self.rule}: {self.text}"


class Oracle:
    """The correct outcome of one program."""

    def __init__(self, program: Program, expected: Expected) -> None:
        self._turns: dict[int, int] = {}  # step number -> number of the first step of its turn
        self._endings = {step.session: step for step in program.steps if step.code in p.ENDINGS}
        self.program, self.expected = program, expected
        turn = 0
        for step in program.steps:
            turn = self._turns[step.number] = step.number if step.starts_turn else turn
        self._required = [each for each in expected if not self._may_be_lost(each)]

    # ---- waiting

    def awaited(self) -> dict[int, list[Observation]]:
        """Return the messages that must arrive before each step is sent, and under 0 those that end the run."""
        steps = self.program.steps
        awaited = {
            step.number: list(self._awaited(step, last)) for last, step in zip((steps[0], *steps), steps, strict=False)
        }
        return {0: self._required, **awaited}

    def _awaited(self, step: Step, previous: Step) -> Iterator[Observation]:
        yield from step.sources()
        if step.cue:
            yield step.cue
        for each in self._required:
            cause = self.expected[each]
            if cause.number < step.number and self._must_precede(each, cause, step, previous):
                yield each

    def _must_precede(self, message: Observation, cause: Step, step: Step, previous: Step) -> bool:
        """Return True if `step` must wait for a message that the earlier step `cause` brings about."""
        if step.pauses or (message.text == "WELCOME" and message.receiver == step.session):
            return True
        if self._turns[cause.number] == self._turns[step.number]:
            return False
        if cause.is_query:  # another session's request may overtake a query
            return True
        places = self.program.places
        nodes = {places[previous.session], places[step.session]}
        if len(nodes) == 2 and places[message.receiver] not in nodes:  # cause and effect across three nodes
            return True
        if message.receiver == step.session and step.code in (p.CLOSE, p.DROP):  # the client stops reading
            return True
        # The order between two senders is open, so a session might stop listening before such a message arrives.
        return message.kind is not Kind.TRAFFIC and message.receiver in self._losers(step)

    def _losers(self, step: Step) -> set[str]:
        """Return the sessions that the step ends, or deprives of a subscription or registration."""
        notified = {
            each.receiver for each, cause in self.expected.items() if cause is step and each.kind is Kind.NOTICE
        }
        return notified | {step.session} if step.code in (p.UNSUBSCRIBE, *p.ENDINGS) else notified

    # ---- comparing

    def differences(self, seen: list[Observation], sent: int) -> list[Difference]:
        """Compare the received messages with the expected ones. The run got as far as step number `sent`."""
        found = [Difference("unexpected", f"{each.receiver} got {each}") for each in seen if each not in self.expected]
        found += [
            Difference("missing", f"{each.receiver} did not get {self._with_cause(each)}")
            for each in self._required
            if each not in seen and self.expected[each].number <= sent
        ]
        for session in self.program.places:
            received = [each for each in seen if each.receiver == session and each in self.expected]
            found += [
                Difference("order", f"{session} got {self._with_cause(first)} before {self._with_cause(second)}")
                for first, second in combinations(received, 2)
                if self.expected[first].number > self.expected[second].number and not self._may_overtake(first, second)
            ]
        return found

    def _with_cause(self, message: Observation) -> str:
        cause = self.expected[message]
        return f"{message} [{cause.session}'s #{cause.number} {p.NAMES[cause.code]}]"

    def _may_be_lost(self, message: Observation) -> bool:
        """Return True if the receiver leaves right behind the step that causes the message."""
        ending = self._endings.get(message.receiver)
        if ending is None or message.text == "WELCOME":
            return False
        if self._turns[self.expected[message].number] != self._turns[ending.number]:
            return False
        if any(message in step.sources() for step in self.program.steps):
            return False
        return ending.code != p.GOODBYE or message.kind in (*_ANSWERS, Kind.META)

    def _may_overtake(self, later: Observation, earlier: Observation) -> bool:
        """Return True if `later` may arrive before `earlier`, although a later step causes it."""
        first, second = self.expected[earlier], self.expected[later]
        kinds = {earlier.kind, later.kind}
        if first.session != second.session:  # between two senders, only traffic keeps its order
            return kinds != {Kind.TRAFFIC}
        if Kind.RESULT in kinds:  # libraries match results by their request id
            return True
        if kinds <= {Kind.META, Kind.ACKNOWLEDGEMENT, Kind.NOTICE}:
            return self._are_consecutive(first, second)
        return False

    def _are_consecutive(self, first: Step, last: Step) -> bool:
        """Return True if these steps and all between them add subscriptions and registrations, or all remove them."""
        codes = {step.code for step in self.program.steps if first.number <= step.number <= last.number}
        return codes <= set(_ADDITIONS) or codes <= set(_REMOVALS)
