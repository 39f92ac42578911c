"""The packages and routers of the last release and of today work in every pairing."""

from __future__ import annotations

from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.released.checkout import Checkout
from tests.released.packages.peers import PEERS, VERSIONS, check_all_pairs, settings_for, start_peer
from tests.support.nodes import NodeProcess
from tests.support.ports import free_ports

pytestmark = [pytest.mark.integration, pytest.mark.javascript]


@pytest.mark.parametrize("router", VERSIONS)
def test_all_packages_serve_each_other_before_and_after_a_restart(router: str, tmp_path: Path) -> None:
    (port,) = free_ports(1)
    node = NodeProcess(tmp_path, "node", port, settings_for(port, tmp_path))
    if commit := VERSIONS[router]:
        Checkout.of(commit, tmp_path / "router").prepare(node)
    with ExitStack() as stack:
        for name in PEERS:
            stack.callback(stack.enter_context(start_peer(name, node.url, tmp_path)).kill)
        for word in ("before", "after"):
            with node.serving():
                check_all_pairs(node, word)
