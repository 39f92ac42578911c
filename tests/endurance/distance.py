"""Delay all packets between one node and the others, on kernels without `tc netem`.

The bridge drops these packets, and a thread sends its copies of them later. Unlike `tests/chaos/proxy.py`, this works
on open connections, and on the links to workers and observers, whose addresses no configuration lists.
"""

from __future__ import annotations

import contextlib
import select
import socket
import threading
import time
from collections import deque
from collections.abc import Iterator
from typing import Final

from tests.chaos.namespaces import Network

_ALL_PROTOCOLS: Final = 3
_IP: Final = 0x0800
_SOL_PACKET, _PACKET_VNET_HDR = 263, 15  # this header keeps a packet's offloaded checksum and segmentation
_ADDRESSES: Final = slice(36, 44)  # after that header, the Ethernet header and 12 bytes of the IP header
_BUFFER_BYTES: Final = 1 << 22


@contextlib.contextmanager
def delayed(network: Network, pairs: list[tuple[str, str]], delay_s: float) -> Iterator[None]:
    """Delay the packets from the first to the second host of each pair during the block."""
    with contextlib.ExitStack() as stack:
        ports = {name: stack.enter_context(_open(network, name)) for name in {name for pair in pairs for name in pair}}
        address = {name: socket.inet_aton(network[name].address) for name in ports}
        routes = {(ports[one], address[one] + address[two]): ports[two] for one, two in pairs}
        ended = threading.Event()
        thread = threading.Thread(target=_carry, args=(routes, delay_s, ended), daemon=True)
        thread.start()
        try:
            network.cut(*pairs)
            yield
        finally:
            network.heal()
            ended.set()
            thread.join()


def _open(network: Network, name: str) -> socket.socket:
    """Open the bridge's port to a host."""
    with contextlib.closing(network.switch()) as switch, switch.inside():
        port = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 0)
        port.setsockopt(_SOL_PACKET, _PACKET_VNET_HDR, 1)
        port.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, _BUFFER_BYTES)
        port.bind((network[name].port, _ALL_PROTOCOLS))
    return port


def _carry(routes: dict[tuple[socket.socket, bytes], socket.socket], delay_s: float, ended: threading.Event) -> None:
    held: deque[tuple[float, socket.socket, bytes]] = deque()  # due time, port, packet
    ports = list({port for port, _ in routes})
    while held or not ended.is_set():
        wait_s = max(0.0, held[0][0] - time.monotonic()) if held else 0.05
        for port in select.select([] if ended.is_set() else ports, [], [], wait_s)[0]:
            packet, (_, protocol, *_) = port.recvfrom(1 << 17)
            if protocol == _IP and (target := routes.get((port, packet[_ADDRESSES]))):
                held.append((time.monotonic() + delay_s, target, packet))
        while held and held[0][0] <= time.monotonic():
            _, target, packet = held.popleft()
            target.send(packet)
