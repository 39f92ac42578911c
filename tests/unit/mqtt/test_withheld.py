"""A durable session remembers the queued messages that it has skipped (protocol rule 177)."""

from __future__ import annotations

from unittest.mock import Mock

from wampha.mqtt.withheld import Withheld


def test_a_second_rewind_keeps_the_unexamined_messages() -> None:
    withheld = Withheld(Mock())
    withheld.keep(7)
    withheld.rewind()
    withheld.rewind()
    assert withheld.saved_position(9) == 6
