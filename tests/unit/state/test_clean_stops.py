"""The state machine remembers the nodes that have stopped cleanly (protocol rule 417)."""

from __future__ import annotations

from wampha.base.metrics import Counters
from wampha.state.commands import Down, Incarnation, Lead, Leave, Up, encode
from wampha.state.machine import Machine


def test_a_clean_stop_counts_until_the_nodes_return_or_a_snapshot() -> None:
    members = {name: Incarnation(name, number) for number, name in enumerate(("a", "stopped", "crashed", "back"), 1)}
    commands = [
        Lead(1, "a"),
        *(Up(each, (), "host:1", "0") for each in members.values()),
        Leave(members["stopped"]),
        Down(members["crashed"], 1),
        Leave(members["back"]),
        Up(Incarnation("back", 9), (), "host:1", "0"),
    ]
    machine = Machine(Counters())
    for index, command in enumerate(commands, 1):
        machine.apply(index, encode(command))
    assert machine.stopped_nodes() == {"stopped"}
    machine.restore(machine.snapshot())
    assert machine.stopped_nodes() == set()
