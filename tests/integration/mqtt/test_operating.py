"""Operators see MQTT clients in the lists, the metrics and the dashboard, and can end their sessions."""

from __future__ import annotations

import json
import re
from contextlib import ExitStack

import pytest

from tests.integration.dashboard import activate, fill, go, log_in, press, shows
from tests.support.browser import HOW, browser, program
from tests.support.commands import commands
from tests.support.mqtt import Client, accept_mqtt, connect, connect_packet
from tests.support.nodes import ALL_RIGHTS, START_S, Cluster, eventually, free_ports
from tests.support.watched import Watched
from tests.support.web import ask

MARKUP = "<img src=x onerror=alert(1)>\u202e"
PASSWORD = "a password for the test"


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    """Yield three nodes. Node `a` shows clients to everyone, `b` hides them, and `c` has an operator.

    Node `b` keeps its sessions in memory.
    """
    folder = tmp_path_factory.mktemp("operating")
    cluster = Cluster(folder)
    watched = Watched(cluster, folder)
    cluster["c"].settings["monitoring"]["auth"] = {"operators": {"ann": {"ticket": PASSWORD, "access": "act"}}}
    for node in cluster:
        accept_mqtt(node, durable_sessions=node.name != "b")
        user = {"ticket": PASSWORD, "role": ALL_RIGHTS["name"]}
        node.settings["listeners"][0]["auth"]["ticket"] = {"principals": {"joe": user}}
    try:
        cluster.start()
        yield watched
        cluster.check_logs()
    finally:
        cluster.tear_down()


@pytest.fixture
def wampha(site, tmp_path):
    with commands(tmp_path) as run:
        yield lambda *arguments: run(*arguments, "--socket", str(site.socket("a")))


def leave_offline(node, client_id, topic, messages=0):
    """Create a kept session without a connection, and queue messages for it."""
    with connect(node.port, client_id, 4, clean=False) as device:
        device.subscribe(topic, options=1)
        device.disconnect()
    with connect(node.port) as sender:
        for _ in range(messages):
            sender.publish(topic, "x" * 1000, 1)
        sender.disconnect()


def listed(site, search):
    def rows():
        return json.loads(site.get("a", f"/sessions?search={search}").text)["sessions"]

    (row,) = eventually(rows, START_S, f"a session for {search}")
    return row


def test_the_start_names_the_protocols(site):
    site.cluster["a"].wait_for_log("a accepts websocket, rawsocket and mqtt clients at")


def test_a_connected_client_shows_its_id_and_version(site, wampha):
    with connect(site.cluster["b"].port, "Kitchen-Lamp") as lamp, site.cluster["a"].session() as backend:
        lamp.subscribe("kitchen/+/set")
        row = listed(site, "kitchen-lamp")
        expected = {"session_key": "Kitchen-Lamp", "transport": "mqtt", "serializer": "5.0", "library": "MQTT 5.0"}
        assert row.items() >= {**expected, "node": "b", "waiting_messages": 0}.items()
        assert re.search(
            r"CLIENT ID +TRANSPORT\n.* 127\.0\.0\.1:.* Kitchen-Lamp +mqtt 5\.0\n", wampha("sessions", "lamp").out
        )
        assert "CLIENT ID" not in wampha("sessions", str(backend.id)).out
        assert re.search(r"kitchen\.\.set +wildcard .* Kitchen-Lamp \(b\)", wampha("topics", "kitchen").out)
        ((details,),) = backend.call("wamp.session.get", [row["session"]])
        assert details["session_key"] == "Kitchen-Lamp" and "offline" not in details
        assert details["transport"].items() >= {"type": "mqtt", "protocol": "5.0"}.items()


def test_an_offline_session_in_memory_shows_its_queue_and_can_be_killed(site, wampha):
    leave_offline(site.cluster["b"], "sleeper", "mail", messages=3)
    row = listed(site, "sleeper")
    assert (row["peer"], row["serializer"], row["waiting_messages"]) == ("offline", "3.1.1", 3)
    assert row["waiting_bytes"] > 3000
    assert "sleeper" in wampha("sessions", "offline").out
    shown = wampha("session", str(row["session"])).out
    assert all(re.search(each, shown) for each in ("Client ID +sleeper", "Address +offline", "Queued messages +3"))
    with site.cluster["c"].session() as backend:
        eventually(lambda: backend.call("wamp.session.get", [row["session"]])[0][0].get("offline"), START_S, "offline")
    assert wampha("kill", str(row["session"])).code == 0
    with connect(site.cluster["b"].port, "sleeper", 4, clean=False) as device:
        assert not device.connack.present and device.pending() == []


def test_a_client_id_stays_text_in_a_terminal(site, wampha):
    with connect(site.cluster["b"].port, "terminal\u202e") as device:
        device.subscribe("terminal")
        session = str(listed(site, "terminal")["session"])
        for arguments in (("sessions", "terminal"), ("session", session), ("topics", "terminal")):
            assert "terminal\\u202e" in wampha(*arguments).out


def test_a_port_that_hides_clients_hides_their_ids(site):
    with connect(site.cluster["b"].port, "secret-name"):
        listed(site, "secret-name")
        for path in ("/sessions", "/topics", "/failures", "/status", "/metrics"):
            assert "secret-name" not in site.get("b", path).text


def test_each_refusal_is_in_the_failure_list_once(site):
    port = site.cluster["b"].port
    with connect(port, "taken", username="joe", password=PASSWORD) as device, Client(port) as future:
        connect(port, "taken", reason=0x85).close()
        connect(port, "guess", username="joe", password="wrong", reason=0x86).close()
        future.send(connect_packet("future", 6))
        future.until_closed()
        assert device.subscribe("$share/group/a") == (0x9E,)
        assert device.publish("wamp/a", "", 1) >= 0x80
    found = json.loads(site.get("a", "/failures").text)
    assert sorted((each["request"], each["subject"], each["count"]) for each in found["logins"]) == [
        ("connect", "", 1),
        ("connect", "taken", 1),
        ("login", "", 1),
    ]
    assert sorted((each["request"], each["count"]) for each in found["requests"]) == [("publish", 1), ("subscribe", 1)]
    site.cluster["b"].wait_for_log("mqtt_refused .*client_id='taken' request='CONNECT' reason='0x85'")


def test_the_gauges_and_the_status_add_up_the_workers(fresh_node, tmp_path):
    (port,) = free_ports(1)
    node = fresh_node(node={"name": "node", "workers": 2}, monitoring={"endpoint": f"tcp:{port}:interface=127.0.0.1"})
    accept_mqtt(node)
    node.launch().wait_until_serving()
    eventually(lambda: ask(port, "/readyz").status == 200, START_S, "all workers serve", node.log)

    def gauges():
        return {
            name: float(value)
            for name, value in re.findall(r"^wampha_mqtt_(\w+) (.*)", ask(port, "/metrics").text, re.M)
        }

    with ExitStack() as stack, commands(tmp_path) as run:
        for number in range(12):  # some at each worker
            stack.enter_context(connect(node.port))
            leave_offline(node, f"sleeper{number}", f"mail/{number}", messages=1)
        expected = {"connected_sessions": 12, "offline_sessions": 12}
        eventually(lambda: gauges().items() >= expected.items(), START_S, "the sums", lambda: str(gauges()))
        size = int(gauges()["queued_bytes"])
        assert size > 12_000
        line = f"mqtt on node: connected sessions 12; offline sessions 12; queued bytes {size:,}\n"
        assert line in run("status", "--url", f"http://127.0.0.1:{port}").out


@pytest.mark.skipif(program() is None, reason=HOW)
def test_the_dashboard_finds_and_ends_an_offline_session(site, tmp_path):
    leave_offline(site.cluster["a"], MARKUP, "dashboard", messages=2)
    with browser(tmp_path) as tab, tab() as page:
        page.show(f"http://127.0.0.1:{site.ports['c']}/")
        log_in(page, "ann", PASSWORD)
        shows(page, "#nodes", "offline sessions")
        assert page.value("[...document.querySelectorAll('.node')].every(card => card.scrollWidth <= card.clientWidth)")
        go(page, "clients?search=onerror")
        text = shows(page, "#list", MARKUP)
        assert "offline" in text
        activate(page, "#list tbody a")
        assert re.search(r"Queued messages\s+2", shows(page, "#session", MARKUP))
        assert page.value("document.querySelectorAll('main img, dialog img').length") == 0
        activate(page, "#session-end")
        fill(page, confirm_input="")
        press(page, "Enter")
        shows(page, "#notice", "Deleted 1 durable session")
        assert page.complaints == []
    with connect(site.cluster["a"].port, MARKUP, 4, clean=False) as device:
        assert not device.connack.present
