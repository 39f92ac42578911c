"""Run config.yaml as a cluster of three nodes on this machine: `python cluster.py`. Ctrl-C stops it."""

import secrets
import signal
import subprocess
import sys
import time
from pathlib import Path

import yaml

HERE = Path(__file__).resolve().parent
WAMPHA = Path(sys.executable).with_name("wampha")
CLIENT_PORTS = {"node1": 8081, "node2": 8082, "node3": 8083}
PEER_PORTS = {"node1": 8071, "node2": 8072, "node3": 8073}
DASHBOARD_PORTS = {"node1": 9181, "node2": 9182, "node3": 9183}


def settings(name, secret):
    """Return config.yaml with the settings that make it one node of the cluster."""
    config = yaml.safe_load((HERE / "config.yaml").read_text())
    config.setdefault("node", {})["name"] = name
    if "data_dir" in config["node"]:
        config["node"]["data_dir"] += f"/{name}"  # each node needs its own directory
    config["cluster"] = {
        "name": "example",
        "listen": f"tcp:{PEER_PORTS[name]}:interface=127.0.0.1",
        "advertise": f"127.0.0.1:{PEER_PORTS[name]}",
        "secret": secret,
        "voters": [{"name": voter, "address": f"127.0.0.1:{port}"} for voter, port in PEER_PORTS.items()],
    }
    config.setdefault("monitoring", {})["endpoint"] = f"tcp:{DASHBOARD_PORTS[name]}:interface=127.0.0.1"
    listener = config["listeners"][0]
    listener["endpoint"] = f"tcp:{CLIENT_PORTS[name]}:interface=127.0.0.1"
    for path in listener["paths"]:
        if path["path"] == "/nodes.json":
            path["value"] += [f"ws://127.0.0.1:{port}/ws" for other, port in CLIENT_PORTS.items() if other != name]
    return config


def start(name, secret):
    """Write a node's configuration file and start the node."""
    file = HERE / f"{name}.yaml"
    file.touch(mode=0o600)  # it contains the secret
    file.write_text(yaml.safe_dump(settings(name, secret), sort_keys=False))
    with open(HERE / f"{name}.log", "wb") as log:
        node = subprocess.Popen([WAMPHA, "run", file], stdout=log, stderr=log, start_new_session=True)
    page, dashboard = (f"http://127.0.0.1:{ports[name]}/" for ports in (CLIENT_PORTS, DASHBOARD_PORTS))
    print(f"{name}: page {page}  dashboard {dashboard}  log {name}.log  pid {node.pid}", flush=True)
    return node


def main():
    if subprocess.call([WAMPHA, "check", HERE / "config.yaml"], stdout=subprocess.DEVNULL):
        sys.exit(1)
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda *_: sys.exit())
    secret, nodes = secrets.token_hex(16), {}
    try:
        for name in CLIENT_PORTS:
            nodes[name] = start(name, secret)
        while nodes:
            time.sleep(0.2)
            for name in [name for name, node in nodes.items() if node.poll() is not None]:
                print(f"{name} has exited; see {name}.log. To restart it: wampha run {name}.yaml", flush=True)
                del nodes[name]
        sys.exit(1)
    finally:
        for node in nodes.values():
            node.terminate()
        for node in nodes.values():
            node.wait()


if __name__ == "__main__":
    main()
