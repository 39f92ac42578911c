"""An interrupted copy of the stored data ends between this release and the last one, in both directions."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

import pytest

from tests.chaos.proxy import Proxy, Weather
from tests.integration.rolling_restart import use_code
from tests.support.mqtt_cluster import mqtt_cluster, wait_until_ready
from tests.support.nodes import PATIENT_S, START_S, NodeProcess, eventually
from tests.support.releases import LAST, reported_version, unpacked
from tests.support.wampclient import EVENT

EVENTS: Final = 400  # five pieces
PAYLOAD: Final = "x" * 20_000


def interrupt_copy(receiver: NodeProcess, proxy: Proxy) -> None:
    def has_a_part() -> bool:
        found = re.search(r"(\d+) % of it", receiver.status()["founding"] or "")
        return found is not None and 30 < int(found[1]) < 100

    eventually(has_a_part, START_S, "a part of the copy", receiver.log, poll_s=0.1)
    for line in proxy.lines.values():
        line.hang_up()


def check_events(node: NodeProcess, *, is_old: bool) -> None:
    with node.session() as session:
        assert (session.welcome["agent"] == f"wampha-{reported_version(LAST)}") == is_old
        session.subscribe("large.", match="prefix", get_retained=True)
        events = sorted(session.next(EVENT)[4] for _ in range(EVENTS))
    assert events == [[number, PAYLOAD] for number in range(EVENTS)]


@pytest.mark.parametrize("old_one", ["sender", "receiver"])
def test_the_copies_of_a_founder_and_of_a_leader_end(tmp_path: Path, old_one: str) -> None:
    with Proxy() as proxy, mqtt_cluster(tmp_path, proxy=proxy, election_timeout_s=PATIENT_S) as cluster:
        *senders, receiver = cluster
        for node in cluster:
            node.settings["node"]["data_dir"] = f"{node.name}.data"
        use_code(senders if old_one == "sender" else [receiver], unpacked(LAST, tmp_path / "release"))
        wait_until_ready(*[node.launch() for node in cluster])
        with senders[0].session() as session:
            for number in range(EVENTS):
                session.publish(f"large.{number}", [number, PAYLOAD], retain=True)
        receiver.kill()
        with senders[0].session() as session:
            session.publish("newest", retain=True)  # so the receiver cannot become the founder
        for node in senders:
            node.kill()
        proxy.set(Weather(bytes_per_s=2_000_000))
        for node in cluster:
            node.launch()
        interrupt_copy(receiver, proxy)
        wait_until_ready(*cluster)
        check_events(receiver, is_old=old_one == "receiver")

        receiver.kill()
        interrupt_copy(receiver.launch(), proxy)
        wait_until_ready(*cluster)
        check_events(receiver, is_old=old_one == "receiver")
