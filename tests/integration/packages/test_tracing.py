"""One request makes one trace, with real SDKs. The Python service is the example of docs/build/tracing.md."""

from __future__ import annotations

import asyncio
import json
import os
import re
import shutil
import subprocess
import sys
import urllib.request
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any, Final

import pytest
from opentelemetry import propagate
from opentelemetry.baggage.propagation import W3CBaggagePropagator
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from opentelemetry.trace import SpanKind, StatusCode, get_current_span

from tests.integration.packages.device import device
from tests.support import mqtt
from tests.support.browser import HOW, Page, browser, program
from tests.support.mqtt_cluster import wait_until_ready
from tests.support.nodes import ALL_RIGHTS, REALM, START_S, Cluster, NodeProcess, eventually
from tests.support.ports import free_ports
from tests.support.releases import ROOT
from wampha_client import Call, Event, Outgoing, WampError
from wampha_client.asyncio import Client
from wampha_client.opentelemetry import tracing

HERE: Final = Path(__file__).parent
# Without `shuffle`, the tests know which clients a kill hits.
GUIDE_TEXT: Final = re.sub(r", shuffle(=True|: true)", "", (ROOT / "docs/build/tracing.md").read_text())
GUIDE: Final = dict(re.findall(r"(?ms)^```(\w+)\n(.*?)^```$", GUIDE_TEXT))
TRACE, PARENT = "0af7651916cd43dd8448eb211c80319c", "b7ad6b7169203331"
TRACEPARENT: Final = f"00-{TRACE}-{PARENT}-01"
MALFORMED: Final = ["", "00-zz", f"{TRACEPARENT}\n", f"{TRACEPARENT}\r\nX: y", "0" * 10_000, 7, [TRACEPARENT], {"a": 1}]
RESERVE: Final = {
    "PRODUCER publish jobs.ship": {"CONSUMER process jobs.ship": {}},
    "PRODUCER request device.lift.command": {},
}
PLACE: Final = {"SERVER orders.place": {"CLIENT stock.reserve": {"SERVER stock.reserve": RESERVE}}}
CLICK: Final = {"INTERNAL click": {"CLIENT orders.place": PLACE}}


class Shop:
    """Three nodes, two services and a device. The services start at node `a`, and the device stays at `c`."""

    def __init__(self, folder: Path, cluster: Cluster, commands: list[Any]) -> None:
        self.folder, self.cluster, self.commands = folder, cluster, commands
        self.page_spans: list[dict[str, Any]] = []

    def spans(self) -> list[dict[str, Any]]:
        found = list(self.page_spans)
        for name in ("orders", "stock"):
            for text in re.findall(r"(?ms)^\{\n.*?^\}$|^\{[^\n]*\}$", (self.folder / f"{name}.out").read_text()):
                found.append(json.loads(text))
        return found

    def check(self, orders: range, expected: dict[str, Any], parent: str | None = None) -> None:
        """Check that each order has a trace of its own with this shape, which also reaches the device."""

        def traces() -> dict[int, list[dict[str, Any]]] | None:
            spans = self.spans()
            ids = {(each["attributes"].get("order"), each["context"]["trace_id"]) for each in spans}
            own = {order: [each for each in spans if (order, each["context"]["trace_id"]) in ids] for order in orders}
            return own if all(len(each) >= size_of(expected) for each in own.values()) else None

        sent = {json.loads(each.payload)["order"]: dict(each.properties.UserProperty) for each in self.commands}
        for order, spans in eventually(traces, START_S, "all spans", lambda: str(self.spans()[-9:])).items():
            assert (tree_of(spans, parent), len(spans)) == (expected, size_of(expected))
            assert {each["attributes"].get("order", order) for each in spans} == {order}
            (command,) = (each["context"] for each in spans if each["name"] == "request device.lift.command")
            assert sent[order]["traceparent"].startswith(f"00-{command['trace_id'][2:]}-{command['span_id'][2:]}-")


def tree_of(spans: list[dict[str, Any]], parent: str | None) -> dict[str, Any]:
    return {
        f"{each['kind'].removeprefix('SpanKind.')} {each['name']}": tree_of(spans, each["context"]["span_id"])
        for each in spans
        if each["parent_id"] == parent
    }


def size_of(tree: dict[str, Any]) -> int:
    return sum(1 + size_of(each) for each in tree.values())


def install(folder: Path) -> None:
    """Write the programs, and bundle the page."""
    (folder / "node_modules/@wampha").mkdir(parents=True)
    (folder / "node_modules/@wampha/client").symlink_to(ROOT / "clients/js")
    (folder / "node_modules/@opentelemetry").symlink_to(ROOT / "tests/integration/js/node_modules/@opentelemetry")
    for file in HERE.glob("traced_*.mjs"):
        shutil.copy(file, folder)
    (folder / "orders.py").write_text(GUIDE["python"])
    bundle = [ROOT / "clients/js/node_modules/.bin/esbuild", "traced_page.mjs", "--bundle", "--outfile=www/page.js"]
    subprocess.run(bundle, cwd=folder, check=True, capture_output=True)
    (folder / "www/index.html").write_text('<button>Order</button><script src="page.js"></script>')


@contextmanager
def service(command: list[str], output: Path, cluster: Cluster) -> Iterator[None]:
    urls = ",".join(node.url for node in cluster)
    environment = os.environ | {"WAMPHA_URLS": urls, "PYTHONPATH": str(ROOT / "clients/python/src")}
    with output.open("wb") as out, subprocess.Popen(command, cwd=output.parent, env=environment, stdout=out) as process:
        try:
            yield
        finally:
            process.kill()


def wait_for_services(node: NodeProcess) -> None:
    """Wait until a call passes both services. Without an order, it has no effect."""

    async def passes() -> bool:
        async with Client([node.url], realm=REALM) as client:
            with pytest.raises(WampError) as refusal:
                await client.call("orders.place", timeout_s=3)
        return refusal.value.uri == "stock.error.no_order"

    eventually(lambda: asyncio.run(passes()), START_S, "both services")


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shop]:
    install(folder := tmp_path_factory.mktemp("shop"))
    cluster = Cluster(folder)
    queue, history = {"name": "ship", "uri": "jobs.ship", "call": "ship"}, {"uri": "device.*", "ordered": True}
    for node in cluster:
        mqtt.accept_mqtt(node)
        node.settings["realms"] = [{"name": REALM, "roles": [ALL_RIGHTS], "queues": [queue], "history": [history]}]
        node.settings["listeners"][0]["paths"] = [
            {"path": "/", "type": "static", "directory": "www"},
            {"path": "/call", "type": "caller", "realm": REALM, "role": ALL_RIGHTS["name"], "baggage": True},
        ]
    with ExitStack() as stack:
        stack.callback(cluster.tear_down)
        wait_until_ready(*cluster.start())
        stack.enter_context(service([sys.executable, "orders.py"], folder / "orders.out", cluster))
        stack.enter_context(service(["node", "traced_stock.mjs"], folder / "stock.out", cluster))
        commands = stack.enter_context(device(cluster["c"].port, "device/lift/command"))
        wait_for_services(cluster["c"])
        yield Shop(folder, cluster, commands)


@pytest.mark.javascript
def test_a_request_through_the_http_bridge_continues_its_trace(shop: Shop) -> None:
    headers = {"Content-Type": "application/json", "traceparent": TRACEPARENT, "baggage": "tenant=acme"}
    body = json.dumps({"procedure": "orders.place", "args": [1000]}).encode()
    request = urllib.request.Request(f"http://127.0.0.1:{shop.cluster['b'].port}/call", body, headers)
    with urllib.request.urlopen(request, timeout=START_S) as response:
        assert json.load(response) == {"args": ["acme"]}
    shop.check(range(1000, 1001), PLACE, parent=f"0x{PARENT}")


@pytest.mark.javascript
def test_a_malformed_context_starts_a_new_trace(shop: Shop) -> None:
    async def call_both() -> None:
        async with Client([shop.cluster["c"].url], realm=REALM) as client:
            for procedure, first in (("orders.place", 2000), ("stock.reserve", 3000)):
                for order, value in enumerate(MALFORMED, first):
                    assert await client.call(procedure, order, meta={"_traceparent": value, "_baggage": 7}) == order

    asyncio.run(call_both())
    shop.check(range(2000, 2000 + len(MALFORMED)), PLACE)
    shop.check(range(3000, 3000 + len(MALFORMED)), {"SERVER stock.reserve": RESERVE})
    failed = next(
        each for each in shop.spans() if each["kind"] == "SpanKind.SERVER" and each["name"] == "stock.reserve"
    )
    assert failed["attributes"] == {
        "rpc.system.name": "wamp",
        "rpc.method": "stock.reserve",
        "server.address": "127.0.0.1",
        "server.port": shop.cluster["a"].port,
        **dict.fromkeys(("rpc.status_code", "error.type"), "stock.error.no_order"),
    }


def click(shop: Shop, page: Page, orders: range) -> None:
    page.value(f"for (let n = 0; n < {len(orders)}; n++) document.querySelector('button').click()")
    assert page.value("Promise.all(orders)") == list(range(orders.stop))
    shop.page_spans = page.value("spans")
    shop.check(orders, CLICK)


@pytest.mark.javascript
def test_each_click_makes_one_trace_also_after_a_kill(shop: Shop, tmp_path: Path) -> None:
    if program() is None:
        pytest.skip(HOW)
    assert set(GUIDE["javascript"].splitlines()) <= set((HERE / "traced_page.mjs").read_text().splitlines())
    query = "&".join(f"url={node.url}" for node in shop.cluster)
    with browser(tmp_path) as tab, tab() as page:
        page.show(f"http://127.0.0.1:{shop.cluster['c'].port}/?{query}")
        page.wait_for("client.state === 'connected'", START_S)
        click(shop, page, range(100))
        shop.cluster["a"].kill()
        wait_for_services(shop.cluster["c"])
        page.wait_for(f"client.session.url !== '{shop.cluster['a'].url}'", START_S)
        click(shop, page, range(100, 103))


@pytest.fixture(scope="module", params=["javascript", "asyncio", "twisted"])
def fleet(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> dict[str, list[dict[str, Any]]]:
    """Run `traced_fleet`, and return the spans of each of its steps."""
    folder = tmp_path_factory.mktemp("fleet")
    command = [sys.executable, HERE / "traced_fleet.py", request.param]
    if request.param == "javascript":
        subprocess.run(["node", "--version"], check=True, capture_output=True)  # skips without Node.js
        install(folder)
        command = ["node", folder / "traced_fleet.mjs"]
    (port,) = free_ports(1)
    role = {"role": ALL_RIGHTS["name"]}
    auth = {"anonymous": role, "ticket": {"principals": {"ann": {"ticket": "secret", **role}}}}
    settings = {
        "listeners": [{"endpoint": f"tcp:{port}:interface=127.0.0.1", "auth": auth}],
        "realms": [{"name": REALM, "roles": [ALL_RIGHTS]}],
    }
    environment = os.environ | {"PYTHONPATH": str(ROOT / "clients/python/src")}
    with NodeProcess(folder, "node", port, settings).serving() as node:
        steps = json.loads(subprocess.check_output([*command, node.url, TRACEPARENT], env=environment, timeout=START_S))
    attributes = [span["attributes"] for spans in steps.values() for span in spans]
    assert {(each["server.address"], each["server.port"]) for each in attributes} == {("127.0.0.1", port)}
    return steps


def test_the_names_of_spans_do_not_grow_with_users_or_devices(fleet: dict[str, Any]) -> None:
    names = Counter(each["name"] for each in fleet["names"])
    procedures = {"lamp.*.on": 4, "device.*.reboot": 2, "user.ann.ring": 2, "wamp": 4}
    assert names == {"publish user.*": 2, "process user.*": 4, **procedures}
    assert {each["attributes"].get("messaging.destination.template") for each in fleet["names"]} == {None, "user.*"}
    calls = [each["attributes"] for each in fleet["names"] if "rpc.method" in each["attributes"]]
    methods = {each.get("rpc.method_original"): each["rpc.method"] for each in calls}
    assert (methods["lamp.bob.on"], methods["stall.ann"]) == ("lamp.*.on", "_OTHER")


@pytest.mark.parametrize("templates", ["lamp.*", ["lamp..on"], ["lamp*"], [""], [7]])
def test_wrong_templates_are_refused(templates: Any) -> None:
    with pytest.raises((TypeError, ValueError), match="`templates`"):
        tracing(templates=templates)


def test_a_later_hook_can_name_a_span(fleet: dict[str, Any]) -> None:
    assert [each["name"] for each in fleet["renamed"]] == ["publish orders.placed"]


def test_a_publishers_own_context_stays_but_one_that_a_handler_passes_on_does_not(fleet: dict[str, Any]) -> None:
    passed_on = {"PRODUCER publish": {"CONSUMER process": {}}}
    assert tree_of(fleet["own"], f"0x{PARENT}") == {"CONSUMER process": passed_on}
    assert tree_of(fleet["own"], None) == {"CLIENT publish": {}}


def test_leaving_a_stream_is_no_error_but_a_timeout_is(fleet: dict[str, Any]) -> None:
    assert {each["attributes"].get("error.type") for each in fleet["left"]} == {None}
    errors = {each["kind"]: each["attributes"].get("error.type") for each in fleet["timeout"]}
    assert errors == {"SpanKind.CLIENT": "wamp.error.timeout", "SpanKind.SERVER": None}


def test_without_templates_a_spans_name_has_no_uri() -> None:
    provider = TracerProvider()
    exporter = InMemorySpanExporter()
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    with suppress(ValueError), tracing(provider).around_handler(Call("lamp.7.on", [], {})):
        json.loads("no JSON")
    (span,) = exporter.get_finished_spans()
    assert (span.name, span.attributes["error.type"]) == ("wamp", "json.decoder.JSONDecodeError")


def test_without_templates_a_publisher_with_its_own_context_is_a_client() -> None:
    with tracing(TracerProvider()).around_request(Outgoing("publish", "news", {"_traceparent": TRACEPARENT})):
        assert get_current_span().kind is SpanKind.CLIENT


def test_pythons_spans_follow_the_conventions_for_messaging() -> None:
    provider, exporter = TracerProvider(), InMemorySpanExporter()
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    hooks, request = tracing(provider, templates=["jobs.mail"]), Outgoing("publish", "jobs.mail", {})
    with hooks.around_request(request):
        pass
    with suppress(KeyError), hooks.around_handler(Event("jobs.mail", [], {}, meta=request.meta)):
        raise KeyError
    job = Call("mail.send", [{"id": 7, "topic": "jobs.mail"}], {}, meta=request.meta, is_job=True)
    with suppress(WampError), hooks.around_handler(job):
        raise WampError("wampha.job.later", 30)
    sent, failed, postponed = exporter.get_finished_spans()
    assert (sent.name, sent.kind) == ("publish jobs.mail", SpanKind.PRODUCER)
    assert sent.attributes == {
        "messaging.system": "wamp",
        "messaging.operation.name": "publish",
        "messaging.operation.type": "send",
        "messaging.destination.name": "jobs.mail",
    }
    for span in (failed, postponed):
        assert (span.name, span.kind) == ("process jobs.mail", SpanKind.CONSUMER)
        assert span.parent.span_id == span.links[0].context.span_id == sent.context.span_id
    assert (failed.status.status_code, failed.attributes["error.type"]) == (StatusCode.ERROR, "KeyError")
    assert (postponed.status.status_code, postponed.attributes["messaging.message.id"]) == (StatusCode.UNSET, "7")


def test_a_handler_does_not_join_the_trace_in_which_its_client_started(monkeypatch: pytest.MonkeyPatch) -> None:
    """Unlike the default propagator, that for baggage falls back to the current context."""
    monkeypatch.setattr(propagate, "get_global_textmap", W3CBaggagePropagator)
    provider = TracerProvider()
    exporter = InMemorySpanExporter()
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    hooks = tracing(provider)
    with provider.get_tracer("app").start_as_current_span("start"), hooks.around_handler(Event("news", [], {})):
        pass
    handled, _ = exporter.get_finished_spans()
    assert (handled.name, handled.parent) == ("process", None)
