"""Every module name of release 0.14.0 stays importable, and our own code uses none that has moved."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.releases import COMMITS, ROOT, require_history

# Each case needs a new interpreter, because the first use of a former name changes how Python finds modules.
IMPORT_ALL = """
import importlib, sys, txaio
txaio.use_twisted()
for name in sys.argv[1:]:
    module = importlib.import_module(name)
    assert module is importlib.import_module(module.__name__), name
    assert module.__spec__.name == module.__name__, name
    print(name, module.__name__, module.__file__)
"""


def python(program: str, *arguments: str, directory: Path = ROOT) -> str:
    done = subprocess.run(
        [sys.executable, "-c", program, *arguments], cwd=directory, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.fixture(scope="module")
def installation(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A copy of the package without the directories that only hold the bytecode of moved modules."""
    directory = tmp_path_factory.mktemp("installation")

    def leftovers(parent: str, names: list[str]) -> list[str]:
        return [name for name in names if [each.name for each in Path(parent, name).glob("*")] == ["__pycache__"]]

    shutil.copytree(ROOT / "wampha", directory / "wampha", ignore=leftovers)
    return directory


@pytest.fixture(scope="module")
def released_names() -> list[str]:
    require_history()
    command = ["git", "ls-tree", "-r", "--name-only", COMMITS["0.14.0"], "wampha"]
    files = subprocess.check_output(command, cwd=ROOT, text=True).split()
    # `__main__.py` would run a command.
    modules = [file for file in files if file.endswith(".py") and file != "wampha/__main__.py"]
    return [file.removesuffix(".py").removesuffix("/__init__").replace("/", ".") for file in modules]


@pytest.fixture(scope="module")
def current_names(released_names: list[str], installation: Path) -> dict[str, str]:
    """The name of the module that each released name gives."""
    rows = [line.split(maxsplit=2) for line in python(IMPORT_ALL, *released_names, directory=installation).splitlines()]
    for _, current, file in rows:
        path = Path(file).relative_to(installation).with_suffix("")
        assert ".".join(path.parts).removesuffix(".__init__") == current, "its file ran under a former name"
    return {name: current for name, current, _ in rows}


def test_each_released_name_gives_a_module_of_its_own(released_names, current_names):
    assert list(current_names) == released_names
    assert len(set(current_names.values())) == len(released_names) > 700
    assert current_names["wampha.cluster.tenure"] == "wampha.links.split_clusters"
    assert current_names["wampha.web.child.main"] == "wampha.extensions.web.child.main"
    assert current_names["wampha.components.run_class"] == "wampha.components.run_class"


def test_our_own_code_imports_only_todays_names(current_names):
    moved = {name for name, current in current_names.items() if name != current}
    files = subprocess.check_output(["git", "ls-files", "*.py"], cwd=ROOT, text=True).split()
    found = set()
    for file in files:
        if (ROOT / file).exists() and moved.intersection(imported_by(ROOT / file)):
            found.add(file)
    assert found == {"tests/released/replay.py"}, "only a script that runs with an earlier release may use them"


def imported_by(file: Path) -> set[str]:
    """Return the names that a file's import statements may refer to. Parsing all files would take ten seconds."""
    text = file.read_text()
    names = set(re.findall(r"(?m)^\s*(?:from|import) (wampha[\w.]*)", text))
    for package, members in re.findall(r"(?m)^\s*from (wampha[\w.]*) import (\([^)]*\)|.*)", text):
        names.update(f"{package}.{member}" for member in re.findall(r"(?<!as )\b\w+", members))
    return names


@pytest.mark.parametrize(
    ("statement", "current"),
    [
        ("import wampha.mqtt.topics; found = wampha.mqtt.topics", "wampha.extensions.mqtt.topics"),
        ("from wampha import metrics as found", "wampha.base.metrics"),
        ("from wampha import web as found", "wampha.extensions.web"),
        ("import wampha.web.child as found", "wampha.extensions.web.child"),
        ("from wampha.cluster import tenure as found", "wampha.links.split_clusters"),
    ],
)
def test_each_form_of_import_works_as_the_first_use_of_a_former_name(statement, current, installation):
    python(f"{statement}\nimport sys\nassert found is sys.modules[{current!r}]", directory=installation)


def test_the_spec_of_a_former_name_leads_to_todays_file(installation):
    program = "import importlib.util; print(importlib.util.find_spec('wampha.plugins').origin)"
    assert python(program, directory=installation) == f"{installation}/wampha/extensions/plugins/__init__.py\n"


SECOND_THREAD = """
import sys, threading
name, slow_file, statement = sys.argv[1:]
errors = []
threading.excepthook = lambda failure: errors.append(failure.exc_value)
second = threading.Thread(target=exec, args=(statement, {}))

def start_second(event, arguments):
    if event == "exec" and arguments[0].co_filename.endswith(slow_file) and second.ident is None:
        second.start()
        second.join(0.1)

sys.addaudithook(start_second)
__import__(name)
second.join()
assert not errors, errors
"""


@pytest.mark.parametrize(
    ("name", "slow_file", "statement"),
    [
        ("wampha.stages", "base/node_stages.py", "from wampha.stages import Stage"),
        ("wampha.mqtt", "extensions/mqtt/__init__.py", "import wampha.mqtt.wire"),
    ],
)
def test_a_second_thread_may_use_a_former_name_during_its_first_import(name, slow_file, statement, installation):
    python(SECOND_THREAD, name, slow_file, statement, directory=installation)


def test_the_directory_that_git_leaves_for_old_bytecode_hides_no_module(installation, tmp_path):
    shutil.copytree(installation / "wampha", tmp_path / "wampha")
    (tmp_path / "wampha/mqtt/__pycache__").mkdir(parents=True)
    program = "from wampha.mqtt import topics; print(topics.__name__)"
    assert python(program, directory=tmp_path) == "wampha.extensions.mqtt.topics\n"


@pytest.mark.parametrize("name", ["wampha.missing", "wampha.mqtt.missing", "wampha.metrics_missing"])
def test_a_missing_module_is_reported_under_the_name_that_was_asked_for(name, installation):
    program = f"try:\n    import {name}\nexcept ModuleNotFoundError as error:\n    print(error.name)"
    assert python(program, directory=installation) == f"{name}\n"


def test_a_node_never_loads_the_table():
    program = """
import importlib.util, sys, wampha.tap, wampha.cli, txaio
txaio.use_twisted()
import wampha.node.node
assert importlib.util.find_spec("a_missing_library") is None
print("wampha.compat_modules" in sys.modules)
"""
    assert python(program) == "False\n"
