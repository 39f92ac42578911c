"""The `components` section: validation, and warnings about components that could not start."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from wampha.config.components import RouterSettings, startup_problems
from wampha.config.difference import differences, merged
from wampha.config.load import examine
from wampha.errors import ConfigError

REST = """\
realms:
  - {name: realm1, roles: [{name: backend, permissions: [{uri: "*", allow: {call: true}}]}, {name: guest}]}
  - {name: realm2, roles: [{name: other, permissions: [{uri: "*", allow: {call: true}}]}]}
listeners:
  - {endpoint: "tcp:8080:interface=127.0.0.1", auth: {anonymous: {role: backend}}}
components:
"""
JOINS = "realm: realm1, role: backend"


def written(folder: Path, *components: str) -> Path:
    path = folder / "config.yaml"
    path.write_text(REST + "".join(f"  - {{{component}}}\n" for component in components))
    return path


def warnings(folder: Path, *components: str) -> list[str]:
    """Return the warnings for these components, without file and position."""
    found = examine(written(folder, *components)).warnings
    return [text for line in found if (text := line.partition(": ")[2]).startswith("components")]


@pytest.mark.parametrize(
    "component, sentence",
    [
        ("name: a", "components[0]: should have exactly one of command, class"),
        ("name: a, command: x, class: a.B", "components[0]: should have exactly one of command, class"),
        ('name: a, command: "python3 \'x"', "components[0].command: cannot be split into words: no closing quotation"),
        ("name: a, command: x, realm: realm1", "components[0]: should have a realm and a role, or neither"),
        ("name: a, class: a.B", "components[0]: should have a realm and a role"),
        (f"name: a, class: Backend, {JOINS}", "components[0].class: should be a module and a class"),
        (f"name: a, class: a.B, callbacks: {{join: a.b}}, {JOINS}", "components[0]: should have exactly one of"),
        (f"name: a, callbacks: {{}}, {JOINS}", "components[0]: should have exactly one of"),
        (
            f"name: a, callbacks: {{join: b}}, {JOINS}",
            "components[0].callbacks.join: should be a module and a function",
        ),
        ("name: a, callbacks: {join: a.b}", "components[0]: should have a realm and a role"),
        (f"name: a, create: a.b, {JOINS}", "components[0]: should have create and procedure, or neither"),
        (f"name: a, class: a.B, procedure: a.b, {JOINS}", "components[0]: should have create and procedure"),
        (f"name: a, command: x, {JOINS}, extra: {{a: 1}}", "components[0]: should not have extra with a command"),
        (f"name: a, class: a.B, {JOINS}, router: {{url: 'ws://a'}}", "components[0]: has router, so it should have"),
        ("name: a, command: x, realm: realm1, router: {url: 'ws://a'}", "components[0]: has router, so it should have"),
        ("name: a, class: a.B, realm: a, router: {url: a}", "components[0].router: should have a url such as ws://"),
        ("name: a, class: a.B, realm: a, router: {url: 'rs://a'}", "components[0].router: should name the port"),
        (
            "name: a, class: a.B, realm: a, router: {url: 'ws://a', key: k}",
            "components[0].router: should have certificate and key, or neither",
        ),
        ("name: a, command: x, realm: realm1, role: other", 'components[0].role: realm "realm1" has no role "other"'),
        ("name: a, command: x, realm: realm1, role: bakend", 'components[0].role: no realm has a role "bakend"'),
        ("name: a, command: x, realm: realm3, role: other", 'components[0].realm: there is no realm "realm3"'),
    ],
)
def test_a_component_mistake_is_reported_at_its_position(tmp_path: Path, component: str, sentence: str) -> None:
    with pytest.raises(ConfigError) as raised:
        examine(written(tmp_path, component))
    (problem,) = raised.value.problems
    assert sentence in problem


def test_a_class_with_a_router_section_may_use_an_unknown_realm(tmp_path: Path) -> None:
    (tmp_path / "a.py").write_text("class B: ...")
    files = "ca: [ca.crt], certificate: a.crt, key: a.key"
    path = written(tmp_path, f"name: a, class: a.B, realm: other, router: {{url: 'wss://a:1/ws', {files}}}")
    told = examine(path)
    router = told.settings.components[0].router
    assert router is not None and router.place == ("a", 1)
    assert (router.ca, router.key) == ((str(tmp_path / "ca.crt"),), str(tmp_path / "a.key"))
    assert [line.rpartition("names ")[2] for line in told.warnings if "].router" in line] == [
        f"{tmp_path / 'a.crt'}, which is not a file"
    ]


@pytest.mark.parametrize(
    ("url", "address", "place"),
    [
        ("wss://a/ws", None, ("a", 443)),
        ("ws://[::1]:8080", None, ("::1", 8080)),
        ("wss://a:8080", "127.0.0.1:1", ("127.0.0.1", 1)),
        ("rs://localhost", "unix:/run/a.sock", "/run/a.sock"),
    ],
)
def test_router_url_and_address_select_the_target(url: str, address: str | None, place: Any) -> None:
    assert RouterSettings(url=url, address=address).place == place


def test_duplicate_component_names_are_rejected(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match='"a" is given twice'):
        examine(written(tmp_path, "name: a, command: x", "name: a, command: y"))


def test_a_command_is_split_like_a_shell_and_paths_are_relative_to_the_file(tmp_path: Path) -> None:
    (tmp_path / "lib").mkdir()
    settings = examine(
        written(
            tmp_path,
            "name: a, command: \"java -cp 'a b/*' $HOME\", directory: lib, python_path: [lib]",
            "name: b, command: [sh, -c, 'a  b']",
        )
    ).settings
    first, second = settings.components
    assert first.command == ("java", "-cp", "a b/*", "$HOME")
    assert (first.directory, first.python_path) == (str(tmp_path / "lib"), (str(tmp_path / "lib"),))
    assert second.command == ("sh", "-c", "a  b")
    assert second.directory == str(tmp_path)


def test_component_directories_become_absolute(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    written(tmp_path, f"name: a, class: a.B, {JOINS}, directory: lib, python_path: [.]")
    monkeypatch.chdir(tmp_path)
    (component,) = examine(Path("config.yaml")).settings.components
    assert (component.directory, component.python_path) == (str(tmp_path / "lib"), (str(tmp_path),))


def test_missing_directories_and_classes_get_a_warning_without_running_code(tmp_path: Path) -> None:
    package = tmp_path / "lib" / "package"
    package.mkdir(parents=True)
    (package / "__init__.py").write_text("raise SystemExit('user code has run')")
    (package / "module.py").write_text("raise SystemExit('user code has run')\nclass Class: pass\nOther = Class\n")
    (package / "broken.py").write_text("class Class(:")
    (package / "all.py").write_text("from package.module import *")
    (tmp_path / "lib" / "space" / "below").mkdir(parents=True)
    (tmp_path / "lib" / "space" / "below" / "it.py").write_text("from package.module import Class as Name")
    found = ["package.module.Class", "package.module.Other", "package.all.Unknown", "space.below.it.Name"]
    found += ["autobahn.twisted.wamp.ApplicationSession"]
    sections = [f"name: c{number}, class: {name}, {JOINS}, python_path: [lib]" for number, name in enumerate(found)]
    assert warnings(tmp_path, *sections) == []
    missing = {
        "package.module.Missing": f"names Missing, which {package}/module.py does not define",
        "package.missing.Class": f"names a module package.missing, which is not in {package}",
        "nowhere.Class": "names a module nowhere, which is not in",
        "package.broken.Class": f"names a module that Python cannot read: {package}/broken.py",
    }
    for name, sentence in missing.items():
        (told,) = warnings(tmp_path, f"name: a, class: {name}, {JOINS}, python_path: [lib]")
        assert told.startswith(f"components[0].class: warning: {sentence}")
    (told,) = warnings(tmp_path, "name: a, command: x, directory: gone")
    assert told.startswith(f"components[0].directory: warning: names {tmp_path}/gone, which is not a directory")
    (told,) = warnings(tmp_path, "name: a, command: x, python_path: [gone]")
    assert told.startswith("components[0].python_path: warning:")


def test_missing_functions_get_a_warning(tmp_path: Path) -> None:
    (tmp_path / "gate.py").write_text("async def create(config, _): pass\ndef joined(session, details): pass")
    found = f"name: a, create: gate.create, procedure: com.authenticate, {JOINS}"
    assert warnings(tmp_path, found, f"name: b, callbacks: {{join: gate.joined}}, {JOINS}") == []
    told = warnings(tmp_path, found.replace("gate", "gates"), f"name: b, callbacks: {{join: gate.left}}, {JOINS}")
    assert [line.partition(",")[0] for line in told] == [
        "components[0].create: warning: names a module gates",
        "components[1].callbacks: warning: names left",
    ]


def test_inaccessible_directories_get_a_warning(tmp_path: Path) -> None:
    refused = "x" * 300  # the system rejects this name, like an inaccessible directory
    (told,) = warnings(tmp_path, f"name: a, command: x, directory: {refused}")
    assert "is not a directory" in told
    name, folder = warnings(tmp_path, f"name: a, class: nowhere.Class, {JOINS}, python_path: [{refused}]")
    assert "is not a directory" in folder and "names a module nowhere" in name


def test_components_may_change_while_a_node_runs(tmp_path: Path) -> None:
    before = examine(written(tmp_path, "name: a, command: x", "name: b, command: x")).settings
    after = examine(written(tmp_path, "name: b, command: y", "name: c, command: x, environment: {SECRET: s}")).settings
    found = differences(before, after)
    assert [str(each) for each in found] == [
        "components[a] (removed)",
        "components[b].command",
        "components[c] (added)",
    ]
    assert all(each.live for each in found)
    assert merged(before, after).components == after.components


def test_a_runnable_component_has_no_startup_problems(tmp_path: Path) -> None:
    (component,) = examine(written(tmp_path, "name: a, command: 'true'")).settings.components
    assert list(startup_problems(component)) == []
