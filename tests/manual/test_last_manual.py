"""Today's `wampha check` accepts the YAML blocks and example files of the last release's manual."""

from __future__ import annotations

import re
import shutil
import subprocess
import textwrap
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

import pytest
import yaml
from click.testing import CliRunner

from tests.manual.fragments import completed
from tests.support import pki, plugins
from tests.support.releases import LAST, ROOT, require_history
from tools.docs.commands import command_at

PAGES: Final = (
    "README.md",
    *(f"docs/{part}/*.md" for part in ("start", "build", "operate", "migrate", "reference")),
    *(f"{part}/*/README.md" for part in ("helm", "clients", "examples")),
)
FILES: Final = (
    *("config/*.yaml", "examples/*.yaml", "examples/*/config.yaml"),
    *("packaging/compose/node.yaml", "packaging/image/config.yaml"),
)
CHART_PAGES: Final = ("docs/operate/kubernetes.md", "helm/wampha/README.md")
FOREIGN_KEYS: Final = {"scrape_configs", "networkPolicy"}  # of Prometheus, and of the chart
SYSTEM_PATH: Final = re.compile(r"(?<=[ :])/(?=(?:app|etc/wampha-secrets|plugins|run|srv|var)\b)")
SECRET: Final = 4 * "0123456789abcdef"
HASH: Final = "$argon2id$v=19$m=19456,t=2,p=1$hxa5RIL+UHyqO5hwgcKqDQ$qhx9j0UccfwmIhg9vNjp39xcsYoLfFLz/zXKGpCTEA0"
VARIABLES: Final = {
    **dict.fromkeys(("SECRET", "WAMPHA_SECRET", "TOKEN_SECRET", "BACKEND_TICKET", "WEB_TICKET", "ACME_TICKET"), SECRET),
    **dict.fromkeys(("ALICE_HASH", "BOB_HASH"), HASH),
    **dict.fromkeys(("NODE", "NODE_NAME"), "node-0"),
    "NODE_ADDRESS": "10.1.0.10",
    "ADVERTISE": "node-0:8071",
}


@pytest.fixture(scope="module")
def release(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a directory with the last release's manual and examples."""
    require_history()
    directory = tmp_path_factory.mktemp("release")
    parts = {pattern.partition("/")[0] for pattern in (*PAGES, *FILES)}
    archive = subprocess.run(["git", "-C", ROOT, "archive", LAST, *parts], capture_output=True, check=True)
    subprocess.run(["tar", "-x", "-C", directory], input=archive.stdout, check=True)
    return directory


@pytest.fixture
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return the current directory, which has the files that the manual tells its reader to create."""
    project = tmp_path / "project"
    for name in ("www", "app", "plugins", "run/wampha", "etc/wampha-secrets/hub", "../static"):
        (project / name).mkdir(parents=True)
    monkeypatch.chdir(project)
    for arguments in ("tls router", "--node nodes node-0 master-0"):
        command_at(("certs",)).main(arguments.split(), standalone_mode=False)
    shutil.copy("tls/router.pem", "fullchain.pem")
    shutil.copy("tls/router.key", "privkey.pem")
    Path("tls/revoked.crl").write_bytes(pki.crl(pki.issue("ca", pki.IS_CA)))
    for name in ("shop.wasm", "plugins/shop.wasm"):
        Path(name).write_bytes(plugins.rules())
    for name in ("cluster.secret", "token.secret", "ship1.ticket", "etc/wampha-secrets/hub/ticket"):
        Path(name).write_text(SECRET)
    for name in ("ship1.key", "ship1.pub"):
        Path(name).write_text("5e" * 32)
    for name in ("admin.hash", "backend.hash", "lamp.hash"):
        Path(name).write_text(HASH)
    return project


def matches(directory: Path, patterns: tuple[str, ...]) -> list[Path]:
    return [path for pattern in patterns for path in sorted(directory.glob(pattern))]


def relocated(text: str) -> str:
    """Make system paths relative, so that the result depends on neither the machine nor the user."""
    return SYSTEM_PATH.sub("", text)


def fragments(release: Path) -> Iterator[tuple[str, Any]]:
    """Yield the page and line of each block with a node's settings, and those settings."""
    for path in matches(release, PAGES):
        page = str(path.relative_to(release))
        text = path.read_text()
        for block in re.finditer(r"(?ms)^ *```yaml\n(.*?)^ *```$", text):
            shown = yaml.safe_load(relocated(textwrap.dedent(block[1])))
            line = text.count("\n", 0, block.start()) + 1
            if page in CHART_PAGES:
                if "config" in shown:
                    yield f"{page}:{line}", shown["config"]
            elif isinstance(shown, list) or FOREIGN_KEYS.isdisjoint(shown):
                yield f"{page}:{line}", shown


def surprise(file: Path) -> str | None:
    """Return the output of `wampha check`, unless it accepts the file."""
    result = CliRunner().invoke(command_at(("check",)), [str(file)], env=VARIABLES, catch_exceptions=False)
    return None if result.exit_code == 0 else result.output


def test_each_block_loads(release: Path, project: Path) -> None:
    file = project / "config.yaml"
    surprises = {}
    for place, fragment in fragments(release):
        file.write_text(yaml.safe_dump(completed(fragment)))
        surprises[place] = surprise(file)
    assert len(surprises) > 50
    assert [f"{place}: {output}" for place, output in surprises.items() if output] == []


def test_each_example_file_loads(release: Path) -> None:
    surprises = {}
    for file in matches(release, FILES):
        file.write_text(relocated(file.read_text()))
        surprises[str(file.relative_to(release))] = surprise(file)
    assert len(surprises) > 10
    assert [f"{name}: {output}" for name, output in surprises.items() if output] == []
