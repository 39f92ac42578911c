"""A node passes `node.rewrite_after_changes` on to its journal."""

from __future__ import annotations

import pytest

from tests.simulation.file_site import FileSite
from tests.support.wampclient import PUBLISH
from wampha.ledger.disk import rewrite_schedule


@pytest.mark.parametrize("is_on", [False, True])
def test_rewrite_after_changes_gives_the_journal_a_snapshot(is_on: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rewrite_schedule, "_SMALL_SNAPSHOT_BYTES", -1)
    with FileSite(node={"name": "v0", "rewrite_after_changes": 3 if is_on else None}) as site:
        line, _ = site.session("v0")
        for number in range(1, 4):
            line.send([PUBLISH, number, {"retain": True}, "com.a", [number]])
            site.run(1)
        assert bool(site.hosts["v0"].node.ledger.journal._writer.snapshot_bytes) == is_on
