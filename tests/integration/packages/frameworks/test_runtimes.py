"""The packed JavaScript library works with `require`, Jest and TypeScript. test_editor.py uses Vite."""

from __future__ import annotations

import os
import re
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Final

import pytest

from tests.integration.programs import answer
from tests.support.manual import blocks
from tests.support.nodes import ALL_RIGHTS, START_S, NodeProcess
from tests.support.wampclient import EVENT, AnsweredError

pytestmark = pytest.mark.long("make test-pages")

GUIDE: Final = "docs/build/nodejs.md"
TOOLS: Final = Path(__file__).with_name("node_modules") / ".bin"
ECHO: Final = """
const { Client } = require("@wampha/client");

async function echo() {
  const client = new Client({ urls: ["URL"], realm: "realm1" });
  const event = new Promise((resolve) => client.subscribe("echo", resolve));
  await client.publish("echo", ["ä".repeat(1000), new Uint8Array([7])]);
  const { args } = await event;
  await client.close();
  return args[1][0];
}
"""


def output_of(project: Path, *command: str | Path) -> str:
    done = subprocess.run(command, cwd=project, capture_output=True, text=True, timeout=4 * START_S, check=False)
    assert not done.returncode, done.stdout + done.stderr
    return done.stdout.strip()


def test_require_works_in_a_nodejs_that_cannot_require_es_modules(project: Path, node: NodeProcess) -> None:
    script = ECHO.replace("URL", node.url) + "echo().then(console.log);"
    assert output_of(project, "node", "--no-experimental-require-module", "-e", script) == "7"


def test_require_and_import_otherwise_give_the_same_classes(project: Path) -> None:
    script = 'import("@wampha/client").then((it) => console.log(it.WampError === require("@wampha/client").WampError))'
    assert output_of(project, "node", "-e", script) == "true"


@pytest.mark.parametrize("options", [[], ["--env=jsdom"]], ids=["node", "jsdom"])
def test_jest_needs_no_configuration(project: Path, node: NodeProcess, options: list[str]) -> None:
    check = 'test("echo", async () => expect(await echo()).toBe(7), 30_000);'
    (project / "echo.test.js").write_text(ECHO.replace("URL", node.url) + check)
    output_of(project, TOOLS / "jest", *options)


def test_commonjs_has_types(project: Path) -> None:
    code = 'import { Client } from "@wampha/client";\n// @ts-expect-error\nnew Client({ urls: 1, realm: "a" });'
    (project / "typed.cts").write_text(code)
    output_of(project, TOOLS / "tsc", "--strict", "--noEmit", "--module", "node16", "typed.cts")


def test_the_backend_of_the_guide(project: Path, fresh_node: Callable[..., NodeProcess]) -> None:
    node = fresh_node()
    shop = {"ticket": "demo", "role": ALL_RIGHTS["name"]}
    node.settings["listeners"][0]["auth"]["ticket"] = {"principals": {"shop": shop}}
    node.launch().wait_until_serving()
    (project / "backend.mts").write_text(re.sub("808[123]", str(node.port), blocks(GUIDE, "typescript")[0]))
    (arguments,) = re.findall(r"npx tsc (.*)", "".join(blocks(GUIDE, "console")))
    output_of(project, TOOLS / "tsc", *arguments.split())
    backend = subprocess.Popen(["node", project / "backend.mjs"], env=os.environ | {"TICKET": "demo"})
    try:
        with node.session() as caller, node.session() as subscriber:
            subscriber.subscribe("com.example.orders.new")
            assert answer(caller, "com.example.order", "tea") == 3
            assert subscriber.next(EVENT)[4] == ["tea", 3]
            with pytest.raises(AnsweredError, match="no_such_item"):
                caller.call("com.example.order", [{}])
    finally:
        backend.terminate()
    assert backend.wait(START_S) == 0
