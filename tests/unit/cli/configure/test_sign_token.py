"""`wampha token --sign` prints a token that the configuration accepts."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from tests.unit.extensions.tokens.files import SECRET, write
from wampha.cli import main

PLAIN = {"issuer": "shop", "audience": "app", "secret": [SECRET, SECRET * 2], "role": "user"}
NESTED = {
    **PLAIN,
    "audience_claim": "azp",
    "authid_claim": ["user", "name"],
    "role_claim": ["user", "groups"],
    "roles": {"admins": "staff"},
    "realm_claim": "tenant",
    "require": {"verified": True},
}
SCOPES = {**PLAIN, "role": None, "role_claim": "scope", "roles": {"admin": "staff"}, "require": {"scope": "read"}}


@pytest.mark.parametrize(
    ("issuer", "options", "accepted"),
    [
        (PLAIN, (), "authid ann, role user, for 3"),
        (NESTED, (), "authid ann, role user"),
        (NESTED, ("--role", "staff", "--seconds", "900"), "authid ann, role staff, for [89]"),
        (SCOPES, (), "authid ann, role staff"),
    ],
)
def test_a_signed_token_is_accepted(tmp_path: Path, issuer: Any, options: tuple[str, ...], accepted: str) -> None:
    command = ["token", "-c", str(write(tmp_path, {"users": issuer}))]
    signed = CliRunner().invoke(main, [*command, "--sign", "ann", *options])
    assert re.search(accepted, CliRunner().invoke(main, command, input=signed.stdout).output), signed.output


@pytest.mark.parametrize(
    ("changes", "options", "message"),
    [
        ({"secret": None, "issuer": "https://id.example.com"}, ["--sign", "ann"], "no entry of tokens has a secret"),
        ({}, ["--sign", "ann", "--issuer", "other"], "tokens.other does not exist or has no secret"),
        ({}, ["--sign", "ann", "--role", "staff"], "tokens.users does not give the role staff"),
        ({}, ["--sign", ""], "a node would refuse this token: the token has no name"),
        ({}, ["--role", "user"], "need --sign"),
        ({}, ["--sign", "ann", "token.txt"], "takes no FILE"),
    ],
)
def test_a_token_that_cannot_work_is_not_printed(
    tmp_path: Path, changes: Any, options: list[str], message: str
) -> None:
    done = CliRunner().invoke(main, ["token", "-c", str(write(tmp_path, {"users": {**PLAIN, **changes}})), *options])
    assert (done.exit_code != 0, done.stdout) == (True, "")
    assert message in done.stderr
