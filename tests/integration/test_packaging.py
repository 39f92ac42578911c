"""Check the wheel's contents, and that it alone makes `twistd wampha` and `wampha` work from any directory."""

from __future__ import annotations

import shutil
import subprocess
import sys
import sysconfig
import zipfile
from pathlib import Path

import pytest

from tests.support.sites import Sites

ROOT = Path(__file__).parents[2]
SOURCES = ("setup.cfg", "pyproject.toml", "MANIFEST.in", "README.md", "LICENSE", "crossbar.py", "wampha", "twisted")
LIBRARY = "clients/python/src/wampha_client"

# equivalent to the `twistd` script
TWISTD = "import sys; from twisted.scripts.twistd import run; sys.argv[0] = 'twistd'; run()"


def run(*command: str | Path, folder: Path) -> str:
    """Run a command in a directory without PYTHONPATH, and return its output."""
    ran = subprocess.run(
        list(map(str, command)), cwd=folder, env={"PATH": "/usr/bin:/bin"}, capture_output=True, text=True, check=False
    )
    assert ran.returncode == 0, ran.stdout + ran.stderr
    return ran.stdout


@pytest.fixture(scope="module")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Build the wheel from a copy of the sources, as setuptools writes beside them; no network is used."""
    folder = tmp_path_factory.mktemp("sources")
    for name in (*SOURCES, LIBRARY, "tools"):
        source, ignored = ROOT / name, shutil.ignore_patterns("__pycache__", "dropin.cache")
        if source.is_dir():
            shutil.copytree(source, folder / name, ignore=ignored)
        else:
            shutil.copy(source, folder)
    pip = (sys.executable, "-m", "pip", "--disable-pip-version-check", "wheel", "--quiet")
    run(*pip, "--no-deps", "--no-index", "--no-build-isolation", "--wheel-dir", folder / "dist", ".", folder=folder)
    (built,) = (folder / "dist").glob("*.whl")
    return built


@pytest.fixture(scope="module")
def installed(wheel: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Install the wheel into an environment of its own, which borrows only the dependencies; return its `bin`."""
    folder = tmp_path_factory.mktemp("installed")
    run(sys.executable, "-m", "venv", "--without-pip", folder, folder=folder)
    python = folder / "bin" / "python"
    pip = (sys.executable, "-m", "pip", "--disable-pip-version-check", "--python", python, "install", "--quiet")
    run(*pip, "--no-deps", "--no-index", wheel, folder=folder)
    # A path entry brings in the modules beside it, but does not process the .pth files there: no editable wampha.
    site_packages = next((folder / "lib").glob("python*")) / "site-packages"
    (site_packages / "dependencies.pth").write_text(sysconfig.get_path("purelib") + "\n")
    return folder / "bin"


def test_the_wheel_holds_the_package_the_plugin_and_nothing_else(wheel: Path) -> None:
    with zipfile.ZipFile(wheel) as archive:
        names = {name for name in archive.namelist() if ".dist-info/" not in name}
    modules = {str(path.relative_to(ROOT)) for path in (ROOT / "wampha").rglob("*.py")}
    page = {str(path.relative_to(ROOT)) for path in (ROOT / "wampha/admin/page").iterdir()}
    data = {"wampha/py.typed", "wampha/config/schema.json", "wampha/extensions/plugins/kernel.wat", *page}
    data |= {"wampha/extensions/plugins/json-schema.wasm", "wampha/extensions/plugins/json-schema.LICENSE.txt"}
    library = {path.name for path in (ROOT / LIBRARY).glob("_*.py")} | {"asyncio.py", "relay.py"}
    modules |= {f"wampha/bundled/wampha_client/{name}" for name in library}
    assert names == modules | data | {"twisted/plugins/wampha_plugin.py", "crossbar.py"}


def test_the_wheel_makes_pip_look_for_no_package_of_ours(wheel: Path) -> None:
    with zipfile.ZipFile(wheel) as archive:
        (metadata,) = (archive.read(name).decode() for name in archive.namelist() if name.endswith("/METADATA"))
    required = [line for line in metadata.splitlines() if line.startswith("Requires-Dist:")]
    assert required and not [line for line in required if "wampha" in line.lower()]


def test_the_wheel_alone_runs_an_uplink(installed: Path, tmp_path: Path) -> None:
    with Sites(tmp_path, stored=False) as sites:
        sites.edge.first.prefix.extend(["env", "--unset=PYTHONPATH", str(installed / "python")])
        sites.start().wait_until_linked()
        command = Path(f"/proc/{sites.edge.active()[1]['pid']}/cmdline").read_text()
        assert command.startswith(str(installed))


def test_the_module_crossbar_runs_but_cannot_be_imported(installed: Path, tmp_path: Path) -> None:
    assert "Crossbar.io" in run(installed / "python", "-m", "crossbar", "version", folder=tmp_path)
    program = "try: import crossbar\nexcept ModuleNotFoundError: print('missing')"
    assert run(installed / "python", "-c", program, folder=tmp_path) == "missing\n"


def test_a_directory_named_crossbar_can_be_imported(installed: Path, tmp_path: Path) -> None:
    (tmp_path / "crossbar").mkdir()
    (tmp_path / "crossbar" / "backend.py").write_text("NAME = 'mine'")
    program = "import crossbar.backend, sys; sys.path.append('more'); import crossbar.backend as b; print(b.NAME)"
    assert run(installed / "python", "-c", program, folder=tmp_path) == "mine\n"
    assert "Crossbar.io" in run(installed / "python", "-m", "crossbar", "version", folder=tmp_path)


def test_twistd_lists_wampha_in_an_empty_folder(installed: Path, tmp_path: Path) -> None:
    output = run(installed / "python", "-c", TWISTD, "--help", folder=tmp_path)
    listed = [line.split()[0] for line in output.splitlines() if line.startswith("    ") and line.strip()]
    assert "wampha" in listed


def test_the_plugin_comes_from_the_wheel(installed: Path, tmp_path: Path) -> None:
    """Otherwise the test above would test the checkout."""
    program = "import wampha, twisted.plugins.wampha_plugin as plugin; print(wampha.__file__); print(plugin.__file__)"
    for file in run(installed / "python", "-c", program, folder=tmp_path).splitlines():
        assert Path(file).is_relative_to(installed.parent)


def test_twistd_wampha_has_its_options(installed: Path, tmp_path: Path) -> None:
    assert "--config=" in run(installed / "python", "-c", TWISTD, "wampha", "--help", folder=tmp_path)


def test_the_command_is_installed(installed: Path, tmp_path: Path) -> None:
    checked = run(installed / "wampha", "check", "-c", ROOT / "config" / "single.yaml", folder=tmp_path)
    assert "OK, standalone node wampha" in checked
