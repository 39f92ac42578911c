"""A standalone node stores the simultaneous events of many clients together (protocol rule 119)."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import ExitStack

from tests.support.nodes import NodeProcess
from tests.support.wampclient import EVENT, PUBLISH

PUBLISHERS = 24


def test_simultaneous_events_share_log_entries_and_keep_their_order(fresh_node: Callable[..., NodeProcess]) -> None:
    with fresh_node().serving() as node, ExitStack() as stack:
        subscriber, *publishers = (stack.enter_context(node.session("rawsocket")) for _ in range(1 + PUBLISHERS))
        subscriber.subscribe("t")
        before = node.status()["applied"]
        node.pause()
        for number, publisher in enumerate(publishers):
            stored = [PUBLISH, {"retain": True, "acknowledge": True}, "t", [number, "stored"]]
            publisher.pipeline(stored, [PUBLISH, {}, "t", [number, "plain"]])
        node.resume()
        for publisher in publishers:
            publisher.answer(1)
        got = [subscriber.next(EVENT)[4] for _ in range(2 * PUBLISHERS)]
        for number in range(PUBLISHERS):
            assert [kind for sender, kind in got if sender == number] == ["stored", "plain"]
        assert node.status()["applied"] - before < PUBLISHERS // 2
