"""A session that sends a program's steps, and describes what it receives without the router's ids."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from typing import Any, Protocol

from twisted.internet.protocol import ClientFactory

from tests.simulation.nodes.client import REALM
from tests.simulation.nodes.reactor import SimReactor
from tests.simulation.nodes.timeline import Process
from tests.simulation.nodes.wire import SPEECHES, ClientProtocol
from tests.simulation.nodes.world import World
from tests.simulation.programs import program as p
from tests.simulation.programs.program import Kind, Observation, Step

_ROLES = {
    "publisher": {},
    "subscriber": {"features": {"subscription_revocation": True}},
    "caller": {"features": {"call_canceling": True}},
    "callee": {"features": {"registration_revocation": True, "call_canceling": True}},
}
HELLO = [p.HELLO, REALM, {"roles": _ROLES}]
Row = tuple[str, str]  # (match, URI) of a subscription or registration


class Audience(Protocol):
    """The `Stage` methods that an actor uses."""

    def observed(self, observation: Observation, carried_id: int) -> None: ...

    def name_of(self, session_id: int) -> str: ...

    def introduce(self, session_id: int, name: str) -> None: ...


class Actor(ClientFactory):
    """One session of a program, on its own machine."""

    def __init__(self, world: World, name: str, audience: Audience) -> None:
        self.subscriptions: dict[Row, Observation] = {}  # subscription -> its SUBSCRIBED
        self.registrations: dict[Row, Observation] = {}  # registration -> its REGISTERED
        self.invocations: dict[int, Observation] = {}  # number of a CALL -> its unanswered INVOCATION
        self.calls: dict[int, Step] = {}  # number -> unanswered CALL of a session's procedure
        self._requests: dict[int, Step] = {}  # request id -> step
        self._rows: dict[tuple[int, int], Row] = {}  # (SUBSCRIBE or REGISTER, id) -> match and URI
        self._invoked: dict[int, int] = {}  # INVOCATION id -> number of its CALL
        self._counts: Counter[str] = Counter()  # text -> number of received messages
        self.name, self._audience = name, audience
        self.welcome = Observation(name, Kind.ACKNOWLEDGEMENT, "WELCOME")
        self.ended = False
        world.network.boot(name)
        self._reactor = SimReactor(world.network, Process(world.timeline, world.chance, name))
        self._protocol = ClientProtocol(world.chance.choice(SPEECHES), self._opened, self._received, self._lost)
        self._handlers: dict[int, Callable[..., None]] = {
            p.WELCOME: self._welcomed,
            p.GOODBYE: self._dismissed,
            p.ABORT: self._dismissed,
            p.ERROR: self._refused,
            p.PUBLISHED: self._published,
            p.SUBSCRIBED: self._added,
            p.REGISTERED: self._added,
            p.UNSUBSCRIBED: self._removed,
            p.UNREGISTERED: self._removed,
            p.EVENT: self._event,
            p.RESULT: self._result,
            p.INVOCATION: self._invocation,
            p.INTERRUPT: self._interrupt,
        }

    # ---- sending

    def join(self, node: str) -> None:
        self._reactor.connectTCP(node, 8080, self)

    def buildProtocol(self, addr: Any) -> ClientProtocol:  # noqa: N802 - Twisted's name
        return self._protocol

    def _opened(self, protocol: ClientProtocol) -> None:
        protocol.send(HELLO)

    def send(self, step: Step, message: list[Any]) -> None:
        """Send a step. `message` is its message with real ids."""
        self._requests[step.number] = step
        self.ended |= step.code in p.ENDINGS
        if step.code == p.CLOSE:
            self._protocol.close()
        elif step.code == p.DROP:
            self._protocol.transport.loseConnection()
        else:
            self._protocol.send(message)
        if step.code == p.CALL and not step.meta_procedure:
            self.calls[step.number] = step
        elif step.code in (p.YIELD, p.ERROR):
            self.invocations.pop(self._invoked[message[1 if step.code == p.YIELD else 2]], None)

    # ---- receiving

    def _received(self, _: ClientProtocol, message: list[Any]) -> None:
        self._handlers[message[0]](*message)

    def _lost(self, _: ClientProtocol) -> None:
        if not self.ended:
            self.ended = True
            self._observe(Kind.NOTICE, "connection lost")

    def _observe(self, kind: Kind, text: str, carried_id: int = 0) -> Observation:
        self._counts[text] += 1
        observation = Observation(self.name, kind, text, self._counts[text])
        self._audience.observed(observation, carried_id)
        return observation

    def _welcomed(self, _: int, session_id: int, __: Any) -> None:
        self._audience.introduce(session_id, self.name)
        self._observe(Kind.ACKNOWLEDGEMENT, "WELCOME", session_id)

    def _dismissed(self, code: int, _: Any, reason: str) -> None:
        if not self.ended and code == p.GOODBYE:
            self._protocol.send([p.GOODBYE, {}, "wamp.close.goodbye_and_out"])
        self.ended = True
        self._observe(Kind.NOTICE, f"{p.NAMES[code]} {reason}")

    def _refused(self, _: int, code: int, request: int, __: Any, error: str, *___: Any) -> None:
        self.calls.pop(request, None)
        kind = Kind.ACKNOWLEDGEMENT if code != p.CALL else Kind.RESULT if p.is_meta(error) else Kind.TRAFFIC
        self._observe(kind, f"ERROR #{request} {error}")

    def _published(self, _: int, request: int, __: int) -> None:
        self._observe(Kind.ACKNOWLEDGEMENT, f"PUBLISHED #{request}")

    def _added(self, code: int, request: int, row_id: int) -> None:
        asked, _, options, uri = self._requests[request].message
        row = self._rows[asked, row_id] = (options.get("match", "exact"), uri)
        self._held(asked)[row] = self._observe(Kind.ACKNOWLEDGEMENT, f"{p.NAMES[code]} #{request}", row_id)

    def _removed(self, code: int, request: int, details: Any = None) -> None:
        asked, key = (p.SUBSCRIBE, "subscription") if code == p.UNSUBSCRIBED else (p.REGISTER, "registration")
        held = self._held(asked)
        if request:
            sources = self._requests[request].sources()
            for row in [row for row, source in held.items() if source in sources]:
                del held[row]
            self._observe(Kind.ACKNOWLEDGEMENT, f"{p.NAMES[code]} #{request}")
        else:
            held.pop(self._rows.get((asked, details[key]), ("", "")), None)
            self._observe(Kind.NOTICE, f"revocation of {self._uri(asked, details[key])}")

    def _held(self, asked: int) -> dict[Row, Observation]:
        return self.subscriptions if asked == p.SUBSCRIBE else self.registrations

    def _uri(self, asked: int, row_id: int) -> str:
        return self._rows.get((asked, row_id), ("", "an id that was not acknowledged"))[1]

    def _event(self, _: int, subscription: int, __: int, details: dict[str, Any], args: Any = (), *___: Any) -> None:
        uri = self._uri(p.SUBSCRIBE, subscription)
        topic = details.get("topic", uri)
        via = "" if topic == uri else f" via {uri}"
        if p.is_meta(topic):
            self._meta_event(topic, args, via)
        elif args[0] == p.LAST_WORDS:
            self._observe(Kind.META, f"testament #{args[1]} {topic}{via}")
        elif "retained" in details:
            self._observe(Kind.ACKNOWLEDGEMENT, f"EVENT #{args[0]} {topic}{via} retained")
        else:
            self._observe(Kind.TRAFFIC, f"EVENT #{args[0]} {topic}{via}")

    def _meta_event(self, topic: str, args: list[Any], via: str) -> None:
        """Observe a meta event. Only `on_create` names the URI: the other events have an id that may be unknown."""
        who = self._audience.name_of(args[0]["session"] if topic.endswith("on_join") else args[0])
        if topic.endswith("on_create"):
            self._observe(Kind.META, f"{topic} {who} {args[1]['uri']}{via}", args[1]["id"])
        else:
            self._observe(Kind.META, f"{topic} {who}{via}")

    def _invocation(self, _: int, request: int, registration: int, __: Any, args: list[Any]) -> None:
        number = self._invoked[request] = args[0]
        text = f"INVOCATION #{number} {self._uri(p.REGISTER, registration)}"
        self.invocations[number] = self._observe(Kind.TRAFFIC, text, request)

    def _interrupt(self, _: int, request: int, __: Any) -> None:
        self._observe(Kind.TRAFFIC, f"INTERRUPT #{self._invoked.get(request)}")

    def _result(self, _: int, request: int, __: Any, args: Any = (), *___: Any) -> None:
        procedure = self._requests[request].meta_procedure
        self.calls.pop(request, None)
        if procedure:
            self._observe(Kind.RESULT, f"RESULT #{request} {self._without_ids(procedure, args)}".strip())
        else:
            self._observe(Kind.TRAFFIC, f"RESULT #{request} from #{args[0]}")

    def _without_ids(self, procedure: str, args: list[Any]) -> Any:
        """Return the part of a meta call's result that is equal in all runs."""
        if procedure.endswith("get_events"):
            return [event["args"][0] for event in args]
        value = args[0] if args else ""
        if procedure.endswith(("session.list", "list_subscribers", "list_callees")):
            return sorted(map(self._audience.name_of, value))
        if procedure.endswith(("subscription.list", "registration.list")):
            return {match: len(value[match]) for match in sorted(value)}
        if procedure.endswith(("lookup", "match")):
            return f"{len(value) if isinstance(value, list) else int(value is not None)} found"
        return f"note={value.get('note')}" if procedure.endswith("session.get") else value
