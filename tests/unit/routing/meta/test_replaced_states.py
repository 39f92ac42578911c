"""A live session's state is published again after another session's testament (protocol rules 583-586)."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any
from unittest.mock import patch

import pytest

from tests.support.core import ALL, Node, Peer
from tests.support.default_rules import rules_with
from tests.unit.routing.inboxes.holders import Fleet
from tests.unit.routing.meta.keyed import ROUTER, STATUS, Devices, says, session_of, texts
from tests.unit.routing.meta.ordered_devices import HISTORY, slow, stored
from tests.unit.routing.resuming import RULES, joined, moved
from wampha.messages.model import Invocation
from wampha.messages.payload import Payload
from wampha.routing.meta.state_repeats import StateRepeats
from wampha.routing.rules.permissions import Authorizer, Permissions
from wampha.routing.sessions import session_updates
from wampha.routing.storage.erasures import Target
from wampha.routing.storage.retention import details_of
from wampha.routing.storage_settings.store_settings import QueueRule
from wampha.state.commands import HistorySpec, Report
from wampha.state.session_updates import Detach

BOTH = pytest.mark.parametrize("histories", [(), (HISTORY,)], ids=["plain", "ordered"])


def cluster(**options: Any) -> Devices:
    devices = Devices(**options)
    devices.run()
    return devices


@pytest.fixture
def devices() -> Devices:
    return cluster()


def online(devices: Devices, node: str, text: str = "online", **options: Any) -> Peer:
    peer = devices.device(node)
    says(peer, text, retain=True, **options)
    devices.run()
    return peer


def end(devices: Devices, peer: Peer, seconds: float = 0.3) -> None:
    peer.client_leaves()
    devices.run(seconds)


def postponed() -> Any:
    """Return a context in which no node begins a repeat."""
    return patch.object(StateRepeats, "is_ready", lambda *_: False)


def run_until_proposed(devices: Devices, name: str) -> Any:
    """Run until the node has proposed a repeat. Remove that proposal, and return the function that puts it back."""
    ledger = devices[name].ledger
    for _ in range(40):
        for node in devices.nodes.values():
            node.tick(0.025)
        for place, (command, _) in enumerate(ledger.queue):
            if isinstance(command, Report) and Detach in map(type, command.facts):
                proposal = ledger.forget(place)
                return lambda proposal=proposal: ledger.queue.append(proposal)
        devices.settle()
    raise AssertionError("The node has proposed no repeat.")


def left_notes(devices: Devices) -> int:
    return sum(len(node.router._clients.replaced_states.notes) for node in devices.nodes.values())


# ---- the rule


@BOTH
@pytest.mark.parametrize("how", ["lost", "killed", "published", "down"])
def test_the_state_follows_a_late_testament_once(histories: Any, how: str) -> None:
    devices = cluster(histories=histories)
    old = online(devices, "a")
    new = online(devices, "b", _note=1)
    watcher = devices.watch("c")
    if how == "lost":
        old.client_leaves()
    elif how == "killed":
        devices.ask(devices["c"].join(), "wamp.session.kill", old.session)
    elif how == "published":
        devices["a"].router.testaments.publish(session_of(old))
    else:
        devices.die("a")
    devices.run(1)
    offline, repeat = watcher.take()
    assert (offline.payload.args(), repeat.payload.args(), repeat.details["_note"]) == (["offline"], ["online"], 1)
    assert (devices.retained(), devices["b"].counters["retained_events_restored"]) == (["online"], 1)
    assert (new.take(), left_notes(devices)) == ([], 0)
    end(devices, new)  # it still has its own testament
    assert (texts(watcher), devices.retained()) == (["offline"], ["offline"])


def test_a_standalone_node_repeats_it_too() -> None:
    node = Node(permissions=(ALL, *ROUTER), reports_sessions=True)
    peers = [node.join(), node.join()]
    for peer in peers:
        peer.ask("wamp.session.add_testament", STATUS, ["offline"], {}, {"retain": True})
        says(peer, "online", retain=True)
    watcher = node.join()
    watcher.subscribe(STATUS)
    peers[0].client_leaves()
    for _ in range(5):
        node.tick(0.025)
    assert texts(watcher) == ["offline", "online"]


@BOTH
def test_it_follows_several_testaments_of_which_one_deletes(histories: Any) -> None:
    devices = cluster(histories=histories)
    olds = [devices.device("a", _clear=True), devices.device("a")]
    online(devices, "b")
    with postponed():
        end(devices, olds[0])
        assert devices.retained() == []
        end(devices, olds[1])
    devices.run(1)
    assert devices.retained() == ["online"]


def test_on_an_ordered_topic_it_may_precede_the_entry_of_a_due_testament() -> None:
    devices = cluster(histories=(HISTORY,))
    old = online(devices, "a", "first")
    with slow(devices["a"]):
        end(devices, old)
        online(devices, "b", _key="login")
    devices.run(0.3)
    assert stored(devices) == ["first", "online", "offline", "online"]


def test_a_repeat_enters_no_job_queue_and_no_plain_history_because_the_testament_has_not() -> None:
    devices = cluster(
        histories=(HistorySpec("exact", STATUS, 9, 9999),), queues=(QueueRule("exact", STATUS, "w", 9999),)
    )
    old = devices.device("a")
    online(devices, "b")
    end(devices, old)
    histories = devices["c"].ledger.tables.kept.in_realm("realm1").histories
    assert (devices.retained(), [len(each.events) for each in histories.values() if each.events]) == (
        ["online"],
        [1, 1],
    )


def test_a_repeat_has_the_same_receivers(devices: Devices) -> None:
    old = devices.device("a")
    chosen = devices.watch("c")
    other = devices.watch("c")
    online(devices, "b", eligible=[chosen.session])
    end(devices, old)
    assert (texts(chosen), texts(other)) == (["online", "offline", "online"], ["offline"])


def test_an_absent_subscriber_gets_the_testament_and_the_repeat() -> None:
    fleet = Fleet()
    holder = fleet.open("c", "panel", STATUS)
    old = fleet.device("a")
    online(fleet, "b")  # without `acknowledge`, so that only its repeat is queued
    end(fleet, old)
    assert holder.texts() == ["offline", "online"]


# ---- other publishers


@pytest.mark.parametrize("hub_stays", [True, False])
def test_a_hub_does_not_hide_a_death(devices: Devices, hub_stays: bool) -> None:
    online(devices, "c", "another device", topic="dev.other")
    device = online(devices, "a")
    hub = devices["b"].join()
    says(hub, "updating", retain=True)
    devices.run()
    if not hub_stays:
        end(devices, hub)
    end(devices, device)
    assert devices.retained() == ["offline"]


def test_instances_that_share_a_topic_announce_each_death(devices: Devices) -> None:
    first, second, third = (online(devices, node, node) for node in "abc")
    watcher = devices.watch("a")
    end(devices, first)
    assert (texts(watcher), devices.retained()) == (["offline", "c"], ["c"])
    end(devices, third)  # the second one may be a forgotten connection of the third
    assert (texts(watcher), devices.retained(), second.take()) == (["offline"], ["offline"], [])


def _hub_writes(devices: Devices, _: Peer) -> None:
    says(devices["c"].join(), "updating", retain=True)


def _clear(devices: Devices, _: Peer) -> None:
    devices.ask(devices["c"].join(), "wampha.retained.clear", STATUS)


def _erase(devices: Devices, _: Peer) -> None:
    devices["c"].router.erasures.erase(Target("realm1"), lambda _: None)


def _flush(devices: Devices, new: Peer) -> None:
    devices.ask(new, "wamp.session.flush_testaments", "detached")


def _revoke(devices: Devices, _: Peer) -> None:
    for node in devices.nodes.values():
        node.router.reconfigure([rules_with("realm1", {"user": Permissions(ROUTER)})])


@pytest.mark.parametrize("is_before", [True, False], ids=["before the testament", "after it"])
@pytest.mark.parametrize("change", [_hub_writes, _clear, _erase, _flush, _revoke])
def test_a_change_cancels_the_repeat(devices: Devices, change: Callable[..., None], is_before: bool) -> None:
    old = devices.device("a")
    new = online(devices, "b")
    with postponed():
        if not is_before:
            end(devices, old)
        change(devices, new)
        devices.run()
        if is_before:
            end(devices, old)
    devices.run(1)
    assert session_of(new).open and "online" not in devices.retained()


def test_erasing_also_cancels_it_after_a_testament_that_deletes(devices: Devices) -> None:
    old = devices.device("a", _clear=True)
    new = online(devices, "b")
    says(new, "other", "dev.other", retain=True)
    with postponed():
        end(devices, old)
        _erase(devices, new)
        devices.run()
    devices.run(1)
    assert devices.retained() == []


@pytest.mark.parametrize(("allows", "state"), [(True, "online"), (False, "offline")])
def test_an_authorizer_decides_again(allows: bool, state: str) -> None:
    devices = cluster(roles={"asked": Authorizer("authorize", fixed=None)})
    authorizer = devices["b"].join()
    authorizer.register("authorize")
    old = devices.device("a")
    new = devices["b"].join(role="asked")

    def answer(verdict: bool) -> int:
        answered = 0
        for _ in range(4):
            devices.run()
            for each in authorizer.take():
                if isinstance(each, Invocation):
                    authorizer.result(each.request, Payload.of([verdict]))
                    answered += 1
        return answered

    new.ask("wamp.session.add_testament", STATUS, ["offline"], {}, {"retain": True})
    answer(True)
    says(new, "online", retain=True)
    answer(True)
    assert devices.retained() == ["online"]
    old.client_leaves()
    assert (answer(allows), devices.retained()) == (1, [state])


@pytest.mark.parametrize(("after_s", "left_s"), [(20, 39), (60, None)])
def test_a_repeat_expires_with_its_state(devices: Devices, after_s: int, left_s: int | None) -> None:
    old = devices.device("a")
    online(devices, "b", _mqtt={"message_expiry": 60})
    with postponed():
        end(devices, old)
        for node in devices.nodes.values():
            node.clock.epoch_ms += 1000 * after_s
    devices.run(0.5)
    newest = devices["c"].ledger.tables.kept.newest_retained("realm1", STATUS)
    assert details_of(newest.event).get("_mqtt", {}).get("message_expiry") == left_s


@pytest.mark.limit("TOGETHER_BYTES_MAX")  # the state stays replaced, and the status says so
def test_a_state_that_is_too_large_shows_in_the_status(devices: Devices) -> None:
    old = devices.device("a")
    online(devices, "b", "x" * session_updates.TOGETHER_BYTES_MAX)
    with patch.object(devices["b"].counters.problems, "count") as count:
        end(devices, old, 1)
    kinds = [call.args[0].kind for call in count.call_args_list]
    assert (devices.retained(), kinds) == (["offline"], ["retained_events_unrestored"])


# ---- races


@BOTH
def test_a_repeat_cannot_follow_a_kill_by_another_node(histories: Any) -> None:
    devices = cluster(histories=histories)
    old = devices.device("a")
    new = online(devices, "b")
    operator = devices["c"].join()
    old.client_leaves()
    put_back = run_until_proposed(devices, "b")
    operator.ask("wamp.session.kill", new.session)
    devices.run(3)
    assert new.session not in devices["c"].ledger.tables.session_table.within("realm1")
    put_back()
    devices.run()
    assert devices.retained() == ["offline"]


def test_the_sessions_next_state_waits_for_a_slow_repeat(devices: Devices) -> None:
    old = devices.device("a")
    new = online(devices, "b")
    old.client_leaves()
    put_back = run_until_proposed(devices, "b")
    says(new, "asleep", retain=True)
    devices.run(3)
    put_back()
    devices.run()
    assert devices.retained() == ["asleep"]


def test_a_repeat_that_replaces_a_newer_sessions_state_is_corrected(devices: Devices) -> None:
    first = devices.device("a")
    second = online(devices, "b", "second")
    first.client_leaves()
    put_back = run_until_proposed(devices, "b")
    online(devices, "c", "third")
    watcher = devices.watch("a")
    put_back()
    devices.run(1)
    assert texts(watcher) == ["second", "third"]
    end(devices, second)
    assert devices.retained() == ["third"]


def test_a_repeat_does_not_restore_a_testament_whose_flush_is_under_way(devices: Devices) -> None:
    old = devices.device("a")
    new = online(devices, "b")
    devices.ask(new, "wamp.session.add_testament", STATUS, ["gone"], {}, {"retain": True})
    with postponed():
        end(devices, old)
    devices["b"].router.testaments.discard(session_of(new))
    proposal = devices["b"].ledger.forget()
    devices.run(1)
    devices["b"].ledger.queue.append(proposal)
    devices.run(1)
    assert devices.retained() == ["online"]
    assert devices["c"].ledger.tables.session_table.testaments(new.session).detached == ()


def test_the_facts_of_a_repeat_share_a_report(devices: Devices) -> None:
    old = devices.device("a")
    online(devices, "b")
    devices["b"].router.session_updates._facts_max = 1
    end(devices, old)
    reports = [each for each in devices["b"].ledger.proposed if isinstance(each, Report)]
    assert (len(reports[-1].facts), devices.retained()) == (4, ["online"])


def test_a_session_that_moves_is_repeated_by_its_new_node() -> None:
    devices = cluster(resumption=RULES)
    old = devices.device("a")
    new = joined(devices["b"])
    devices.ask(new, "wamp.session.add_testament", STATUS, ["offline"], {}, {"retain": True})
    says(new, "online", retain=True)
    devices.run()
    with postponed():
        end(devices, old)
        assert moved(devices, "c", new).session == new.session
    devices.run(1)
    assert (devices.retained(), devices["c"].counters["retained_events_restored"]) == (["online"], 1)


# ---- snapshots


def skip(devices: Devices, name: str, action: Callable[[], object]) -> None:
    """Let the node learn the effects of `action` only from a snapshot."""
    lagging = devices.nodes.pop(name)
    action()
    devices.run(0.3)
    lagging.ledger.install(devices["a"].ledger.machine, devices["a"].ledger.applied)
    devices.nodes[name] = lagging
    devices.run(1)


@BOTH
@pytest.mark.parametrize("clears", [False, True])
def test_a_snapshot_that_skips_the_testament_causes_the_repeat(histories: Any, clears: bool) -> None:
    devices = cluster(histories=histories)
    old = devices.device("a", _clear=clears)
    online(devices, "c")
    skip(devices, "c", old.client_leaves)
    assert devices.retained() == ["online"]


def test_a_snapshot_may_skip_the_state_too(devices: Devices) -> None:
    old = online(devices, "a", "first")
    says(devices.device("c"), "online", retain=True)
    devices.hear("c")
    command, _ = devices["c"].ledger.forget()

    def store_and_end() -> None:
        devices.log.append(command)
        old.client_leaves()

    skip(devices, "c", store_and_end)
    assert devices.retained() == ["online"]


@pytest.mark.parametrize("clears", [False, True])
def test_a_snapshot_may_skip_only_the_entry_of_an_ordered_testament(clears: bool) -> None:
    devices = cluster(histories=(HISTORY,))
    old = devices.device("a", _clear=clears)
    online(devices, "c")
    with slow(devices["a"]):
        end(devices, old)
    skip(devices, "c", lambda: None)
    assert devices.retained() == ["online"]


def test_a_snapshot_may_skip_an_ordered_testament_that_this_node_has_proposed() -> None:
    devices = cluster(histories=(HISTORY,))
    old = devices.device("c")
    online(devices, "c")
    with slow(devices["c"]):
        end(devices, old)
    devices["c"].tick(0.025)
    devices.hear("c")
    command, _ = devices["c"].ledger.forget()
    skip(devices, "c", lambda: devices.log.append(command))
    assert stored(devices) == ["online", "offline", "online"]


def test_a_snapshot_may_skip_an_older_sessions_repeat(devices: Devices) -> None:
    first = devices.device("a")
    online(devices, "b", "second")
    first.client_leaves()
    put_back = run_until_proposed(devices, "b")
    online(devices, "c", "third")
    skip(devices, "c", put_back)
    assert devices.retained() == ["third"]


def test_a_newer_state_in_a_snapshot_stays(devices: Devices) -> None:
    online(devices, "c", "first")
    second = devices.device("a")
    skip(devices, "c", lambda: says(second, "second", retain=True))
    assert devices.retained() == ["second"]


def test_a_snapshot_with_an_ended_hubs_event_or_a_deletion_causes_no_repeat(devices: Devices) -> None:
    online(devices, "c")
    hub = devices["a"].join()
    skip(devices, "c", lambda: (says(hub, "updating", retain=True), hub.client_leaves()))
    assert devices.retained() == ["updating"]
    online(devices, "c")
    skip(devices, "c", lambda: says(devices["a"].join(), "", retain=True, _clear=True))
    assert devices.retained() == []
