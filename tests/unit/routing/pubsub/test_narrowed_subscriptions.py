"""A member of a pattern subscription can narrow it, so that the broker skips it for other topics."""

from __future__ import annotations

from tests.support.core import Node
from tests.unit.routing.meta.keyed import says, session_of, texts
from wampha.routing.sessions.receiver_filter import ReceiverFilter


def test_a_narrowed_member_gets_only_matching_events_until_it_subscribes_again() -> None:
    node = Node()
    early, narrow, gone, late, publisher = (node.join() for _ in range(5))
    for peer in (early, narrow, gone):
        peer.subscribed("dev.", match="prefix")
    (subscription,) = node.router.subscriptions("realm1")
    says(publisher, "before", "dev.x.d2")
    subscription.narrow(session_of(narrow), ("dev..d1.#", "dev.x.d1"))
    subscription.narrow(session_of(gone), ("dev..d1.#",))
    gone.unsubscribe(subscription.id)
    late.subscribed("dev.", match="prefix")
    for device in ("d1", "d2"):
        says(publisher, device, f"dev.x.{device}")
    assert list(map(texts, (early, narrow, gone, late))) == [
        ["before", "d1", "d2"],
        ["before", "d1"],
        ["before"],
        ["d1", "d2"],
    ]
    narrow.subscribed("dev.", match="prefix")
    says(publisher, "again", "dev.x.d2")
    assert texts(narrow) == ["again"]


def test_a_white_list_is_looked_up_among_many_subscribers_and_follows_their_changes() -> None:
    node = Node()
    publisher, gone, kept, *others = (node.join() for _ in range(30))
    for peer in (publisher, gone, kept, *others):
        peer.subscribed("room")
    (subscription,) = node.router.subscriptions("realm1")
    ids = [session_of(each).id for each in (publisher, gone, kept)]
    assert [each.id for each in subscription.candidates("room", ReceiverFilter({"eligible": [*ids, *ids, 7]}))] == ids
    gone.unsubscribe(subscription.id)
    (late := node.join()).subscribed("room")
    says(publisher, "private", "room", eligible=[*ids, session_of(late).id])
    assert list(map(texts, (publisher, gone, kept, late, others[0]))) == [[], [], ["private"], ["private"], []]
