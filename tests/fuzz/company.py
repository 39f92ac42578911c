"""A long-running node with bystander sessions that no fuzzed client may disturb.

Ana and Ben exchange messages on URIs that only they may use; `check` triggers that. Cara receives everything that
fuzzed clients publish and answers their calls, using another serializer. A neighbour also has subscriptions and
procedures. `nothing_is_left` checks that fuzzed clients leave no state behind.
"""

from __future__ import annotations

import gc
from collections import deque
from types import BuiltinFunctionType, FrameType, FunctionType, ModuleType
from typing import Any, Final

from msgspec.msgpack import decode, encode
from twisted.internet.task import Clock

from tests.fuzz.grammar import ROLES
from tests.fuzz.seats import Seat, Socket
from tests.support.core import ALL, MEANT, Log, Node, Trusting
from tests.support.default_rules import rules_with
from tests.support.scram import verifier
from tests.support.transports import websocket_request
from tests.support.wire import FAMILIES, Wire
from wampha.auth.anonymous import Anonymous
from wampha.auth.cryptosign import Cryptosign, KeyHolder, KeyHolders
from wampha.auth.listener_methods import ListenerAuth
from wampha.auth.principals import Principals
from wampha.auth.scram import Scram, Verifier
from wampha.auth.ticket import Ticket, TicketHolder
from wampha.auth.wampcra import SecretHolder, WampCra
from wampha.base.metrics import Counters
from wampha.limits import Limits, RoleLimits
from wampha.links.frames import encode_message
from wampha.messages.model import NO_OPTIONS
from wampha.messages.payload import Family
from wampha.messages.relayed import CallEnd, Invoke, Query, QueryReply, Reply
from wampha.routing.rules.client_features import UndeclaredFeaturePolicy
from wampha.routing.rules.permissions import Authorizer, Permission, Permissions
from wampha.routing.rules.realm_rules import ResumptionRules
from wampha.state.commands import (
    VERSION,
    AddRegistration,
    AddRoute,
    DeclareOrdered,
    ExtendedHistorySpec,
    HistorySpec,
    Incarnation,
    Up,
)
from wampha.system.clock import ReactorClock
from wampha.transport.backpressure import LeaseGate
from wampha.transport.listener_context import Service
from wampha.transport.output.delivery import Delivery
from wampha.transport.output.slow_clients import SlowClients
from wampha.transport.rawsocket import RawSocketFactory
from wampha.transport.websocket.factory import WebSocketFactory

LIMITS: Final = Limits(
    session_subscriptions_max=30,
    session_registrations_max=30,
    session_calls_max=20,
    retained_topics_max=40,
    identity_failures_max=0,
    address_failures_max=0,
    client_queue_bytes_max=65536,
)
_PATIENT: Final = Limits(ping_interval_s=3600, ping_timeout_s=3600)  # for Ana and Ben: no pings
_GRACE_S: Final = 20.0
_SETTLED_S: Final = 400  # all timeouts expire within this time
_NEIGHBOUR: Final = Incarnation("b", 7)
_FORWARDED_MAX: Final = 10**6  # bytes of one frame
_OBJECTS_MORE_MAX: Final = 200_000  # allowed growth, for the bounded caches of verdicts, options and matchers

# The neighbour answers only the questions that meta events and stored events wait for. All others time out.
_ANSWERS: Final = {"StandsAt": encode(0), **dict.fromkeys(("RequestsAnswered", "Passed", "AfterStored"), encode(True))}
_OWN: Final = Permission(uri="own.", match="prefix", allow=frozenset())
_RESTRICTED: Final = (
    Permission(uri="a.topic", match="exact", allow=frozenset(("publish",)), disclose=frozenset(("publish",))),
    Permission(uri="a.retained", match="exact", allow=frozenset(("publish", "subscribe"))),
    Permission(uri="a..x", match="wildcard", allow=frozenset(("call", "subscribe"))),
    Permission(uri="b.", match="prefix", allow=frozenset(("call", "register")), trustlevel=3),
)
_KEY: Final = b"k" * 32
# The bystanders' authentication method, with a name that fuzzed clients will not guess.
_HIDDEN: Final = "x_7c0d5e9b41"
ALL_ROLES: Final = {name: {} for name in ("caller", "callee", "publisher", "subscriber")}


class _Entries:
    """The newest log entries by index. Older ones are dropped."""

    def __init__(self) -> None:
        self._newest: deque[bytes] = deque(maxlen=256)
        self._count = 0

    def append(self, entry: bytes) -> None:
        self._newest.append(entry)
        self._count += 1

    def __len__(self) -> int:
        return self._count

    def __getitem__(self, index: int) -> bytes:
        return self._newest[index - self._count]


class ShortLog(Log):
    def __init__(self) -> None:
        self.entries = _Entries()  # type: ignore[assignment]


def _listener_auth() -> ListenerAuth:
    return Trusting(
        {
            "anonymous": Anonymous("user"),
            **{role: Anonymous(role) for role in ROLES},
            _HIDDEN: Anonymous("own"),
            "ticket": Ticket(Principals({"joe": TicketHolder("user", "realm1", "secret")}, _KEY, TicketHolder)),
            "wampcra": WampCra(Principals({"joe": SecretHolder("user", "secret")}, _KEY, SecretHolder)),
            "wamp-scram": Scram(Principals({"joe": verifier("secret")}, _KEY, Verifier), "wamp-scram"),
            "cryptosign": Cryptosign(KeyHolders({"joe": KeyHolder("user", (bytes(32),))}, _KEY)),
        },
        sending=["ticket"],  # for any requested realm
    )


class Company:
    """The node under test and its bystander sessions."""

    def __init__(self) -> None:
        self.reactor: Final = Clock()
        self._serving = True
        self._gates: Final[list[LeaseGate]] = []
        self._invoked: Final[deque[Invoke]] = deque()  # invocations that the neighbour must answer
        self.delivery: Final = Delivery(links=self, counters=Counters(), reactor=self.reactor)
        self.node: Final = self._node()
        self._listener_auth: Final = _listener_auth()
        wire = Wire(limits=LIMITS)
        self._serializers: Final = [wire[family] for family in FAMILIES]
        service = self._service(LIMITS)
        self.rawsocket: Final = RawSocketFactory(service, self._serializers)
        self.websocket: Final = WebSocketFactory(service, self._serializers)
        self.strangers: Final[dict[Seat, None]] = {}  # fuzzed clients that are still connected
        self._objects = 0  # object count at the first census
        self._said = 0  # messages from Ben to Ana
        self._heard_by_ana: list[Any] = []
        self._settle_neighbour()
        patient = self._service(_PATIENT)
        self.ana: Final = self._seat(RawSocketFactory(patient, self._serializers), Family.MSGPACK)
        self.ben: Final = self._seat(WebSocketFactory(patient, self._serializers), Family.JSON)
        self._begin_talk()
        self.cara: Seat
        self._let_cara_in()

    # ---- the node

    def _node(self) -> Node:
        return Node(
            "a",
            log=ShortLog(),
            limits=LIMITS,
            permissions=(ALL, _OWN),
            roles={
                "restricted": Permissions(_RESTRICTED),  # type: ignore[dict-item]
                "bounded": Permissions((ALL, _OWN)),  # type: ignore[dict-item]
                "asked": Authorizer("own.authorize", cache_s=5),
                "own": Permissions((ALL, MEANT)),  # type: ignore[dict-item]
            },
            role_limits={
                "bounded": RoleLimits(
                    session_subscriptions_max=3,
                    session_registrations_max=3,
                    session_calls_max=3,
                    session_messages_per_s=20,
                    session_messages_burst=10,
                )
            },
            histories=(HistorySpec("prefix", "a.", 5, 1000), ExtendedHistorySpec("prefix", "a.x", 5, 1000, True, 2)),
            resumption=ResumptionRules(_GRACE_S, 4096, 10_000),
            call_queue_max=3,
            realms=[
                rules_with(
                    "realm3",
                    {"meant": Permissions((ALL, MEANT)), "user": Permissions((ALL,))},
                    strict_uris=True,
                    undeclared=UndeclaredFeaturePolicy.ACCEPTED,
                    histories=(HistorySpec("prefix", "a.", 5, 1000),),
                    history_as_list=True,
                )
            ],
            reports_sessions=True,
            clock=ReactorClock(self.reactor),
            outbox=self.delivery,
        )

    def _service(self, limits: Limits) -> Service:
        lease_gate = LeaseGate(serving=lambda: self._serving, reactor=self.reactor)
        self._gates.append(lease_gate)
        return Service(
            router=self.node.router,
            listener_auth=self._listener_auth,
            lease_gate=lease_gate,
            write_batcher=self.delivery.write_batcher,
            backpressure=self.delivery.backpressure,
            slow=SlowClients(limits=limits, counters=self.node.counters, reactor=self.reactor),
            limits=limits,
            counters=self.node.counters,
            reactor=self.reactor,
        )

    behind: Final = ()

    def forward(self, peer: Incarnation, relayed: Any) -> bool:
        assert peer == _NEIGHBOUR
        encode_message(relayed, _FORWARDED_MAX)
        if type(relayed) is Invoke:
            self._invoked.append(relayed)
        elif type(relayed) is Query and (tag := decode(relayed.question)[0]) in _ANSWERS:
            self.reactor.callLater(0, self.node.router.relayed, peer, QueryReply(relayed.number, _ANSWERS[tag]))
        return True

    def _reply(self) -> None:
        """Answer the neighbour's pending invocations, as Cara does."""
        while self._invoked:
            invoke = self._invoked.popleft()
            answers = (
                (CallEnd.ERROR,),
                (CallEnd.PROGRESS, CallEnd.RESULT),
                (CallEnd.UNAVAILABLE,),
                (CallEnd.RESULT,),
                (),
            )
            for answer in answers[invoke.call % len(answers)]:
                error = "" if answer in (CallEnd.RESULT, CallEnd.PROGRESS) else "a.error"
                options = {"progress": True} if answer is CallEnd.PROGRESS else NO_OPTIONS
                self.node.router.relayed(_NEIGHBOUR, Reply(invoke.call, answer, error, options, invoke.payload))

    def _settle_neighbour(self) -> None:
        log, ledger = self.node.log, self.node.ledger
        log.append(Up(_NEIGHBOUR, (), "127.0.0.1:2", "0", VERSION))
        log.append(AddRoute(_NEIGHBOUR, 1, "realm1", "exact", "far.topic"))
        log.append(AddRoute(_NEIGHBOUR, 2, "realm1", "prefix", "a.y."))
        log.append(
            AddRegistration(
                _NEIGHBOUR, 3, "realm1", "exact", "far.procedure", "roundrobin", 5, 0, 0, False, False, 0, None
            )
        )
        (declared,) = ledger.tables.kept.ordering.declared.values()
        log.append(DeclareOrdered(_NEIGHBOUR, 1, declared.histories, "unused"))
        ledger.apply()

    # ---- connections

    def connect(self, factory: RawSocketFactory | WebSocketFactory) -> Socket:
        """A connection before its opening handshake."""
        socket = Socket()
        socket.protocol = factory.protocol()
        socket.protocol.factory = factory
        socket.protocol.makeConnection(socket)
        return socket

    def stranger(self, subprotocol: str, *, websocket: bool) -> Seat:
        """A client with an open connection."""
        serializer = subprotocol.removesuffix(".batched")
        family = {each.SERIALIZER_ID: each.family for each in self._serializers}[serializer]
        factory = self.websocket if websocket else self.rawsocket
        seat = self._seat(factory, family, batched=subprotocol != serializer)
        self.strangers[seat] = None
        return seat

    def _seat(self, factory: RawSocketFactory | WebSocketFactory, family: Family, *, batched: bool = False) -> Seat:
        socket, websocket = self.connect(factory), factory.protocol is WebSocketFactory.protocol
        if websocket:
            name = next(each.SERIALIZER_ID for each in self._serializers if each.family is family)
            socket.protocol.dataReceived(websocket_request(f"wamp.2.{name}{'.batched' if batched else ''}"))
        else:
            socket.protocol.dataReceived(bytes((0x7F, 0xF0 | family.value + 1, 0, 0)))
        if not socket.writes:
            self.turn()
        assert socket.taken()[:1] in (b"\x7f", b"H")
        return Seat(socket, family, websocket=websocket, batched=batched)

    def leave(self, seat: Seat) -> None:
        """Drop a fuzzed client's connection."""
        self.strangers.pop(seat, None)
        seat.lose()

    def serve(self, serving: bool) -> None:
        """Resume or suspend the node. A suspended node queues incoming messages."""
        if serving is not self._serving:
            self._serving = serving
            for lease_gate in self._gates:
                lease_gate.changed(serving)

    # ---- time

    def turn(self) -> None:
        """Run one event-loop iteration: only the calls that are due at its start."""
        clock = self.reactor
        now = clock.seconds()
        if not clock.calls or clock.calls[0].getTime() > now:
            return
        for call in [each for each in clock.getDelayedCalls() if each.getTime() <= now]:
            if call.active():
                clock.calls.remove(call)  # type: ignore[arg-type]  # Twisted's interface hides its own class
                call.called = 1  # type: ignore[attr-defined]
                call.func(*call.args, **call.kw)  # type: ignore[attr-defined]

    def rest(self, turns: int = 5) -> None:
        """Run pending work for some iterations, without advancing time."""
        for _ in range(turns):
            self._attend()
            self.turn()

    def pass_time(self, seconds: float) -> None:
        """Advance time in small steps, so that timers fire."""
        steps = 1 if seconds < 1 else 4
        for _ in range(steps):
            self.reactor.pump((seconds / steps,))
            self.node.router.ticked()
            self._attend()

    # ---- bystanders

    def _begin_talk(self) -> None:
        for seat in (self.ana, self.ben):
            seat.say([1, "realm1", {"roles": ALL_ROLES, "authmethods": [_HIDDEN]}])
        self.ana.say([32, self.ana.request(), {}, "own.topic"])
        for procedure in ("own.procedure", "own.authorize"):
            self.ana.say([64, self.ana.request(), {}, procedure])
        self.turn()
        assert [each[0] for each in self.ana.hear()] == [2, 33, 65, 65]
        assert [each[0] for each in self.ben.hear()] == [2]

    def _let_cara_in(self) -> None:
        self.cara = self._seat(self.rawsocket, Family.CBOR)
        features = {"features": {"progressive_call_results": True, "call_canceling": True}}
        roles = {**ALL_ROLES, "callee": features, "caller": features}
        self.cara.say([1, "realm1", {"roles": roles, "authmethods": [_HIDDEN]}])
        self.cara.say([32, self.cara.request(), {"match": "prefix"}, "a."])
        for topic in ("wamp.session.on_join", "wamp.subscription.on_subscribe", "wamp.registration.on_create"):
            self.cara.say([32, self.cara.request(), {}, topic])
        for procedure in ("b.shared", "b.silent"):
            self.cara.say([64, self.cara.request(), {"invoke": "roundrobin"}, procedure])
        self.rest(15)
        self.cara.hear()

    def _attend(self) -> None:
        """Let Cara, Ana and the neighbour answer their invocations."""
        if self._invoked:
            self._reply()
        if self.ana.transport.writes:
            self._hear_ana()
        if self.cara.transport.writes:
            for message in self.cara.hear():
                if message[0] == 68:
                    self._answer(self.cara, message)

    def _answer(self, callee: Seat, invocation: list[Any]) -> None:
        _, number, registration, details, *payload = invocation
        if registration != callee.known("registration"):  # that one is b.silent, registered last
            kind = number % 4
            if kind == 0:
                callee.say([8, 68, number, {}, "a.error", *payload])
            elif kind == 1 and details.get("receive_progress"):
                callee.say([70, number, {"progress": True}, *payload], [70, number, {}])
            else:
                callee.say([70, number, {}, *payload])

    def _hear_ana(self) -> None:
        """Read Ana's messages. As the authorizer, she denies her own URIs and allows some of the others."""
        others = []
        for message in self.ana.hear():
            if message[0] == 68 and message[4][1:2] and isinstance(message[4][0], dict):
                uri = message[4][1]
                allow = not uri.startswith(("own", "wamp")) and len(uri) % 4 != 0
                if len(uri) % 8 != 7:  # otherwise she never answers
                    self.ana.say([70, message[1], {}, [{"allow": allow, "cache": len(uri) % 2 == 0}]])
            elif message[0] != 69:
                others.append(message)
        assert all(each[0] in (36, 68) for each in others), f"Ana was told {others}"
        self._heard_by_ana += others

    def check(self) -> None:
        """Check that Ana and Ben are undisturbed."""
        self._said += 1
        ana, ben, said = self.ana, self.ben, self._said
        assert not ana.over and not ben.over, "a bystander was cut off"
        self._attend()
        self._heard_by_ana = []
        assert ben.hear() == [], "Ben was told what he did not ask for"
        ben.say([16, ben.request(), {}, "own.topic", [said]], [48, ben.request(), {}, "own.procedure", [said]])
        self.rest(3)  # writes may wait for the next iteration
        self._hear_ana()
        heard = [(each[0], each[4:]) for each in self._heard_by_ana]
        assert heard == [(36, [[said]]), (68, [[said]])], f"Ana was told {heard}"
        ana.say([70, self._heard_by_ana[1][1], {}, [said]])
        self.rest(3)
        heard = [(each[0], each[3:]) for each in ben.hear()]
        assert heard == [(50, [[said]])], f"Ben's call was answered {heard}"
        self._heard_by_ana = []
        if self.cara.over or said % 64 == 0:
            self.cara.lose()
            self._let_cara_in()

    # ---- leftover state

    def nothing_is_left(self) -> None:
        """Disconnect all fuzzed clients, advance time, and check that they leave no state behind."""
        for seat in list(self.strangers):
            self.leave(seat)
        self.rest()
        for _ in range(20):
            self.pass_time(_SETTLED_S / 20)
        self.cara.lose()
        self._let_cara_in()
        self.check()
        router = self.node.router
        assert router.sessions() == 3, f"{router.sessions()} sessions are left where 3 should be"
        assert router.session_manager.resumes.status()["sessions"] == 0, "detached sessions outlive their time"
        assert not self.strangers
        self.node.ledger.proposed.clear()
        self.node.audit.clear()
        objects = reachable(self)
        self._objects = self._objects or objects
        assert objects - self._objects < _OBJECTS_MORE_MAX, f"{objects} objects where {self._objects} were: who grows?"


_NOT_OURS: Final = (type, ModuleType, BuiltinFunctionType, FrameType, str, bytes, int, float)
_SIZED: Final = (dict, list, set, frozenset, tuple, deque)


def reachable(root: object) -> int:
    """Count the objects and container entries reachable from `root`, except code and modules."""
    seen, waiting, count = {id(root)}, [root], 0
    while waiting:
        here = waiting.pop()
        count += 1 + (len(here) if isinstance(here, _SIZED) else 0)
        more = (here.__closure__ or (), here.__defaults__) if type(here) is FunctionType else gc.get_referents(here)
        for each in more:
            if id(each) not in seen and not isinstance(each, _NOT_OURS):
                seen.add(id(each))
                waiting.append(each)
    return count
