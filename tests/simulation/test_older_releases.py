"""Current nodes run together with older releases, which know fewer fields of the ledger's frames."""

from __future__ import annotations

from typing import Any, Final

import msgspec
import pytest

from tests.simulation.chaos import Chaos
from tests.simulation.network import Network
from tests.simulation.runs import repeat
from tests.simulation.world import Host, World
from wampha.ledger.raft import RaftLedger

RAFT, PING, REPLY, STATE, FOUND = 1, 2, 3, 5, 6  # tags of frames
FORWARDED, PLACED = 6, 7  # tags of Raft messages
FIELDS: Final = {PING: 10, REPLY: 11, STATE: 6, FOUND: 3}  # how many the first release knows, with the tag
FIELDS_OF_RAFT: Final = {FORWARDED: 3, PLACED: 5}
MANY: Final = 30


class Releases:
    """Makes the nodes in `old` act as the first release, by removing newer fields from their frames."""

    def __init__(self) -> None:
        self.old: set[str] = set()
        self.groups = 0  # messages with several commands, or with an answer to several
        self.misread = 0  # and those of them that an old node got

    def cut(self, data: bytes) -> bytes:
        """Return the frame without the fields that the first release does not know."""
        frame = msgspec.msgpack.decode(data)
        if frame[0] == RAFT:
            del frame[4][FIELDS_OF_RAFT.get(frame[4][0], len(frame[4])) :]
        del frame[FIELDS.get(frame[0], len(frame)) :]
        return msgspec.msgpack.encode(frame)

    def count(self, receiver: str, data: bytes) -> None:
        """Count messages with batched commands, and those sent to an old node."""
        frame = msgspec.msgpack.decode(data)
        body = frame[4] if frame[0] == RAFT else [None]
        if (body[0] == FORWARDED and body[3:] not in ([], [[]])) or (body[0] == PLACED and body[5:] not in ([], [1])):
            self.groups += 1
            self.misread += receiver in self.old


@pytest.fixture
def releases(monkeypatch: pytest.MonkeyPatch) -> Releases:
    """All nodes are new until a test says otherwise."""
    releases = Releases()
    send, received = Network.send, RaftLedger.received

    def send_as_it_can(network: Network, sender: Host, receiver: str, data: bytes) -> bool:
        data = releases.cut(data) if sender.name in releases.old else data
        releases.count(receiver, data)
        return send(network, sender, receiver, data)

    def read_as_it_can(ledger: Any, name: str, data: bytes) -> None:
        received(ledger, name, releases.cut(data) if ledger._name in releases.old else data)

    monkeypatch.setattr(Network, "send", send_as_it_can)
    monkeypatch.setattr(RaftLedger, "received", read_as_it_can)
    return releases


def work(world: World, name: str) -> None:
    """Add many routes on every node at once, and check that each succeeds with its first proposal."""
    unknown = sum(host.counters["proposals_unknown"] for host in world.alive)
    for host in world.alive:
        for number in range(MANY):
            host.add_route(f"{name}.{host.name}.{number}")
    assert world.run(1.0, lambda: not any(host.waiting for host in world.alive))
    assert sum(host.counters["proposals_unknown"] for host in world.alive) == unknown


@pytest.mark.parametrize("old", [("v0",), ("v1", "v2"), ("w0",), ("v0", "v1", "v2")], ids="+".join)
def test_a_rolling_upgrade_and_rollback_sends_no_batch_to_an_old_node(releases: Releases, old: tuple[str, ...]) -> None:
    releases.old.update(old)
    world = World(1, 3, 1)
    world.until_serving()
    work(world, "mixed")
    for change in (releases.old.discard, releases.old.add):
        for name in old:
            world.kill(name)
            change(name)
            world.start(name)
            world.until_serving()
            world.run(2.5)
            work(world, f"{name}.{world.clock.time}")
        assert releases.misread == 0
    assert releases.groups > 0
    world.check_equal_tables()
    world.check_rest()


@pytest.mark.parametrize("old", [(), ("v1", "w0")], ids=["all new", "mixed"])
@pytest.mark.parametrize("seed", [2, 4])
def test_faults_while_commands_come_in_groups(
    releases: Releases, monkeypatch: pytest.MonkeyPatch, seed: int, old: tuple[str, ...]
) -> None:
    releases.old.update(old)
    operate = Chaos._operate

    def operate_at_once(chaos: Chaos, host: Host) -> None:
        for _ in range(4):
            operate(chaos, host)

    monkeypatch.setattr(Chaos, "_operate", operate_at_once)
    repeat(seed)
    assert releases.groups > 0 or old, "only an old node that leads all the time prevents groups"
    assert releases.misread == 0
