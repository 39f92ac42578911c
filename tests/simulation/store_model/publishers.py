"""Publish one event on a new connection, in each protocol that acknowledges it."""

from __future__ import annotations

import json
from collections.abc import Callable
from functools import partial
from typing import Final, Protocol

from tests.simulation.file_site import FileSite
from tests.simulation.store_model.model import Event
from tests.support import mqtt
from tests.support.wampclient import PUBLISH, AnsweredError, ConnectionEndedError

_SILENCE_S: Final = 3.0  # far longer than a commit; MQTT 3.1.1 gets no answer to a message that is too large


class Attempt(Protocol):
    """A connected publisher with one event. Several attempts can be sent before the first is answered."""

    def send(self) -> None: ...

    def refusal(self) -> str | None:
        """Wait for the outcome, and disconnect. Return None for an acknowledgement, or else describe the outcome."""


class WampAttempt:
    def __init__(self, site: FileSite, node: str, event: Event, serializer: str) -> None:
        self._session: Final = site.join(node, serializer=serializer)
        self._event: Final = event

    def send(self) -> None:
        event = self._event
        self._session.start(PUBLISH, {"acknowledge": True, "retain": event.retain}, event.topic, [event.payload])

    def refusal(self) -> str | None:
        with self._session as session:
            try:
                session.answer(session.requests)
            except (AnsweredError, ConnectionEndedError) as error:
                return str(error)
        return None


class HttpAttempt:
    def __init__(self, site: FileSite, node: str, event: Event) -> None:
        self._line: Final = site.line(node)
        self._event: Final = event

    def send(self) -> None:
        event = self._event
        body = json.dumps({"topic": event.topic, "args": [event.payload], "options": {"retain": event.retain}})
        head = f"POST /publish HTTP/1.1\r\nHost: router\r\nContent-Length: {len(body)}\r\n\r\n"
        self._line.sendall((head + body).encode())

    def refusal(self) -> str | None:
        response = b""
        while b"\r\n" not in response:
            received = self._line.recv(0)
            assert received, f"the bridge has not answered {self._event}"
            response += received
        self._line.close()
        return None if response.startswith(b"HTTP/1.1 200") else response.decode()


class MqttAttempt:
    def __init__(self, site: FileSite, node: str, event: Event, version: int, qos: int) -> None:
        self._site: Final = site
        self._device: Final = site.device(node, version=version)
        topic = event.topic.replace(".", "/")
        self._message: Final = mqtt.Message(topic, event.payload.encode(), qos, event.retain, id=1)

    def send(self) -> None:
        self._device.send(mqtt.publish_packet(self._device.version, self._message))

    def refusal(self) -> str | None:
        with self._device as device:
            line = device.socket
            self._site.run(_SILENCE_S, lambda: bool(line.unread) or line.is_closed)
            if not line.unread:
                assert device.version < 5, "MQTT 5.0 always gets a reason code"
                return "closed" if line.is_closed else "no answer"
            reply = device.next()
            if reply.reason >= 0x80:
                return str(reply)
            if self._message.qos == 2:
                device.acknowledge(mqtt.PUBREL, reply.id)
                device.reply(mqtt.PUBCOMP)
        return None


PROTOCOLS: Final[dict[str, Callable[[FileSite, str, Event], Attempt]]] = {
    "WAMP with JSON": partial(WampAttempt, serializer="json"),
    "WAMP with CBOR": partial(WampAttempt, serializer="cbor"),
    "HTTP": HttpAttempt,
    "MQTT 3.1.1 with QoS 1": partial(MqttAttempt, version=4, qos=1),
    "MQTT 3.1.1 with QoS 2": partial(MqttAttempt, version=4, qos=2),
    "MQTT 5.0 with QoS 1": partial(MqttAttempt, version=5, qos=1),
    "MQTT 5.0 with QoS 2": partial(MqttAttempt, version=5, qos=2),
}
