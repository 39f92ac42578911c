"""Encoding and decoding commands."""

import pytest

from wampha.state.commands import (
    VERSION,
    AddRegistration,
    Command,
    Incarnation,
    Lead,
    Leave,
    UnreadableError,
    Up,
    decode,
    encode,
)

OWNER = Incarnation("node1", 2**63 - 1)


def test_the_bytes_of_version_1_stay_readable() -> None:
    """Pinned: logs and snapshots of running nodes hold these bytes during an upgrade."""
    pinned = bytes.fromhex("01 9407 92a16101 02 a172 ".replace(" ", ""))
    with pytest.raises(UnreadableError):
        decode(pinned)  # too few fields
    assert encode(Lead(3, "n")) == bytes.fromhex("01930103a16e")
    assert decode(bytes.fromhex("01930103a16e")) == Lead(3, "n")
    assert encode(Leave(Incarnation("n", 7))) == bytes.fromhex("01920492a16e07")


@pytest.mark.parametrize(
    "command",
    [
        Up(OWNER, (1, 2), "host:1", "1.0"),
        AddRegistration(OWNER, 5, "r", "exact", "p", "single", 2**53),
    ],
)
def test_a_command_survives_encoding(command: Command) -> None:
    assert decode(encode(command)) == command


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"\x01",
        bytes([VERSION + 1]) + encode(Lead(1, "n"))[1:],
        b"\x01\xc1",
        b"\x01\x93\x01\x03\xc0",
        b"\x01\x93\x01\x03\xa2\xa6\xff",
    ],
)
def test_invalid_bytes_raise_only_unreadable_error(data: bytes) -> None:
    with pytest.raises(UnreadableError):
        decode(data)
