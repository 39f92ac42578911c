"""Each procedure that changes or deletes something refuses the input that it would ignore."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.core import Cluster, Node
from wampha.messages.model import Result
from wampha.messages.payload import Payload
from wampha.routing.rules.permissions import Permission
from wampha.state.commands import HistorySpec

ACTIONS = frozenset(("call", "register", "publish", "subscribe"))
PERMISSIONS = tuple(Permission(uri, "prefix", ACTIONS) for uri in ("com.", "wamp.", "wampha."))
GOODBYE = {"reason": "com.enough", "message": "Go."}
# procedure -> all its positional arguments, by name; `Place` knows the values that are None here
STRICT: dict[str, dict[str, Any]] = {
    "wamp.registration.remove_callee": {"registration": None, "callee": None, "reason": "com.enough"},
    "wamp.session.flush_testaments": {"scope": "detached"},
    "wamp.session.kill": {"session": None, **GOODBYE},
    "wamp.session.kill_all": GOODBYE,
    "wamp.session.kill_by_authid": {"authid": None, **GOODBYE},
    "wamp.session.kill_by_authrole": {"authrole": "user", **GOODBYE},
    "wamp.session.modify_details": {"session": None, "details": {"weeks": 4}},
    "wamp.subscription.remove_subscriber": {"subscription": None, "subscriber": None, "reason": "com.enough"},
    "wampha.authorizer.purge": {"authid": None, "revoke": True, "uri": "com.state"},
    "wampha.history.clear": {"topic": "com.state", "options": {"match": "exact", "erase": False}},
    "wampha.history.delete": {"topic": "com.state", "options": {"publication": 7, "match": "exact", "erase": False}},
    "wampha.retained.clear": {"topic": "com.state", "options": {"match": "exact", "erase": True}},
    "wampha.session.claim": {"key": "device"},
}
# These delete no data, and affect no other session.
LENIENT = {
    *(f"wamp.registration.{name}" for name in ("list", "lookup", "match", "get", "list_callees", "count_callees")),
    *(f"wamp.session.{name}" for name in ("count", "list", "get", "add_testament")),
    *(f"wamp.subscription.{name}" for name in ("list", "lookup", "match", "get", "get_events")),
    *(f"wamp.subscription.{name}" for name in ("list_subscribers", "count_subscribers")),
    *(f"wampha.session.{name}" for name in ("drain", "flush", "move", "renew", "stay")),
    *("wampha.cluster.nodes", "wampha.cluster.status", "wampha.history.position", "wampha.history.resume"),
    *(f"wampha.relay.{name}" for name in ("list_values", "get_values", "count_backlog", "count_losses")),
    "wampha.retained.list",
}
# The keywords of Crossbar.io 26.11. It replaces a caller's `details` with its own.
CROSSBAR = {
    "wamp.registration.remove_callee": ("registration_id", "callee_id", "reason"),
    "wamp.session.flush_testaments": ("scope",),
    "wamp.session.kill": ("session_id", "reason", "message"),
    "wamp.session.kill_by_authid": ("authid", "reason", "message"),
    "wamp.session.kill_by_authrole": ("authrole", "reason", "message"),
    "wamp.subscription.remove_subscriber": ("subscription_id", "subscriber_id", "reason"),
}


class Place:
    """A node with a caller, a stored event, and a session that has a registration and a subscription."""

    def __init__(self, procedure: str) -> None:
        self._procedure = procedure
        histories = [HistorySpec("prefix", "com.", 9, 10**6)]
        self._cluster = Cluster("a", permissions=PERMISSIONS, histories=histories, reports_sessions=True)
        self.node = self._cluster["a"]
        self.caller = self.node.join()
        self.other = self.node.join()
        self.other.publish("com.state", retain=True)
        self.other.register("com.add")
        self.other.subscribe("com.news")
        self._settle()
        registered, subscribed = self.other.take()
        values = {
            "registration": registered.registration,
            "subscription": subscribed.subscription,
            "authid": self.other.authid,
            **dict.fromkeys(("session", "callee", "subscriber"), self.other.session),
        }
        self.arguments = {name: values[name] if value is None else value for name, value in STRICT[procedure].items()}

    def call(self, *args: Any, **kwargs: Any) -> Any:
        self.caller.call(self._procedure, Payload.of(args, kwargs))
        self._settle()
        return self.caller.one()

    def refusal(self, *args: Any, **kwargs: Any) -> str:
        """Return the error message of a call, after checking that it has changed nothing."""
        before = self.node.ledger.machine.digest()
        answer = self.call(*args, **kwargs)
        assert answer.error == "wamp.error.invalid_argument"
        assert self.node.ledger.machine.digest() == before and not self.other.take()
        return str(answer.payload.args()[0])

    def _settle(self) -> None:
        for _ in range(2):  # a deletion by id follows a pause
            self.node.tick()
            self._cluster.report_sessions()


def test_each_procedure_is_strict_or_known_to_delete_nothing(node: Node) -> None:
    procedures = node.router._realms["realm1"].procedures._procedures
    assert {name for name, each in procedures.items() if each.signature is not None} == STRICT.keys()
    assert procedures.keys() - STRICT.keys() == LENIENT


@pytest.mark.parametrize("procedure", STRICT)
def test_input_that_would_be_ignored_changes_nothing(procedure: str) -> None:
    place = Place(procedure)
    arguments = place.arguments
    unknown = place.refusal(**arguments, weeks=4)
    assert "'weeks' is unknown" in unknown and ", ".join(arguments) in unknown
    for surplus in (4, None, {}):
        assert f"Argument {len(arguments) + 1} is surplus" in place.refusal(*arguments.values(), surplus)
    for name, value in arguments.items():
        assert f"`{name}` is given twice" in place.refusal(*arguments.values(), **{name: value})
    assert isinstance(place.call(*arguments.values()), Result)


@pytest.mark.parametrize("procedure", STRICT)
def test_each_argument_can_be_passed_by_name(procedure: str) -> None:
    place = Place(procedure)
    assert isinstance(place.call(**place.arguments), Result)


@pytest.mark.parametrize("procedure", CROSSBAR)
def test_crossbars_keywords_are_accepted(procedure: str) -> None:
    place = Place(procedure)
    keywords = dict(zip(CROSSBAR[procedure], place.arguments.values(), strict=True))
    assert isinstance(place.call(**keywords, details=None), Result)


def test_an_id_under_both_its_names_is_refused() -> None:
    place = Place("wamp.session.kill")
    assert "`session` is given twice" in place.refusal(session=place.other.session, session_id=7)


def test_an_option_is_no_keyword_and_a_keyword_is_no_option() -> None:
    place = Place("wampha.retained.clear")
    assert "keyword 'match' is unknown" in place.refusal("com.state", match="prefix")
    assert "option 'topic' is unknown" in place.refusal(topic="com.state", options={"topic": "com.other"})


def test_the_refusal_shortens_a_long_name() -> None:
    assert len(Place("wampha.history.clear").refusal("com.state", {"x" * 10_000: 1})) < 300
