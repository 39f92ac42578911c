"""The client packages send and get the same values in CBOR as in JSON."""

from __future__ import annotations

import asyncio
import enum
import random
import subprocess
import sys
import threading
from collections import OrderedDict
from collections.abc import Iterator
from datetime import UTC, date, datetime
from decimal import Decimal
from fractions import Fraction
from pathlib import Path
from typing import Any, Final
from uuid import UUID

import cbor2
import pytest
from websockets.datastructures import Headers
from websockets.http11 import Response
from websockets.sync.client import connect
from websockets.sync.server import serve

from tests.chaos.proxy import Proxy, Weather
from tests.support.nodes import REALM, START_S, NodeProcess
from tests.support.ports import free_ports
from tests.support.releases import ROOT
from wampha_client import Call, Result, WampError
from wampha_client.asyncio import Client

SERIALIZERS: Final = ("json", "cbor")
Color = enum.StrEnum("Color", "RED")
Level = enum.IntEnum("Level", "LOW")

FOREIGN_VALUES: Final = [
    *(datetime(2026, 1, 2, 3, 4, 5, microsecond, UTC) for microsecond in (0, 250_000)),
    *map(Decimal, ("19.95", "-0.005", "7", "1E+3", "1.5E-9", "123456789012345678901234567890.5")),
    *(date(2026, 1, 2), Fraction(-1, 3), UUID(int=2**100 + 5), {5}, 2**63, 2**70, -(2**70), "\0text"),
    *(cbor2.undefined, cbor2.CBORSimpleValue(3), cbor2.CBORSimpleValue(99)),
    *(cbor2.CBORTag(1, 1_700_000_000), cbor2.CBORTag(100, 3), cbor2.CBORTag(4000, cbor2.CBORTag(2**60, {"a": [1]}))),
    *(cbor2.CBORTag(1, seconds) for seconds in (1_700_000_000.123456, 1_700_000_000.9999999, -0.25)),
    {1: "a", (2, 3): "b", b"\xff": "c", None: "d", 2**70: "e", "__proto__": {"a": 1}},
]
IN_CHUNKS: Final = ["5f4201024103ff", "7f616162c3bcff", "9f01ff", "bf616101ff"]  # bytes, a string, a list and a map
FOREIGN: Final = [*map(cbor2.dumps, FOREIGN_VALUES), *map(bytes.fromhex, IN_CHUNKS)]


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    """Start a node whose topic `kept.foreign` has values that only other CBOR libraries send."""
    (port,) = free_ports(1)
    allow = dict.fromkeys(("call", "register", "publish", "subscribe"), True)
    roles = [{"name": "user", "permissions": [{"uri": "*", "allow": allow}]}]
    listener = {"endpoint": f"tcp:{port}:interface=127.0.0.1", "auth": {"anonymous": {"role": "user"}}}
    realm = {"name": REALM, "roles": roles, "history": [{"uri": "kept.*", "ordered": True}]}
    settings = {"listeners": [listener], "realms": [realm]}
    with NodeProcess(tmp_path_factory.mktemp("node"), "node", port, settings).serving() as node:
        with connect(node.url, subprotocols=["wamp.2.cbor"], proxy=None) as socket:
            socket.send(cbor2.dumps([1, REALM, {"roles": {"publisher": {}}}]))
            socket.recv(START_S)
            for request, item in enumerate(FOREIGN, 1):
                with_null = cbor2.dumps([16, request, {"acknowledge": True}, "kept.foreign", [None]])
                socket.send(with_null[:-1] + item)
                assert cbor2.loads(socket.recv(START_S))[0] == 17
        yield node


def refuse_like_crossbar(*_: object) -> Response:
    """Return a response without Content-Length, which ends only with the connection."""
    return Response(400, "This server only speaks WebSocket subprotocols wamp.2.json", Headers())


WITHOUT_CBOR: Final[dict[str, dict[str, Any]]] = {
    "refuses": {"subprotocols": ["wamp.2.json"]},
    "refuses like Crossbar": {"process_request": refuse_like_crossbar},
    "names no subprotocol": {},
}


@pytest.fixture(params=WITHOUT_CBOR)
def url_without_cbor(request: pytest.FixtureRequest) -> Iterator[str]:
    with serve(list, "127.0.0.1", 0, **WITHOUT_CBOR[request.param]) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"ws://127.0.0.1:{server.socket.getsockname()[1]}/ws"


def draw(chance: random.Random, depth: int = 0) -> Any:
    text = "".join(chance.choices(["a", "ü", "😀", '"', "\\", "[", "\n", "a\0", "x" * 300], k=chance.randrange(5)))
    data = chance.randbytes(chance.choice([0, 1, 23, 24, 300, 9000]))
    kind = chance.randrange(6 if depth < 3 else 3)
    if kind == 0:
        return chance.choice([text, data, bytearray(data), memoryview(data), "\0AQI="])
    if kind == 1:
        return chance.choice([None, True, 0.0, 1e300, chance.random(), chance.randrange(-5, 5) ** chance.randrange(40)])
    if kind == 2:
        return chance.choice([Decimal("1.50"), Color.RED, Level.LOW, date(2026, 1, 2), UUID(int=1), {1}])
    items = [draw(chance, depth + 1) for _ in range(chance.randrange(5))]
    if kind == 3:
        return chance.choice([list, tuple])(items)
    keys = chance.sample([text, "b", 2, 0.5, None, False, Color.RED, Level.LOW], len(items))
    return chance.choice([dict, OrderedDict])(zip(keys, items, strict=True))


def test_python_gets_the_same_values_with_each_pair_of_serializers(node: NodeProcess) -> None:
    seen = []

    def echo(call: Call) -> Result:
        seen.append(repr((call.args, call.kwargs)))  # `repr` shows the types, and the order of keys
        return Result(call.args, call.kwargs)

    async def check() -> None:
        chance = random.Random(153)
        plain, binary = (Client([node.url], realm=REALM, serializer=name, encoder=repr) for name in SERIALIZERS)
        async with plain, binary:
            await plain.register("echo.json", echo).ready()
            await binary.register("echo.cbor", echo).ready()
            for _ in range(150):
                args, kwargs = [draw(chance), draw(chance)], {"value": draw(chance)}
                calls = [(caller, f"echo.{name}") for caller in (plain, binary) for name in SERIALIZERS]
                results = [repr(await caller.call(uri, *args, kwargs=kwargs)) for caller, uri in calls]
                assert results == [results[0]] * 4
                assert seen == [seen[0]] * 4
                seen.clear()

    asyncio.run(check())


@pytest.mark.parametrize("serializer", SERIALIZERS)
def test_python_refuses_the_same_values(node: NodeProcess, serializer: Any) -> None:
    cycle: list[Any] = []
    cycle.append(cycle)
    refused = [
        ({1}, TypeError),
        (date.min, TypeError),
        ({b"a": 1}, TypeError),
        (cycle, ValueError),
        ("\0x", ValueError),
    ]

    async def check() -> None:
        async with Client([node.url], realm=REALM, serializer=serializer) as client:
            for value, error in refused:
                with pytest.raises(error):
                    await client.publish("news", value)

    asyncio.run(check())


def test_cbor_keeps_infinity_and_replaces_a_lone_surrogate(node: NodeProcess) -> None:
    async def check() -> None:
        async with Client([node.url], realm=REALM, serializer="cbor") as client:
            await client.register("same", lambda call: call.args).ready()
            assert await client.call("same", float("inf"), {"\ud83d": "\ud83d"}) == [float("inf"), {"\ufffd": "\ufffd"}]

    asyncio.run(check())


def test_python_gets_the_values_of_other_cbor_libraries_as_in_json(node: NodeProcess) -> None:
    async def read(serializer: Any) -> list[str]:
        events: asyncio.Queue[Any] = asyncio.Queue()
        async with Client([node.url], realm=REALM, serializer=serializer) as client, asyncio.timeout(START_S):
            client.subscribe("kept.foreign", events.put_nowait, rewind=len(FOREIGN))
            return [repr((await events.get()).args) for _ in FOREIGN]

    assert asyncio.run(read("cbor")) == asyncio.run(read("json"))


def test_python_names_a_router_without_cbor(url_without_cbor: str) -> None:
    async def check() -> None:
        async with Client([url_without_cbor], realm=REALM, serializer="cbor", timeout_s=1) as client:
            await client.ready()

    with pytest.raises(WampError, match="The router has not accepted CBOR"):
        asyncio.run(check())


def test_python_needs_cbor2_only_for_cbor() -> None:
    program = """
import sys
sys.modules["cbor2"] = None
from wampha_client.blocking import Client
Client(["ws://127.0.0.1/ws"], realm="shop")
print("JSON works")
Client(["ws://127.0.0.1/ws"], realm="shop", serializer="cbor")
"""
    command = [sys.executable, "-c", program]
    source = ROOT / "clients/python/src"
    done = subprocess.run(command, cwd=source, capture_output=True, text=True, timeout=START_S, check=False)
    assert done.stdout == "JSON works\n"
    assert "Install `wampha-client[cbor]`" in done.stderr


def test_python_refuses_an_unknown_serializer() -> None:
    with pytest.raises(ValueError, match='must be "json" or "cbor"'):
        Client(["ws://127.0.0.1/ws"], realm=REALM, serializer="msgpack")


def run_javascript(*arguments: str) -> None:
    command = ["node", Path(__file__).with_name("serializers.mjs"), *arguments]
    done = subprocess.run(command, capture_output=True, text=True, timeout=2 * START_S, check=False)
    assert not done.returncode and not done.stderr, done.stderr


@pytest.mark.parametrize("check", ["drawnValues", "badValues", "foreignValues"])
def test_javascript_behaves_alike_in_both_serializers(node: NodeProcess, check: str) -> None:
    run_javascript(check, node.url, str(len(FOREIGN)))


def test_javascript_names_a_router_without_cbor(url_without_cbor: str) -> None:
    run_javascript("noCbor", url_without_cbor)


@pytest.mark.parametrize("library", ["python", "javascript"])
def test_a_slow_upload_outlasts_the_heartbeat(node: NodeProcess, library: str) -> None:
    """The message is one frame, so only the node's own pongs show for 3 s that it lives."""
    size = 600_000

    async def upload(url: str) -> None:
        async with Client([url], realm=REALM, serializer="cbor", heartbeat_s=0.5) as client:
            session = await client.ready()
            await client.publish("news", bytes(size))
            assert client.session == session

    with Proxy() as proxy:
        url = f"ws://127.0.0.1:{proxy.before(node.port, Weather(bytes_per_s=size / 3)).port}/ws"
        if library == "python":
            asyncio.run(upload(url))
        else:
            run_javascript("slowUpload", url, str(size))


@pytest.mark.javascript
def test_the_browser_file_has_no_cbor() -> None:
    assert "wamp.2.cbor" not in (ROOT / "clients/js/dist/wampha-client.js").read_text()
