"""A node's declared rules for reading, and what it does while another node's are unknown (protocol rule 177)."""

from __future__ import annotations

from hashlib import sha256

import pytest

from tests.unit.extensions.mqtt.durable import ON, allowing, durable, inboxes, publish, returned, subscriber, successor
from wampha.config.schema import Settings
from wampha.extensions.mqtt.read_rules import DECLARED_BYTES_MAX, ReadRules
from wampha.limits import KIB, Limits


def rules(uris=("cmd",), users=("ann",), **more):
    role = {"name": "user", "permissions": [{"uri": uri, "allow": {"subscribe": True}} for uri in uris], **more}
    principals = {name: {"ticket": "a long ticket", "role": "user"} for name in users}
    file = {
        "realms": [{"name": "tenant.special"}],
        "realm_templates": [{"name": "tenant.*", "roles": [role]}],
        "listeners": [{"endpoint": "tcp:1883", "protocols": ["mqtt"], "auth": {"ticket": {"principals": principals}}}],
    }
    return ReadRules.unpack(ReadRules.of(Settings.model_validate(file)).packed)


def test_the_rules_cover_templates_and_leave_the_rest_to_an_authorizer():
    fixed = rules().roles_in("tenant.1")["user"].fixed
    assert fixed.may_receive("cmd") and not fixed.may_receive("other")
    assert rules(authorizer="app.authorize").roles_in("tenant.1")["user"].fixed.may_receive("other")
    assert rules().roles_in("tenant.special") == rules().roles_in("other") == {}


@pytest.mark.limit("DECLARED_BYTES_MAX")
@pytest.mark.parametrize("large", ["users", "uris"])
def test_a_digest_replaces_rules_that_are_too_large(large):
    names = [sha256(b"%d" % number).hexdigest() for number in range(600)]
    declared = rules(**{large: names})
    assert len(declared.packed) <= DECLARED_BYTES_MAX
    assert declared.omitted != rules(**{large: names[1:]}).omitted
    assert bool(declared.roles_in("tenant.1")) == (large == "users")


def test_unreadable_rules_count_as_omitted():
    assert ReadRules.unpack(b"of a later release").omitted


def test_nothing_shrinks_while_the_settings_of_a_node_are_unknown(monkeypatch):
    node = durable()
    subscriber(node).disconnect()
    subscriber(node, "secret", name="refused").disconnect()
    publish(node, *40 * ["x" * 3000])
    publish(node, "withheld", topic="secret")
    node.core.limits = Limits(client_queue_bytes_max=64 * KIB)
    node = successor(node, options={**ON, "session_expiry_max_s": 1}, permissions=allowing("cmd"))
    node.core.router.stores.set_others((), ("c",))
    monkeypatch.setattr(node.core.router.stores, "set_others", lambda *_: None)
    returned(node).close()
    node.pass_time(1)
    publish(node, "last")
    assert (inboxes(node)["device"].count, inboxes(node)["device"].expiry_s) == (41, 600)
    assert not returned(node, "refused").pending()
    node.pass_time(1)
    assert inboxes(node)["refused"].count == 1
