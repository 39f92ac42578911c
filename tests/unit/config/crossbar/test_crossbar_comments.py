"""A converted file explains each permission that the Crossbar.io file does not have."""

from __future__ import annotations

import re
from typing import Any

import pytest
import yaml

from tests.unit.config.conversion import WEB, made, node

PUBLISH = {"publish": True}
FUNCTION = {"type": "websocket", "auth": {"ticket": {"type": "function", "create": "logins.create"}}}
TRUSTED = {"classname": "app.App", "realm": "realm1", "role": "trusted"}


def with_role(options: Any = None, **role: Any) -> dict[str, Any]:
    return node(WEB, realms=[{"name": "realm1", "roles": [{"name": "anonymous", **role}], "options": options or {}}])


@pytest.mark.parametrize(
    ("data", "explained"),
    [
        (with_role(permissions=[{"uri": "a.*", "allow": PUBLISH}]), []),
        (with_role(permissions=[{"uri": "a.*", "allow": PUBLISH}, {"uri": "a.b"}]), ["uri: a.b*"]),
        (with_role(permissions=[{"uri": "*", "allow": {"call": True}}]), ["uri: wamp.*"]),
        (with_role(**{"allow-by-default": True}), ["uri: '*'", "uri: wamp.*"]),
        (with_role({"enable_meta_api": False}, permissions=[{"uri": "*", "allow": PUBLISH}]), ["uri: wamp.*"]),
        (node({**WEB, "paths": {"ws": FUNCTION}}), ["uri: wamp.", "uri: authenticate.*"]),
        (node(WEB, components=[TRUSTED]), ["uri: wamp.", "name: trusted", "uri: wamp.*"]),
    ],
)
def test_each_added_entry_has_a_comment_above_it(data: Any, explained: list[str]) -> None:
    conversion = made(data)
    text = conversion.text("config.json")
    assert [entry for _, entry in re.findall(r"(?m)^( +)# Added: \w.*\n\1- (.*)$", text)] == explained
    assert text.count("# Added") == len(explained)
    assert yaml.safe_load(text) == conversion.settings
