"""Keep-alive, expiry and delays. The scripts run at the same time, and a slow machine cannot make them fail."""

from __future__ import annotations

import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.conformance.mqtt.brokers import LOGIN
from tests.conformance.mqtt.scene import Scene, payloads
from tests.support.mqtt import DISCONNECT, PUBCOMP, PUBREC, PUBREL, Message
from tests.support.skips import TOO_BUSY

EXPIRED_S = 3.0  # after this time, an interval of 1 s is over, also for a broker that counts whole seconds
_scripts = {}


def concurrent(version):
    """Turn a script into a test that waits for its result. The first such test starts all scripts."""

    def register(script):
        _scripts[script.__name__] = (script, version)

        def test(results):
            results[script.__name__].result()

        return test

    return register


@pytest.fixture(scope="module")
def results(ports):
    def run(script, version):
        with Scene(ports, version) as scene:
            script(scene)

    with ThreadPoolExecutor(len(_scripts)) as threads:
        yield {name: threads.submit(run, *entry) for name, entry in _scripts.items()}


def check_keep_alive(scene):
    watcher, unlimited, start = scene.subscriber(), scene.connect(), time.monotonic()
    client = scene.connect(keep_alive=2, will=Message(scene.topic, b"will"))
    last_words = [(each.kind, each.reason) for each in client.until_closed()]
    assert time.monotonic() - start > 2.9
    assert last_words in ([], [(DISCONNECT, 0x8D)] if scene.version == 5 else [])
    assert watcher.message().payload == b"will"
    assert unlimited.pending() == []


@concurrent(4)
def test_a_silent_client_is_closed_in_3_1_1(scene):
    check_keep_alive(scene)


@concurrent(5)
def test_a_silent_client_is_closed_in_5_0(scene):
    check_keep_alive(scene)


@concurrent(4)
def test_any_packet_keeps_a_client_alive(scene):
    client, longest_s = scene.connect(keep_alive=2), 0.0
    for _ in range(10):
        start = time.monotonic()
        time.sleep(0.5)
        longest_s = max(longest_s, time.monotonic() - start)
        if longest_s > 2:
            pytest.skip(TOO_BUSY)
        client.publish(scene.topic)
    assert client.pending() == []


@concurrent(4)
def test_a_temporary_failure_closes(scene):
    client = scene.connect(**LOGIN)
    client.send(scene.publish_packet(qos=1))  # the node waits in vain for its authorizer
    with pytest.raises(EOFError):
        client.next()


@concurrent(5)
def test_a_session_expires_only_without_a_connection(scene):
    client = scene.resume(session_expiry=1)
    client.subscribe(scene.topic)
    time.sleep(EXPIRED_S)
    client.publish(scene.topic, "x")
    assert client.message().payload == b"x"
    watcher, will = scene.subscriber(), Message(scene.topic, b"expired", properties={"will_delay": 500})
    scene.resume(session_expiry=1, will=will).close()
    assert watcher.message().payload == b"expired"
    assert not scene.resume().connack.present


@concurrent(5)
def test_disconnect_can_extend_a_session(scene):
    scene.resume(session_expiry=1).disconnect(session_expiry=600)
    time.sleep(EXPIRED_S)
    assert scene.resume().connack.present


@concurrent(5)
def test_a_will_waits_for_its_delay(scene):
    watcher = scene.subscriber()
    client = scene.resume(will=Message(scene.topic, b"will", properties={"will_delay": 3, "message_expiry": 2}))
    start = time.monotonic()
    client.close()
    will = watcher.message()
    assert time.monotonic() - start > 1.9
    assert (will.payload, list(will.properties)) == (b"will", ["message_expiry"])  # it counts from the publication
    assert scene.resume().connack.present
    assert scene.received(watcher, scene.connect(scene.name)) == []


def check_expiry(scene, publish, receive):
    for level, interval in (("short", 1), ("long", 600)):
        publish(f"{scene.name}/{level}", {"message_expiry": interval})
    time.sleep(EXPIRED_S)
    (message,) = receive()
    assert message.topic == f"{scene.name}/long"
    assert 500 < message.properties["message_expiry"] < 599


@concurrent(5)
def test_queued_messages_expire(scene):
    client, publisher = scene.resume(), scene.connect()
    client.subscribe(f"{scene.name}/+", options=1)
    client.disconnect()
    check_expiry(
        scene, lambda topic, given: publisher.publish(topic, "x", 1, **given), lambda: scene.received(scene.resume())
    )


@concurrent(5)
def test_retained_messages_expire(scene):
    publisher = scene.connect()
    check_expiry(
        scene,
        lambda topic, given: publisher.publish(topic, "x", 1, True, **given),
        lambda: scene.retained(f"{scene.name}/+"),
    )


@concurrent(5)
def test_retained_wills_expire(scene):
    def publish(topic, given):
        watcher = scene.subscriber(topic)
        scene.connect(will=Message(topic, b"x", 1, True, given)).close()
        watcher.message()

    check_expiry(scene, publish, lambda: scene.retained(f"{scene.name}/+"))


@concurrent(5)
def test_an_expiry_of_0_reaches_connected_subscribers(scene):
    subscriber, publisher = scene.subscriber(), scene.connect()
    for qos in (0, 1):
        publisher.publish(scene.topic, "x", qos, message_expiry=0)
    assert payloads(scene.received(subscriber, publisher)) == [b"x", b"x"]


@concurrent(5)
def test_nothing_is_repeated_on_the_same_connection(scene):
    client = scene.subscriber()
    scene.connect().publish(scene.topic, "x", 1)
    client.message(acknowledge=False)
    time.sleep(EXPIRED_S)
    assert client.pending() == []


@concurrent(5)
def test_a_begun_exchange_does_not_expire(scene):
    client, publisher = scene.resume(), scene.connect()
    client.subscribe(scene.topic, options=2)
    scene.connect().publish(scene.topic, "x", 2, message_expiry=2)
    publisher.send(scene.publish_packet(qos=2, topic=f"{scene.name}/other", properties={"message_expiry": 1}))
    publisher.reply(PUBREC)
    sent = client.message(acknowledge=False)
    time.sleep(EXPIRED_S + 1)
    publisher.acknowledge(PUBREL, 1)
    assert publisher.reply(PUBCOMP).id == 1
    assert [(each.id, each.duplicate) for each in scene.received(scene.resume())] == [(sent.id, True)]


@concurrent(5)
def test_a_client_that_stays_above_receive_maximum_is_closed(scene):
    client = scene.connect()
    limit = client.connack.properties["receive_maximum"]
    client.send(*(scene.publish_packet(qos=2, id=number + 1) for number in range(limit + 1)))
    assert [(each.kind, each.reason) for each in client.until_closed()] == [(PUBREC, 0)] * limit + [(DISCONNECT, 0x93)]
