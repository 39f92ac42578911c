"""A fault at any step of a planned move is no worse than a crash (protocol rules 401-409)."""

from __future__ import annotations

from typing import Any
from unittest.mock import patch

import pytest

from tests.simulation.marks import RECORDED, slow
from tests.simulation.nodes.run import Setting, first_found, run
from wampha.routing.meta.flush import Flushes
from wampha.routing.resume import takeover
from wampha.routing.resume.takeover import Takeovers

MOVES = Setting(moves=True)


@pytest.mark.parametrize("seed", [18, 48, *map(slow, (27, 72, 93, 111))])
def test_a_seed_with_each_fault(seed: int) -> None:
    run(seed, MOVES)


@pytest.mark.release
@RECORDED
@pytest.mark.parametrize(
    ("owner", "name", "replacement", "seed", "symptom"),
    [
        (Flushes, "flush", lambda _, call: call.answer(), 16, "overtaken its event"),
        (takeover, "_take_old_slots", lambda *_: None, 1, "calls at once"),
        (Takeovers, "_retire", lambda self, failed, _: self._drop(failed), 48, "no_such_procedure"),
    ],
    ids=["405", "406", "409"],
)
def test_the_seeds_notice_a_broken_rule(owner: Any, name: str, replacement: Any, seed: int, symptom: str) -> None:
    with patch.object(owner, name, replacement):
        assert symptom in str(first_found(MOVES, seed, range(60)))
