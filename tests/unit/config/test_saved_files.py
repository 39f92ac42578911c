"""Files with other encodings or with typos either load like a clean file, or get an error with cause and advice."""

from __future__ import annotations

import codecs
import random
import re
from collections.abc import Callable
from pathlib import Path
from typing import Final

import click
import pytest

from wampha.cli.client.target import secret_value
from wampha.config.crossbar.file import read_node
from wampha.config.crossbar.load import examine as examine_crossbar
from wampha.config.load import Loaded, examine
from wampha.config.yaml_document import read
from wampha.errors import ConfigError

CLEAN: Final = """\
realms:
  - name: realm1          # of all
    roles:
      - name: guest
        permissions:
          - uri: com.example.*
            allow: {call: true, subscribe: true}
listeners:
  - endpoint: tcp:8080
    auth:
      ticket:
        principals:
          joe: {ticket: grüße, role: guest}
limits:
  message_bytes_max: 1048576
  ping_interval_s: 12.5
"""


def saved(folder: Path, content: str | bytes) -> Loaded:
    """Write a file, and read it as a node does."""
    file = folder / "config.yaml"
    file.write_bytes(content.encode() if isinstance(content, str) else content)
    return examine(file, {})


def refusal(folder: Path, content: str | bytes) -> str:
    """The only problem of a file, without its name."""
    with pytest.raises(ConfigError) as raised:
        saved(folder, content)
    (problem,) = raised.value.problems
    return problem.removeprefix(f"{folder / 'config.yaml'}:")


@pytest.mark.parametrize(
    "save",
    [
        lambda text: codecs.BOM_UTF8 + text.encode(),
        lambda text: codecs.BOM_UTF16_LE + text.encode("utf-16-le"),
        lambda text: codecs.BOM_UTF16_BE + text.encode("utf-16-be"),
        lambda text: text.replace("\n", "\r\n").encode(),
        lambda text: text.replace("\n", "\r").encode(),
        lambda text: text.replace("\n", "  \n\n").encode(),
        lambda text: text.replace("1048576", '"1048576"').replace("12.5", "'12.5'").encode(),
        lambda text: text.replace("call: true", 'call: "true"').replace("subscribe: true", "subscribe: Yes").encode(),
    ],
)
def test_a_file_means_the_same_however_it_was_saved(tmp_path: Path, save: Callable[[str], bytes]) -> None:
    assert saved(tmp_path, save(CLEAN)) == saved(tmp_path, CLEAN)


@pytest.mark.parametrize(
    ("clean", "typed", "place"),
    [
        ("ticket: grüße", "ticket:hunter2", "13:17: listeners[0].auth.ticket.principals.joe"),
        ("ticket: grüße", "ticket=hunter2", "13:17: listeners[0].auth.ticket.principals.joe"),
        ("grüße", "ab,hunter2", "13:28: listeners[0].auth.ticket.principals.joe"),
        ("limits:", "cluster: {secret:hunter2}\nlimits:", "14:11: cluster"),
    ],
)
def test_a_secret_that_a_typo_has_made_a_key_is_not_shown(tmp_path: Path, clean: str, typed: str, place: str) -> None:
    with pytest.raises(ConfigError) as refused:
        saved(tmp_path, CLEAN.replace(clean, typed))
    assert "hunter2" not in str(refused.value)
    assert f"{place}: has a key without a value here" in str(refused.value)


@pytest.mark.parametrize(
    ("clean", "typed", "problem"),
    [
        ("com.example.*", "*", "6:18: this is not YAML: a string that begins with * needs quotes, as in '*...'"),
        ("grüße", "@home", "13:25: this is not YAML: a string that begins with @ needs quotes, as in '@...'"),
        ("grüße", '"grüße', "13:25: this is not YAML: the quote that begins here is not closed"),
        ("    roles:", "\troles:", "3:1: this is not YAML: the line is indented with a tab; use spaces"),
        ("realm1  ", "realm1\t", "2:17: this is not YAML: there is a tab here; use spaces"),
        ("name: realm1", "name:realm1", "2:10: this is not YAML: there should be a space after the colon"),
        ("- endpoint", "-endpoint", '9:3: this is not YAML: there should be a space after the "-"'),
        (
            "- endpoint",
            "\u2013 endpoint",
            '9:3: this is not YAML: "\u2013" does not start a list entry; type a plain "-"',
        ),
        (
            "endpoint:",
            "endpoint =",
            '9:14: this is not YAML: there should be a colon and a space, "key: value", not "="',
        ),
        (
            "realms:",
            "```\nrealms:",
            "1:1: this is not YAML: ``` is a Markdown code fence from a copied page; remove these lines",
        ),
        (
            "name: realm1",
            "name:\u00a0realm1",
            "2:10: this is not YAML: there is a no-break space (U+00A0) here, which is invisible or looks like a "
            "space; replace it with a plain space",
        ),
        (
            "    auth:",
            "   auth:",
            "10:4: this is not YAML: the indentation does not match the lines above; entries of one section must "
            "begin in the same "
            "column",
        ),
        (
            "listeners:",
            "\u200blisteners:",
            "8:1: \u200blisteners: this key contains a zero width space (U+200B); remove it, or replace it with a "
            "plain space",
        ),
        (
            "{call: true, subscribe: true}",
            "[call]",
            "7:20: realms[0].roles[0].permissions[0].allow: should be a section (keys with values), not a list; as in: "
            "allow: {call: true, subscribe: true}",
        ),
        ("realm1 ", "My realm ", "2:11: realms[0].name: 'My realm' is not a valid URI: it contains a space"),
        ("tcp:8080", "TCP:8080", '9:15: listeners[0].endpoint: begins with "TCP"; write it in lowercase: "tcp"'),
        (
            "tcp:8080",
            "tcp:$PORT",
            "9:15: listeners[0].endpoint: is not a valid endpoint: '$PORT' is not a port number; a variable is written "
            '{env: "tcp:${PORT}"}',
        ),
        ("limits:", "LIMITS:", '14:1: LIMITS: unknown key. Did you mean "limits"?'),
        (
            "limits:",
            "limits:\n  ping_interval_s: 1",
            "17:3: limits.ping_interval_s: given twice; the first is in line 15",
        ),
        (
            "permissions:\n",
            "permissions:\n          -\n",
            '6:12: realms[0].roles[0].permissions[0]: is an empty entry; fill it in, or remove its "-"',
        ),
    ],
)
def test_a_typo_is_reported_with_its_cause(tmp_path: Path, clean: str, typed: str, problem: str) -> None:
    assert refusal(tmp_path, CLEAN.replace(clean, typed, 1)) == problem


@pytest.mark.parametrize("encoding", ["latin-1", "cp1252"])
def test_a_code_page_is_not_guessed(tmp_path: Path, encoding: str) -> None:
    assert refusal(tmp_path, CLEAN.encode(encoding)) == "13:27: this is not UTF-8; save the file as UTF-8"


def test_utf_32_is_named(tmp_path: Path) -> None:
    assert "UTF-32" in refusal(tmp_path, codecs.BOM_UTF32_LE + CLEAN.encode("utf-32-le"))


@pytest.mark.parametrize(("content", "secret"), [("\ufeffgrüße\r\n", "grüße"), ("grüße\n\n", "grüße\n")])
def test_a_node_and_a_command_read_the_same_secret(tmp_path: Path, content: str, secret: str) -> None:
    (tmp_path / "ticket").write_bytes(content.encode())
    (tmp_path / "config.yaml").write_text("ticket: {file: ticket}")
    assert read(tmp_path / "config.yaml").data == {"ticket": secret}
    assert secret_value({"ticket": None, "ticket_file": tmp_path / "ticket"}, "ticket", "--ticket") == secret


def test_a_secret_in_utf_16_is_refused(tmp_path: Path) -> None:
    (tmp_path / "ticket").write_text("grüße", "utf-16")
    assert "save it as UTF-8" in refusal(tmp_path, CLEAN.replace("grüße", "{file: ticket}"))
    with pytest.raises(click.UsageError, match="save it as UTF-8"):
        secret_value({"ticket": None, "ticket_file": tmp_path / "ticket"}, "ticket", "--ticket")


@pytest.mark.parametrize("key", ["data_dir", "run_dir"])
def test_a_directory_with_an_escaped_nul_is_refused(tmp_path: Path, key: str) -> None:
    text = f'node: {{{key}: "C:\\0data"}}\n{CLEAN}'
    assert f"node.{key}: contains the character U+0000" in refusal(tmp_path, text)


def test_utf_16_without_a_mark_is_named(tmp_path: Path) -> None:
    assert "UTF-16 without a byte order mark" in refusal(
        tmp_path, CLEAN.replace("ü", "u").replace("ß", "s").encode("utf-16-le")
    )


@pytest.mark.parametrize(
    ("clean", "typed", "warning"),
    [
        ("realm1 ", "$REALM ", '"$REALM" is used literally; to read the variable, write {env: REALM}'),
        ("grüße", "\u201cgrüße\u201d", "has typographic quotes (\u201c\u201d), which become part of the value"),
        ("com.example.*", "\u2018com.*\u2019", "has typographic quotes"),
        (
            "com.example.*",
            "com.example.>",
            'is an exact URI, not a pattern; for a pattern, write "com.example.*"',
        ),
        ("com.example.*", "com.+.example", 'for a pattern, write "com.*.example"'),
        ("realm1 ", "realm1\u200b ", "contains an invisible zero width space (U+200B)"),
    ],
)
def test_a_suspicious_string_is_used_and_gets_a_warning(tmp_path: Path, clean: str, typed: str, warning: str) -> None:
    loaded = saved(tmp_path, CLEAN.replace(clean, typed, 1))
    (said,) = loaded.warnings
    assert "warning: " in said
    assert warning in said
    assert "grüße" not in said, "a secret is not shown"


def test_an_authenticator_that_cannot_log_in_gets_a_warning(tmp_path: Path) -> None:
    dynamic = CLEAN.replace(
        "ticket:\n        principals:\n          joe: {ticket: grüße, role: guest}",
        "ticket: {type: dynamic, authenticator: com.example.judge}",
    )
    (warning,) = saved(tmp_path, dynamic).warnings
    assert ".auth.ticket.authenticator: warning: no client can register com.example.judge" in warning
    assert saved(tmp_path, dynamic.replace("auth:\n", "auth:\n      anonymous: {role: guest}\n")).warnings == ()


def test_environment_variables_may_have_several_lines(tmp_path: Path) -> None:
    component = '{name: a, command: "true", environment: {KEY: "one\\ntwo"}}'
    assert saved(tmp_path, CLEAN + f"components: [{component}]\n").warnings == ()


def test_a_secret_that_only_starts_like_a_variable_gets_no_warning(tmp_path: Path) -> None:
    assert saved(tmp_path, CLEAN.replace("grüße", "$ecret+")).warnings == ()


def test_a_secret_file_loses_its_byte_order_mark(tmp_path: Path) -> None:
    (tmp_path / "ticket").write_bytes(codecs.BOM_UTF8 + b"opensesame\r\n")
    (tmp_path / "ticket").chmod(0o600)
    loaded = saved(tmp_path, CLEAN.replace("grüße", "{file: ticket}"))
    ticket = loaded.settings.listeners[0].auth.ticket
    assert ticket is not None
    assert ticket.principals["joe"].ticket == "opensesame"


@pytest.mark.slow
def test_an_invisible_character_never_changes_settings_silently(tmp_path: Path) -> None:
    """An invisible character anywhere gives the same settings, or a message with its name or line."""
    chance, clean = random.Random(20), saved(tmp_path, CLEAN)
    for _ in range(150):
        at = chance.randrange(len(CLEAN))
        blank = chance.choice("\u00a0\u200b\u202f\ufeff\u3000")
        content = CLEAN[:at] + blank + CLEAN[at + chance.choice((0, CLEAN[at] == " ")) :]
        try:
            loaded = saved(tmp_path, content)
        except ConfigError as error:
            line = CLEAN.count("\n", 0, at) + 1
            said = str(error)
            assert f"U+{ord(blank):04X}" in said or f"yaml:{line}:" in said, (content, said)
        else:
            assert loaded.settings == clean.settings or loaded.warnings, content


def test_a_crossbar_file_may_use_the_same_encodings(tmp_path: Path) -> None:
    file = tmp_path / "config.json"
    for encoding in ("utf-8", "utf-8-sig", "utf-16"):
        file.write_text('{"version": 2, "workers": []\r\n}', encoding)
        assert read_node(file) == {"version": 2, "workers": []}


def test_crossbar_numbers_may_be_quoted(tmp_path: Path) -> None:
    text = """{"version": 2, "workers": [{"type": "router", "realms": [{"name": "a", "roles": [{"name": "b"}]}],
        "transports": [{"type": "websocket", "endpoint": {"type": "tcp", "port": 8080, "backlog": 1024},
        "auth": {"anonymous": {"type": "static", "role": "b"}},
        "options": {"max_message_size": 1048576, "auto_ping_interval": 10000}}]}]}"""
    read = []
    for number in (r"\1", r'"\1"', r"\1.0"):
        file = tmp_path / "config.json"
        file.write_text(re.sub(r"\b(8080|1024|1048576|10000)\b", number, text).replace("2,", '"2",', 1))
        read.append(examine_crossbar(file, environment={}))
    assert read[0].settings.listeners[0].endpoint == "tcp:8080:backlog=1024"
    assert read[1:] == [read[0]] * 2
