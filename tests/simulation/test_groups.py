"""Followers forward several commands to the leader in one message."""

from __future__ import annotations

import pytest

from tests.simulation.chaos import Chaos
from tests.simulation.network import Network
from tests.simulation.runs import repeat
from tests.simulation.world import Host
from wampha.ledger.frames import Forwarded, Raft, decode


@pytest.mark.slow
@pytest.mark.parametrize("seed", [2, 4])
def test_faults_while_commands_come_in_groups(monkeypatch: pytest.MonkeyPatch, seed: int) -> None:
    operate, send, groups = Chaos._operate, Network.send, list[Forwarded]()

    def operate_at_once(chaos: Chaos, host: Host) -> None:
        for _ in range(4):
            operate(chaos, host)

    def send_and_record(network: Network, sender: Host, receiver: str, data: bytes) -> bool:
        if isinstance(frame := decode(data), Raft) and isinstance(frame.body, Forwarded) and frame.body.more:
            groups.append(frame.body)
        return send(network, sender, receiver, data)

    monkeypatch.setattr(Chaos, "_operate", operate_at_once)
    monkeypatch.setattr(Network, "send", send_and_record)
    repeat(seed)
    assert groups
