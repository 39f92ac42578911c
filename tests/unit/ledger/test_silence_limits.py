"""How long a node remembers the `cluster.dead_after_s` of its peers (protocol rule 470)."""

from __future__ import annotations

from wampha.ledger.silence_limits import SilenceLimits
from wampha.state.commands import Incarnation


def test_a_limit_stays_while_its_incarnation_is_connected_or_a_member() -> None:
    silent, departed, joining, last = (Incarnation(name, number) for number, name in enumerate("abcd"))
    limits = SilenceLimits()
    for peer in (silent, departed, joining):
        limits.on_up(peer)
        limits.on_report(peer.name, 2, members={silent, departed})
    limits.on_down(silent.name)
    limits.on_down(departed.name)

    limits.on_up(last)
    limits.on_report(last.name, 3, members={silent})

    assert limits.seconds == {silent: 2, joining: 2, last: 3}
