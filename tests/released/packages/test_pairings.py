"""The packages and routers of recent releases and of today work in every pairing."""

from __future__ import annotations

from contextlib import ExitStack
from pathlib import Path
from typing import Final

import pytest

from tests.released.packages.peers import NEWEST_PEERS, PEERS, VERSIONS, check_all_pairs, settings_for, start_peer
from tests.support.nodes import NodeProcess
from tests.support.ports import free_ports
from tests.support.releases import marks_for, profile_marks, unpacked

pytestmark = [pytest.mark.integration, pytest.mark.javascript]

WITH_ALL: Final = [
    pytest.param(router, PEERS, id=router, marks=marks_for(*PEERS.values()) + profile_marks(commit))
    for router, commit in VERSIONS.items()
]
WITH_NEWEST: Final = [
    pytest.param(router, NEWEST_PEERS, id=f"{router}-newest", marks=profile_marks(VERSIONS[router]))
    for router in list(VERSIONS)[-2:]
]


@pytest.mark.parametrize(("router", "peers"), WITH_ALL + WITH_NEWEST)
def test_all_packages_serve_each_other_before_and_after_a_restart(
    router: str, peers: dict[str, str], tmp_path: Path
) -> None:
    (port,) = free_ports(1)
    node = NodeProcess(tmp_path, "node", port, settings_for(port, tmp_path))
    if commit := VERSIONS[router]:
        node.environment["PYTHONPATH"] = str(unpacked(commit, tmp_path / "router"))
    with ExitStack() as stack:
        for name in peers:
            stack.callback(stack.enter_context(start_peer(name, node.url, tmp_path)).kill)
        for word in ("before", "after"):
            with node.serving():
                check_all_pairs(node, peers, word)
