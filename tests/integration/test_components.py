"""Components of a real node: identity, connection, reload and shutdown."""

from __future__ import annotations

import json
import os
import signal
import sys
import textwrap
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

import pytest

from tests.integration.programs import WITHIN_S, answer
from tests.support.manual import blocks
from tests.support.nodes import ALL_RIGHTS, NodeProcess, client_settings, eventually, free_ports
from tests.support.wampclient import AnsweredError, Session

pytestmark = pytest.mark.javascript  # the node starts Node.js

HERE: Final = Path(__file__).parent

CLASSES: Final = """
import os
from autobahn.twisted.wamp import ApplicationSession

class Backend(ApplicationSession):
    async def onJoin(self, details):
        who = [details.authid, details.authrole, self.config.extra]
        await self.register(lambda: who, "app.who")
        await self.register(lambda: self.leave(), "app.finish")

        def fail(word):
            raise RuntimeError(word)

        await self.subscribe(fail, "app.failed")

class Shielded(ApplicationSession):
    async def onJoin(self, details):
        await self.register(lambda: dict(os.environ), "shielded.environment")
        await self.register(lambda: __import__("from_lib").WORD, "shielded.word")

class Failing(ApplicationSession):
    def onJoin(self, details):
        raise RuntimeError("there is no database")
"""
# The example from the documentation.
PAGE: Final = "docs/build/hosting.md"
PYTHON: Final = f"""
import os
from autobahn.asyncio.component import Component, run

{"".join(blocks(PAGE, "python"))}
@component.register("python.environment")
def environment(name):
    return os.environ[name]

run([component])
"""
JAVASCRIPT: Final = f"""
const autobahn = require("autobahn");
{"".join(blocks(PAGE, "javascript"))}
connection.onopen = (session) => session.register("javascript.double", ([number]) => 2 * number);
connection.open();
"""


def section(name: str, **values: Any) -> dict[str, Any]:
    return {"name": name, "realm": "realm1", "role": "backend", **values}


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    folder = tmp_path_factory.mktemp("components")
    for name, text in {"classes.py": CLASSES, "component.py": PYTHON, "component.js": JAVASCRIPT}.items():
        (folder / name).write_text(textwrap.dedent(text))
    (folder / "lib").mkdir()
    (folder / "lib" / "from_lib.py").write_text("WORD = 'found'")
    (port,) = free_ports(1)
    settings = client_settings(port)
    settings["realms"][0]["roles"].append({**ALL_RIGHTS, "name": "backend"})
    for_python = {"authid": "snake", "environment": {"GREETING": "a 'b'"}, "python_path": ["lib"]}
    for_shielded = {"environment": {"A": "b"}, "inherit": ["TMPDIR"], "python_path": ["lib"]}
    settings["components"] = [
        section("backend", **{"class": "classes.Backend", "extra": {"list": [1, None]}}),
        section("failing", **{"class": "classes.Failing"}),
        section("finishing", **{"class": "classes.Backend", "restart": "on_failure", "realm": "meta"}),
        section("python", command=f"{sys.executable} component.py", **for_python),
        section("javascript", command=["node", "component.js"], run="one"),
        section("shielded", **{"class": "classes.Shielded"}, **for_shielded),
    ]
    settings["realms"][1]["roles"].append({**ALL_RIGHTS, "name": "backend"})
    node = NodeProcess(folder, "single", port, settings)
    node.forks_children = False  # these tests also check how the node starts a process
    node.environment["NODE_PATH"] = str(HERE / "js" / "node_modules")
    node.environment["TMPDIR"] = str(folder)
    node.expect_log("failing|Traceback")
    with node.serving():
        yield node


@pytest.fixture
def session(node: NodeProcess) -> Iterator[Session]:
    with node.session() as session:
        yield session


def finish(session: Session) -> bool:
    """Tell the component to leave. It may exit before it answers."""
    try:
        session.call("app.finish")
    except AnsweredError as error:
        return error.uri != "wamp.error.no_such_procedure"
    return True


def components(node: NodeProcess) -> dict[str, Any]:
    return node.status()["components"]


def test_a_class_gets_its_configured_role_and_settings(node: NodeProcess, session: Session) -> None:
    assert answer(session, "app.who") == ["backend", "backend", {"list": [1, None]}]


def test_a_class_sees_only_the_inherited_environment_variables(node: NodeProcess, session: Session) -> None:
    variables = answer(session, "shielded.environment")
    assert (variables["A"], variables["TMPDIR"]) == ("b", node.environment["TMPDIR"])
    assert variables.keys().isdisjoint(("NODE_PATH", "PATH"))


def test_a_class_and_a_command_get_their_python_path(session: Session) -> None:
    assert answer(session, "shielded.word") == "found"
    first_directory = answer(session, "python.environment", "PYTHONPATH").split(":")[0]
    assert Path(first_directory, "from_lib.py").exists()


def test_a_class_survives_an_event_that_it_fails_to_handle(node: NodeProcess, session: Session) -> None:
    answer(session, "app.who")
    before = components(node)["backend"]
    session.publish("app.failed", ["no such table"])
    node.wait_for_log("backend: .*RuntimeError: no such table", WITHIN_S)
    answer(session, "app.who")
    assert components(node)["backend"] == before


def test_any_library_can_connect_using_the_environment_variables(node: NodeProcess, session: Session) -> None:
    assert answer(session, "python.environment", "GREETING") == "a 'b'"
    assert answer(session, "python.environment", "WAMPHA_NODE") == "single"
    assert answer(session, "javascript.double", 21) == 42
    folder = Path(answer(session, "python.environment", "WAMPHA_SOCKET")).parent
    assert folder.stat().st_mode & 0o777 == 0o700
    assert components(node)["javascript"]["node"] == "single"


def test_a_failed_component_is_reported_and_restarted(node: NodeProcess) -> None:
    line = node.wait_for_log(r"failing ended with status 1 after .* s and restarts in 1 s", WITHIN_S)
    assert "RuntimeError: there is no database" in line
    assert line.endswith("check components[failing]")
    status = node.status()
    assert status["components"]["failing"]["restarts"] >= 1
    assert status["counters"]["component_ends"] >= 2


def test_a_finished_component_is_not_restarted_if_so_configured(node: NodeProcess) -> None:
    with node.session(realm="meta") as session:
        eventually(lambda: finish(session), WITHIN_S, "it is there")
    eventually(lambda: components(node)["finishing"]["state"] == "finished", WITHIN_S, "it has finished", node.log)


def test_a_reload_touches_only_changed_components(node: NodeProcess, session: Session) -> None:
    before = components(node)
    changed = node.settings["components"]
    changed[0]["extra"] = {"new": True}
    del changed[1]
    changed.append({"name": "added", "command": "sh -c 'echo I am added; exec sleep 1000'"})
    (node.log_path.parent / "single.yaml").write_text(json.dumps(node.settings))
    os.kill(node.pid, signal.SIGHUP)
    node.wait_for_log("added: I am added", WITHIN_S)
    eventually(lambda: answer(session, "app.who")[2] == {"new": True}, WITHIN_S, "the new extra", node.log)
    after = components(node)
    assert after.keys() == {"backend", "finishing", "python", "javascript", "shielded", "added"}
    assert after["backend"]["pid"] != before["backend"]["pid"]
    for same in ("python", "javascript", "finishing"):
        assert after[same] == before[same]


def test_no_component_outlives_a_killed_node(node: NodeProcess, session: Session) -> None:
    pids = [component["pid"] for component in components(node).values() if component["pid"]]
    folder = Path(answer(session, "python.environment", "WAMPHA_SOCKET")).parent
    assert len(pids) == 5
    assert folder.is_dir()
    node.kill()
    end = time.monotonic() + WITHIN_S
    while (folder.exists() or any(map(lives, pids))) and time.monotonic() < end:
        time.sleep(0.02)
    assert not folder.exists()
    assert not any(map(lives, pids))


def lives(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    except OSError:
        return False
