"""permessage-deflate with the WebSocket implementations that clients have: sizes, windows, and a bomb."""

from __future__ import annotations

import asyncio
import json
import os
import re
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final

import aiohttp
import pytest
from websockets.extensions.permessage_deflate import ClientPerMessageDeflateFactory
from websockets.sync.client import connect
from websockets.typing import Subprotocol

from tests.integration.libraries import AUTOBAHN_JS, EXPECTED, HERE, LIMIT_S, converse
from tests.support import warm
from tests.support.browser import HOW, browser, program
from tests.support.compressed import packed, table
from tests.support.nodes import NodeProcess, client_settings, free_ports
from tests.support.rawclients import TEXT, WebSocketClient, ws_frame

SIZES: Final = [16, 64, 256, 1024, 4096, 8192, 16384, 32768, 65536, 131072]
SCRIPT: Final = HERE / "js" / "compression.js"
MIB: Final = 1 << 20
JSON: Final = Subprotocol("wamp.2.json")


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    """Yield a node with compression, also on a separate path."""
    (port,) = free_ports(1)
    settings = client_settings(port)
    settings["listeners"][0] |= {
        "compression": True,
        "origins": ["*"],
        "paths": [{"path": "/plain", "type": "websocket", "compression": False}, {"path": "/ws", "type": "websocket"}],
    }
    with NodeProcess(tmp_path_factory.mktemp("compressing"), "compressing", port, settings).serving() as node:
        yield node


def peak_bytes(node: NodeProcess) -> int:
    """Return the node's peak memory use."""
    (found,) = re.findall(r"^VmHWM:\s+(\d+) kB$", Path(f"/proc/{node.pid}/status").read_text(), re.MULTILINE)
    return int(found) * 1024


def check_echo(send: Callable[[str], None], receive: Callable[[], str | bytes]) -> None:
    """Join, subscribe, and check that each published event comes back."""

    def ask(*message: Any) -> Any:
        send(json.dumps(message))
        return json.loads(receive())

    assert ask(1, "realm1", {"roles": {"publisher": {}, "subscriber": {}}})[0] == 2
    assert ask(32, 1, {}, "com.example.echo")[0] == 33
    for size in SIZES:
        text = table(size).decode()
        assert ask(16, size, {"exclude_me": False}, "com.example.echo", [text])[4] == [text]


@pytest.mark.parametrize(
    "offer",
    [
        pytest.param({}, id="plain"),
        pytest.param({"client_max_window_bits": True}, id="usual"),
        pytest.param({"server_no_context_takeover": True, "client_no_context_takeover": True}, id="no-takeover"),
        *(
            pytest.param({"server_max_window_bits": bits, "client_max_window_bits": bits}, id=f"window-{bits}")
            for bits in (9, 12, 15)
        ),
    ],
)
def test_websockets_library_with_every_compression_offer(node: NodeProcess, offer: dict[str, Any]) -> None:
    with connect(
        node.url, subprotocols=[JSON], compression=None, extensions=[ClientPerMessageDeflateFactory(**offer)]
    ) as connection:
        (extension,) = connection.protocol.extensions
        assert extension.name == "permessage-deflate"
        check_echo(connection.send, connection.recv)


def test_aiohttp(node: NodeProcess) -> None:
    async def talk() -> int:
        async with (
            aiohttp.ClientSession() as http,
            http.ws_connect(node.url, protocols=["wamp.2.json"], compress=15, max_msg_size=0) as socket,
        ):
            loop = asyncio.get_running_loop()

            def wait(made: Any) -> Any:
                return asyncio.run_coroutine_threadsafe(made, loop).result(LIMIT_S)

            await asyncio.to_thread(
                check_echo, lambda text: wait(socket.send_str(text)), lambda: wait(socket.receive_str())
            )
            return socket.compress

    assert asyncio.run(talk()) == 15


def test_ws_library_alone_and_with_autobahn_js(node: NodeProcess) -> None:
    command = ["node", str(SCRIPT), node.url, *map(str, SIZES)]
    environment = {**os.environ, "NODE_PATH": str(HERE / "js" / "node_modules")}
    done = subprocess.run(command, capture_output=True, text=True, timeout=LIMIT_S, env=environment, check=False)
    assert done.returncode == 0, done.stderr
    assert json.loads(done.stdout) == {"extensions": "permessage-deflate", "same": len(SIZES)}
    assert converse(AUTOBAHN_JS, "websocket", "msgpack", node.port, node.port) == EXPECTED


def test_autobahn_python(node: NodeProcess) -> None:
    script = str(HERE / "clients" / "autobahn_compressed.py")
    done = warm.run([sys.executable, script, node.url, *map(str, SIZES)], LIMIT_S)
    assert done.returncode == 0, done.stdout + done.stderr
    seen = json.loads(done.stdout.splitlines()[-1])
    assert seen == {"same": len(SIZES), "compressed": 9}  # eight events and WELCOME


@pytest.mark.skipif(program() is None, reason=HOW)
def test_chromium(node: NodeProcess, tmp_path: Path) -> None:
    with browser(tmp_path) as tab, tab() as page:
        url, plain = node.url, node.url.replace("/ws", "/plain")
        page.value(f"{SCRIPT.read_text()}; globalThis.echo = echo; 0")
        for address, extensions in ((url, "permessage-deflate"), (plain, "")):
            seen = page.value(f"echo(new WebSocket({json.dumps(address)}, 'wamp.2.json'), {SIZES})")
            assert seen["extensions"].partition(";")[0] == extensions
            assert seen["same"] == len(SIZES)


def test_a_compression_bomb_closes_only_its_own_connection(node: NodeProcess) -> None:
    bomb = packed(b'["' + b" " * 64 * MIB, level=1)
    offer = "Sec-WebSocket-Extensions: permessage-deflate"
    with node.session() as bystander, ExitStack() as crowd:
        before = peak_bytes(node)
        attackers = [crowd.enter_context(WebSocketClient(node.port)) for _ in range(8)]
        for attacker in attackers:
            attacker.send(attacker.request(headers=(offer,)))
            assert b"permessage-deflate" in attacker.read_until(b"\r\n\r\n")
            attacker.send(ws_frame(bomb, TEXT | 0x40))
        for attacker in attackers:
            code, reason = attacker.read_close()
            assert code == 1009
            assert "too large" in reason
        bystander.publish("com.example.topic")
        assert peak_bytes(node) - before < 48 * MIB  # one largest message, both in pieces and joined
