"""Node-RED's MQTT nodes work unmodified across three nodes. `make test-node-red` installs Node-RED and runs this."""

from __future__ import annotations

import json
import subprocess
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.integration.mqtt.libraries import PASSWORD, PATIENCE_S, USER, running_site
from tests.support.mqtt import connect
from tests.support.nodes import START_S, eventually
from tests.support.wampclient import EVENT

pytestmark = pytest.mark.long("make test-node-red")

PROGRAM = Path(__file__).parent / "node_modules" / "node-red" / "red.js"
# It needs no editor, and so no port.
SETTINGS = {"httpAdminRoot": False, "httpNodeRoot": False, "credentialSecret": False, "mqttReconnectTime": 1000}


def flow(name, url, version, *, is_kept):
    """Return the nodes of a flow that doubles each number at NAME/in/+, and publishes it to NAME/out."""
    broker = {
        "id": name,
        "type": "mqtt-broker",
        "broker": url,
        "clientid": f"red-{name}",
        "protocolVersion": str(version),
    }
    broker |= {"autoConnect": True, "keepalive": "60", "cleansession": not is_kept, "sessionExpiry": "600" * is_kept}
    broker |= {"usetls": "localhost" in url, "tls": "tls" if "localhost" in url else ""}
    for kind, payload in (("birth", "online"), ("close", "closed"), ("will", "offline")):
        broker |= {
            f"{kind}Topic": f"{name}/status",
            f"{kind}Payload": payload,
            f"{kind}Qos": "1",
            f"{kind}Retain": "true",
        }
    steps = [
        {
            "type": "mqtt in",
            "broker": name,
            "topic": f"{name}/in/+",
            "qos": "2",
            "datatype": "json",
            "rh": 0,
            "inputs": 0,
        },
        {"type": "function", "func": "return {payload: {double: 2 * msg.payload.number}};", "outputs": 1},
        {"type": "mqtt out", "broker": name, "topic": f"{name}/out", "qos": "2"},
    ]
    for number, step in enumerate(steps):
        step |= {
            "id": f"{name}-{number}",
            "z": "tab",
            "x": 0,
            "y": 0,
            "wires": [[f"{name}-{number + 1}"]][: number < 2],
        }
    return [broker, *steps]


def start(stack, folder):
    with (folder / "node-red.log").open("ab") as log:
        command = ["node", PROGRAM, "--userDir", folder, "--no-telemetry", "flows.json"]
        process = stack.enter_context(subprocess.Popen(command, stdout=log, stderr=subprocess.STDOUT))
    stack.callback(process.kill)
    return process


def test_flows_exchange_messages_with_wamp_and_follow_a_failover(tmp_path):
    folder, targets = tmp_path / "node-red", ["a"]
    folder.mkdir()
    with running_site(tmp_path) as site, ExitStack() as stack:
        balanced = f"mqtt://127.0.0.1:{stack.enter_context(site.balancer(targets))}"
        ways = {"kept": balanced, "clean": balanced, "tls": site.url("c", "tls"), "ws": site.url("c", "ws-paths")}
        flows = {
            f"{way}{version}": flow(f"{way}{version}", url, version, is_kept=way == "kept")
            for way, url in ways.items()
            for version in (4, 5)
        }
        shared = [
            {"id": "tab", "type": "tab"},
            {"id": "tls", "type": "tls-config", "ca": site.ca, "cert": "", "key": "", "verifyservercert": True},
        ]
        (folder / "flows.json").write_text(json.dumps([*shared, *(node for each in flows.values() for node in each)]))
        logins = {name: {"user": USER, "password": PASSWORD} for name in flows}
        (folder / "flows_cred.json").write_text(json.dumps(logins))
        (folder / "settings.js").write_text(f"module.exports = {json.dumps(SETTINGS)};")
        log = (folder / "node-red.log").read_text

        def wait_for_status(expected):
            def statuses():
                with connect(site.cluster["c"].port) as watcher:
                    watcher.subscribe("+/status")
                    return [each.payload.decode() for each in watcher.pending()]

            eventually(lambda: statuses() == [expected] * len(flows), PATIENCE_S, expected, log, poll_s=0.2)

        def check_flows():
            wait_for_status("online")
            with site.cluster["c"].session() as backend:
                backend.subscribe(".out", match="wildcard")
                for name in flows:
                    eventually(
                        lambda name=name: backend.call("wamp.subscription.match", [f"{name}.in.x"])[0][0],
                        PATIENCE_S,
                        name,
                        log,
                    )
                    for number in range(50):
                        backend.publish(f"{name}.in.x", [{"number": number}], _mqtt={"qos": 2})
                    assert [backend.next(EVENT)[4] for _ in range(50)] == [[{"double": 2 * each}] for each in range(50)]

        process = start(stack, folder)
        check_flows()
        for end, victim, heir in (("stop", "a", "b"), ("kill", "b", "a")):
            node, targets[:], before = site.cluster[victim], [heir], log().count("Connected to broker")
            getattr(node, end)()
            eventually(lambda n=before: log().count("Connected to broker") >= n + 4, PATIENCE_S, "reconnects", log)
            check_flows()
            node.launch().wait_until_serving()
            eventually(lambda node=node: node.status()["ready"], START_S, "a ready node", node.log)
        process.kill()
        wait_for_status("offline")
        process = start(stack, folder)
        check_flows()
        process.terminate()
        wait_for_status("closed")
        assert "[error]" not in log(), log()
