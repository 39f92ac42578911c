"""Presence on the routers of `core.py`, and a watcher that checks the contract of presence events."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Mapping
from types import SimpleNamespace
from typing import Any

from tests.support.core import Cluster, FakeClock, Node, Peer, RecorderClient, Trusting, hello
from tests.support.settings import settings_from
from wampha.auth.anonymous import Anonymous
from wampha.auth.steps import Grant, LoginRequest, RandomSource, Steps
from wampha.config.rules import rules_of
from wampha.config.schema import Settings
from wampha.extensions.presence.extension import PresenceExtension
from wampha.messages.model import Event
from wampha.state.commands import VERSION, Down, Incarnation, Up

FEED = "wampha.presence."
FOUR = dict.fromkeys(("call", "register", "publish", "subscribe"), True)
ROLE = {"name": "user", "permissions": [{"uri": "*", "allow": {**FOUR, "presence": True}}]}
REALM = {"name": "app", "presence": [{"uri": "room.*"}], "roles": [ROLE]}
FEATURES = {"subscriber": ("subscription_revocation",)}


class Roster:
    """A client's copy of a list. It fails on an event that breaks the contract."""

    def __init__(self) -> None:
        self.users: set[str] | None = None  # the last complete list
        self.left: list[str] = []  # all leaves, including those between two lists
        self.lists = 0
        self.events = 0
        self._next: set[str] | None = None

    def apply(self, event: Mapping[str, Any]) -> None:
        assert set(event) == {"reset", "joined", "left", "more"}
        self.events += 1
        if event["reset"]:
            self._next, self.lists = set(), self.lists + 1
        assert self._next is not None, "contract: a change came before the list"
        assert self._next.isdisjoint(event["joined"]), "contract: a listed user joined"
        assert self._next.issuperset(event["left"]), "contract: an unlisted user left"
        self._next.update(event["joined"])
        self._next.difference_update(event["left"])
        if not event["more"]:
            self.left += sorted((self.users or set()) - self._next)
            self.users = set(self._next)


class GrantingLogin(Anonymous):
    """A login method that gives every client this grant."""

    def __init__(self, grant: Grant) -> None:
        super().__init__(grant.authrole)
        self._grant = grant

    def steps(self, request: LoginRequest, rng: RandomSource) -> Steps:
        return self._grant
        yield


class Tab(Peer):
    """A session with a given name. `roster` follows the presence events that it gets."""

    def __init__(
        self, node: Node, name: str, role: str = "user", *, verified: bool = True, realm: str = "app", **details: Any
    ) -> None:
        login = GrantingLogin(Grant(name, role, "ticket", "static", verified=verified))
        self.node, self.client, self.authid, self._request = node, RecorderClient(), name, 0
        self.client_handler = node.router.connected(self.client, Trusting({"anonymous": login}))
        self.roster = Roster()
        self.receive(hello(realm, details.pop("features", FEATURES), **details))
        self.session = self.client.sent[0].session if self.client_handler.established else 0

    def users(self) -> set[str] | None:
        """Apply the presence events so far, keep the other messages, and return the list."""
        for message in self.take():
            if isinstance(message, Event) and message.is_ordered:
                self.roster.apply(message.payload.args()[0])
            else:
                self.client.sent.append(message)
        return self.roster.users


def settings_of(realm: Mapping[str, Any], **more: Any) -> Settings:
    return settings_from({"realms": [realm], "listeners": [], **more})


def extend(node: Node) -> PresenceExtension:
    """Create the extension for a node. It starts with the first `prepare`."""
    parts = {name: getattr(node, name) for name in ("router", "ledger", "outbox", "limits", "counters", "clock")}
    node.counters.define(PresenceExtension.COUNTERS)
    return PresenceExtension(SimpleNamespace(**parts, work=node.work))


class World:
    """A cluster with one clock. Links can break, and nodes can crash, be fenced, reload and start later."""

    def __init__(self, *names: str, realm: Mapping[str, Any] = REALM, **options: Any) -> None:
        self.extensions: dict[str, PresenceExtension] = {}
        self.broken: dict[tuple[str, str], deque[Any]] = {}  # (sender, receiver) -> messages that cannot leave
        self.crashed: set[str] = set()
        self.clock = FakeClock()
        self.realm = realm
        self.cluster = Cluster(*names, clock=self.clock, **options)
        self._incarnations = 0
        for name in names:
            self._start(name, realm)
        self.run(0.5)

    def __getitem__(self, name: str) -> Node:
        return self.cluster[name]

    def _start(self, name: str, realm: Mapping[str, Any]) -> None:
        self[name].outbox.network = self._breakable(name, self[name].outbox.network)
        self.reload(name, realm)

    def _breakable(self, name: str, forward: Any) -> Callable[[Incarnation, Any], bool]:
        def send(target: Incarnation, relayed: Any) -> bool:
            if (name, target.name) in self.broken:
                self.broken[name, target.name].append((target, relayed))
            elif not self.crashed & {name, target.name}:
                forward(target, relayed)
            return True

        return send

    def reload(self, name: str, realm: Mapping[str, Any], **more: Any) -> None:
        settings = settings_of(realm, **more)
        self[name].router.reconfigure(*rules_of(settings, ()))
        if name not in self.extensions and any(each.presence for each in (*settings.realms, *settings.realm_templates)):
            self.extensions[name] = extend(self[name])
        if name in self.extensions:
            self.extensions[name].prepare(settings)()

    def add(self, name: str, realm: Mapping[str, Any] | None = None) -> None:
        self.cluster.add(name)
        self._start(name, realm or self.realm)

    def crash(self, name: str) -> None:
        """Stop a node's messages. The cluster does not know of its death until `bury`."""
        self.crashed.add(name)
        self.extensions.pop(name).stop()

    def bury(self, name: str) -> None:
        self.cluster.die(name)

    def fence(self, name: str) -> None:
        """Declare a node dead, and let it rejoin as a new incarnation."""
        node, self._incarnations = self[name], self._incarnations + 1
        self.cluster.log.append(Down(node.incarnation, 1))
        node.incarnation = node.ledger.incarnation = Incarnation(name, 10**18 + self._incarnations)
        node.router.fenced("declared dead")
        self.extensions[name].on_fenced()
        self.cluster.log.append(Up(node.incarnation, (), "127.0.0.1:1", "0", VERSION))

    def cut(self, one: str, other: str) -> None:
        self.broken.update({(one, other): deque(), (other, one): deque()})

    def heal(self, *, gap: bool) -> None:
        """Repair all links. With `gap`, their queued messages are lost."""
        broken, self.broken = self.broken, {}
        for (sender, _), messages in broken.items():
            for message in () if gap else messages:
                self[sender].outbox.network(*message)
        for sender, receiver in broken if gap else ():
            self[sender].router.node_lost(self[receiver].incarnation)

    def run(self, seconds: float, step_s: float = 0.05) -> None:
        for _ in range(round(seconds / step_s)):
            self.cluster.settle()
            self.clock.advance(step_s)
        self.cluster.settle()

    def subscriber(self, node: str, name: str, topic: str = "room.1", **options: Any) -> Tab:
        tab = Tab(self[node], name, **options)
        tab.subscribe(topic)
        self.cluster.settle()
        return tab

    def watcher(self, node: str, topic: str = "room.1", **options: Any) -> Tab:
        return self.subscriber(node, "watcher", FEED + topic, **options)
