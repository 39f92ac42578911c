"""Run one seed: write a program, run it on both routers, and report how a run differs from the rehearsal."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace

from tests.simulation import declined
from tests.simulation.programs import program as p
from tests.simulation.programs.author import Author
from tests.simulation.programs.oracle import Difference, Oracle
from tests.simulation.programs.program import Program, Step
from tests.simulation.programs.routers import AuthorizedCluster, AuthorizedStandalone, Cluster, Router, Standalone
from tests.simulation.programs.stage import Rehearsal, Stage, perform

ROUTERS = (Standalone, Cluster)
AUTHORIZED = (AuthorizedStandalone, AuthorizedCluster)
DIFFERENCES_SHOWN = 8


@dataclass(frozen=True)
class Run:
    """One run of a program on one router."""

    seed: int
    oracle: Oracle
    stage: Stage
    differences: list[Difference]

    def report(self) -> str:
        """Return the program with the expected messages, the differences, and the command that repeats the run."""
        router = self.stage.router
        lines = [f"seed {self.seed} on {router}", *self._program(), ""]
        lines += map(str, self.differences[:DIFFERENCES_SHOWN] or ["no difference"])
        options = f"--seed {self.seed} --shrink --trace" + " --authorizer" * isinstance(router, AUTHORIZED)
        return "\n".join([*lines, f"repeat: python -m tests.simulation.programs {options} {declined.option()}"])

    def _program(self) -> Iterator[str]:
        program = self.oracle.program
        for step in program.steps:
            if step.starts_turn:
                node = self.stage.router.node_at(program.places[step.session])
                when = f"when {step.cue.receiver} gets {step.cue}" if step.cue else "after a pause"
                yield f"{step.session} at {node}, {when}:"
            yield f"    {step}"
            caused = [each for each, cause in self.oracle.expected.items() if cause is step]
            yield from (f"        -> {each.receiver}: {each}" for each in caused)

    def trace(self) -> str:
        """Return what the sessions sent and received, with times in milliseconds."""
        began = self.stage.log[0][0]
        return "\n".join(
            f"{(time - began) * 1000:8.1f} "
            + (f"{each.session} sends {each}" if isinstance(each, Step) else f"    {each.receiver} gets {each}")
            for time, each in self.stage.log
        )


def runs(seed: int, routers: Iterable[type[Router]] = ROUTERS) -> Iterator[Run]:
    """Write the seed's program, and run it on each router."""
    with Standalone(seed) as router:
        router.open()
        rehearsal = Author(seed, router).write()
    assert not router.violations, f"seed {seed}: the rehearsal failed: {router.violations[0]}"
    oracle = Oracle(rehearsal.program(), rehearsal.expected)
    return (_run(seed, oracle, kind) for kind in routers)


def first_failure(seeds: Iterable[int], routers: Iterable[type[Router]] = ROUTERS) -> Run | None:
    return next((run for seed in seeds for run in runs(seed, routers) if run.differences), None)


def _run(seed: int, oracle: Oracle, kind: type[Router]) -> Run:
    with kind(seed) as router:
        router.open()
        stage = perform(router, oracle)
    sent = max(each.number for _, each in stage.log if isinstance(each, Step))
    differences = [Difference("node", str(violation)) for violation in router.violations]
    differences += oracle.differences(list(stage.seen), sent)
    assert differences or sent == oracle.program.steps[-1].number, f"seed {seed} got stuck behind step {sent}"
    return Run(seed, oracle, stage, differences)


# ---- shrinking


def shrink(run: Run) -> Run:
    """Remove steps for as long as the run breaks the same rule."""
    size = len(run.oracle.program.steps) // 2
    while size:
        before = run
        for start in reversed(range(0, len(run.oracle.program.steps), size)):
            run = _without(run, start, size) or run
        size = size // 2 or int(run is not before)
    return run


def _without(run: Run, start: int, size: int) -> Run | None:
    """Return the run without `size` steps from `start` on, if it still breaks the same rule."""
    program = run.oracle.program
    oracle = _rehearse(run.seed, program, program.steps[start : start + size])
    if oracle is None or len(oracle.program.steps) == len(program.steps):
        return None
    shorter = _run(run.seed, oracle, type(run.stage.router))
    return shorter if shorter.differences and shorter.differences[0].rule == run.differences[0].rule else None


def _rehearse(seed: int, program: Program, removed: tuple[Step, ...]) -> Oracle | None:
    """Rehearse the program without these steps and those that need them. A turn that has lost its cue pauses."""
    with Standalone(seed) as router:
        router.open()
        rehearsal, opener = Rehearsal(router, program.places), None
        for step in program.steps:
            opener = step if step.starts_turn else opener
            if step in removed or not _is_possible(step, rehearsal):
                continue
            if opener is None:
                rehearsal.take(step)
            else:
                cue = opener.cue if opener.cue in rehearsal.latest else None
                rehearsal.take(replace(step, cue=cue, pauses=cue is None))
            opener = None
    return Oracle(rehearsal.program(), rehearsal.expected) if rehearsal.steps else None


def _is_possible(step: Step, rehearsal: Rehearsal) -> bool:
    actor = rehearsal.actors.get(step.session)
    if actor is None:
        return step.code == p.HELLO
    return not actor.ended and all(source in rehearsal.seen for source in step.sources())
