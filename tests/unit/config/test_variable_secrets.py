"""A secret that is written like a variable is an error, and a real one of that form comes from a reference."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any, Final

import pytest

from wampha.config.load import load
from wampha.errors import ConfigError

BRIDGE: Final = {"realm": "realm1", "role": "user"}
PLACES: Final = {
    "cluster.secret",
    "listeners[0].auth.ticket.principals.command.ticket",
    "listeners[0].auth.ticket.principals.joe.ticket_hash",
    "listeners[0].auth.wampcra.users.joe.secret",
    "listeners[0].paths[0].secret",
    "listeners[0].paths[1].github_secret",
    "monitoring.auth.operators.ops.ticket",
    "tokens.shop.secret[0]",
}


def saved(folder: Path, auth: Any, paths: Any = (), **more: Any) -> Path:
    realm = {"name": "realm1", "roles": [{"name": "user", "permissions": [{"uri": "a.b"}]}]}
    listener = {"endpoint": "tcp:8080", "auth": auth, "paths": paths}
    file = folder / "node.yaml"
    file.write_text(json.dumps({"realms": [realm], "listeners": [listener], **more}))
    return file


@pytest.mark.parametrize(
    "text", ["${ECRET}", "$ECRET", "$(ECRET)", "%ECRET%", "{{ ECRET }}", "${ECRET:-a}", "a-${ECRET}"]
)
def test_each_kind_of_secret_is_refused_with_both_spellings(tmp_path: Path, text: str) -> None:
    # `command` is also a key whose value is never examined.
    principals = {"command": {"ticket": text, "role": "user"}, "joe": {"ticket_hash": text, "role": "user"}}
    file = saved(
        tmp_path,
        {"ticket": {"principals": principals}, "wampcra": {"users": {"joe": {"secret": text, "role": "user"}}}},
        [
            {"path": "/a", "type": "publisher", **BRIDGE, "key": "k", "secret": text},
            {"path": "/b", "type": "webhook", **BRIDGE, "topic": "a.b", "github_secret": text},
        ],
        cluster={"secret": text},
        monitoring={"auth": {"operators": {"ops": {"ticket": text}}}},
        tokens={"shop": {"secret": [text]}},
    )
    with pytest.raises(ConfigError) as caught:
        load(file, {})
    lines = [line for line in caught.value.problems if "{env: NAME}" in line and "{file: path}" in line]
    assert {line.split(": ")[1] for line in lines} == PLACES
    assert "ECRET" not in str(caught.value)


@pytest.mark.parametrize("reference", [{"file": "password"}, {"env": "PASSWORD"}])
def test_a_reference_may_hold_such_a_secret(tmp_path: Path, reference: dict[str, str]) -> None:
    (tmp_path / "password").write_text("$ECRET\n")
    file = saved(tmp_path, {"ticket": {"principals": {"joe": {"ticket": reference, "role": "user"}}}})
    tickets: Any = load(file, {"PASSWORD": "$ECRET"}).listeners[0].auth.ticket
    assert tickets.principals["joe"].ticket == "$ECRET"
