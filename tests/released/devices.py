"""Leave durable MQTT sessions in a sample, and continue them on the nodes that read it."""

from __future__ import annotations

from typing import Any, Final

from tests.support.mqtt import PUBCOMP, PUBREC, PUBREL, Client, Message, connect, publish_packet

_NEVER_S: Final = 2**32 - 1
SETTINGS: Final = {"durable_sessions": True, "session_expiry_max_s": _NEVER_S}
REFUSAL: Final = {"uri": "contested.*", "allow": {"subscribe": False}}
_DEVICES: Final = {"old": (4, 1, ""), "new": (5, 2, ""), "member": (5, 1, "$share/group/")}  # version, QoS, prefix


def leave_sessions(port: int, batch: str) -> None:
    """Leave subscribers with two queued messages each, and a publisher with an unfinished QoS 2 exchange."""
    for name, (version, qos, prefix) in _DEVICES.items():
        with connect_durably(port, f"{batch}-{name}", version) as device:
            assert device.subscribe(f"{prefix}devices/{batch}/#", options=qos, subscription_id=7) == (qos,)
            device.disconnect()
    with connect_durably(port, f"{batch}-publisher") as publisher:
        publisher.publish(f"devices/{batch}/binary", b"\x00\xff", 1, content_type="a/b", user=("key", "ü"))
        publisher.send(publish_packet(5, _unreleased(batch)))
        publisher.reply(PUBREC)
        publisher.disconnect()


def continue_sessions(port: int, batch: str) -> dict[str, Any]:
    """Repeat the unfinished message, and publish a new one. Return each subscriber's messages."""
    with connect_durably(port, f"{batch}-publisher") as publisher:
        message = _unreleased(batch)._replace(duplicate=True)
        publisher.send(publish_packet(5, message))
        publisher.reply(PUBREC)
        publisher.acknowledge(PUBREL, message.id)
        publisher.reply(PUBCOMP)
        publisher.publish(f"devices/{batch}/later", "the filter has survived", 1)
    found = {}
    for name, (version, _, _) in _DEVICES.items():
        with connect_durably(port, f"{batch}-{name}", version) as device:
            assert device.connack.present, f"the session {batch}-{name} is lost"
            messages = [device.message(acknowledge=False) for _ in range(3)]
            found[f"messages of {batch}-{name}"] = [
                [each.topic, each.payload.hex(), each.qos, str(sorted((each.properties or {}).items()))]
                for each in messages
            ]
    return found


def leave_withheld(refusing: int, permitting: int, batch: str) -> None:
    """Leave a session whose state lists two withheld messages as `(serial, 0, 0)` (protocol rule 177).

    `refusing` is the port of a node with the permission `REFUSAL`, and `permitting` that of a node without it.
    """
    with connect_durably(permitting, f"{batch}-reader") as device:
        for level in ("contested", "open"):
            assert device.subscribe(f"{level}/{batch}", options=1) == (1,)
        device.disconnect()
    with connect(permitting, "sender", 5) as sender:
        for number in (1, 2):
            sender.publish(f"contested/{batch}", f"withheld {number}", 1)
            sender.publish(f"open/{batch}", f"delivered {number}", 1)
    assert _empty_queue(refusing, batch) == ["delivered 1", "delivered 2"]


def read_withheld(refusing: int, permitting: int, batch: str) -> dict[str, Any]:
    """Return the messages that the session of `leave_withheld` gets at each of the two ports."""
    return {
        f"messages at the refusing node of {batch}": _empty_queue(refusing, batch),
        f"messages at the permitting node of {batch}": _empty_queue(permitting, batch),
    }


def _empty_queue(port: int, batch: str) -> list[str]:
    """Acknowledge and return the queued messages that this node delivers."""
    with connect(port, "sender", 5) as sender:
        sender.publish(f"open/{batch}", "end", 1)
    with connect_durably(port, f"{batch}-reader") as device:
        texts = []
        while (text := device.message().payload.decode()) != "end":
            texts.append(text)
        device.disconnect()
    return texts


def _unreleased(batch: str) -> Message:
    return Message(f"devices/{batch}/once", b"once", 2, id=99)


def connect_durably(port: int, name: str, version: int = 5) -> Client:
    return connect(port, name, version, clean=False, session_expiry=_NEVER_S)
