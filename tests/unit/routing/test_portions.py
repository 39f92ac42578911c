"""Large cleanups take several event-loop iterations, and all guarantees hold in between."""

from __future__ import annotations

from tests.support.core import Node, Reconnect
from tests.unit.routing.logins import connect
from wampha.messages.model import Registered
from wampha.state.commands import RemoveRegistration, RemoveRoute

MANY = 35


def removed(node: Node) -> int:
    return sum(isinstance(command, RemoveRoute) for command in node.ledger.proposed)


def test_the_many_routes_of_a_session_are_removed_over_several_iterations() -> None:
    node = Node()
    peer = node.join()
    for number in range(MANY):
        peer.subscribe(f"topic{number}")
    node.use_up_slices()
    peer.client_handler.lost()
    assert removed(node) == 10
    node.finish_work()
    assert removed(node) == MANY
    assert not list(node.ledger.tables.routes_of(node.incarnation))
    assert node.clock.pending() == 0


def test_a_new_subscriber_in_between_keeps_the_route_and_gets_events() -> None:
    node = Node()
    peer, other, publisher = node.join(), node.join(), node.join()
    for number in range(MANY):
        peer.subscribe(f"topic{number}")
    node.use_up_slices()
    peer.client_handler.lost()
    last = f"topic{MANY - 1}"
    subscription = other.subscribed(last)
    publisher.publish(last)
    node.finish_work()
    assert removed(node) == MANY - 1
    publisher.publish(last)
    assert [event.subscription for event in other.take()] == [subscription, subscription]


def test_a_session_that_subscribes_and_leaves_in_between_removes_the_route() -> None:
    node = Node()
    peer, other = node.join(), node.join()
    for number in range(MANY):
        peer.subscribe(f"topic{number}")
    node.use_up_slices()
    peer.client_handler.lost()
    other.unsubscribe(other.subscribed(f"topic{MANY - 1}"))
    other.take()
    node.finish_work()
    assert removed(node) == MANY


def test_sessions_of_a_dead_incarnation_end_at_once_and_are_notified_over_several_iterations() -> None:
    node = Node()
    peers = [node.join() for _ in range(1200)]
    for peer in peers:
        peer.subscribe("topic")
        peer.take()
    node.use_up_slices()
    node.router.fenced("it was declared dead")
    assert node.router.sessions() == 0
    peers[-1].publish("topic", exclude_me=False)  # all sessions have ended, notified or not
    assert sum(peer.client.finished for peer in peers) == 200
    node.finish_work()
    for peer in peers:
        assert isinstance(peer.one(), Reconnect)


def test_calls_of_a_dead_incarnation_end_at_once_and_are_answered_before_the_end() -> None:
    node = Node()
    callee = node.join()
    callee.register("p")
    callers = [node.join() for _ in range(600)]
    requests = [caller.call("p") for caller in callers]
    callee.take()
    node.use_up_slices()
    node.router.fenced("it was declared dead")
    assert node.counters["calls_ended"] == len(callers)
    assert callee.client_handler.session is None
    assert not callers[-1].client.sent
    node.finish_work()
    for caller, request in zip(callers, requests, strict=True):
        error, end = caller.take()
        assert (error.request, error.error) == (request, "wamp.error.canceled")
        assert isinstance(end, Reconnect)
    assert [type(message) for message in callee.take()] == [Reconnect]


def offered(node: Node) -> int:
    return sum(isinstance(command, RemoveRegistration) for command in node.ledger.proposed)


def test_the_many_procedures_of_a_session_are_removed_over_several_iterations() -> None:
    node = Node()
    callee, caller = node.join(), node.join()
    for number in range(MANY):
        callee.register(f"procedure{number}")
    node.use_up_slices()
    callee.client_handler.lost()
    assert offered(node) == 10
    caller.call(f"procedure{MANY - 1}")  # no longer invoked, although still in the tables
    assert caller.one().error == "wamp.error.no_such_procedure"
    node.finish_work()
    assert offered(node) == MANY
    assert not list(node.ledger.tables.registrations_of(node.incarnation))
    assert node.clock.pending() == 0


def test_another_session_can_register_one_of_them_in_between() -> None:
    node = Node()
    callee, other = node.join(), node.join()
    for number in range(MANY):
        callee.register(f"procedure{number}")
    node.use_up_slices()
    callee.client_handler.lost()
    other.register(f"procedure{MANY - 1}")
    node.finish_work()
    node.tick()
    assert isinstance(other.one(), Registered)
    assert len(list(node.ledger.tables.registrations_of(node.incarnation))) == 1


def test_a_draining_session_keeps_a_procedure_that_it_registers_again_in_between() -> None:
    node = Node()
    callee = node.join()
    for number in range(MANY):
        callee.register(f"procedure{number}")
    session = callee.client_handler.session
    node.use_up_slices()
    node.router.session_manager.realm_of(session).registrations.retire(session, lambda then: then())
    callee.register(f"procedure{MANY - 1}")
    node.finish_work()
    assert len(list(node.ledger.tables.registrations_of(node.incarnation))) == 1


def test_many_clients_without_sessions_are_refused_over_several_iterations() -> None:
    node = Node()
    clients = [connect(node)[0] for _ in range(1200)]
    node.ledger.serve(False)
    node.use_up_slices()
    node.router.refuse_new_clients()
    assert sum(client.finished for client in clients) == 10
    node.finish_work()
    assert all(client.finished for client in clients)
