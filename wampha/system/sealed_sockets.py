"""Make a connection's orderly end a proof that the process at its other end has exited (protocol rule 460).

The kernel signs each segment of a *sealed* TCP connection, and drops those without the signature (RFC 2385). So no
firewall or proxy can end it. A Unix socket needs no signature, because nothing lies between its ends.

Only this module knows how the proof works. It replaces a private method of Twisted's transports.
"""

from __future__ import annotations

import errno
import functools
import os
import socket
import struct
import sys
from collections.abc import Callable
from typing import Any, Final

from wampha.system.sockets import system_socket

_FAREWELL: Final = b"-"
_RESET_AT_CLOSE: Final = struct.pack("ii", 1, 0)  # for SO_LINGER
_TCP_MD5SIG: Final = 14
_KEY: Final = struct.Struct("=H126s2xH4x80s")  # Linux's tcp_md5sig: family, rest of the address, key length, key
_CLOSE_WAIT: Final = b"\x08"  # the first byte of tcp_info after the peer's FIN
_IDLE_S: Final = 30  # between TCP's keep-alives, so that firewalls remember the connection
_PROBES: Final = 3


def route(transport: Any) -> str | None:
    """Return a string that is equal at both ends, unless a proxy or NAT lies between. None if sealing cannot work."""
    connection = system_socket(transport)
    if sys.platform != "linux" or not isinstance(connection, socket.socket):
        return None
    if connection.family == socket.AF_UNIX:
        return "unix"
    try:
        if not _kernel_signs():
            return None
        addresses = (connection.getsockname(), connection.getpeername())
    except OSError:
        return None
    return " ".join(sorted(f"{host.removeprefix('::ffff:')}:{port}" for host, port, *_ in addresses))


def seal(transport: Any, key: bytes, on_orderly_end: Callable[[], None]) -> None:
    """Sign all further segments, and make each close by this process differ from its exit. May raise OSError.

    `on_orderly_end` precedes `connectionLost` if the peer has closed without a reset, and all its data was delivered.
    A running peer sends one more byte before it closes.
    """
    if not hasattr(transport, "_closeSocket"):
        raise OSError("this release of Twisted closes its sockets in an unknown way")
    connection = transport.getHandle()
    transport.doWrite()  # the peer has no key until it has read this data
    if connection.family != socket.AF_UNIX:
        _set_key(connection, connection.getpeername()[0], key)
        _keep_alive(connection)
    descriptor = os.dup(connection.fileno())  # a plain number, which no garbage collector closes

    def close(_orderly: bool) -> None:
        if _has_ended_orderly(connection):
            on_orderly_end()
        if _say_farewell(connection):  # a leak is better than a false proof
            os.close(descriptor)
        connection.close()

    transport._closeSocket = close
    transport.loseWriteConnection = transport.abortConnection  # a half-close would look like an exit


def _say_farewell(connection: socket.socket) -> bool:
    """Return True if a close can no longer look like an exit. TCP also gets a reset, in case the byte is diverted."""
    try:
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_AT_CLOSE)
    except OSError:
        return False
    try:
        connection.send(_FAREWELL)
    except OSError as error:
        return connection.family != socket.AF_UNIX or isinstance(error, ConnectionError)
    return True


def _has_ended_orderly(connection: socket.socket) -> bool:
    """Ask the kernel, because Twisted can report a reset as ConnectionDone."""
    try:
        is_tcp = connection.family != socket.AF_UNIX
        if is_tcp and connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1) != _CLOSE_WAIT:
            return False
        return not connection.recv(1)
    except OSError:
        return False


def _keep_alive(connection: socket.socket) -> None:
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, _IDLE_S)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, _IDLE_S)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT, _PROBES)


@functools.cache
def _kernel_signs() -> bool:
    """Return True if the kernel stores keys. FIPS mode refuses to add one, and a sandbox may ignore the option."""
    with socket.socket() as probe:
        try:
            _set_key(probe, "127.0.0.1", b"probe")
        except OSError:
            return False
        try:
            _set_key(probe, "127.0.0.2", b"")  # deletes a key that does not exist
        except OSError as error:
            return error.errno == errno.ENOENT
    return False


def _set_key(connection: socket.socket, peer: str, key: bytes) -> None:
    family = connection.family
    padding = bytes(2 if family == socket.AF_INET else 6)  # the port, and IPv6's flow label
    address = padding + socket.inet_pton(family, peer)
    connection.setsockopt(socket.IPPROTO_TCP, _TCP_MD5SIG, _KEY.pack(family, address, len(key), key))
