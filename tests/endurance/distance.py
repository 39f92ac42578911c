"""Delay the packets between hosts, on kernels without `tc netem`.

The bridge does not pass them on, and a thread sends its copies of them later. Unlike `tests/chaos/proxy.py`, this works
on open connections, and on the links to workers and observers, whose addresses no configuration lists.
"""

from __future__ import annotations

import contextlib
import select
import socket
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator
from typing import Final

from tests.chaos.namespaces import Host, Network, run

_ALL_PROTOCOLS: Final = 3
_IP: Final = 0x0800
_SOL_PACKET, _PACKET_VNET_HDR = 263, 15  # this header keeps a packet's offloaded checksum and segmentation
_ADDRESSES: Final = slice(36, 44)  # after that header, the Ethernet header and 12 bytes of the IP header
_BUFFER_BYTES: Final = 1 << 22

_Route = Callable[[socket.socket, int, bytes], socket.socket | None]  # (port, protocol, packet) -> its next port


@contextlib.contextmanager
def delayed(network: Network, pairs: list[tuple[str, str]], delay_s: float) -> Iterator[None]:
    """Delay the packets from the first to the second host of each pair during the block."""
    with contextlib.ExitStack() as stack:
        names = {name for pair in pairs for name in pair}
        ports = {name: stack.enter_context(_open(network, network[name].port)) for name in names}
        address = {name: socket.inet_aton(network[name].address) for name in ports}
        routes = {(ports[one], _IP, address[one] + address[two]): ports[two] for one, two in pairs}

        def route(port: socket.socket, protocol: int, packet: bytes) -> socket.socket | None:
            return routes.get((port, protocol, packet[_ADDRESSES]))

        stack.enter_context(_carrying(list(ports.values()), route, delay_s))
        stack.callback(network.heal)
        network.cut(*pairs)
        yield


@contextlib.contextmanager
def far_away(network: Network, host: Host, round_trip_s: float) -> Iterator[None]:
    """Put a slow wire between a host and the bridge during the block. Cuts and losses still apply to that host."""
    wire = f"{host.port}-wire"
    plug = f"{host.port}-plug"
    with contextlib.ExitStack() as stack:
        switch = stack.enter_context(contextlib.closing(network.switch()))
        link = ("ip", "-n", switch.namespace, "link")
        run(*link, "add", wire, "up", "type", "veth", "peer", "name", plug)
        stack.callback(run, *link, "delete", wire)
        run(*link, "set", plug, "master", "bridge", "up")
        run(*link, "set", host.port, "nomaster")
        stack.callback(run, *link, "set", host.port, "master", "bridge")
        far = stack.enter_context(_open(network, host.port))
        near = stack.enter_context(_open(network, wire))
        with _carrying([far, near], lambda port, *_: near if port is far else far, round_trip_s / 2):
            yield


def _open(network: Network, interface: str) -> socket.socket:
    """Open an interface in the bridge's namespace."""
    with contextlib.closing(network.switch()) as switch, switch.inside():
        port = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 0)
        port.setsockopt(_SOL_PACKET, _PACKET_VNET_HDR, 1)
        port.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, _BUFFER_BYTES)
        port.bind((interface, _ALL_PROTOCOLS))
    return port


@contextlib.contextmanager
def _carrying(ports: list[socket.socket], route: _Route, delay_s: float) -> Iterator[None]:
    ended = threading.Event()
    thread = threading.Thread(target=_carry, args=(ports, route, delay_s, ended), daemon=True)
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join()


def _carry(ports: list[socket.socket], route: _Route, delay_s: float, ended: threading.Event) -> None:
    held: deque[tuple[float, socket.socket, bytes]] = deque()  # due time, port, packet
    while held or not ended.is_set():
        wait_s = max(0.0, held[0][0] - time.monotonic()) if held else 0.05
        for port in select.select([] if ended.is_set() else ports, [], [], wait_s)[0]:
            packet, (_, protocol, *_) = port.recvfrom(1 << 17)
            if target := route(port, protocol, packet):
                held.append((time.monotonic() + delay_s, target, packet))
        while held and held[0][0] <= time.monotonic():
            _, target, packet = held.popleft()
            target.send(packet)
