"""A short form of `tests.chaos.mqtt_limits`: all clients get all their messages, and the node logs no error."""

from __future__ import annotations

from tests.chaos.mqtt_limits import PARTS, Run


def test_all_parts_work_at_a_hundredth_of_their_size(tmp_path):
    run = Run(tmp_path, 0, 0.01, pause_s=0)
    try:
        run.start(run.nodes)
        for name in ("packets", "clients", "offline", "retained"):
            PARTS[name](run)
        run.nodes[0].check_log()
    finally:
        run.stop()
