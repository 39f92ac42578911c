"""Ordered histories: `wampha.history.resume` and `position`, limits per topic, ages, keys and refusals."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import cbor2
import pytest

from tests.support.core import ALL, Node, Reconnect, RecorderClient, hello
from tests.support.default_rules import rules_with
from tests.unit.routing.meta.ordered import DOCS, PLAIN, POSITION, RESUME, Place, docs
from wampha.auth.fixed import FixedLogin
from wampha.auth.steps import Grant, Proved
from wampha.errors import NodeBehind
from wampha.limits import Limits
from wampha.messages.model import Event, Publish, Result
from wampha.messages.payload import NOTHING, Payload
from wampha.messages.values import Family
from wampha.routing.meta import history_events, history_resume, history_search
from wampha.routing.rules.permissions import Authorizer, Permission, Permissions
from wampha.routing.rules.realm_rules import RealmTemplate
from wampha.routing.storage import expiry, lowered_limits
from wampha.routing.storage.erasures import Target
from wampha.routing.storage.event_keys import key_of
from wampha.state.commands import (
    VERSION,
    DeclareOrdered,
    ExtendedHistorySpec,
    HistorySpec,
    Incarnation,
    Lead,
    Leave,
    Up,
)
from wampha.state.event_table import crash_note
from wampha.state.stored_event import order_at, position_at


@pytest.fixture
def place() -> Place:
    return Place()


def test_a_client_continues_in_a_history_that_was_empty(place: Place) -> None:
    subscription = place.subscribed()
    start = place.ask(RESUME, subscription)
    assert (start["events"], start["more"], start["missed"]) == ([], False, False)
    ids = [place.publish(1), place.publish("other", "doc.2"), place.publish(2, disclose_me=True)]
    assert start["position"] < ids[0] < ids[1] < ids[2] < 2**53
    live = [(event.publication, event.details["_publication"]) for event in place.client.take()]
    assert live == [(ids[0], ids[0]), (ids[2], ids[2])]
    page = place.ask(RESUME, subscription, float(start["position"]), start["epoch"])
    assert [(event["publication"], event["args"]) for event in page["events"]] == [(ids[0], [1]), (ids[2], [2])]
    assert ["publisher" in event["details"] for event in page["events"]] == [False, True]
    assert place.resume(subscription, {**start, "position": ids[0]}) == [2]
    assert place.resume(subscription, page) == []
    assert place.ask(POSITION) == {"position": page["position"], "epoch": start["epoch"]}
    assert place.cluster["b"].counters["history_resumes"] == 4


def test_the_position_stops_after_a_revoked_subscription(place: Place) -> None:
    subscription = place.subscribed()
    place.ask(RESUME, subscription)
    denied = rules_with("realm1", {"user": Permissions([])}, histories=(DOCS, PLAIN))
    place.cluster["b"].router.reconfigure([denied])
    place.run()
    place.client.take()
    assert place.ask(POSITION).error == "wamp.error.no_such_subscription"


def test_only_the_position_of_a_topic_shows_a_revocation_before_the_first_resume(place: Place) -> None:
    place.subscribed()
    place.cluster["b"].router.reconfigure([rules_with("realm1", {"user": Permissions([])}, histories=(DOCS, PLAIN))])
    place.run()
    place.client.take()
    assert "position" in place.ask(POSITION)
    assert place.ask(POSITION, "any.topic").error == "wamp.error.no_such_subscription"


def test_the_position_follows_all_earlier_events(place: Place) -> None:
    place.subscribed()
    for number in range(1500):
        place.publisher.publish(f"doc.{number % 2}", Payload.of([number]))
        if number % 150 == 149:
            for _ in range(2):
                place.cluster["a"].ledger.commit()
                place.cluster["a"].ledger.claim()
    place.cluster["b"].ledger.apply()
    place.client.ask(POSITION)
    place.run(5)
    messages = place.client.take()
    (at,) = (at for at, each in enumerate(messages) if isinstance(each, Result))
    position = messages[at].payload.args()[0]["position"]
    assert len(messages) == 751
    assert all(each.publication > position for each in messages[at + 1 :])


@pytest.mark.parametrize("spec", [docs(events_max=5), docs(topic_events_max=5), docs(bytes_max=2000)])
def test_only_a_topic_that_lost_events_has_missed_them(spec: ExtendedHistorySpec) -> None:
    place = Place(spec)
    busy, quiet, both = place.subscribed("doc.busy"), place.subscribed(), place.subscribed("doc.", match="prefix")
    place.publish("seen")
    start = place.ask(POSITION)
    for number in range(20):
        place.publish(number, "doc.busy")
    place.publish("new")
    assert [place.resume(each, start) for each in (busy, quiet, both)] == ["missed", ["new"], "missed"]
    assert place.cluster["b"].counters["history_resumes_missed"] == 2


def test_a_busy_topic_does_not_displace_a_quiet_one_with_a_limit_per_topic() -> None:
    place = Place(docs(events_max=10, topic_events_max=2))
    subscription, start = place.subscribed(), place.ask(POSITION)
    place.publish("quiet")
    for number in range(30):
        place.publish(number, "doc.busy")
    assert place.resume(subscription, start) == ["quiet"]


@pytest.mark.limit("_EXCESS_MAX")
@pytest.mark.parametrize("lowered", [HistorySpec("prefix", "log.", 2, 10**6), HistorySpec("prefix", "log.", 100, 700)])
def test_a_much_lower_limit_takes_effect_in_steps(lowered: HistorySpec, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(lowered_limits, "_EXCESS_MAX", 10)
    place, sizes = Place(PLAIN), []
    for number in range(30):
        place.publish(number, "log.1")
    for name in place.cluster.nodes:
        place.configure(name, lowered)
    for number in range(4):
        place.publish(number, "log.1")
        sizes.append(len(place.cluster["b"].ledger.tables.kept.archives["realm1"].histories["prefix", "log."].events))
    assert sizes[:2] + sizes[3:] == [20, 10, 2]


@pytest.mark.limit("_HISTORIES_MAX")  # the oldest restricted event is dropped; its receivers get the last public one
def test_a_quiet_history_expires_on_all_nodes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(expiry, "DROPS_MAX", 2)
    monkeypatch.setattr(expiry, "_HISTORIES_MAX", 1)
    place = Place(docs(age_ms=60_000), ExtendedHistorySpec("exact", "unordered", 9, 10**6, age_ms=60_000))
    subscription, start = place.subscribed(), place.ask(POSITION)
    for number in range(5):
        place.publish(number)
    assert place.publish("x", "unordered") // 4096 != 2**40 + place.cluster["a"].ledger.applied
    middle = place.ask(POSITION)
    place.run(1, 30)
    place.publish("young")
    place.run(1, 29)
    assert len(place.resume(subscription, start)) == 6
    place.run(5, 1)
    assert (place.resume(subscription, start), place.resume(subscription, middle)) == ("missed", ["young"])
    assert [node.counters["history_events_expired"] for node in place.cluster.nodes.values()] == [6, 6]


@pytest.mark.limit("_EXAMINED_MAX")
def test_results_are_limited_and_continue_without_a_gap(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(history_resume, "_EXAMINED_MAX", 7)
    place = Place(limits=Limits(history_events_answered_max=4, history_bytes_answered_max=1024))
    subscription, page = place.subscribed(), place.ask(POSITION)
    values = [*range(10), "x" * 700, "y" * 2000, "z" * 700]
    for value in values:
        place.publish(value)
    for _ in range(20):
        place.publish("hidden", eligible_authrole=["other"])
    assert len(place.ask(RESUME, subscription, page["position"], page["epoch"], limit=2)["events"]) == 2
    pages = []
    while page.get("more", True):
        page = place.ask(RESUME, subscription, page["position"], page["epoch"])
        pages.append([event["args"][0] for event in page["events"]])
    assert [len(each) for each in pages] == [4, 4, 3, 1, 1, 0, 0]
    assert [value for each in pages for value in each] == values


def test_many_long_results_are_built_in_slices(place: Place, monkeypatch: pytest.MonkeyPatch) -> None:
    subscription, start, clock = place.subscribed(), place.ask(POSITION), place.cluster["b"].clock
    for number in range(30):
        place.publish(number)
    place.client.take()

    def slowly(*args: Any, **kwargs: Any) -> Any:
        clock._now += 0.001
        return history_events.describe(*args, **kwargs)

    monkeypatch.setattr(history_resume, "describe", slowly)
    began = clock.now()
    place.client.ask(RESUME, subscription, start["position"], start["epoch"])
    assert clock.now() - began < 0.015
    publication = place.publish("later")
    page = place.answer()
    assert (len(page["events"]), page["position"] < publication) == (30, True)


def test_resuming_needs_only_the_permission_to_subscribe_and_replays_only_visible_events() -> None:
    may = [Permission("doc.", "prefix", frozenset(("subscribe",))), Permission("doc.secret", "exact", frozenset())]
    place = Place(roles={"reader": Permissions(may, filtered=True), "asked": Authorizer("com.authorize")})
    place.client = place.cluster["b"].join(role="asked")
    start = place.ask(POSITION)
    place.client = place.cluster["b"].join(role="reader")
    subscription = place.subscribed("doc.", match="prefix")
    place.publish(1, "doc.secret")
    place.publish(2, exclude_authrole=["reader"])
    place.publish(3, eligible_authid=["somebody"])
    place.publish(4, eligible_authid=[place.client.authid])
    assert place.resume(subscription, start) == [4]
    assert place.ask("wamp.subscription.get_events", subscription).error == "wamp.error.not_authorized"


def test_position_says_if_an_ordered_history_covers_a_topic(place: Place) -> None:
    covered = {**place.ask(POSITION), "ordered": True}
    assert place.ask(POSITION, "doc.1") == place.ask(POSITION, "doc.a", {"match": "prefix"}) == covered
    for args in (["log.1"], ["other"], ["do", {"match": "prefix"}]):
        assert place.ask(POSITION, *args) == {"ordered": False}
    assert Place(PLAIN).ask(POSITION, "doc.1") == {"ordered": False}
    assert place.ask(POSITION, "doc..1").error == "wamp.error.invalid_uri"
    assert place.ask(POSITION, 7).error == "wamp.error.invalid_argument"


def test_a_replay_includes_the_callers_own_events(place: Place) -> None:
    subscription, start = place.subscribed(), place.ask(POSITION)
    place.publish("own", peer=place.client)
    assert place.resume(subscription, start) == ["own"]


@pytest.mark.parametrize(("options", "count"), [({}, 0), ({"exclude_me": False}, 1), ({"_exclude_me": False}, 1)])
def test_a_publisher_gets_its_own_event_live_only_if_it_asks(place: Place, options: dict[str, Any], count: int) -> None:
    place.subscribed()
    place.client.publish("doc.1", Payload.of(["own"]), **options)
    place.run()
    assert sum(isinstance(each, Event) for each in place.client.take()) == count


@pytest.mark.parametrize("family", Family)
def test_every_serializer_gets_binary_values_and_exact_positions(place: Place, family: Family) -> None:
    subscription, start = place.subscribed(), place.ask(POSITION)
    publication = place.publish(b"\xff")
    given = Payload.of([subscription, start["position"], start["epoch"]])
    place.client.take()
    place.client.call(RESUME, Payload(family, given.count, given.data_in(family)))
    answer = place.client.one().payload
    (page,) = Payload(family, answer.count, answer.data_in(family)).args()
    assert [(event["publication"], event["args"]) for event in page["events"]] == [(publication, [b"\xff"])]
    if family is Family.CBOR:
        assert cbor2.loads(answer.data)[0]["epoch"] == start["epoch"]


def test_a_lagging_node_waits_instead_of_calling_a_position_the_future(place: Place) -> None:
    subscription, start = place.subscribed(), place.ask(POSITION)
    a, b = place.cluster["a"], place.cluster["b"]
    place.cluster.log.append(Lead(1, "a"))
    a.ledger.apply()
    ahead = 2**52 + a.ledger.applied * 4096
    other = b.join()
    other.subscribe("doc.1")
    for peer in (place.client, other):
        peer.ask(RESUME, subscription, ahead, start["epoch"])
    for _ in range(10):
        place.cluster.hear("b")
        b.tick()
    assert not place.client.take()
    page = place.answer()
    assert (page["missed"], page["events"], page["position"]) == (False, [], ahead + 4095)
    place.run()
    assert isinstance(other.take()[-1], Result)


def test_a_position_that_a_silent_node_may_have_is_not_the_future(place: Place) -> None:
    subscription, start = place.subscribed(), place.ask(POSITION)
    place.cluster.hold("a")
    place.client.ask(RESUME, subscription, start["position"] + 4096, start["epoch"])
    place.run(100, 0.25)
    assert place.client.one().error == "wamp.error.unavailable"


@pytest.mark.parametrize("limits", [(1, 5), (5, 1)])
def test_rewind_reads_the_history_that_has_most_of_the_events(limits: tuple[int, int]) -> None:
    place = Place(docs(topic_events_max=limits[0]), docs(topic="doc.1", topic_events_max=limits[1]))
    for number in range(3):
        place.publish(number)
    page = place.ask(RESUME, place.subscribed(), rewind=True)
    assert [event["args"][0] for event in page["events"]] == [0, 1, 2]


def test_rewind_returns_the_last_events_that_the_caller_may_see_up_to_a_position() -> None:
    place = Place(docs(topic_events_max=5))
    subscription = place.subscribed()

    def rewound(*args: Any) -> tuple[list[int], int, bool]:
        page = place.ask(RESUME, subscription, *args, rewind=True)
        assert not page["more"]
        return [event["args"][0] for event in page["events"]], page["position"], page["missed"]

    start = place.ask(POSITION)
    assert rewound() == ([], start["position"], False)
    ids = [place.publish(number) for number in range(6)]
    place.publish("secret", eligible_authid=["another"])
    place.publish("other", "doc.2")
    assert rewound() == ([2, 3, 4, 5], place.ask(POSITION)["position"], False)
    assert rewound(ids[4], start["epoch"], 2) == ([3, 4], ids[4], False)
    assert rewound(ids[0], start["epoch"]) == ([], ids[0], False)
    other_epoch = start["epoch"][:-1] + ("1" if start["epoch"].endswith("0") else "0")
    assert rewound(ids[4], other_epoch)[::2] == ([], True)
    assert place.ask(RESUME, subscription, rewind=1).error == "wamp.error.invalid_argument"


def test_rewind_skips_to_the_oldest_events_if_the_caller_wants_all(
    place: Place, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(history_resume, "_OLDEST_PART", 3)
    subscription = place.subscribed()
    place.publish("other", "doc.2")
    ids = [place.publish(number) for number in range(6)]
    epoch = place.ask(POSITION)["epoch"]

    def rewound(after: int, wanted: int) -> tuple[list[int], int]:
        page = place.ask(RESUME, subscription, after, epoch, 2, rewind=True, wanted=wanted)
        return [event["args"][0] for event in page["events"]], page["position"]

    assert rewound(ids[5], 7) == ([1, 2], ids[2])
    assert rewound(ids[5], 6) == ([4, 5], ids[5])
    assert rewound(ids[2] - 1, 7) == ([0, 1], ids[2] - 1)
    assert place.ask(RESUME, subscription, rewind=True, wanted="all").error == "wamp.error.invalid_argument"


def test_each_bad_input_has_its_own_error(place: Place) -> None:
    own, start = place.subscribed(), place.ask(POSITION)
    position, epoch = start["position"], start["epoch"]
    place.publisher.subscribe("doc.2")
    place.cluster.settle()
    cases = [
        ((own, position + 10**6, epoch), "wampha.error.future_position", "in the future"),
        ((own, position, "1234abcd" + epoch[8:]), "wampha.error.foreign_position", "another name"),
        *(((own, bad, epoch), "wamp.error.invalid_argument", "must be an integer") for bad in ("1", True, 1.5, [])),
        *(((own, bad, epoch), "wamp.error.invalid_argument", "is no position") for bad in (0, -1, 2**53 + 1)),
        *(((own, position, bad), "wamp.error.invalid_argument", "epoch must be") for bad in (None, 7, "x" * 999)),
        ((own, position, epoch, 0), "wamp.error.invalid_argument", "limit must be"),
        ((), "wamp.error.invalid_argument", "lacks argument 1"),
        ((place.publisher.one().subscription,), "wamp.error.no_such_subscription", "Subscribe first"),
        ((place.subscribed("do", match="prefix"),), "wampha.error.subscription_outside_history", "partly outside"),
        ((place.subscribed(".1", match="wildcard"),), "wampha.error.subscription_outside_history", "partly outside"),
        ((place.subscribed("log.1"),), "wampha.error.history_not_ordered", "`ordered: true`"),
        ((place.subscribed("none"),), "wamp.error.history_unavailable", "`ordered: true`"),
    ]
    for args, uri, words in cases:
        error = place.ask(RESUME, *args)
        assert (error.error, words in error.payload.args()[0]) == (uri, True), args
    assert place.resume(place.subscribed("doc..x", match="wildcard"), start) == []
    assert "`ordered: true`" in Place(PLAIN).ask(POSITION).payload.args()[0]


def test_a_position_from_an_earlier_cluster_with_the_same_name_has_missed_events(place: Place) -> None:
    subscription, start = place.subscribed(), place.ask(POSITION)
    for origin in (start["epoch"][:8], "0" * 8):
        assert place.resume(subscription, {"position": 2**53, "epoch": f"{origin}-{'0' * 16}"}) == "missed"


def values_in(page: dict[str, Any]) -> tuple[list[Any], bool, bool]:
    return [event["args"][0] for event in page["events"]], page["missed"], page["more"]


def test_a_loss_keeps_its_name_on_all_pages_until_another_follows() -> None:
    place = Place(docs(events_max=10))
    subscription, page = place.subscribed(), place.ask(POSITION)
    ids = [place.publish(number) for number in range(7)]
    names = []
    for erased in ids[5:]:
        place.cluster["a"].router.erasures.erase(Target("realm1", "exact", "doc.1", erased), lambda _: None)
        place.cluster["a"].tick()
        place.cluster.settle()
        for _ in range(2):
            page = place.ask(RESUME, subscription, page["position"], page["epoch"], 1, remaining=True)
            names.append(page["loss"])
    assert names[0] == names[1] != names[2] == names[3]


def test_after_a_loss_a_client_can_ask_for_the_remaining_events() -> None:
    place = Place(docs(events_max=3))
    subscription, start = place.subscribed(), place.ask(POSITION)
    ids = [place.publish(number) for number in range(5)]
    for cursor in ((start["position"], start["epoch"]), (2**53, f"{'0' * 8}-{'0' * 16}")):
        page = place.ask(RESUME, subscription, *cursor, 2, remaining=True)
        assert values_in(page) == ([2, 3], True, True)
        page = place.ask(RESUME, subscription, page["position"], page["epoch"], remaining=True)
        assert values_in(page) == ([4], False, False)
    place.cluster["a"].router.erasures.erase(Target("realm1", "exact", "doc.1", ids[3]), lambda _: None)
    place.cluster["a"].tick()
    place.cluster.settle()
    assert values_in(place.ask(RESUME, subscription, ids[2], start["epoch"], remaining=True)) == ([4], True, False)


def stop_all(place: Place, *notes: str) -> None:
    """Begin another epoch, as if the nodes had started again. Positions stay valid in the epochs among `notes`."""
    for node in place.cluster.nodes.values():
        tables = node.ledger.tables
        tables.kept.begin_epoch(f"{tables.kept.ordering.epoch[:9]}{'f' * 16}", notes)
        if not notes:
            tables.up.update(dict.fromkeys(tables.up, node.ledger.applied + 1))
            tables.kept.ordering.since.update(dict.fromkeys(tables.kept.ordering.since, node.ledger.applied + 1))


def test_a_caller_from_an_invalid_epoch_continues_after_its_last_event(place: Place) -> None:
    subscription = place.subscribed()
    start = place.ask(RESUME, subscription, last=2**52)
    ids = [place.publish(number) for number in range(3)]
    stop_all(place)
    ids += [place.publish(number) for number in range(3, 5)]

    def after(last: int, **keywords: bool) -> Any:
        return values_in(place.ask(RESUME, subscription, 2**53, start["epoch"], last=last, **keywords))

    assert after(start["last"]) == ([0, 1, 2, 3, 4], True, False)
    assert after(ids[1]) == ([2, 3, 4], True, False)
    assert after(ids[4]) == ([3, 4], True, False), "new events have the positions of lost ones"
    assert after(ids[1], remaining=False) == ([], True, False)
    assert place.ask(RESUME, subscription, last=ids[0])["last"] == ids[4]
    assert "last is no position" in place.ask(RESUME, subscription, last=7).payload.args()[0]


def test_after_a_crash_only_a_caller_with_an_undone_event_has_missed_something(place: Place) -> None:
    subscription = place.subscribed()
    survivor = place.publish(0)
    crash_index, _ = order_at(survivor)
    place.subscribed("doc.other")
    end = place.ask(POSITION)
    undone = position_at(crash_index + 1, 0)
    stop_all(place, end["epoch"], crash_note(end["epoch"], crash_index))
    place.publish(1)

    def resume(after: int, **keywords: int) -> Any:
        return values_in(place.ask(RESUME, subscription, after, end["epoch"], **keywords))

    assert resume(survivor) == resume(end["position"]) == resume(end["position"], last=survivor) == ([1], False, False)
    assert resume(undone) == ([], True, False)
    assert resume(end["position"], last=undone) == ([1], True, False)
    assert resume(2**53) == ([], True, False), "an old copy of the data lacks that position"


def hide_slowly(place: Place, monkeypatch: pytest.MonkeyPatch, count: int) -> None:
    """Publish events for another user. From now on, node b needs a millisecond to check an event."""
    for _ in range(count):
        place.publisher.publish("doc.1", eligible_authid=["another"])
    place.run()
    place.client.take()
    lists_of = history_search.lists_of

    def slowly(event: Any) -> Any:
        place.cluster["b"].clock._now += 0.001
        return lists_of(event)

    monkeypatch.setattr(history_search, "lists_of", slowly)


def test_rewind_passes_any_number_of_hidden_events_and_reports_a_cut(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(history_resume, "_EXAMINED_MAX", 5)
    place = Place(limits=Limits(history_events_answered_max=2))
    subscription = place.subscribed()
    for number in range(3):
        place.publish(number)
    hide_slowly(place, monkeypatch, 40)
    assert values_in(place.ask(RESUME, subscription, rewind=True)) == ([1, 2], False, True)


@pytest.mark.parametrize("name", ["wamp.subscription.get_events", RESUME])
def test_fifty_long_searches_block_neither_the_node_nor_a_short_one(name: str, monkeypatch: Any) -> None:
    monkeypatch.setattr(history_search, "_SHORT_STEPS", 2)
    place = Place()
    subscription, quiet, node = place.subscribed(), place.subscribed("doc.2"), place.cluster["b"]
    place.publish("visible")
    hide_slowly(place, monkeypatch, 80)
    peers, began = [node.join() for _ in range(50)], node.clock.now()
    for peer in peers:
        peer.subscribed("doc.1")
        peer.ask(name, subscription, limit=1, reverse=True, rewind=True)
    assert node.clock.now() - began < 0.02
    place.client.ask(name, quiet)
    place.run(20)
    assert isinstance(place.client.one(), Result) and not any(peer.take() for peer in peers)
    place.run(200)
    assert all("visible" in str(peer.one().payload.args()) for peer in peers)


def test_an_event_that_is_dropped_during_a_search_counts_as_missed(place: Place, monkeypatch: Any) -> None:
    subscription, start = place.subscribed(), place.ask(POSITION)
    hide_slowly(place, monkeypatch, 40)
    place.publish("deleted")
    place.client.ask(RESUME, subscription, start["position"], start["epoch"])
    place.cluster["a"].router.erasures.erase(Target("realm1", "prefix", "doc."), lambda _: None)
    assert values_in(place.answer()) == ([], True, False)


# ---- changes of the configuration and of the members


def test_a_time_in_which_a_node_of_an_earlier_release_did_not_order_the_topic_counts_as_missed(place: Place) -> None:
    start = place.ask(RESUME, place.subscribed())
    old = Incarnation("old", 1)
    place.cluster.log.append(Up(old, (), "", "0.10.0", VERSION))
    place.cluster.log.append(DeclareOrdered(old, 1, (), "epoch"))
    place.cluster.settle()
    assert isinstance(place.client.take()[-1], Reconnect)  # its live events would have no positions
    place.client = place.cluster["b"].join()
    subscription = place.subscribed()
    assert "node old has a configuration without" in place.ask(RESUME, subscription).payload.args()[0]
    place.run(1, 61)
    assert [problem.kind for problem in place.cluster["b"].counters.problems.current()] == ["history_settings_unused"]
    place.cluster.log.append(Leave(old))
    place.cluster.settle()
    assert place.resume(subscription, start) == "missed"
    assert not place.cluster["b"].counters.problems.current()


def test_other_changes_of_configuration_and_members_cause_no_gap(place: Place) -> None:
    subscription, start = place.subscribed(), place.ask(POSITION)
    place.publish(1)
    for name in "ab":
        place.configure(name, docs(events_max=50), docs(topic="more."))
    place.cluster.add("c")
    place.run()
    place.publish(2, peer=place.cluster["c"].join())
    place.cluster.die("a")
    place.run()
    assert place.resume(subscription, start) == [1, 2]


def test_a_node_publishes_nothing_until_the_log_has_its_declaration(place: Place) -> None:
    place.subscribed()
    node = place.cluster["a"]
    node.router.reconfigure([rules_with("realm1", {"user": Permissions([ALL])}, histories=(docs(topic="new."),))])
    with pytest.raises(NodeBehind):
        place.publisher.publish("doc.1")
    place.cluster.settle()
    assert node.incarnation in node.outbox.reliefs
    place.publisher.publish("doc.1")


def test_a_history_begins_once_the_node_that_lacked_it_is_gone(place: Place) -> None:
    place.configure("a")
    place.cluster.die("a")
    assert place.ask(RESUME, place.subscribed())["missed"] is False


def test_a_plain_history_ignores_keys() -> None:
    place = Place(PLAIN)
    ids = {place.publish(1, "log.1", transaction_hash="same" * 100, _key=7) for _ in range(2)}
    assert len(ids) == 2


def test_a_realm_from_a_template_is_ordered_at_once() -> None:
    node = Node()
    rules = rules_with("t.*", {"user": Permissions([ALL])}, histories=(docs(age_ms=1000),), linger_s=0)
    node.router.reconfigure([], [RealmTemplate("prefix", "t.", rules)])
    peer = node.join(realm="t.1")
    subscription = peer.subscribed("doc.1")
    peer.ask(RESUME, subscription)
    (start,) = peer.one().payload.args()
    peer.publish("doc.1")
    peer.goodbye()
    node.run(3)
    assert not list(node.ledger.tables.kept.realms())
    peer = node.join(realm="t.1")
    peer.ask(RESUME, peer.subscribed("doc.1"), start["position"], start["epoch"])
    assert peer.one().payload.args()[0]["missed"]


# ---- publishing


def test_an_ordered_topic_refuses_what_it_cannot_number(place: Place) -> None:
    place.subscribed()
    for options in ({"eligible": [1]}, {"exclude": [1]}, {"eligible": []}):
        assert "session ids" in place.publish(1, **options).payload.args()[0]
        assert type(place.publish(1, "log.1", **options)) is int
    assert place.publish("x" * 2_200_000).error == "wamp.error.payload_size_exceeded"
    place.publisher.publish("doc.1", Payload.of(["x" * 2_200_000]), retain=True)
    place.cluster.settle()
    assert not place.client.take()
    assert type(place.publish(1, exclude=[])) is int


@pytest.mark.parametrize("option", ["_key", "transaction_hash"])
def test_an_event_with_a_known_key_is_only_acknowledged(place: Place, option: str) -> None:
    subscription, start = place.subscribed(), place.ask(POSITION)
    first = place.publish(1, retain=True, **{option: "k"})
    place.publish(2, retain=True, **{option: "other"})
    assert place.publish(1, retain=True, **{option: "k"}) == first
    assert place.publish(3, "doc.2", **{option: "k"}) != first
    place.publish(4, peer=place.cluster["b"].join(), **{option: "k"})
    assert [event.payload.args()[0] for event in place.client.take()] == [1, 2, 4]
    assert place.resume(subscription, start) == [1, 2, 4]
    assert place.cluster["a"].counters["events_repeated"] == 1
    late = place.cluster["b"].join()
    late.subscribe("doc.1", get_retained=True)
    place.cluster.settle()
    assert [each.payload.args() for each in late.take() if isinstance(each, Event)] == [[2]]


# ABORT authentication_failed if an authenticator asks for more; a configuration is refused
@pytest.mark.limit("KEY_BYTES_MAX")
def test_a_bad_key_is_refused(place: Place) -> None:
    assert type(place.publish(1, _key="é" * 128)) is int
    assert "has 258 bytes, and the limit is 256" in place.publish(1, transaction_hash="é" * 129).payload.args()[0]
    assert "must be a string" in place.publish(1, _key=7).payload.args()[0]
    assert place.publish(1, _key="") != place.publish(1, _key="")


def publisher_named(*, verified: bool) -> Any:
    grant = Grant("ann", "user", "ticket", "dynamic", proved=Proved("ticket", "ann", b""), verified=verified)
    return SimpleNamespace(id=1, authid="ann", authrole="user", grant=grant, listener_auth=None)


@pytest.mark.parametrize("is_first_verified", [True, False])
def test_a_verified_and_an_unverified_name_do_not_share_keys(place: Place, is_first_verified: bool) -> None:
    def publish(*, verified: bool) -> int:
        client = RecorderClient()
        login = FixedLogin("realm1", publisher_named(verified=verified).grant)
        handler = place.cluster["a"].router.connected(client, login)
        handler.receive(hello())
        handler.receive(Publish(1, {"_key": "k", "acknowledge": True}, "doc.1", NOTHING))
        place.run()
        publication: int = client.sent[-1].publication
        return publication

    first = publish(verified=is_first_verified)
    second = publish(verified=not is_first_verified)
    assert first != second
    assert publish(verified=is_first_verified) == first
    assert publish(verified=not is_first_verified) == second


@pytest.mark.parametrize(
    ("verified", "stored"), [(True, "32c4795275d0ef11da9315420b4f24bb"), (False, "05c12cc37018828096b2051d9efefc7e")]
)
def test_a_key_has_the_same_digest_as_in_earlier_releases(verified: bool, stored: str) -> None:
    assert key_of(publisher_named(verified=verified), Publish(1, {"_key": "k"}, "doc.1", NOTHING)).hex() == stored


def test_keys_count_for_each_identity() -> None:
    def key(session: int, authid: str, role: str, method: str, *, shown: str = "", authenticator: bytes = b"") -> bytes:
        grant = Grant(authid, role, shown or method, "static", proved=Proved(method, authid, b""), verified=True)
        auth = SimpleNamespace(authenticators={method: authenticator} if authenticator else {}, bridge_path=None)
        publisher: Any = SimpleNamespace(id=session, authid=authid, authrole=role, grant=grant, listener_auth=auth)
        return key_of(publisher, Publish(1, {"_key": "k"}, "doc.1", NOTHING))

    alice = key(1, "alice", "user", "ticket")
    assert alice == key(2, "alice", "user", "ticket") == key(3, "alice", "user", "ticket", shown="cookie")
    others = [
        key(1, "bob", "user", "ticket"),
        key(1, "alice", "guest", "ticket"),
        key(1, "alice", "user", "wampcra"),
        key(1, "alice", "user", "ticket", authenticator=b"x"),
        key(1, "alice", "user", "anonymous"),
        key(2, "alice", "user", "anonymous"),
    ]
    assert len({alice, *others}) == 7


@pytest.mark.parametrize("target", [("exact", "doc.1"), ("prefix", "doc."), ()], ids=["topic", "history", "realm"])
def test_a_client_is_told_that_it_has_missed_deleted_events(place: Place, target: tuple[str, ...]) -> None:
    subscription = place.subscribed()
    before = place.ask(POSITION)
    place.publish("deleted")
    current = place.ask(POSITION)
    place.cluster["a"].router.erasures.erase(Target("realm1", *target), lambda _: None)
    place.cluster.settle()
    assert place.resume(subscription, before) == "missed"
    place.publish("new")
    assert [place.resume(subscription, each) for each in (before, current)] == ["missed", ["new"]]


PLAIN_BEAT, BEAT = Payload(Family.JSON, 1, b'["wampha.heartbeat",{"match":"exact"}]'), Payload(Family.JSON, 0, b"")


@pytest.mark.parametrize("specs", [(PLAIN,), (DOCS,), (docs(topic=""),)], ids=["no", "some", "all topics are ordered"])
@pytest.mark.parametrize("beat", [PLAIN_BEAT, BEAT], ids=["with a topic", "without"])
@pytest.mark.parametrize("is_revoked", [False, True])
def test_the_shortcut_for_heartbeats_changes_no_answer(
    specs: tuple[HistorySpec], beat: Payload, is_revoked: bool
) -> None:
    place = Place(*specs)
    place.publish(1)
    session = place.client.client_handler.session
    session.has_revocation = session.was_unsubscribed = is_revoked
    place.client.call(POSITION, beat)
    quick, slow = place.answer(), place.ask(POSITION, *beat.args())
    assert getattr(quick, "error", quick) == getattr(slow, "error", slow)


@pytest.mark.parametrize("beat", [PLAIN_BEAT, BEAT])
def test_a_heartbeat_is_answered_without_decoding_it(place: Place, beat: Payload, monkeypatch: Any) -> None:
    monkeypatch.delattr(Payload, "elements")
    place.client.call(POSITION, beat)
    assert isinstance(place.client.one(), Result)
