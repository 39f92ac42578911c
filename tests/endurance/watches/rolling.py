"""The clients of a rolling restart. Even those of a stopping node may lose no acknowledged event."""

from __future__ import annotations

import itertools
import time
from collections import Counter
from collections.abc import Iterator
from typing import Final

from tests.endurance.feature import Feature
from tests.endurance.trial import Phase, Stage, Trial, Watching
from tests.integration.rolling_restart import Stop, running


class Roaming(Feature):
    """Each client publishes and calls once a second."""

    def __init__(self, clients: int) -> None:
        self._clients: Final = clients

    def attend(self, stage: Stage) -> Iterator[None]:
        with running(list(stage.cluster), self._clients, 1.0) as self._outcome:
            yield
        clients, lives, problems = self._outcome.clients, self._outcome.lives, self._outcome.problems()
        stage.total(
            f"acknowledged publications of {len(clients)} clients", sum(len(each.acknowledged) for each in lives)
        )
        for answer, count in sum((life.answers for life in lives), Counter[str]()).items():
            stage.total(f"calls that ended with {answer}", count)
        for client in clients:
            moves = itertools.pairwise(life for life in client.lives if life.began)
            stage.times("from a session's end to REGISTERED elsewhere", *(new.began - old.ended for old, new in moves))
            stage.most("longest failed attempt of a client", max(client.failed_s, default=0.0), "s")
        stage.none("problems: lost, doubled, refused, interrupted without need", len(problems))
        stage.broken(*problems)

    def watch(self, trial: Trial) -> Watching:
        yield Phase.REMOVED
        self._outcome.stops.append(stop := Stop(trial.node.name, trial.began, time.monotonic()))
        trial.times("a node stops after", stop.stopped - stop.told)
