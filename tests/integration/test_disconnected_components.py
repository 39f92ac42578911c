"""The status advises on a component that stays down because the router has closed its connection."""

from __future__ import annotations

import json
import os
import signal
import sys
from pathlib import Path
from typing import Any, Final

from tests.support.commands import LIMIT_S, commands
from tests.support.nodes import ALL_RIGHTS, NodeProcess, client_settings, eventually, free_ports

GUEST: Final = """
import json, sys
from websockets.sync.client import connect

with connect(sys.argv[1], subprotocols=["wamp.2.json"], proxy=None) as socket:
    socket.send(json.dumps([1, "realm1", {"roles": {"callee": {}}}]))
    session = json.loads(socket.recv())[1]
    socket.send(json.dumps([64, 1, {}, f"com.example.{sys.argv[2]}"]))
    socket.recv()
    print("has session", session)
    if sys.argv[2] == "stays":
        socket.recv()
"""


def test_a_killed_guest_gets_advice_until_it_is_restarted_always(tmp_path: Path) -> None:
    port, monitoring = free_ports(2)
    (tmp_path / "guest.py").write_text(GUEST)
    command = [sys.executable, "guest.py", f"ws://127.0.0.1:{port}/ws"]
    settings = client_settings(port) | {"monitoring": {"endpoint": f"tcp:{monitoring}:interface=127.0.0.1"}}
    kill = {"uri": "wamp.session.kill", "allow": {"call": True}}
    settings["realms"][0]["roles"] = [{**ALL_RIGHTS, "permissions": [*ALL_RIGHTS["permissions"], kill]}]
    settings["components"] = [
        {"name": "backend", "command": [*command, "stays"], "restart": "on_failure"},
        {"name": "script", "command": [*command, "leaves"], "restart": "on_failure"},
    ]
    node = NodeProcess(tmp_path, "node", port, settings)
    status = ("status", "--url", f"http://127.0.0.1:{monitoring}")

    def state_of(name: str) -> Any:
        return node.status()["components"].get(name, {}).get("state")

    with node.serving(), commands(tmp_path) as run:
        line = node.wait_for_log(r"backend: has session \d+")
        eventually(lambda: state_of("script") == "finished", LIMIT_S, "the script ends", node.log)
        with node.session() as session:
            session.call("wamp.session.kill", [int(line.split()[-1])])
        eventually(lambda: state_of("backend") == "finished", LIMIT_S, "the backend ends", node.log)
        strict = run(*status, "--strict")
        assert (strict.code, run(*status).code) == (1, 0)
        (advice,) = (each for each in strict.out.splitlines() if "stays down" in each)
        assert "component backend" in advice and "expelled" in advice and "restart: always" in advice

        with node.session() as successor:  # the killed session may have been that of another program, which returns
            successor.register("com.example.stays")
            assert run(*status, "--strict").code == 0

        node.settings["components"][0]["restart"] = "always"
        (tmp_path / "node.yaml").write_text(json.dumps(node.settings))
        os.kill(node.pid, signal.SIGHUP)
        eventually(lambda: state_of("backend") == "running", LIMIT_S, "the backend runs again", node.log)
        assert run(*status, "--strict").code == 0
