"""The simulated network. Each direction between two machines has its own delay, cuts and bottlenecks.

A cut loses no TCP data: the kernel resends it afterwards, unless the connection has been closed meanwhile. Data is lost
only together with a machine or a connection.
"""

from __future__ import annotations

import random
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from tests.simulation.nodes.bottleneck import PACKET_BYTES, Bottleneck
from tests.simulation.nodes.timeline import Process, Timeline

if TYPE_CHECKING:
    from tests.simulation.nodes.sockets import Connector, Port, Socket

LAN_S = (0.0001, 0.001)
RETRANSMISSION_S = (0.01, 0.4)
SYN_RETRIES_S = (1.0, 2.0)  # pauses before the second attempt and the third
CONTROL = "control"
DATA = "data"
ALL_CHANNELS = "all"  # includes lifelines, and the connections of clients
Lane = tuple[str, str, str]  # (source, target, channel)


@dataclass
class Path:
    """One direction between two machines."""

    delay_s: tuple[float, float] = LAN_S
    cuts: dict[str, float] = field(default_factory=dict)  # why it is cut -> since when
    held: list[tuple[Any, ...]] = field(default_factory=list)  # segments held back by a cut, in order


class Network:
    """All machines by name and address, and the paths between them."""

    def __init__(self, timeline: Timeline, chance: random.Random) -> None:
        self.timeline, self.chance = timeline, chance
        self.window_bytes = 128 * 1024  # of each direction of a connection: kernel buffers at both ends
        self.split = 0.1  # probability that a read returns only part of the data
        self.reset_loss = 0.5  # probability that RST discards the unread data
        self.off_machines: dict[str, None] = {}
        self.addresses: dict[str, str] = {}  # machine -> address
        self.ports: dict[tuple[str, int], Port] = {}  # (machine, port) -> listening port
        self.sockets: dict[Socket, None] = {}  # open ends, oldest first
        self._paths: dict[tuple[str, str], Path] = {}
        self._bottlenecks: dict[Lane, Bottleneck] = {}  # only for the lanes that have a fault
        self._unanswered: dict[
            str, dict[Socket, None]
        ] = {}  # powered-off machine -> sockets with unacknowledged data for it
        self._last_port = 40000
        self._last_address = 0

    # ---- machines

    def boot(self, name: str, new_address: bool = False) -> None:
        """Power on a machine. It resets connections from before its reboot when a peer sends on them."""
        self.off_machines.pop(name, None)
        if new_address or name not in self.addresses:
            self._last_address += 1
            self.addresses[name] = f"10.0.{self._last_address // 250}.{self._last_address % 250 + 1}"
        for socket in self._unanswered.pop(name, {}):
            self.timeline.after(self.chance.uniform(*RETRANSMISSION_S), socket.refused)

    def power_off(self, process: Process) -> None:
        """Power off a machine. It sends no FIN or RST, and its data in flight is lost."""
        process.end()
        self.off_machines[process.name] = None
        self._close_ports(process.name)
        for socket in [each for each in self.sockets if each.process is process]:
            socket.vanish()
            peer = socket.peer
            if peer.open and peer.used:
                self._unanswered.setdefault(process.name, {})[peer] = None

    def kill(self, process: Process) -> None:
        """SIGKILL: the kernel closes the process's sockets."""
        process.end()
        self._close_ports(process.name)
        for socket in [each for each in self.sockets if each.process is process]:
            socket.orphaned()

    def _close_ports(self, name: str) -> None:
        for key in [key for key in self.ports if key[0] == name]:
            del self.ports[key]

    def free_port(self) -> int:
        self._last_port += 1
        return self._last_port

    def machine_at(self, address: str) -> str:
        """Return the machine with this address or name, or an empty string."""
        for name, given in self.addresses.items():
            if address in (given, name):
                return name
        return ""

    # ---- paths

    def path(self, source: str, target: str) -> Path:
        found = self._paths.get((source, target))
        if found is None:
            found = self._paths[source, target] = Path()
        return found

    def reaches(self, source: str, target: str) -> bool:
        """Return True if a segment from `source` would reach `target`."""
        return target not in self.off_machines and not self.path(source, target).cuts

    def cut(self, why: str, links: Iterable[tuple[str, str]]) -> None:
        """Block these (source, target) paths. `why` names the cut for `heal`."""
        for source, target in links:
            self.path(source, target).cuts[why] = self.timeline.time

    def heal(self, why: str) -> None:
        """End the named cut, and resend the held segments, in order within each connection."""
        for path in self._paths.values():
            since = path.cuts.pop(why, None)
            if since is not None and not path.cuts:
                self._send_again(path, self.timeline.time - since)

    def _send_again(self, path: Path, cut_s: float) -> None:
        """Resend a path's held segments. The retransmission delay grows with the length of the cut."""
        held, path.held = path.held, []
        delays: dict[Socket, float] = {}
        for socket, kind, data in held:
            if socket not in delays:
                delays[socket] = self.chance.uniform(0.0, min(max(cut_s, RETRANSMISSION_S[1]), 3.0))
            self._schedule(path, socket, kind, data, delays[socket])

    def reset_between(self, one: str, two: str) -> None:
        """Reset all connections between two machines at both ends, as a firewall might."""
        for socket in list(self.sockets):
            if {socket.here, socket.there} == {one, two}:
                self.timeline.after(self.chance.uniform(*LAN_S), socket.refused)

    def drop_held(self, socket: Socket) -> None:
        """Drop the held segments of a closed connection."""
        path = self.path(socket.here, socket.there)
        path.held = [held for held in path.held if held[0] is not socket]
        for bottleneck in self._bottlenecks.values():
            bottleneck.drop(socket)

    # ---- bottlenecks, each on some (source, target) paths

    def limit_bandwidth(
        self, links: Iterable[tuple[str, str]], bytes_per_s: float, channel: str = ALL_CHANNELS
    ) -> None:
        """Give each path this bandwidth, which its connections share fairly."""
        for source, target in links:
            self._bottleneck(source, target, channel).bytes_per_s = bytes_per_s

    def hang(self, links: Iterable[tuple[str, str]], channel: str = ALL_CHANNELS) -> None:
        """Hold back all segments, and let no new connection open."""
        for source, target in links:
            self._bottleneck(source, target, channel).hangs = True

    def lose_large_packets(self, links: Iterable[tuple[str, str]], channel: str = ALL_CHANNELS) -> None:
        """Stop each connection at its first write that fills a packet, as a path with a wrong MTU does."""
        for source, target in links:
            self._bottleneck(source, target, channel).segment_bytes_max = PACKET_BYTES - 1

    def remove_bottlenecks(self) -> None:
        """End the three faults above on all paths. Their queued segments continue at once."""
        for lane in list(self._bottlenecks):
            self._bottlenecks.pop(lane).flush()

    def _bottleneck(self, source: str, target: str, channel: str) -> Bottleneck:
        forward = self._transmit if channel == ALL_CHANNELS else self._pass_shared_bottleneck
        return self._bottlenecks.setdefault((source, target, channel), Bottleneck(self.timeline, forward))

    def _hangs_either_way(self, connector: Connector, there: str) -> bool:
        ends = {connector.process.name, there}
        return any(
            bottleneck.hangs and {source, target} == ends and channel in (ALL_CHANNELS, channel_of(connector))
            for (source, target, channel), bottleneck in self._bottlenecks.items()
        )

    # ---- segments

    def segment(self, socket: Socket, kind: str, data: Any = None) -> None:
        """Send a segment to the socket's peer. It passes its channel's bottleneck, and then that of all channels."""
        if not self._bottlenecks:
            self._transmit(socket, kind, data)
        elif bottleneck := self._bottlenecks.get(lane_of(socket)):
            bottleneck.send(socket, kind, data)
        else:
            self._pass_shared_bottleneck(socket, kind, data)

    def _pass_shared_bottleneck(self, socket: Socket, kind: str, data: Any) -> None:
        if bottleneck := self._bottlenecks.get((socket.here, socket.there, ALL_CHANNELS)):
            bottleneck.send(socket, kind, data)
        else:
            self._transmit(socket, kind, data)

    def _transmit(self, socket: Socket, kind: str, data: Any) -> None:
        path = socket.path
        if path is None:
            path = socket.path = self.path(socket.here, socket.there)
        if path.cuts:
            path.held.append((socket, kind, data))
        else:
            self._schedule(path, socket, kind, data, 0.0)

    def reset(self, socket: Socket) -> None:
        """Send RST to the socket's peer. It is never retransmitted, so a cut loses it."""
        if not self.path(socket.here, socket.there).cuts:
            self.segment(socket, "rst")

    def _schedule(self, path: Path, socket: Socket, kind: str, data: Any, extra_s: float) -> None:
        now = self.timeline.time
        least, most = path.delay_s
        arrival = now + extra_s + (least + (most - least) * self.chance.random())  # `uniform`, without the call
        if arrival > socket.last_arrival:  # noqa: PLR1730 - `max` is slow, and this runs for every segment
            socket.last_arrival = arrival
        self.timeline.after(socket.last_arrival - now, self._arrive, socket, kind, data)

    def _arrive(self, socket: Socket, kind: str, data: Any) -> None:
        peer = socket.peer
        if peer.here in self.off_machines:
            if socket.open and kind != "rst":
                self._unanswered.setdefault(peer.here, {})[socket] = None
        elif peer.open:
            peer.arrived(kind, data)
        elif kind not in ("rst", "ack"):
            self.segment(peer, "rst")  # unlike other resets, this one is repeated, because its trigger is retransmitted

    # ---- connections

    def dial(self, connector: Connector, attempt: int = 0) -> None:
        """Send SYN, and repeat it until it is answered."""
        if not connector.dialling or connector.answered:
            return
        if attempt < len(SYN_RETRIES_S):
            self.timeline.after(SYN_RETRIES_S[attempt], self.dial, connector, attempt + 1)
        there = self.machine_at(connector.host)
        path = self.path(connector.process.name, there)
        if there and not path.cuts:
            self.timeline.after(self.chance.uniform(*path.delay_s), self._syn, connector, there)

    def _syn(self, connector: Connector, there: str) -> None:
        back = self.path(there, connector.process.name)
        if there in self.off_machines or back.cuts or connector.answered or self._hangs_either_way(connector, there):
            return
        connector.answered = True
        port = self.ports.get((there, connector.port))
        self.timeline.after(self.chance.uniform(*back.delay_s), self._answered, connector, port)

    def _answered(self, connector: Connector, port: Port | None) -> None:
        """Complete or refuse a connection when the client's kernel gets SYN-ACK or RST."""
        if not connector.dialling or not connector.process.alive:
            return
        if port is None or self.ports.get((port.process.name, port.number)) is not port:
            connector.process.enter(connector.refused)
            return
        near, far = connector.open_sockets(port)
        self.sockets[near] = self.sockets[far] = None
        delay = self.chance.uniform(*self.path(near.here, far.here).delay_s)
        near.last_arrival = self.timeline.time + delay
        self.timeline.after(delay, port.process.enter, port.accept, far)
        connector.process.enter(connector.connected, near)


def channel_of(connector: Connector) -> str:
    """Return the channel that a node dials, or an empty string for a client's connection."""
    opener = getattr(connector.factory, "_wrappedFactory", None)  # Twisted's endpoints wrap the node's factory
    channel = getattr(opener, "_channel", None)
    return channel.value if channel else ""


def accepted_link(socket: Socket) -> Any:
    """Return the protocol at the accepting end of a connection between nodes, above any TLS, or None if it has none."""
    protocol = (socket.peer if socket.connector else socket).protocol  # Twisted wraps the dialling end
    return getattr(protocol, "wrappedProtocol", protocol)


def lane_of(socket: Socket) -> Lane:
    return socket.here, socket.there, channel_of(socket.connector or socket.peer.connector)


def links_of(name: str, names: Iterable[str]) -> list[tuple[str, str]]:
    """Return the paths between a machine and all others, in both directions."""
    outgoing = [(name, other) for other in names if other != name]
    return outgoing + [(other, name) for _, other in outgoing]
