"""Connect to the first address of a name that answers (RFC 8305). uvloop lacks asyncio's `happy_eyeballs_delay`."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Sequence
from itertools import chain, zip_longest
from typing import Any, Final

from wampha_client._socket import Socket

_HEAD_START_S: Final = 0.25  # of each address before the next one


async def connect_any(host: str, port: int, owner: Socket) -> socket.socket:
    """Return a connected socket. Raises OSError with the reasons if all addresses fail."""
    addresses = _alternate(owner.resolved(await _look_up(host, port), _address_of))
    reasons = []
    attempts: dict[asyncio.Task[socket.socket], str] = {}  # -> its address
    try:
        while addresses or attempts:
            if addresses:
                found = addresses.pop(0)
                owner.trying(_address_of(found))
                attempts[asyncio.create_task(_connect(found))] = _address_of(found)
            done, _ = await asyncio.wait(attempts, timeout=_HEAD_START_S, return_when=asyncio.FIRST_COMPLETED)
            for attempt in done:
                address = attempts.pop(attempt)
                if attempt.exception() is None:
                    owner.accepted(address)
                    return attempt.result()
                reasons.append(str(attempt.exception()))
        raise OSError("; ".join(reasons))
    finally:
        for attempt in attempts:
            if not attempt.cancel() and not attempt.cancelled() and attempt.exception() is None:
                attempt.result().close()


async def _look_up(host: str, port: int) -> Sequence[Any]:
    try:  # an IP address must not wait for a thread of the application's pool
        return socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_NUMERICHOST)
    except socket.gaierror:
        return await asyncio.get_running_loop().getaddrinfo(host, port, type=socket.SOCK_STREAM)


def _address_of(found: Any) -> str:
    return str(found[4][0])


def _alternate(found: Sequence[Any]) -> list[Any]:
    """Return the addresses, with IPv6 and IPv4 in turns."""
    families: dict[int, list[Any]] = {}
    for each in found:
        families.setdefault(each[0], []).append(each)
    return [each for each in chain(*zip_longest(*families.values())) if each]


async def _connect(found: Any) -> socket.socket:
    family, kind, protocol, _, address = found
    connection = socket.socket(family, kind, protocol)
    try:
        connection.setblocking(False)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        await asyncio.get_running_loop().sock_connect(connection, address)
    except BaseException:
        connection.close()
        raise
    return connection
