"""A standalone node stores larger events than a cluster does, and keeps them when it grows into one."""

from __future__ import annotations

from itertools import permutations
from random import Random
from typing import Any
from unittest.mock import patch

import pytest

from tests.simulation.file_site import FileSite
from tests.simulation.store_model.model import MIB
from tests.simulation.store_model.run import Run
from tests.simulation.store_model.setups import EXTRAS_BYTES, KINDS, with_default_limits
from tests.support.rawclients import raw_frame
from tests.support.wampclient import PUBLISH, AnsweredError
from wampha.ledger.founding.growth import StandaloneHandOver


class GrowingSite(FileSite):
    """Three voters, of which only the first one runs, as a standalone node."""

    def start_all(self, certified: bool | None = None) -> None:
        self.operated = True
        self.names = ["v0"]
        super().start_all(certified)

    def grow(self) -> None:
        self.names = list(self.voters)
        first = self.hosts["v0"]
        first.process.enter(first.node.reload)
        for name in self.names[1:]:
            self.start(name)
        self.until_serving(seconds=60)


@pytest.mark.slow
def test_the_largest_event_of_a_standalone_node_reaches_the_new_voters() -> None:
    setup = with_default_limits(1, KINDS)
    (area,) = setup.areas
    with GrowingSite(3, **setup.sections()) as site:
        run = Run(site, setup, Random(0))
        assert run.publish(run.event(area, setup.size_max + EXTRAS_BYTES - 500, retain=True, protocol="WAMP with CBOR"))
        site.grow()
        setup.size_max = 2 * MIB
        assert run.publish(run.event(area, 200_000, retain=False, protocol="HTTP"))
        assert not run.publish(run.event(area, 3 * MIB, retain=False, protocol="HTTP"))
        site.watch.check_equal_tables()
        run.check_stores()


@pytest.mark.slow
def test_a_founding_waits_for_an_event_that_needs_long_on_a_narrow_link() -> None:
    setup = with_default_limits(1, ("plain",))
    with GrowingSite(3, **setup.sections()) as site:
        run = Run(site, setup, Random(0))
        assert run.publish(run.event("plain", 4 * MIB, retain=False, protocol="HTTP"))
        site.network.limit_bandwidth(list(permutations(site.voters, 2)), MIB / 2)
        site.grow()
        run.check_stores()


def test_a_large_event_that_waits_during_the_hand_over_is_refused() -> None:
    with GrowingSite(3, **with_default_limits(1, ()).sections()) as site:
        site.subscriber("v0", "device").disconnect()
        publisher = site.join()
        message = publisher.connection.encode([PUBLISH, 1, {"acknowledge": True}, "cmd", ["x" * 500_000]])
        publisher.requests = 1
        at_node = publisher.connection.socket.transport.peer.protocol
        hand_over = StandaloneHandOver.hand_over

        def publish_and_hand_over(self: StandaloneHandOver, now_ms: int) -> Any:
            at_node.dataReceived(raw_frame(message))  # an event for an inbox waits one event-loop iteration
            return hand_over(self, now_ms)

        with patch.object(StandaloneHandOver, "hand_over", publish_and_hand_over):
            site.grow()
        with pytest.raises(AnsweredError, match=r"wamp.error.unavailable.*has just created a cluster"):
            publisher.answer(1)
        publisher.publish("cmd", ["y" * 500_000])
        device = site.subscriber("v1", "device")
        assert device.message().payload == b"y" * 500_000
        assert not device.pending()
