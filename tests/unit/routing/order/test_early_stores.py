"""With waits for the disks, no stored event passes a message that could pause its session (protocol rule 258)."""

from __future__ import annotations

import pytest

from tests.support.core import Node
from wampha.limits import MIB, Limits
from wampha.messages.model import Call, Publish
from wampha.messages.payload import NOTHING, Payload


@pytest.mark.parametrize("on_disk", [False, True])
def test_a_stored_event_passes_a_large_call_only_without_waits_for_the_disks(on_disk: bool) -> None:
    node = Node(limits=Limits(acknowledge_on_disk=on_disk))
    session = node.join().client_handler.session
    realm = node.router.session_manager.realm_of(session)
    large = Payload.of(["x" * MIB])
    assert realm.may_store_before(session, Publish(1, {}, "topic", large))
    assert realm.may_store_before(session, Call(2, {}, "procedure", NOTHING))
    assert realm.may_store_before(session, Call(3, {}, "procedure", large)) != on_disk
