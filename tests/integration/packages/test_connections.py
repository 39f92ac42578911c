"""The client packages behind proxies and dead addresses, in asyncio's frameworks, and with slow handlers."""

from __future__ import annotations

import base64
import json
import os
import shutil
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

import pytest

from tests.chaos.proxy import End, Line, connect, running
from tests.integration.packages.web import site
from tests.support import browser, warm
from tests.support.nodes import ALL_RIGHTS, REALM, START_S, NodeProcess, providing
from tests.support.ports import free_ports
from tests.support.releases import ROOT

HERE: Final = Path(__file__).parent
HISTORIES: Final = [{"uri": "jobs.*", "ordered": True}, {"uri": "few.*", "ordered": True, "limit": 3}]
MEMBER: Final = {"name": "member", "authorizer": "authorize"}
OWNER: Final = {
    "name": "owner",
    "permissions": [*ALL_RIGHTS["permissions"], {"uri": "wampha.authorizer.purge", "allow": {"call": True}}],
}


class Tunnel(Line):
    """An HTTP forward proxy with a login. Each name leads to this machine."""

    async def dial(self, client: End) -> End:
        if base64.b64encode(b"ann:hidden@") not in (head := await client.reader.readuntil(b"\r\n\r\n")):
            client.writer.write(b"HTTP/1.1 407 Log in\r\nContent-Length: 0\r\n\r\n")
            raise ConnectionRefusedError
        router = await connect(("127.0.0.1", int(head.split()[1].split(b":")[-1])))
        client.writer.write(b"HTTP/1.0 200 OK\r\n")
        client.writer.write(b"\r\n")
        return router


def has_remaining(node: NodeProcess) -> bool:
    """Return True if the node knows this keyword. The packages must also work with a node that ignores it."""
    with node.session() as session:
        ((cursor,),) = session.call("wampha.history.position", [])
        for _ in range(4):
            session.publish("few.probe")
        args = [session.subscribe("few.probe"), cursor["position"], cursor["epoch"]]
        return bool(session.call("wampha.history.resume", args, {"remaining": True})[0][0]["events"])


@pytest.fixture(scope="module")
def plan(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, Any]]:
    folder, (port, tls_port) = tmp_path_factory.mktemp("node"), free_ports(2)
    assert not warm.run([Path(sys.executable).with_name("wampha"), "certs", folder, "far.test"], START_S).returncode
    role = ALL_RIGHTS["name"]
    principals = {name: {"ticket": "secret", "role": name} for name in ("member", "owner")}
    principals["token"] = {"ticket": "secret", "role": role}
    auth = {"anonymous": {"role": role}, "ticket": {"principals": principals}}
    tls = {"certificate": "far.test.pem", "key": "far.test.key"}
    settings = {
        "listeners": [
            {"endpoint": f"tcp:{port}:interface=127.0.0.1", "auth": auth},
            {"endpoint": f"tcp:{tls_port}:interface=127.0.0.1", "auth": auth, "tls": tls},
        ],
        "realms": [{"name": REALM, "roles": [ALL_RIGHTS, MEMBER, providing(OWNER, "authorize")], "history": HISTORIES}],
        "limits": {"message_bytes_max": 1 << 16, "history_events_answered_max": 7},
    }
    with (
        NodeProcess(folder, "node", port, settings).serving() as node,
        running(Tunnel()) as proxy,
        socket.create_server(("127.0.0.2", port), backlog=0) as silent,
        socket.create_connection(silent.getsockname()),  # its queue is now full
        socket.create_server(("127.0.0.3", port)),  # like a hung node
    ):
        proxy_url = f"http://ann:hidden%40@127.0.0.1:{proxy.port}"
        yield {
            "has_remaining": has_remaining(node),
            "port": port,
            "tls_port": tls_port,
            "proxy": proxy_url,
            "ca": str(folder / "ca.pem"),
        }


def with_small_backlog(folder: Path) -> Path:
    """Copy the JavaScript package with a backlog of five events, and return its entry point."""
    shutil.copytree(ROOT / "clients/js/dist", folder / "dist")
    for name in ("node_modules", "package.json"):
        (folder / name).symlink_to(ROOT / "clients/js" / name)
    before, after = (folder / "dist/readable.js").read_text().split("BACKLOG_MAX = 1e4")
    (folder / "dist/readable.js").write_text(f"{before}BACKLOG_MAX = 5{after}")
    return folder / "dist/node.js"


@pytest.mark.parametrize("library", ["javascript", "asyncio", "uvloop", "twisted"])
def test_a_package_connects_as_other_clients_do(plan: dict[str, Any], library: str, tmp_path: Path) -> None:
    """Each program names its checks. Its mock of DNS knows a few names, and only the proxy knows `far.test`."""
    command = [sys.executable, "-W", "error::ResourceWarning", HERE / "connections.py", library]
    if library == "javascript":
        command = ["node", HERE / "connections.mjs", with_small_backlog(tmp_path)]
    environment = {name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")}
    environment |= {"PYTHONPATH": str(ROOT / "clients/python/src"), "NODE_EXTRA_CA_CERTS": plan["ca"]}
    done = subprocess.run(
        [*command, json.dumps(plan)], env=environment, capture_output=True, text=True, timeout=2 * START_S, check=False
    )
    assert not done.returncode and not done.stderr, done.stdout + done.stderr


@pytest.mark.skipif(browser.program() is None, reason=f"needs a browser; {browser.HOW}")
def test_a_page_passes_a_dead_and_a_hung_node(plan: dict[str, Any], tmp_path: Path) -> None:
    urls = [f"ws://127.0.0.{number}:{plan['port']}/ws" for number in (2, 3, 1)]
    options = json.dumps({"urls": urls, "realm": REALM, "shuffle": True, "heartbeatS": 60})
    shutil.copy(ROOT / "clients/js/dist/wampha-client.js", tmp_path)
    (tmp_path / "index.html").write_text(f"""<script type="module">
import {{ Client }} from "./wampha-client.js";
Math.random = () => 0; // keeps the order
window.client = new Client({options});
</script>""")
    with site(tmp_path) as address, browser.browser(tmp_path) as open_tab, open_tab() as page:
        page.show(address)
        assert page.wait_for("client.session.url", START_S) == urls[-1]
