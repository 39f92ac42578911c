"""A short form of the scenario `mqtt-limits`: all clients get all their messages, and the node logs no error."""

from __future__ import annotations

from tests.endurance.watches.mqtt_sizes import PARTS, Run, configure


def test_all_parts_work_at_a_hundredth_of_their_size(fresh_node):
    configure(node := fresh_node(log={"level": "warn"}))
    node.launch().wait_until_serving()
    with Run([node], 0.01) as run:
        for name in ("packets", "clients", "offline", "retained"):
            PARTS[name](run)
