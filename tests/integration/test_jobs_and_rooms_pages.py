"""Run the programs and commands of the manual's pages on job queues and on rooms, each with its own configuration."""

from __future__ import annotations

import json
import re
import shlex
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import pytest
import yaml

from tests.integration.programs import running, says
from tests.support.commands import LIMIT_S, Commands, commands
from tests.support.manual import blocks, commands_of, files_of
from tests.support.nodes import NodeProcess, eventually, free_ports
from tests.support.releases import ROOT

JOBS: Final = "docs/build/jobs.md"
ROOMS: Final = "docs/build/rooms.md"
# Ann writes 60 messages. Bob joins, scrolls back, gets a new one, and is removed. Then he prints all that he saw.
MEMBERS: Final = """
const urls = [process.argv[1]];
const until = async (holds) => { while (!holds()) await new Promise((resume) => setTimeout(resume, 10)); };
const owner = new Client({ urls, realm: "chat", authid: "ann", ticket: "demo" });
await owner.call("members.add", [2, "ann"]);
for (let number = 0; number < 60; number++) await owner.publish("room.2", [number]);

const shown = [], closed = [];
const bob = chat(urls, "bob", "demo", {
  append: (topic, { args }) => shown.push(args[0]),
  prepend: (topic, events) => shown.unshift(...events.map(({ args }) => args[0])),
  clear: () => shown.splice(0),
  close: (topic) => closed.push(topic),
});
const refusal = (request) => request.then(() => "allowed", (error) => error.uri);
const before = await refusal(bob.say("room.2", "early"));
await owner.call("members.add", [2, "bob"]);
await until(() => shown.length >= 50);
const first = shown[0];
await bob.scrollBack("room.2");
await bob.say("room.2", 60);
await until(() => shown.includes(60));

await owner.call("members.remove", [2, "bob"]);
await owner.publish("room.2", ["secret"]);
await until(() => closed.length);
const after = await refusal(bob.say("room.2", "late"));
await bob.say("room.1", "still here");
await until(() => shown.includes("still here"));
console.log(JSON.stringify({ first, shown, closed, before, after }));
process.exit();
"""


@contextmanager
def example(page: str, folder: Path) -> Iterator[tuple[NodeProcess, Commands, Path]]:
    """Run a page's node and backend. Yield the node, a runner for commands, and the file with the backend's output."""
    (port,), settings = free_ports(1), yaml.safe_load(*blocks(page, "yaml"))
    settings["listeners"][0]["endpoint"] = f"tcp:{port}:interface=127.0.0.1"
    settings["node"] = {"run_dir": str(folder / "run")}
    for queue in settings["realms"][0].get("queues", ()):
        queue["retry_s"] = 0.1
    node = NodeProcess(folder, "node", port, settings)
    (dev,) = commands_of(page, "dev")
    name = shlex.split(dev)[-1].removeprefix("python ")
    (folder / name).write_text(files_of(page)[name].replace('os.environ["WAMPHA_URLS"]', repr(node.url)))
    (folder / "wampha_client").symlink_to(ROOT / "clients/python/src/wampha_client")
    variables = {"WAMPHA_URL": node.url, "WAMPHA_SOCKET": str(folder / "run/admin.sock")}
    try:
        node.launch().wait_for_log("serves")
        with running([sys.executable, name], folder) as said, commands(folder, **variables) as run:
            yield node, run, said
        node.check_log()
    finally:
        node.end()


def test_one_job_is_done_and_the_other_fails_until_it_is_deleted(tmp_path: Path) -> None:
    listing, repeating, deleting = (line.replace("-c config.yaml", "").split() for line in commands_of(JOBS, "jobs"))
    with example(JOBS, tmp_path) as (node, run, said):

        def has_failed(times: int) -> None:
            eventually(lambda: node.log().count("job_failed") == times, LIMIT_S, "the job fails", node.log)
            eventually(lambda: "nobody is no address" in run(*listing).out, LIMIT_S, "the list has its error")

        assert [run(*line.split()).code for line in commands_of(JOBS, "pub")] == [0, 0]
        says(said, "mail to ann@example.com")
        has_failed(1)
        assert run(*repeating).code == 0
        has_failed(2)
        assert run(*deleting, "--publisher", "somebody").code == 1
        assert run(*deleting).code == 0
        assert "nobody" not in run(*listing).out
        assert len(re.findall(r"job \d+: mail to", said.read_text())) == 1


def test_a_careless_member_is_limited_and_named_and_its_part_is_deleted(tmp_path: Path) -> None:
    (adding,) = commands_of(ROOMS, "call")
    login = ("--realm", "chat", "--authid", "ann", "--ticket", "demo")
    with example(ROOMS, tmp_path) as (node, run, said):
        eventually(lambda: run(*adding.split()).code == 0, LIMIT_S, "the backend adds a member", said.read_text)
        assert [run("call", "members.add", room, "ann", *login).code for room in "123"] == [0, 0, 0]
        assert "too_many_rooms" in run("call", "members.add", "4", "ann", *login).err
        assert "no_such_user" in run("call", "members.add", "1", "invented", *login).err  # each takes a retained topic
        assert "payload_size_exceeded" in run("pub", "room.1", "x" * 5000, *login).err
        assert run("pub", "room.1", "x" * 3000, "--retain", *login).code == 0
        largest = {each["kind"]: each for each in json.loads(run("stored", "--json").out)["largest"]}
        assert largest["history"]["publisher"]["authid"] == "ann"
        assert largest["retained"]["topics"]["uri"] == "room.1"
        deleted = run("stored", "--delete", "--realm", "chat", "--retained", "room.", "--match", "prefix")
        assert 'Deleted 1 retained topic(s) of prefix "room."' in deleted.out
        node.wait_for_log("action='stored/delete' realm='chat' retained='room.'")
        assert "user.bob.rooms" in run("stored").out


@pytest.mark.javascript
def test_a_member_scrolls_back_and_gets_nothing_after_the_removal(tmp_path: Path) -> None:
    (page,), (adding,) = blocks(ROOMS, "javascript"), commands_of(ROOMS, "call")
    script = page.replace("@wampha/client", (ROOT / "clients/js/dist/node.js").as_uri()) + MEMBERS
    with example(ROOMS, tmp_path) as (node, run, said):
        eventually(lambda: run(*adding.split()).code == 0, LIMIT_S, "the backend adds a member", said.read_text)
        assert "chat.error.not_owner" in run(*adding.replace("--authid ann", "--authid bob").split()).err
        output = subprocess.check_output(["node", "--input-type=module", "-e", script, node.url], timeout=LIMIT_S)
    assert json.loads(output) == {
        "first": 10,
        "shown": [*range(61), "still here"],
        "closed": ["room.2"],
        "before": "wamp.error.not_authorized",
        "after": "wamp.error.not_authorized",
    }
