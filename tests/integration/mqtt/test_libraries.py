"""paho-mqtt, MQTT.js and Mosquitto's commands work unmodified across three nodes, together with Autobahn."""

# ruff: noqa: PLR0917 - pytest passes the fixtures and parameters by name

from __future__ import annotations

import json
import shutil
import subprocess
import sys
from contextlib import closing, contextmanager, suppress
from functools import partial
from itertools import count, product
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from tests.integration.mqtt.libraries import (
    JS,
    PASSWORD,
    PATIENCE_S,
    USER,
    WAYS,
    Devices,
    JavaScript,
    Received,
    running_site,
)
from tests.support import warm
from tests.support.browser import HOW, browser, program
from tests.support.mqtt import accept_mqtt, connect
from tests.support.nodes import START_S, eventually

LIBRARIES = list(product(("paho", "mqtt.js"), (4, 5)))
BURST = 150  # above the Receive Maximum of 20
QUESTION = '{"a": 2, "b": 3}'
each_library = pytest.mark.parametrize(("library", "version"), LIBRARIES)
each_version = pytest.mark.parametrize("version", ["mqttv31", "mqttv311", "mqttv5"])
with_mosquitto = pytest.mark.skipif(not shutil.which("mosquitto_sub"), reason="run `make mosquitto-clients` as root")
_numbers = count()


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    """Yield the cluster, with an Autobahn backend at node c."""
    backend = Path(__file__).parents[1] / "clients" / "autobahn_python_mqtt.py"
    folder = tmp_path_factory.mktemp("libraries")
    with running_site(folder) as made, output_of([sys.executable, str(backend), made.cluster["c"].url], folder) as out:
        out.wait_for("ready")
        yield made


@pytest.fixture(scope="module")
def javascript():
    with closing(JavaScript()) as made:
        yield made


@pytest.fixture
def devices(site, javascript):
    with Devices(site, javascript) as made:
        yield made


@pytest.fixture
def name():
    """Return a fresh client id or topic level."""
    return f"n{next(_numbers)}"


class Output:
    def __init__(self, process, path):
        self.process, self.text = process, path.read_text

    def wait_for(self, text, times=1):
        eventually(lambda: self.text().count(text) >= times, PATIENCE_S, f"{text!r} {times} time(s)", self.text)


@contextmanager
def output_of(command, folder):
    """Run a program during the `with` block, and kill it afterwards."""
    path = folder / f"output{next(_numbers)}"
    with path.open("wb") as file:
        process = warm.Popen[bytes](command, stdout=file, stderr=subprocess.STDOUT)
    try:
        yield Output(process, path)
    finally:
        process.kill()
        process.wait(PATIENCE_S)


@each_library
@pytest.mark.parametrize("way", WAYS)
def test_a_device_and_a_wamp_backend_talk_over_each_transport(site, devices, name, library, version, way):
    device = devices.connect(library, site.url("a", way), version)
    device.subscribe(f"answer/{name}/#", 2)
    device.publish(Received(f"ask/{name}/Living room", QUESTION, 2))
    assert device.message() == Received(f"answer/{name}/Living room", "5", 1)


@pytest.mark.parametrize("qos", [1, 2])
def test_later_messages_arrive_although_paho_repeats_an_oversized_one(site, devices, name, qos):
    node = site.cluster["a"]
    with connect(site.cluster["b"].port) as watcher:
        watcher.subscribe(f"{name}/#")
        device = devices.connect("paho", site.url("a"), 4, client_id=name, is_kept=True)
        device.start("publish", topic=f"{name}/large", payload="x" * 2_100_000, qos=qos)
        assert device.next("connected")  # the first copy closes the connection
        device.publish(Received(f"{name}/next", "1", qos))
        connect(node.port, name, 4, clean=False, username=USER, password=PASSWORD).close()  # makes it reconnect
        assert device.next("connected")
        device.publish(Received(f"{name}/next", "2", qos))
        assert [watcher.message().payload for _ in range(2)] == [b"1", b"2"]
        assert device.events["done"].empty()
    eventually(lambda: node.log().count(f"topic='{name}/large'") == 2, START_S, "two repetitions", node.log)


@each_library
@pytest.mark.parametrize("way", ["tls", "ws-compression"])
def test_a_burst_arrives_whole_and_in_order_with_each_qos(site, devices, name, library, version, way):
    sender, receiver = (devices.connect(library, site.url(node, way), version) for node in "ab")
    receiver.subscribe(f"{name}/+", 2)
    for qos in range(3):
        burst = [
            Received(f"{name}/{qos}", f"{number} " + "x" * (70_000 * (number == 7)), qos) for number in range(BURST)
        ]
        sender.publish(*burst)
        assert [receiver.message() for _ in burst] == burst


@each_library
def test_a_wrong_password_is_reported(site, devices, library, version):
    assert devices.start(library, site.url("a"), version, password="wrong").next("refused") in (4, 0x86)


@each_library
def test_a_retained_will_follows_a_lost_connection_but_no_disconnect(site, devices, name, library, version):
    online, offline = (Received(f"{name}/status", text, 1, retain=True) for text in ("online", "offline"))
    watcher = devices.connect(library, site.url("c"), version)
    watcher.subscribe(f"{name}/#", 1)
    for node, clean in (("a", True), ("b", False)):
        device = devices.connect(library, site.url(node), version, client_id=name, will=offline)
        device.publish(online)
        device.end(clean=clean)
    assert [watcher.message().payload for _ in range(3)] == ["online", "online", "offline"]
    late = devices.connect(library, site.url("a"), version)
    late.subscribe(f"{name}/+", 1)
    assert late.message() == offline


@each_library
def test_a_kept_session_gets_its_messages_at_another_node(site, devices, name, library, version):
    device = devices.connect(library, site.url("a"), version, client_id=name, is_kept=True)
    device.subscribe(name, 2)
    device.end(clean=True)
    mail = [Received(name, str(number), 2) for number in range(50)]
    devices.connect(library, site.url("c"), version).publish(*mail)
    device = devices.connect(library, site.url("b", "wss"), version, client_id=name, is_kept=True, present=True)
    assert [device.message() for _ in mail] == mail


@pytest.mark.skipif(program() is None, reason=HOW)
def test_a_page_may_connect_only_from_an_allowed_origin(site, tmp_path):
    shutil.copy(JS / "node_modules" / "mqtt" / "dist" / "mqtt.min.js", site.www)
    (site.www / "index.html").write_text('<!doctype html><script src="mqtt.min.js"></script>')
    ask = """new Promise(resolve => {{
        const client = mqtt.connect({url!r}, {{protocolVersion: {version}, reconnectPeriod: 0, ...{login}}});
        client.on("close", () => resolve("closed")).on("message", (_, payload) => resolve(String(payload)));
        client.subscribe("answer/page", () => client.publish("ask/page", {question!r}, {{qos: 1}}));
    }})"""
    common = {"login": json.dumps({"username": USER, "password": PASSWORD}), "question": QUESTION}
    with browser(tmp_path) as tab, tab() as page:
        page.show(f"http://127.0.0.1:{site.ports['a']['web']}/")
        page.wait_for("!!mqtt.connect")
        for way, version in product(("ws-paths", "ws-root", "ws-compression"), (4, 5)):
            assert page.value(ask.format(url=site.url("a", way), version=version, **common)) == "5"
        page.show(f"http://other.localhost:{site.ports['a']['web']}/")  # the browser resolves this name by itself
        page.wait_for("location.hostname === 'other.localhost' && !!mqtt.connect")
        assert page.value(ask.format(url=site.url("a", "ws-root"), version=5, **common)) == "closed"
    site.cluster["a"].wait_for_log("origin_refused")


# ---- Mosquitto's commands


def mosquitto(command, site, url, version, *more):
    """Return the command line. With -d, it prints each packet."""
    where = urlsplit(url)
    tls = ["--cafile", site.ca] if where.scheme == "mqtts" else []
    login = ["-u", USER, "-P", PASSWORD]
    return [
        "stdbuf",
        "-oL",
        command,
        "-d",
        "-h",
        where.hostname,
        "-p",
        str(where.port),
        "-V",
        version,
        *login,
        *tls,
        *more,
    ]


def mosquitto_pub(site, url, version, *more, given=""):
    command = mosquitto("mosquitto_pub", site, url, version, *more)
    subprocess.run(command, input=given, text=True, capture_output=True, check=True, timeout=PATIENCE_S)


@with_mosquitto
@each_version
@pytest.mark.parametrize(("way", "qos"), [("tcp", "0"), ("tcp-universal", "1"), ("tls", "2")])
def test_mosquittos_commands_exchange_a_burst_and_reach_a_wamp_backend(site, tmp_path, name, version, way, qos):
    topics = ("-t", name, "-t", f"answer/{name}", "-q", qos, "-F", "got %t %p")
    with output_of(mosquitto("mosquitto_sub", site, site.url("b", way), version, *topics), tmp_path) as sub:
        sub.wait_for("Subscribed")
        lines = "".join(f"{number}\n" for number in range(BURST))
        mosquitto_pub(site, site.url("a", way), version, "-t", name, "-q", qos, "-l", given=lines)
        mosquitto_pub(site, site.url("a", way), version, "-t", f"ask/{name}", "-q", qos, "-m", QUESTION)
        sub.wait_for(f"got answer/{name} 5")
        sub.wait_for(f"got {name} ", BURST)
    assert [each.split()[2] for each in sub.text().splitlines() if each.startswith(f"got {name} ")] == lines.split()


@with_mosquitto
@each_version
def test_mosquitto_sub_leaves_a_will_and_resumes_its_session(site, tmp_path, name, version):
    kept = ("-c", "-i", name, "-q", "1", "-F", "got %t %p %r")
    will = ("--will-topic", f"{name}/status", "--will-payload", "offline", "--will-retain")
    with output_of(mosquitto("mosquitto_sub", site, site.url("a"), version, *kept, *will, "-t", name), tmp_path) as sub:
        sub.wait_for("Subscribed")
    mosquitto_pub(site, site.url("c"), version, "-t", name, "-q", "1", "-m", "mail")
    with output_of(mosquitto("mosquitto_sub", site, site.url("b"), version, *kept, "-t", f"{name}/+"), tmp_path) as sub:
        sub.wait_for(f"got {name} mail 0")
        sub.wait_for(f"got {name}/status offline 1")


# ---- reconnecting; these tests come last, because they end nodes


def test_mqtt_js_tries_again_after_a_temporary_refusal(fresh_node, devices):
    node = fresh_node(limits={"connections_max": 1})
    accept_mqtt(node)
    node.launch().wait_until_serving()
    with eventually(partial(connect_if_possible, node.port), START_S, "the only connection"):
        waiting = [devices.start("mqtt.js", f"mqtt://127.0.0.1:{node.port}", version) for version in (4, 5)]
        eventually(lambda: node.log().count("mqtt_refused") >= 2 * len(waiting), START_S, "retries", node.log)
    assert all(each.events["refused"].empty() for each in waiting)
    eventually(lambda: any(each.events["connected"].qsize() for each in waiting), START_S, "a connection", node.log)


def connect_if_possible(port):
    with suppress(EOFError):
        return connect(port)


@pytest.mark.parametrize(("end", "victim"), [("stop", "a"), ("kill", "b")])
def test_each_library_reconnects_by_itself_when_its_node_ends(site, devices, tmp_path, name, end, victim):
    node, targets, subs = site.cluster[victim], [victim], []
    url = f"mqtt://127.0.0.1:{devices.enter_context(site.balancer(targets))}"
    fleet = {}
    for number, (library, version) in enumerate(LIBRARIES):
        will = Received(f"{name}/status/{number}", "offline", 1, retain=True)
        fleet[will] = devices.connect(library, url, version, client_id=f"{name}-{number}", is_kept=True, will=will)
        fleet[will].subscribe(f"{name}/command", 1)
    for version in ("mqttv311", "mqttv5") if shutil.which("mosquitto_sub") else ():
        command = mosquitto("mosquitto_sub", site, url, version, "-t", f"{name}/command", "-F", "got %p")
        subs.append(devices.enter_context(output_of(command, tmp_path)))
        subs[-1].wait_for("Subscribed")
    targets[:] = set("abc") - {victim}
    getattr(node, end)()
    for will, device in fleet.items():
        assert device.next("connected")  # the session is present
        device.publish(will._replace(payload="online"))
    for sub in subs:
        sub.wait_for("Subscribed", 2)
    with connect(site.cluster["c"].port) as watcher:
        watcher.publish(f"{name}/command", "go", 1)
        watcher.subscribe(f"{name}/status/+")
        assert [watcher.message().payload for _ in fleet] == [b"online"] * len(fleet)
    assert {device.message().payload for device in fleet.values()} == {"go"}
    for sub in subs:
        sub.wait_for("got go")
    if end == "stop":
        node.launch().wait_until_serving()
        eventually(lambda: node.status()["ready"], START_S, "a ready node", node.log)
