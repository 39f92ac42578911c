"""The choice of data for journals that a restore or a standalone node has touched (protocol rules 77, 418)."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.unit.ledger.storing import NOW_MS, Process, Voter, retained
from wampha.ledger.disk.lineage import Lineage
from wampha.ledger.founding.data_choice import choose_data
from wampha.ledger.frames import State

VOTERS = ("a", "b", "c")
RESTORED_MS = 7000
JOURNAL = State(1, True, None, 9.0, None, intact=True, has_events=True)


def test_a_backup_does_not_displace_the_journals_that_continue_it() -> None:
    """The restore was interrupted before it removed its marks. The cluster had started, and b has stored the most."""
    restored = Lineage(4, restored_ms=RESTORED_MS)
    states = {
        "a": replace(JOURNAL, position=(0, 5), lineage=Lineage(), restored_ms=RESTORED_MS),
        "b": replace(JOURNAL, position=(20, 30), lineage=restored),
        "c": replace(JOURNAL, position=(10, 50), lineage=Lineage(1)),
    }
    assert choose_data(states, VOTERS).founder == "b"


@pytest.mark.parametrize("was_a_voter", [False, True])
def test_only_a_journal_that_a_standalone_node_began_is_compared_by_its_time(tmp_path: Path, was_a_voter: bool) -> None:
    if was_a_voter:
        voter = Voter(tmp_path)
        voter.found()
        voter.end()
    standalone = Process(tmp_path)
    standalone.keep(retained(1))
    standalone.end()
    voter = Voter(tmp_path)
    voter.journal.close()
    assert voter.storage.offer.lineage.alone
    assert voter.storage.standalone_ms == (0 if was_a_voter else NOW_MS)
