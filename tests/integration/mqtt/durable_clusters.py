"""Clusters with durable MQTT sessions, and clients that fill and read their queues."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from tests.support.mqtt import PUBACK, Client, Message, accept_mqtt, connect, publish_packet
from tests.support.mqtt_cluster import mqtt_cluster
from tests.support.nodes import START_S, Cluster, NodeProcess, eventually

KEPT: dict[str, Any] = {"clean": False, "session_expiry": 3600}


@contextmanager
def durable_cluster(folder: Path, limits: dict[str, int], **options: Any) -> Iterator[Cluster]:
    with mqtt_cluster(folder) as cluster:
        for node in cluster:
            accept_mqtt(node, durable_sessions=True, **options)
            node.settings["node"]["data_dir"] = f"{node.name}.data"
            node.settings.setdefault("limits", {}).update(limits)
        yield cluster


def sleeper(node: NodeProcess, name: str, wanted: str) -> None:
    with connect(node.port, name, **KEPT) as client:
        assert client.subscribe(wanted, options=1) == (1,)
        client.disconnect()


def publish(node: NodeProcess, topic: str, numbers: Sequence[int], size: int = 100, **given: Any) -> None:
    with connect(node.port) as client:
        client.socket.settimeout(START_S)
        for first in range(0, len(numbers), 1000):
            part = [b"%-*d" % (size, each) for each in numbers[first : first + 1000]]
            client.send(
                *(publish_packet(5, Message(topic, each, 1, False, given, client.packet_id())) for each in part)
            )
            assert {client.reply(PUBACK).reason for _ in part} == {0}


def received(client: Client, last: int) -> list[int]:
    found = [int(client.message().payload.strip())]
    while found[-1] != last:
        found.append(int(client.message().payload.strip()))
    return found


def agree(cluster: Cluster) -> None:
    def have_equal_tables() -> bool:
        return len({node.status()["digest"] for node in cluster}) == 1

    eventually(have_equal_tables, START_S, "equal tables")
