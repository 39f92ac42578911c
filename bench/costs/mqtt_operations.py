"""MQTT clients' operations on an in-process node, for `python -m bench.bytecodes --mqtt`."""

import math
import time
from collections.abc import Iterator
from itertools import count

from bench.costs.operations import AT_ONCE, MANY, Client, Operation, TurnedNode
from bench.rig.errors import BenchError
from tests.support import mqtt

TEXT = b"0123456789abcdef" * 4
JSON = b'{"id":"0123456789abcdef","value":21.5,"on":true,"name":"Kitchen"}'
IN_FLIGHT = 20  # the default of `mqtt.in_flight_max`
CROWD = 30  # subscribers; the node reads up to 32 new connections per event-loop iteration
TURNS = 5000  # of a wait; a time limit would fail on a busy machine, where one traced turn can take seconds

_names = count()


def _await(node: TurnedNode, clients: list[Client], wanted: bytes = b"", times: int = 1) -> None:
    """Run the node until each client has received `wanted` so many times; by default, until it has any data."""
    waiting = dict.fromkeys(clients, b"")
    for _ in range(TURNS):
        node.turn()
        received = {client: data + client.received() for client, data in waiting.items()}
        waiting = {client: data for client, data in received.items() if not data or data.count(wanted) < times}
        if not waiting:
            return
        time.sleep(0.002)
    raise BenchError("An MQTT client has not got its answer or its messages.")


def _say(node: TurnedNode, clients: list[Client], packets: list[bytes]) -> None:
    """Send each client's packet, and read its answer."""
    for client, packet in zip(clients, packets, strict=True):
        client.socket.sendall(packet)
    _await(node, clients)


def _connect(node: TurnedNode, number: int, version: int = 4, *, will: bool = False) -> list[Client]:
    clients = node.connect(number)
    names = [f"device{next(_names)}" for _ in clients]
    wills = [mqtt.Message(f"{name}/status", b"offline", retain=True) if will else None for name in names]
    node.turn(1 + number // AT_ONCE)
    _say(node, clients, [mqtt.connect_packet(n, version, will=w) for n, w in zip(names, wills, strict=True)])
    return clients


def _subscribe(wanted: str, version: int = 4, qos: int = 0) -> bytes:
    return mqtt.packet(mqtt.SUBSCRIBE, b"\0\1" + mqtt.properties(version) + mqtt.field(wanted) + bytes((qos,)), 2)


def _messages(
    node: TurnedNode,
    name: str,
    payload: bytes = TEXT,
    *,
    burst: int = MANY,
    version: int = 4,
    qos: int = 0,
    wildcard: bool = False,
    receivers: int = 1,
) -> Operation:
    """Return the operation of delivering a message to one subscriber, with both acknowledgements."""
    root = f"topic{next(_names)}"
    publisher, *subscribers = _connect(node, 1 + receivers, version)
    _say(node, subscribers, [_subscribe(f"{root}/{'+' if wildcard else 0}", version, qos)] * receivers)
    messages = [mqtt.Message(f"{root}/{number * wildcard}", payload, qos, id=number + 1) for number in range(burst)]
    packets = [mqtt.publish_packet(version, message) for message in messages]
    ids = count(1)

    def do() -> None:
        publisher.socket.sendall(b"".join(packets))
        _await(node, subscribers, payload, burst)
        publisher.received()
        receipts = b"".join(mqtt.packet(mqtt.PUBACK, next(ids).to_bytes(2)) for _ in range(burst * qos))
        for subscriber in subscribers:
            subscriber.socket.sendall(receipts)
        node.turn(qos * math.ceil(receivers / AT_ONCE))

    do()
    return Operation(f"MQTT: {name}", burst * receivers, do)


def operations(node: TurnedNode) -> Iterator[Operation]:
    """Yield the operations, one per table row."""
    yield _messages(node, "text in a burst")
    yield _messages(node, "JSON in a burst", JSON)
    yield _messages(node, "text in a burst, 5.0", version=5)
    yield _messages(node, "text in a burst, wildcard", wildcard=True)
    yield _messages(node, "JSON in a burst, 5.0, wildcard", JSON, version=5, wildcard=True)
    yield _messages(node, "text by itself", burst=1)
    yield _messages(node, "one of many subscribers, in a burst", burst=IN_FLIGHT, receivers=CROWD)
    yield _messages(node, "one of many subscribers, by itself", burst=1, receivers=CROWD)
    yield _messages(node, "QoS 1 in a burst", burst=IN_FLIGHT, qos=1)
    yield _messages(node, "QoS 1 in a burst, 5.0", burst=IN_FLIGHT, qos=1, version=5)
    yield _messages(node, "QoS 1 by itself", burst=1, qos=1)
    yield _messages(node, "QoS 1, one of many subscribers, in a burst", burst=IN_FLIGHT, qos=1, receivers=CROWD)
    devices: list[Client] = []

    def join() -> None:
        devices.extend(_connect(node, AT_ONCE, will=True))

    def subscribe() -> None:
        _say(node, devices[-AT_ONCE:], [_subscribe(f"command/{next(_names)}") for _ in range(AT_ONCE)])

    yield Operation("MQTT: CONNECT with a will", AT_ONCE, join)
    yield Operation("MQTT: SUBSCRIBE to a new topic", AT_ONCE, subscribe)
