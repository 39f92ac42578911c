"""`wampha check` and the converter catch the easy mistakes on the way from Crossbar.io to a cluster."""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import Any, Final

import pytest
from click.testing import CliRunner, Result

from tests.unit.config.conversion import ALL, REALM, WEB, converted, node, run
from wampha.cli.configure.check import check

VOTERS: Final = [{"name": "a", "address": "10.1.0.10:8071"}]
CLUSTER: Final = {
    "node": {"name": "a", "run_dir": "run"},
    "cluster": {"name": "c", "listen": "tcp:8071", "advertise": "10.1.0.10:8071", "secret": "s" * 32, "voters": VOTERS},
}
ROLES: Final = [
    {"name": "auth", "permissions": [{"uri": "auth.check", "allow": {"register": True}}]},
    {"name": "backend", "permissions": [{"uri": "app.*", "allow": ALL}]},
]
AUTHORIZED: Final = {"name": "user", "authorizer": "auth.check"}
DYNAMIC: Final = {"ticket": {"type": "dynamic", "authenticator": "auth.check"}}
SOURCES: Final = {
    "single": 'class App:\n    def onJoin(self, _): self.register(print, "auth.check")',
    "shared": 'class App:\n    def onJoin(self, _): self.register(print, "auth.check", Options(invoke="random"))',
    "other": "class App: pass",
}
GUEST: Final = {"type": "guest", "id": "guest", "executable": "sh"}


def checked(folder: Path, settings: dict[str, Any]) -> Result:
    (folder / "a.json").write_text(json.dumps(settings))
    result = CliRunner().invoke(check, [str(folder / "a.json")])
    assert result.exit_code == 0, result.output
    return result


def crossbar_file(folder: Path, *modules: str, role: str = "auth") -> dict[str, Any]:
    """Write the modules, and return a node with a dynamic authenticator that runs a class of each."""
    for module in modules:
        (folder / f"{module}.py").write_text(SOURCES[module])
    classes = [{"id": each, "classname": f"{each}.App", "realm": "realm1", "role": role} for each in modules]
    web = {**WEB, "paths": {"ws": {"type": "websocket", "auth": DYNAMIC}}}
    return node(web, realms=[{"name": "realm1", "roles": ROLES}], components=classes)


def singletons(text: str) -> list[str]:
    return re.findall(r"if (.*) serves auth.check", text)


@pytest.mark.parametrize(
    ("runs", "singleton", "unshared"),
    [
        ({"single": "one"}, ['"single"'], []),
        ({"shared": "one"}, ['"shared"'], []),
        ({"single": "each"}, [], ["single"]),
        ({"shared": "each"}, [], []),
        ({"other": "each"}, [], []),
        ({"shared": "each", "other": "one"}, [], []),
        ({"shared": "one", "other": "each"}, ['"shared"'], []),
        ({"single": "one", "shared": "each"}, [], []),
    ],
)
def test_check_notes_an_authenticator_that_one_node_serves(
    tmp_path: Path, runs: dict[str, str], singleton: list[str], unshared: list[str]
) -> None:
    settings, _ = converted(tmp_path, crossbar_file(tmp_path, *runs))
    for component in settings["components"]:
        component["run"] = runs[component["name"]]
    assert "auth.check" not in checked(tmp_path, settings).output, "a standalone node needs no note"
    result = checked(tmp_path, settings | CLUSTER)
    assert singletons(result.stderr) == singleton
    assert re.findall(r'"(\w+)" runs on every node', result.stderr) == unshared
    assert len(result.stdout.splitlines()) == 1


@pytest.mark.parametrize(
    ("role", "guests", "expected"),
    [("auth", [], ['"other"']), ("auth", [GUEST], ['"other"']), ("backend", [], []), ("backend", [GUEST], ['"guest"'])],
)
def test_the_converter_names_the_component_that_may_serve_logins(
    tmp_path: Path, role: str, guests: list[Any], expected: list[str]
) -> None:
    data = crossbar_file(tmp_path, "other", role=role)
    data["workers"] += guests
    (tmp_path / "config.json").write_text(json.dumps(data))
    result = run(tmp_path / "config.json")
    assert result.exit_code == 0
    assert singletons(result.stderr) == singletons(result.stdout) == expected


def test_an_authorizer_gets_the_advice_but_a_function_or_a_worker_does_not(tmp_path: Path) -> None:
    data = crossbar_file(tmp_path, "other")
    router = data["workers"][0]
    router["realms"] = [{"name": "realm1", "roles": [*ROLES, AUTHORIZED]}]
    router["transports"][0]["paths"]["ws"]["auth"] = {"ticket": {"type": "function", "create": "other.App"}}
    data["workers"].append(GUEST)
    settings, _ = converted(tmp_path, data)
    settings["realms"][0]["queues"] = [{"name": "mail", "uri": "app.mail", "call": "app.send"}]
    assert re.findall(r" serves (\S+),", checked(tmp_path, settings | CLUSTER).stderr) == ["auth.check"]


def test_a_function_needs_no_edit_although_its_source_names_its_procedure(tmp_path: Path) -> None:
    data = crossbar_file(tmp_path)
    data["workers"][0]["transports"][0]["paths"]["ws"]["auth"] = {
        "ticket": {"type": "function", "create": "login.make"}
    }
    source = tmp_path / "login.py"
    source.write_text("def make(): pass\n")
    settings, _ = converted(tmp_path, data)
    (function,) = settings["components"]
    source.write_text(f"def make(): pass  # serves {function['procedure']}\n")
    assert "runs on every node" not in checked(tmp_path, settings | CLUSTER).stderr


@pytest.mark.parametrize(
    ("proxies", "endpoint", "sections", "expected"),
    [
        (["10.1.0.1"], "tcp:8080", {}, ["monitoring"]),
        (["10.1.0.1"], "tcp:8080", {"monitoring": None}, ["monitoring"]),
        (["10.1.0.1"], "tcp:8080", {"monitoring": {"endpoint": "tcp:9180:interface=10.1.0.10"}}, []),
        (["10.1.0.1"], "tcp:8080:interface=127.0.0.1", {"monitoring": {"endpoint": "tcp:9180"}}, ["listener"]),
        (["10.1.0.1", "127.0.0.1"], "tcp:8080:interface=127.0.0.1", {}, []),
        (["unix"], "unix:/run/w.sock", {}, []),
        ([], "tcp:8080", {}, []),
    ],
)
def test_check_notes_a_port_that_the_load_balancer_cannot_reach(
    tmp_path: Path, proxies: list[str], endpoint: str, sections: dict[str, Any], expected: list[str]
) -> None:
    settings, _ = converted(tmp_path, node(WEB))
    settings["listeners"][0]["endpoint"] = endpoint
    if proxies:
        settings["listeners"][0]["trusted_proxies"] = {"addresses": proxies, "header": "proxy-protocol"}
    notes = checked(tmp_path, settings | CLUSTER | sections).stderr
    assert re.findall(r"note: (?:a load balancer .* reach the )?(listener|monitoring)", notes) == expected


def test_a_crossbar_file_is_told_once_to_convert_before_any_advice_on_settings(tmp_path: Path) -> None:
    assert "note:" not in checked(tmp_path, node(WEB)).output
    store = {"type": "memory", "event-history": [{"uri": "chat"}]}
    data = node(WEB, realms=[{**REALM, "roles": [*REALM["roles"], AUTHORIZED], "store": store}])
    first, *others = (line for line in checked(tmp_path, data).stdout.splitlines() if line.startswith("note:"))
    assert "wampha convert" in first
    assert "node.data_dir" in others[0] and "convert" not in "".join(others)
    settings, _ = converted(tmp_path, data)
    assert "wampha convert" not in checked(tmp_path, settings).output
