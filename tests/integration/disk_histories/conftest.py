from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.integration.disk_histories.rig import Operator, configure
from tests.support.commands import commands
from tests.support.nodes import Cluster, NodeProcess


@pytest.fixture
def operator(tmp_path: Path) -> Iterator[Operator]:
    with commands(tmp_path) as made:
        yield Operator(made)


@pytest.fixture
def standalone(fresh_node: Callable[..., NodeProcess]) -> NodeProcess:
    """A standalone node with a history on disk. It does not run yet."""
    node = fresh_node()
    configure([node])
    return node


@pytest.fixture
def voters(fresh_cluster: Callable[[], Cluster]) -> Cluster:
    """Three voters with a history on disk. They don't run yet."""
    cluster = fresh_cluster()
    configure(cluster)
    return cluster
