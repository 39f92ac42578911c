"""The output of `wampha hash` is valid configuration, and admits a client that knows the password."""

from __future__ import annotations

import os
import pty
import subprocess
from collections.abc import Callable, Mapping
from typing import Any, Final
from unittest.mock import patch

import pytest
import yaml
from autobahn.wamp.auth import AuthScram
from autobahn.wamp.types import Challenge
from click.testing import CliRunner

from tests.support.commands import WAMPHA
from tests.unit.auth.steps import Talk, chance, claim
from wampha.cli import main
from wampha.cli.client.authentication import Login
from wampha.cli.client.target import Credentials
from wampha.config.authentication import Auth
from wampha.config.logins import listener_auth
from wampha.errors import SessionRefused

PASSWORD: Final = "geheim"
Client = tuple[
    Mapping[str, Any], Callable[[Mapping[str, Any]], tuple[str, Mapping[str, Any]]]
]  # HELLO's authextra, and a function that answers the challenge
LISTED: Final = {"ticket": "principals", "wampcra": "users", "scram": "principals"}


def printed(method: str, *more: str) -> Auth:
    """Return auth settings for joe, built from the output of `wampha hash`."""
    done = CliRunner().invoke(main, ["hash", "--method", method, *more], input=PASSWORD + "\n")
    assert done.exit_code == 0 and PASSWORD not in done.output
    return Auth.model_validate({method: {LISTED[method]: {"joe": {"role": "user", **yaml.safe_load(done.output)}}}})


def role(auth: Auth, method: str, client: Client) -> str:
    """Log in as joe and return the granted role. Raises SessionRefused."""
    extra, answer = client
    talk = Talk(listener_auth(auth, b"k" * 32).choose([method]).steps(claim(**extra), chance()))
    signature, more = answer(talk.challenge().extra)
    return talk.grant(signature, **more).authrole


def ours(method: str, password: str) -> Client:
    """Return the command line's own client."""
    login = Login(Credentials(method, "joe", ticket=password, secret=password))
    return login.offer()["authextra"] or {}, lambda extra: login.answer(method, extra)


def autobahn(password: str) -> Client:
    """Return an Autobahn|Python client."""
    scram = AuthScram(authid="joe", password=password)
    return scram.authextra, lambda extra: (scram.on_challenge(None, Challenge("scram", extra)).decode(), {})


@pytest.mark.parametrize(("method", "asked"), [("ticket", "ticket"), ("wampcra", "wampcra"), ("scram", "wamp-scram")])
def test_the_hash_admits_only_the_right_password(method: str, asked: str) -> None:
    auth = printed(method)
    assert role(auth, asked, ours(asked, PASSWORD)) == "user"
    with pytest.raises(SessionRefused):
        role(auth, asked, ours(asked, "another"))


def test_autobahn_clients_need_the_autobahn_option() -> None:
    auth = printed("scram", "--autobahn")
    assert role(auth, "scram", autobahn(PASSWORD)) == "user"
    with pytest.raises(SessionRefused):
        role(auth, "scram", autobahn("another"))
    with pytest.raises(SessionRefused):
        role(printed("scram"), "scram", autobahn(PASSWORD))


def test_the_kdf_name_works_with_the_first_release() -> None:
    done = CliRunner().invoke(main, ["hash", "--method", "scram"], input=PASSWORD + "\n")
    assert "kdf: argon2id-13\n" in done.output


def test_a_byte_order_mark_is_no_part_of_the_password_and_utf_16_is_refused() -> None:
    with patch("wampha.cli.configure.hash.hashed", return_value="a hash") as hashed:
        CliRunner().invoke(main, ["hash"], input="\ufeffabc\r\n")
    assert hashed.call_args.args[0] == "abc"
    assert "not UTF-8" in CliRunner().invoke(main, ["hash"], input="abc".encode("utf-16")).output


def test_the_autobahn_option_requires_scram() -> None:
    done = CliRunner().invoke(main, ["hash", "--autobahn"], input=PASSWORD + "\n")
    assert done.exit_code == 2 and "--method scram" in done.stderr


def test_the_default_output_is_a_ticket_hash() -> None:
    done = CliRunner().invoke(main, ["hash"], input="geheim\n")
    assert done.exit_code == 0
    assert done.output.startswith("ticket_hash: $argon2id$v=19$m=19456,t=2,p=1$") and done.output.count("\n") == 1


@pytest.mark.slow
def test_at_a_terminal_a_ticket_is_asked_for_twice() -> None:
    terminal, end = pty.openpty()
    with subprocess.Popen(
        [*WAMPHA, "hash"], stdin=end, stdout=subprocess.PIPE, stderr=subprocess.PIPE, start_new_session=True
    ) as command:
        assert command.stdout is not None and command.stderr is not None
        for prompt in (b"password: ", b"confirmation: "):
            asked = b""
            while not asked.endswith(prompt):  # input typed before the prompt is discarded
                asked += command.stderr.read(1) or b"(ended)" + prompt
            os.write(terminal, b"geheim\n")
        printed = command.stdout.read()
    os.close(terminal)
    os.close(end)
    assert command.returncode == 0 and printed.startswith(b"ticket_hash: $argon2id$")


@pytest.mark.parametrize(("options", "given"), [((), b"caf\xe9\n"), (("--ticket", "caf\udce9"), b"")])
def test_a_ticket_must_be_utf8(options: tuple[str, ...], given: bytes) -> None:
    done = CliRunner().invoke(main, ["hash", *options], input=given)
    assert done.exit_code == 2 and "the ticket is not UTF-8" in done.stderr


def test_an_empty_ticket_is_a_usage_error() -> None:
    done = CliRunner().invoke(main, ["hash"], input="\n")
    assert done.exit_code == 2 and "no ticket on standard input" in done.stderr
