"""MQTT over WebSocket."""

from __future__ import annotations

from contextlib import suppress

from websockets.exceptions import ConnectionClosed
from websockets.sync.client import connect

from tests.support import mqtt
from tests.support.mqtt import CONNACK, DISCONNECT, SUBACK, Client, Message


class Frames:
    """A WebSocket with the methods of a socket. Each `sendall` sends one message."""

    def __init__(self, scene, subprotocols=("mqtt",)):
        url = f"ws://127.0.0.1:{next(scene.websocket_ports)}/mqtt"
        self.websocket = scene.enter_context(connect(url, subprotocols=subprotocols, proxy=None, close_timeout=1))
        self.sendall, self.close = self.websocket.send, self.websocket.close

    def recv(self, _):
        try:
            data = self.websocket.recv(mqtt.PATIENCE_S)
        except ConnectionClosed:
            return b""
        assert isinstance(data, bytes), "the broker has sent a text frame"
        return data


def test_the_subprotocol_is_mqtt(scene):
    for offered in (["mqtt"], ["unknown", "mqtt"], ["mqtt", "unknown"]):
        assert Frames(scene, offered).websocket.subprotocol == "mqtt"


def test_packets_ignore_the_boundaries_of_frames(scene):
    payload = b"x" * 200
    data = scene.connect_packet() + scene.subscribe_packet((scene.topic, 0)) + scene.publish_packet(payload) * 3
    for size in (1, 7, 150, len(data)):
        client = Client(Frames(scene), scene.version)
        for at in range(0, len(data), size):
            client.send(data[at : at + size])
        assert client.reply(CONNACK).reason == client.reply(SUBACK).reason == 0
        assert [client.message().payload for _ in range(3)] == [payload] * 3
        client.disconnect()


def test_a_message_may_have_fragments(scene):
    frames, data = Frames(scene), scene.connect_packet()
    frames.websocket.send([data[:1], data[1:5], data[5:]])
    assert Client(frames, scene.version).reply(CONNACK).reason == 0


def test_a_text_frame_closes(scene):
    client = scene.enter_context(mqtt.connect(Frames(scene), scene.name, scene.version))
    client.socket.websocket.send(scene.publish_packet(qos=1).decode())
    with suppress(EOFError):
        assert client.next().kind == DISCONNECT
        assert client.until_closed() == []


def test_websocket_and_tcp_clients_share_topics_and_wills(scene):
    other = scene.subscriber()
    client = mqtt.connect(Frames(scene), scene.name, scene.version, will=Message(scene.topic, b"will"))
    client.subscribe(scene.topic, options=2)
    for qos in (0, 1, 2):
        other.publish(scene.topic, bytes(70_000), qos)
        assert client.message()[:3] == other.message()[:3] == (scene.topic, bytes(70_000), qos)
    client.close()
    assert other.message().payload == b"will"
