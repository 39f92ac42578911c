"""The rare cases of permissions: overlapping rules, details of verdicts, and comparisons after a reload."""

from __future__ import annotations

from typing import Any

import pytest

from wampha.config.realms import Role
from wampha.config.rules import role_rules
from wampha.errors import NotAuthorized
from wampha.names.authids import CLIENT_ID
from wampha.names.uri import EXACT, PREFIX, WILDCARD
from wampha.routing.rules import named_permissions
from wampha.routing.rules.named_permissions import static_permissions
from wampha.routing.rules.permissions import OPEN_PROCEDURES, PLAIN, Permission, Permissions, Verdict

SUBSCRIBE = frozenset(("subscribe",))
PUBLISH = frozenset(("publish",))


def role(uris: str, *, filtered: bool = False, **settings: Any) -> Any:
    """Return the rules of a role that may subscribe to these URIs, except to those that start with `!`."""
    permissions = [{"uri": uri.lstrip("!"), "allow": {"subscribe": uri[0] != "!"}} for uri in uris.split()]
    section = Role.model_validate({"name": "user", "permissions": permissions, **settings})
    return role_rules(section, filtered=filtered)


def may_subscribe(permissions: Permissions, match: str, pattern: str) -> bool:
    try:
        permissions.require_pattern("subscribe", match, pattern)
    except NotAuthorized:
        return False
    return True


@pytest.mark.parametrize("uri", sorted(OPEN_PROCEDURES))
def test_an_open_procedure_is_open_only_for_calls(uri: str) -> None:
    nothing = Permissions(())
    assert nothing.require("call", uri) is PLAIN
    assert not may_subscribe(nothing, EXACT, uri)


@pytest.mark.parametrize("filtered", [True, False])
def test_any_pattern_is_allowed_only_if_events_are_filtered(filtered: bool) -> None:
    assert may_subscribe(Permissions((), filtered=filtered, any_pattern=True), PREFIX, "a.") is filtered


def test_only_the_denials_of_hidden_uris_are_ignored() -> None:
    permissions = role("* !a.* !b.*")
    assert not permissions.judge("subscribe", PREFIX, "", hidden=("a.",))[0]
    assert permissions.judge("subscribe", PREFIX, "", hidden=("a.", "b."))[0]


def test_a_payload_check_alone_is_part_of_the_verdict() -> None:
    permissions = Permissions([Permission("a", EXACT, PUBLISH, payload="check"), Permission("b", EXACT, PUBLISH)])
    assert permissions.require("publish", "a") == Verdict(allowed=True, checks=("check",))
    assert permissions.require("publish", "b") is PLAIN


@pytest.mark.parametrize(("wildcard", "is_explicit"), [("wamp..kill", True), (".session.kill", False)])
def test_a_wildcard_is_explicit_only_if_it_names_the_routers_prefix(wildcard: str, is_explicit: bool) -> None:
    permissions = Permissions([Permission(wildcard, WILDCARD, frozenset(("call",)))])
    if is_explicit:
        permissions.require_explicit("call", "wamp.session.kill")
    else:
        with pytest.raises(NotAuthorized, match="explicit permission"):
            permissions.require_explicit("call", "wamp.session.kill")


def test_a_reload_notices_each_difference_between_two_roles() -> None:
    def roles() -> list[Any]:
        return [
            role("a"),
            role("a u.{authid}"),
            role("b u.{authid}"),
            role("a v.{authid}"),
            role("a u.{authid}", filtered=True),
            role("", authorizer="one"),
            role("", authorizer="two"),
            role("", authorizer="one", authorizer_cache_s=1),
            role("a", authorizer="one"),
            role("b", authorizer="one"),
        ]

    for place, before in enumerate(roles()):
        assert [other for other, after in enumerate(roles()) if before.same_as(after)] == [place]


# ---- placeholders


@pytest.mark.parametrize(
    ("uris", "match", "pattern", "allowed"),
    [
        ("u.{authid}", EXACT, "u.ann.x", False),
        ("u.{authid}* u.{authid}", EXACT, "u.ann", True),
        ("!u.{authid}* u.ann*", EXACT, "u.ann.x", False),
        ("!u.{authid}.* u.{authid}.x", EXACT, "u.ann.x", True),
        ("!u.{authid}.* u.{authid}.x", EXACT, "u.ann.y", False),
        ("u.{authid}.* *.{authid}.x", EXACT, "u.ann.x", True),
        ("u.{authid}.*.x", WILDCARD, "u.ann..x", True),
        # The pattern also matches `wamp.ann.x`, for which no placeholder counts.
        ("*.{authid}.x", WILDCARD, ".ann.x", False),
        ("* *.{authid}.x", WILDCARD, ".ann.x", True),
        ("* !*.{authid}.x", WILDCARD, ".ann.x", False),
    ],
)
def test_overlapping_rules_with_a_name(uris: str, match: str, pattern: str, allowed: bool) -> None:
    assert may_subscribe(role(uris).for_name("ann"), match, pattern) is allowed


def test_a_wildcard_with_a_name_does_not_allow_the_longer_uris_of_a_prefix() -> None:
    permissions = static_permissions([Permission("u.{authid}.", WILDCARD, SUBSCRIBE)]).for_name("ann")
    assert may_subscribe(permissions, EXACT, "u.ann.x")
    assert not may_subscribe(permissions, PREFIX, "u.ann.")


def test_an_unverified_session_gets_the_checks_of_all_names_and_the_details_of_none() -> None:
    own = Permission("u.{authid}", EXACT, PUBLISH, disclose=PUBLISH, payload="check")
    permissions = static_permissions([Permission("u.", PREFIX, PUBLISH), own])
    assert permissions.require("publish", "u.ann") == Verdict(allowed=True, checks=("check",))


@pytest.mark.parametrize(
    ("placeholder", "missing"), [("{authid}", "a verified name"), (CLIENT_ID, "an MQTT client id")]
)
def test_a_refusal_says_which_name_the_session_lacks(placeholder: str, missing: str) -> None:
    with pytest.raises(NotAuthorized, match=f"without {missing} for"):
        role(f"u.{placeholder}").require("subscribe", "u.bob")


def test_a_refusal_names_only_the_placeholders_that_the_role_uses() -> None:
    with pytest.raises(NotAuthorized, match=r"^Role 'user', with 'ann' for \{authid\}, may not"):
        role("u.{authid}").for_name("ann", client_id="phone").require("subscribe", "u.bob")


def test_a_rule_for_the_client_id_applies_to_each_name() -> None:
    permissions = role(f"d.{CLIENT_ID} u.{{authid}}")
    assert may_subscribe(permissions.for_name("ann", client_id="phone"), EXACT, "d.phone")
    assert not may_subscribe(permissions.for_name("ann", client_id="tablet"), EXACT, "d.phone")


def test_a_session_with_neither_name_is_refused_what_any_pair_of_names_is_refused() -> None:
    permissions = role(f"u.* !u.{{authid}}.{CLIENT_ID}")
    assert may_subscribe(permissions, EXACT, "u.ann")
    assert not may_subscribe(permissions, EXACT, "u.ann.phone")


def test_a_full_cache_of_verdicts_by_name_starts_again(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(named_permissions, "VERDICTS_MAX", 2)
    permissions = role("u.{authid}.*").for_name("ann")
    sizes = []
    for number in range(4):
        assert may_subscribe(permissions, EXACT, f"u.ann.{number}")
        sizes.append(len(permissions._by_name["subscribe"]))
    assert sizes == [1, 2, 1, 2]


@pytest.mark.parametrize(("uri", "allowed"), [("ann.to.ann", True), ("ann.to.bob", False), ("bob.to.ann", False)])
def test_a_repeated_placeholder_stands_for_one_name(uri: str, allowed: bool) -> None:
    assert may_subscribe(role("{authid}.to.{authid}").for_name("ann"), EXACT, uri) is allowed


def test_a_protocol_can_spell_a_name_its_own_way() -> None:
    permissions = role("u.{authid}").for_name("ann", str.upper)
    assert may_subscribe(permissions, EXACT, "u.ANN")
    assert not may_subscribe(permissions, EXACT, "u.ann")


@pytest.mark.parametrize("prefix", ["u.", "u.an", "u.ann."])
def test_an_unverified_session_gets_no_prefix_that_includes_a_denial_by_name(prefix: str) -> None:
    permissions = role("* !u.{authid}.secret")
    assert not may_subscribe(permissions, PREFIX, prefix)


def test_an_unverified_session_gets_no_prefix_that_a_longer_name_may_not_read() -> None:
    assert not may_subscribe(role("* !u.{authid}.secret u.an.secret"), PREFIX, "u.an")


def test_an_unverified_session_gets_a_pattern_that_every_name_may_read() -> None:
    assert may_subscribe(role("* u.b.{authid}"), PREFIX, "a")


# ---- costs


@pytest.mark.parametrize("uris", ["a.* !a.b", "a.* !a.b u.{authid}"])
def test_the_rules_are_searched_only_once_for_a_topic(uris: str, monkeypatch: pytest.MonkeyPatch) -> None:
    permissions = role(uris).for_name("ann")
    expected = {"a.a": True, "a.b": False, "u.ann": "{authid}" in uris, "u.bob": False}
    assert {topic: permissions.may_receive(topic) for topic in expected} == expected
    monkeypatch.setattr(type(permissions._index), "narrowest", lambda *_: pytest.fail("searched again"))
    assert {topic: permissions.may_receive(topic) for topic in expected} == expected


def test_a_role_without_an_authorizer_asks_nothing_ahead() -> None:
    assert role("a").ask_ahead("subscribe", EXACT, "a", {}, is_settled=True) is False
