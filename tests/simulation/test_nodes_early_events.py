"""A message that waits before an early event must not stall the stored events of all sessions (protocol rule 109)."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest

from tests.simulation.acknowledged import DiskSite
from tests.simulation.mqtt_site import KEPT
from tests.support import mqtt
from tests.support.plugins import Module
from tests.support.wampclient import CALL, EVENT, INVOCATION, PUBLISH, PUBLISHED, REGISTER, RESULT, SUBSCRIBE, YIELD
from wampha.auth.steps import ProcedureResult
from wampha.errors import RetryLater
from wampha.routing.access.local_procedures import LocalProcedures
from wampha.routing.realms.realm import Realm
from wampha.routing.storage.declarations import Declarations

PLAIN = {"acknowledge": True}
STORED = {"acknowledge": True, "retain": True}


@pytest.fixture
def site() -> Iterator[DiskSite]:
    with DiskSite() as site:
        site.limits.update(client_queue_bytes_max=1 << 17, message_bytes_max=1 << 17, calls_bytes_max=1 << 20)
        site.limits.update(session_calls_max=100)
        site.operated = True
        site.serve()
        yield site


@contextmanager
def delayed(uri: str) -> Iterator[None]:
    """Keep the messages for a URI in their pipeline, as backpressure does."""
    handle = Realm.handle

    def handle_others(realm: Realm, session: Any, message: Any) -> None:
        if uri in (getattr(message, "procedure", None), getattr(message, "topic", None)):
            raise RetryLater(session)
        handle(realm, session, message)

    with patch.object(Realm, "handle", handle_others):
        yield


def watch(site: DiskSite) -> list[Any]:
    line, seen = site.session("v1")
    line.send([SUBSCRIBE, 1, {"match": "prefix"}, "t."])
    site.run(2)
    return seen


def topics(seen: list[Any]) -> list[str]:
    return [each[3]["topic"] for each in seen if each[0] == EVENT]


def queue_plain_event(line: Any) -> None:
    line.send([PUBLISH, 1, STORED, "t.first"])
    line.send([CALL, 2, {}, "slow"])
    line.send([PUBLISH, 3, PLAIN, "t.plain", [3]])


def send_subscribe(device: mqtt.Client, topic: str) -> None:
    """Subscribe with QoS 1, and don't wait for SUBACK."""
    body = device.packet_id().to_bytes(2) + mqtt.properties(5) + mqtt.field(topic) + b"\x01"
    device.send(mqtt.packet(mqtt.SUBSCRIBE, body, 2))


def add_history(site: DiskSite, *, ordered: bool) -> None:
    site.realm["history"].append({"uri": "t.plain", "limit": 10, "ordered": ordered})
    for host in site.hosts.values():
        host.process.enter(host.node.reload)
    site.run(1)


def test_an_event_stays_plain_if_a_durable_session_subscribes_while_it_waits(site: DiskSite) -> None:
    line, _ = site.session("v0")
    device = site.device("v2", "device", **KEPT)
    seen = watch(site)
    with delayed("slow"):
        queue_plain_event(line)
        line.send([PUBLISH, 4, STORED, "t.last"])
        site.run(0.1)
        send_subscribe(device, "t/plain")
        site.run(0.5)
    line.send([PUBLISH, 5, PLAIN, "t.plain", [5]])
    site.run(1)
    assert topics(seen) == ["t.first", "t.plain", "t.last", "t.plain"]
    device.reply(mqtt.SUBACK)
    assert [each.payload for each in device.pending()] == [b"3", b"5"]


@pytest.mark.slow
@pytest.mark.parametrize("ordered", [False, True])
def test_an_event_stays_plain_if_a_reload_adds_its_history_while_it_waits(site: DiskSite, ordered: bool) -> None:
    line, _ = site.session("v0")
    seen = watch(site)
    kept = site.hosts["v0"].node.cluster.ledger.tables.kept
    complete = len(kept.ordering.since)
    with delayed("slow"):
        queue_plain_event(line)
        line.send([PUBLISH, 4, STORED, "t.last"])
        site.run(0.1)
        add_history(site, ordered=ordered)
        assert len(kept.ordering.since) == complete, "a complete history would lack the event"
    site.run(1)
    assert topics(seen) == ["t.first", "t.plain", "t.last"]
    assert (len(kept.ordering.since) > complete) == ordered


@pytest.mark.slow
def test_an_overdue_event_stays_out_of_a_new_history_that_is_not_ordered(site: DiskSite) -> None:
    line, _ = site.session("v0")
    seen = watch(site)
    with delayed("slow"):
        queue_plain_event(line)
        line.send([PUBLISH, 4, STORED, "t.last"])
        site.run(2)
        add_history(site, ordered=False)
    site.run(1)
    assert topics(seen) == ["t.first", "t.plain", "t.last"]


@pytest.mark.slow
def test_an_event_that_none_has_passed_enters_a_new_ordered_history(site: DiskSite) -> None:
    line, _ = site.session("v0")
    seen = watch(site)
    with delayed("slow"):
        queue_plain_event(line)
        site.run(0.1)
        add_history(site, ordered=True)
    site.run(1)
    assert topics(seen) == ["t.first", "t.plain"]
    assert "_publication" in seen[-1][3]


@pytest.mark.slow
def test_a_refused_event_lets_none_pass_a_pending_declaration(site: DiskSite) -> None:
    line, _ = site.session("v0")
    seen = watch(site)
    with patch.object(Declarations, "_propose"):
        with delayed("slow"):
            line.send([PUBLISH, 1, STORED, "t.first"])
            line.send([CALL, 2, {}, "slow"])
            site.run(0.1)
            add_history(site, ordered=True)
            line.send([PUBLISH, 3, PLAIN, "t.other"])
            line.send([PUBLISH, 4, STORED, "no topic"])
            site.run(0.1)
        site.run(1)
        assert topics(seen) == ["t.first"]
    site.run(1)
    assert topics(seen) == ["t.first", "t.other"]


@pytest.mark.slow
def test_no_event_passes_one_that_has_become_a_stored_one(site: DiskSite) -> None:
    line, _ = site.session("v0")
    seen = watch(site)
    with delayed("slow"):
        queue_plain_event(line)
        device = site.device("v2", "device", **KEPT)
        device.subscribe("t/plain", options=1)
        device.disconnect()
        line.send([PUBLISH, 4, STORED, "t.last"])
        site.run(0.1)
    site.run(1)
    assert topics(seen) == ["t.first", "t.plain", "t.last"]
    device = site.device("v2", "device", **KEPT)
    site.run(0.2)
    assert [each.topic for each in device.pending()] == ["t/plain"]


def test_no_event_passes_one_with_a_receipt(site: DiskSite) -> None:
    device = site.device("v0", "device", **KEPT)
    seen = watch(site)
    with delayed("t.plain"):
        send_subscribe(device, "other")
        device.send(mqtt.publish_packet(5, mqtt.Message("t/plain", b"1", 2, id=2)))
        site.run(0.2)
        device.send(mqtt.publish_packet(5, mqtt.Message("t/last", b"2", 1, retain=True, id=3)))
        site.run(0.2)
    site.run(1)
    assert topics(seen) == ["t.plain", "t.last"]


@pytest.mark.slow
@pytest.mark.parametrize("size", [4000, 20_000])
def test_an_upload_to_a_stalled_callee_delays_no_other_publisher(site: DiskSite, size: int) -> None:
    uploader, _ = site.session("v0", resumable=False)
    callee, _ = site.session("v0", resumable=False)
    other, got = site.session("v1")
    callee.send([REGISTER, 1, {}, "write"])
    site.run(2)
    callee.transport.pauseProducing()
    for request in range(1, 240, 2):
        uploader.send([CALL, request, {}, "write", ["x" * size]])
        uploader.send([PUBLISH, request + 1, STORED, "progress"])
    site.run(2)
    assert site.hosts["v0"].node.counters["callers_slowed"]
    other.send([PUBLISH, 1, STORED, "unrelated"])
    assert site.run(1, lambda: got[-1][0] == PUBLISHED)


@pytest.mark.slow
@pytest.mark.parametrize(("topic", "pause_s", "wait_s"), [("t.other", 0.1, 1), ("t.plain", 2, 25)])
def test_a_reload_does_not_wait_for_a_paused_call_whose_callee_publishes(
    topic: str, pause_s: float, wait_s: float
) -> None:
    with DiskSite(on_disk=False) as site:
        site.limits.update(calls_bytes_max=1 << 20, message_bytes_max=1 << 17)
        site.realm["call_queue_max"] = 100
        site.operated = True
        site.serve()
        uploader, answers = site.session("v0", resumable=False)
        callee, got = site.session("v0", resumable=False)
        callee.send([REGISTER, 1, {"concurrency": 1}, "write"])
        seen = watch(site)
        for request in range(1, 29):
            uploader.send([CALL, request, {}, "write", ["x" * 40_000]])
        site.run(1)
        uploader.send([PUBLISH, 29, STORED, "first"])
        uploader.send([CALL, 30, {}, "write", ["x" * 40_000]])
        uploader.send([PUBLISH, 31, PLAIN, topic])
        uploader.send([PUBLISH, 32, STORED, "last"])
        site.run(0.5)
        assert site.hosts["v0"].node.counters["callers_slowed"]
        add_history(site, ordered=True)
        callee.send([PUBLISH, 2, {}, "written"])
        for invocation in [each for each in got if each[0] == INVOCATION]:
            callee.send([YIELD, invocation[1], {}])
        assert site.run(pause_s, lambda: any(each[0] == RESULT for each in answers))
        assert site.run(wait_s, lambda: topics(seen) == [topic])
        is_numbered = "_publication" in seen[-1][3]
        assert is_numbered == (topic == "t.plain"), "a complete history must not lack the event"


class CheckingSite(DiskSite):
    """A plug-in checks the payloads for `t.checked`, and nobody may use `denied`."""

    action = "call"  # the only one that `t.checked` allows, besides subscribing

    def sections(self, name: str) -> dict[str, Any]:
        module, file = Module(), Path(self._folder.name, "check.wasm")
        file.write_bytes(module.build({"check": module.answers(True)}))
        given = super().sections(name)
        given["plugins"] = [{"name": "slow", "module": str(file)}]
        role = given["realms"][0]["roles"][0]
        allow = {self.action: True, "subscribe": True}
        checked = {"uri": "t.checked", "allow": allow, "payload": "wampha.plugin.slow.check"}
        role["permissions"] = [*role["permissions"], checked, {"uri": "denied", "allow": {}}]
        return given


@pytest.mark.slow
@pytest.mark.parametrize(("kind", "checked_topics"), [(CALL, []), (PUBLISH, ["t.checked"])])
def test_a_slow_payload_check_delays_no_other_publisher(kind: int, checked_topics: list[str]) -> None:
    checks = []
    with CheckingSite() as site:
        site.action = "call" if kind == CALL else "publish"
        site.serve()
        line, _ = site.session("v0", resumable=False)
        other, _ = site.session("v2")
        seen = watch(site)
        with patch.object(LocalProcedures, "find", return_value=lambda _, answer: checks.append(answer)):
            line.send([PUBLISH, 1, STORED, "t.first"])
            line.send([CALL, 2, {}, "denied"])
            line.send([kind, 3, {}, "t.checked"])
            line.send([kind, 4, {}, "denied"])
            line.send([PUBLISH, 5, STORED, "t.last"])
            site.run(0.2)
            other.send([PUBLISH, 1, STORED, "t.unrelated"])
            site.run(0.5)
        assert topics(seen) == ["t.first", "t.unrelated"]
        site.hosts["v0"].process.enter(lambda: checks.pop()(ProcedureResult(value=True)))
        site.run(0.5)
        assert topics(seen)[2:] == [*checked_topics, "t.last"]
