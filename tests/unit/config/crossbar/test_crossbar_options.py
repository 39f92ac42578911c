"""The converter honours or names each option that clients can notice, and names each value that it leaves out."""

from __future__ import annotations

from pathlib import Path
from typing import Any, Final

import pytest
from pydantic import ValidationError

from tests.unit.config.conversion import REALM, TCP, WEB, converted, made, node, run
from wampha.config.listeners import ListenerSettings
from wampha.errors import ConfigError

KEY: Final = "sent_frame_bytes_max"
OPTIONS: Final = "workers[0].transports[0].options"
NO_SIZE: Final = "is not a valid size, and is left out; write a number of bytes, or 0 for no limit"


def with_options(tmp_path: Path, **options: Any) -> tuple[dict[str, Any], list[str]]:
    """Convert a WebSocket transport. Return its listener and the notes."""
    settings, left = converted(tmp_path, node({"type": "websocket", "endpoint": TCP, "options": options}))
    return settings["listeners"][0], left


@pytest.mark.parametrize(
    ("given", "size", "note"),
    [
        (65536, 65536, None),
        ("65536", 65536, None),
        (1024, 1024, None),
        (0, None, None),
        (None, None, None),
        (1, 1024, "is below the minimum, so frames have up to 1024 bytes"),
        (-1, None, NO_SIZE),
        ("large", None, NO_SIZE),
        (True, None, NO_SIZE),
    ],
)
def test_the_fragment_size_limits_the_frames(tmp_path: Path, given: Any, size: int | None, note: str | None) -> None:
    listener, left = with_options(tmp_path, auto_fragment_size=given)
    assert listener.get(KEY) == size
    assert left == ([f"{OPTIONS}.auto_fragment_size: {note}"] if note else [])
    assert run(tmp_path / "config.json").exit_code == 0


@pytest.mark.parametrize(
    ("sizes", "expected"),
    [((2000, 2000), [2000, None, None]), ((2000, 0), [None, 2000, None]), ((2000, 3000), [None, 2000, 3000])],
)
def test_each_path_keeps_its_fragment_size(tmp_path: Path, sizes: Any, expected: Any) -> None:
    paths = {f"p{at}": {"type": "websocket", "options": {"auto_fragment_size": size}} for at, size in enumerate(sizes)}
    (listener,) = converted(tmp_path, node({**WEB, "paths": paths}))[0]["listeners"]
    assert [each.get(KEY) for each in (listener, *listener["paths"])] == expected


@pytest.mark.parametrize("size", [0, 1, 1023, -1, "large"])
def test_a_listener_or_path_refuses_an_invalid_frame_size(size: Any) -> None:
    for settings in ({KEY: size}, {"paths": [{"path": "/ws", "type": "websocket", KEY: size}]}):
        with pytest.raises(ValidationError, match=KEY):
            ListenerSettings.model_validate({"endpoint": "tcp:8080", **settings})


def test_a_frame_size_needs_websocket() -> None:
    with pytest.raises(ValidationError, match=f"has {KEY}, which only WebSocket supports"):
        ListenerSettings.model_validate({"endpoint": "tcp:8080", "protocols": ["rawsocket"], KEY: 2000})


@pytest.mark.parametrize(
    ("key", "same", "other"),
    [
        ("auto_ping_size", None, 12),
        ("echo_close_codereason", False, True),
        ("fail_by_drop", False, True),
        ("external_port", None, 443),
        ("show_server_version", False, True),
        ("enable_hybi10", True, False),
        ("enable_flash_policy", False, True),
    ],
)
def test_an_option_that_clients_can_notice_is_named(tmp_path: Path, key: str, same: Any, other: Any) -> None:
    assert with_options(tmp_path, **{key: same})[1] == []
    (tmp_path / "config.yaml").unlink()
    (note,) = with_options(tmp_path, **{key: other})[1]
    assert note.startswith(f"{OPTIONS}.{key}: is ignored; ")


def test_only_the_compression_options_that_change_the_handshake_are_named(tmp_path: Path) -> None:
    deflate = {"no_context_takeover": False, "max_window_bits": 13, "request_max_window_bits": 0, "memory_level": 5}
    listener, (note,) = with_options(tmp_path, compression={"deflate": deflate})
    assert listener["compression"]
    assert note.startswith(f"{OPTIONS}.compression.deflate: is used without no_context_takeover, max_window_bits; ")


def test_tracebacks_are_named(tmp_path: Path) -> None:
    _, left = converted(tmp_path, node({**WEB, "options": {"display_tracebacks": True}}))
    assert left == [f"{OPTIONS}.display_tracebacks: is ignored; error pages show no traceback"]


def test_an_unknown_uri_check_is_refused() -> None:
    with pytest.raises(ConfigError, match=r"options\.uri_check: is invalid; write strict or loose"):
        made(node(WEB, realms=[{**REALM, "options": {"uri_check": "Strict"}}]))


def test_each_value_that_is_no_string_is_refused() -> None:
    environment = {"vars": {"PORT": 8080, "EMPTY": None, "MODE": "on"}, "inherit": ["HOME", 7]}
    arguments = ["app.js", "--port", 8080, True]
    data = node(WEB)
    data["workers"].append(
        {"type": "guest", "executable": "node", "arguments": arguments, "options": {"env": environment}}
    )
    with pytest.raises(ConfigError) as caught:
        made(data)
    places = (
        "arguments[2]",
        "arguments[3]",
        *(f"options.env.{each}" for each in ("inherit[1]", "vars.EMPTY", "vars.PORT")),
    )
    refused = sorted(line.partition(": has the wrong type")[0] for line in caught.value.problems)
    assert refused == [f"workers[1].{place}" for place in places]
