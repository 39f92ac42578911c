"""Fixtures for most tests in this directory: a standalone node and a cluster of three."""

from __future__ import annotations

import pytest

from tests.support.core import Cluster, Node


@pytest.fixture
def node() -> Node:
    return Node()


@pytest.fixture
def cluster() -> Cluster:
    return Cluster("a", "b", "c")
