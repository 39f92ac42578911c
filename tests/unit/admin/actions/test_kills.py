"""The admin socket's `/kill` ends a session on any node and reports the real outcome."""

from __future__ import annotations

import pytest

from tests.support.core import Cluster, Peer
from wampha.admin.actions import kills
from wampha.admin.actions.kills import Kills
from wampha.admin.http.server import HttpRequest, HttpResponse
from wampha.messages.model import Goodbye


class Operator:
    """Sends kill requests to node `a`."""

    def __init__(self) -> None:
        self.cluster = Cluster("a", "b", reports_sessions=True)
        node = self.cluster["a"]
        registry = node.router.session_manager.session_registry
        self.kills = Kills(
            ledger=node.ledger, session_updates=registry.session_updates, clock=node.clock, inboxes=node.router.inboxes
        )
        self.responses: list[HttpResponse] = []

    def join(self, name: str) -> Peer:
        peer = self.cluster[name].join()
        self.cluster.report_sessions()
        return peer

    def ask(self, **query: str) -> None:
        self.kills.routes()["/kill"]["POST"](HttpRequest(query, ""), self.responses.append)

    def answer(self) -> tuple[int, str]:
        (reply,) = self.responses
        self.responses.clear()
        return reply.status, reply.body.decode()


def test_a_session_of_any_node_ends_with_the_operator_s_message() -> None:
    operator = Operator()
    there, other = operator.join("b"), operator.join("b")
    operator.ask(session=str(there.session), message="Bitte <b>neu</b> anmelden")
    operator.cluster.settle()
    assert operator.answer() == (200, f"Session {there.session} has ended.\n")
    (goodbye,) = there.take()
    assert goodbye == Goodbye({"message": "Bitte <b>neu</b> anmelden"}, "wamp.close.killed")
    assert other.take() == []
    operator.cluster["a"].clock.advance(kills._TIMEOUT_S)
    assert operator.responses == [], "one answer"
    operator.ask(session=str(there.session))
    assert operator.answer() == (404, f"There is no session {there.session}.\n")


def test_a_partitioned_node_does_not_claim_that_the_session_is_unknown() -> None:
    operator = Operator()
    operator.cluster["a"].ledger.is_serving = False
    operator.ask(session="7")
    status, message = operator.answer()
    assert status == 503 and "has no contact with the cluster" in message


@pytest.mark.parametrize("session", ["", "x", "-1", "²", "9" * 5000])
def test_an_invalid_session_id_is_refused(session: str) -> None:
    operator = Operator()
    operator.ask(session=session)
    status, message = operator.answer()
    assert status == 400 and "must be a session ID" in message


def test_a_timeout_is_reported() -> None:
    operator = Operator()
    there = operator.join("b")
    operator.ask(session=str(there.session))
    operator.cluster["a"].clock.advance(kills._TIMEOUT_S)
    status, message = operator.answer()
    assert status == 503 and "did not confirm the kill in time" in message
