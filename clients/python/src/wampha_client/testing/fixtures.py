"""Fixtures for pytest. To use them, add `-p` and this module's name to `addopts` in pytest.ini.

No entry point loads them, so that installing the package changes no project's tests.
"""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from . import Cluster, ClusterError


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addini("wampha_dev", "the arguments of `wampha dev` for the fixture wampha", "args", ["config.yaml"])


@pytest.fixture(scope="session")
def wampha_session(pytestconfig: pytest.Config) -> Iterator[Cluster]:
    """Yield the cluster that all tests share, with free ports and temporary data. Set WAMPHA_URLS to its URLs."""
    arguments = ("--isolated", *pytestconfig.getini("wampha_dev"))
    try:
        cluster = Cluster(*arguments, directory=pytestconfig.rootpath)
    except ClusterError as error:
        raise pytest.fail.Exception(str(error), pytrace=False) from None
    with cluster, pytest.MonkeyPatch.context() as patch:
        patch.setenv("WAMPHA_URLS", ",".join(cluster.urls))
        yield cluster


@pytest.fixture
def wampha(wampha_session: Cluster) -> Cluster:
    """Return the shared cluster, after starting whatever an earlier test has killed or paused."""
    wampha_session.start()
    return wampha_session
