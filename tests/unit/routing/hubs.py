"""A hub in memory, with roles for sites and for users."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.core import Cluster, Peer
from tests.unit.routing.policies import REVOCABLE
from wampha.auth.steps import Grant
from wampha.config.realms import Realm
from wampha.config.rules import realm_rules
from wampha.messages.model import (
    Error,
    Subscribed,
)
from wampha.messages.payload import Payload
from wampha.names.uri import SESSION_CLAIM
from wampha.routing.rules.realm_rules import RealmRules

ALLOW = dict.fromkeys(("call", "register", "publish", "subscribe"), True)
DENIED = "wamp.error.not_authorized"
VALUE = Payload.of([1])


def hub_rules(*, relay: bool = True) -> RealmRules:
    everything = [{"uri": "*", "allow": ALLOW}, {"uri": "wampha.*", "allow": ALLOW}]
    roles = [
        {"name": "user", "permissions": everything},
        {"name": "site", "relay": relay, "permissions": [{"uri": "app.*", "allow": ALLOW}]},
        {"name": "asking_site", "relay": relay, "authorizer": "com.authorize"},
        {"name": "asking_user", "authorizer": "com.authorize"},
    ]
    history = [{"uri": "app.log.*", "ordered": True}]
    return realm_rules(Realm.model_validate({"name": "realm1", "roles": roles, "history": history}))


class Hub(Cluster):
    def __init__(self, names: str = "abc", **options: Any) -> None:
        super().__init__(*names, reports_sessions=True, **options)
        for node in self.nodes.values():
            node.ledger.serve(True)
        self.reload()

    def reload(self, *, relay: bool = True) -> None:
        for node in self.nodes.values():
            node.router.reconfigure([hub_rules(relay=relay)])
        self.run()

    def run(self, seconds: float = 0.1) -> None:
        for _ in range(round(seconds / 0.05)):
            self.settle()
            for node in self.nodes.values():
                node.tick()
        self.settle()

    def site(self, node: str = "a", role: str = "site") -> Peer:
        """Return a session with a random name, which counts as verified."""
        return self[node].join(role=role, features=REVOCABLE)

    def twin(self, of: Peer, node: str, monkeypatch: pytest.MonkeyPatch) -> Peer:
        """Return another session with a site's name."""
        with monkeypatch.context() as patch:
            patch.setattr("wampha.auth.anonymous.Grant", lambda _, *rest, **more: Grant(of.authid, *rest, **more))
            peer = self.site(node)
        assert peer.authid == of.authid
        return peer

    def answer(self, peer: Peer) -> Any:
        """Return the class of the answer to the peer's last request, or the URI of its error."""
        self.run()
        message = peer.one()
        return message.error if isinstance(message, Error) else type(message)

    def published(self, peer: Peer, topic: str, **options: Any) -> Any:
        peer.publish(topic, VALUE, acknowledge=True, **options)
        return self.answer(peer)

    def claimed(self, peer: Peer, key: str, **keywords: Any) -> Any:
        peer.ask(SESSION_CLAIM, key, **keywords)
        return self.answer(peer)

    def offered(self, peer: Peer, procedure: str, **options: Any) -> Any:
        peer.register(procedure, **options)
        return self.answer(peer)

    def followed(self, peer: Peer, topic: str, **options: Any) -> Peer:
        """Subscribe the peer, and return it. Its retained events are still to be taken."""
        peer.subscribe(topic, **options)
        self.run()
        assert isinstance(peer.client.sent.pop(0), Subscribed)
        return peer


def shown(details: Any) -> dict[str, Any]:
    return {name: value for name, value in details.items() if name != "_publication"}
