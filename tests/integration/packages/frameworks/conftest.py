"""An application's project outside the checkout."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from tools.release.files import ROOT, run


@pytest.fixture(scope="session")
def project(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Install the packed library. The other packages are borrowed, so that the tests need no network."""
    parent = tmp_path_factory.mktemp("application")
    (parent / "node_modules").symlink_to(Path(__file__).with_name("node_modules"))
    project = parent / "project"
    shutil.copytree(ROOT / "clients/js/node_modules/ws", project / "node_modules/ws")
    archive = run("npm", "pack", "--silent", "--pack-destination", project, ROOT / "clients/js")
    run("npm", "install", "--prefix", project, "--offline", "--no-audit", project / archive)
    return project
