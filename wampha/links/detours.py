"""Connects two nodes through a third one, the intermediary, while their direct link is silent or missing.

    either end   ASK   -> several nodes -> other end    "I don't hear you on this channel"
    other end    HERE  -> each of them that worked      the first end chooses one
    first end    DIAL  -> the chosen one                only if the other end is the side that dials
    both ends    PIECE, CLOSE                           the bytes of an ordinary link (`tunnel.py`)

The intermediary keeps no state and opens no connection. It passes a frame from one of its direct links to another.
Each frame stays on its own channel, so that payloads never delay heartbeats. See protocol rules 183-187.
"""

from __future__ import annotations

import random
from collections.abc import Iterator, Mapping
from typing import Final

import attrs

from wampha.base.clock import Clock
from wampha.base.metrics import Counters
from wampha.base.problems import Problem
from wampha.links.connections import Connections
from wampha.links.dialer import Contacts
from wampha.links.frames import Detoured, Step
from wampha.links.handshake import CHANNELS, Channel, Membership
from wampha.links.link import Link, State
from wampha.links.tunnel import Tunnel

HEAD_START_S: Final = 0.2  # for the direct link, after a reset or a pause of the peer
HOLD_TICKS: Final = 20  # a repeated detour stays for 10 s, so that a flapping direct link is not used
_REPEAT_TICKS: Final = 60  # a detour is a repeated one if another was in use less than 30 s before
_SHOWN_TICKS: Final = 3  # a detour that the direct link has only just missed ends before this
_EAGER_TICKS: Final = 8  # a node asks in each tick for 4 s, and then once in 4 s
_OTHERS_ASKED: Final = 3  # besides the voters
# These are added to the time of an intermediary's answer. The earliest one is chosen.
_SPREAD_S: Final = 0.02  # at random, so that equally near nodes share the work
_LEADER_S: Final = 0.05  # a busy leader delays the whole cluster
_FAILED_S: Final = 1.0  # it carried the previous attempt

_Key = tuple[str, Channel]  # a peer's name, and a channel


@attrs.define
class _Search:
    """The state of the search for a detour to one peer on one channel."""

    missing_ticks: int = 0  # since the link last worked
    is_asking: bool = False  # an answer would start a choice
    answers: dict[str, float] = attrs.Factory(dict)  # intermediary -> time of its answer, during the head start
    last_via: str = ""
    recent_ticks: int = 0  # left of `_REPEAT_TICKS`
    ends: tuple[object, ...] = ()  # of the last detour; one after a restart of either node is no repetition


@attrs.define(eq=False, repr=False, kw_only=True)
class Detours:
    """A node's detours: those to its own peers, and the frames that it passes on for other nodes."""

    _membership: Membership
    _current: Mapping[_Key, Link]  # a live view of the open links
    _connections: Connections
    _contacts: Contacts
    _clock: Clock
    _rng: random.Random
    _counters: Counters
    leader: str = attrs.field(init=False, default="")
    _searches: dict[_Key, _Search] = attrs.field(init=False, factory=dict)  # for peers whose link has failed lately
    _tunnels: dict[tuple[_Key, str], tuple[Tunnel, Link]] = attrs.field(init=False, factory=dict)  # by intermediary too

    def intermediaries(self) -> dict[str, str]:
        """Return the intermediary of each peer with a detour, by name. Omit a detour that may only last a moment."""
        return {name: link.via for (name, _), link in self._current.items() if link.via and _is_lasting(link)}

    def problems(self) -> Iterator[Problem]:
        """Yield a problem for each peer that this node reaches through another node."""
        for name, via in sorted(self.intermediaries().items()):
            remedy = f"repair the network between the two nodes{self._contacts.describe_direct(name)}"
            yield Problem("link_detour", f"reaches {name} only through {via}; {remedy}", name)

    # ---- the search

    def tick(self) -> None:
        """Look for a detour to each peer whose link is silent or missing. Call this every 0.5 s."""
        earlier = self._searches
        self._searches = {}
        for key in [(name, channel) for name in self._contacts.peers() for channel in CHANNELS]:
            link = self._current.get(key)
            is_well = link is not None and not link.via and not self._is_suspect(key)
            if (is_well and key not in earlier) or key[0] == self._membership.name:
                continue
            search = earlier.get(key) or _Search()
            search.recent_ticks = _REPEAT_TICKS if link is not None and link.via else max(0, search.recent_ticks - 1)
            search.missing_ticks = 0 if self._works(key) else search.missing_ticks + 1
            if not is_well or search.recent_ticks:
                self._searches[key] = search
            if search.missing_ticks < _EAGER_TICKS or not search.missing_ticks % _EAGER_TICKS:
                self.ask(key)

    def ask(self, key: _Key) -> None:
        """Ask the peer for a sign of life through the voters and a few other nodes, if its link is suspect."""
        if not self._is_suspect(key) or key[0] not in self._contacts.peers():
            return
        self._searches.setdefault(key, _Search()).is_asking = True
        name, channel = key
        linked = [via for via, each in self._current if each is channel and via != name and self._direct(via, each)]
        others = [via for via in linked if via not in self._membership.voters]
        if len(others) > _OTHERS_ASKED:
            omitted = self._rng.sample(others, len(others) - _OTHERS_ASKED)
            linked = [via for via in linked if via not in omitted]
        for via in linked:
            self._send(key, via, Step.ASK)

    def _on_here(self, key: _Key, via: str) -> None:
        search = self._searches.get(key)
        if search is not None and search.is_asking:
            if not search.answers:
                self._clock.call_later(HEAD_START_S, self._choose, key, search)
            handicap_s = _LEADER_S * (via == self.leader) + _FAILED_S * (via == search.last_via)
            search.answers.setdefault(via, self._clock.now() + handicap_s + self._rng.uniform(0, _SPREAD_S))

    def _choose(self, key: _Key, search: _Search) -> None:
        """Open a detour through the best intermediary that has answered, unless the link works again."""
        via = min(search.answers, key=search.answers.__getitem__)
        search.answers.clear()
        search.is_asking = False
        if self._works(key) or self._is_opening(key):
            return
        if self._membership.dials(self._membership.name, key[0]):
            self._dial(key, via)
        else:
            self._send(key, via, Step.DIAL)

    def _works(self, key: _Key) -> bool:
        link = self._current.get(key)
        return link is not None and link.is_responsive

    def _is_suspect(self, key: _Key) -> bool:
        """Return True if a link fails. A link for pings counts a tick earlier, because a lease needs further time."""
        has_pings = key[1] is Channel.CONTROL and self.leader in (key[0], self._membership.name)
        return not self._works(key) or (has_pings and not self._current[key].is_talking)

    def _is_new(self, key: _Key) -> bool:
        """Return True if a link has just opened. It has probably overtaken the request for a detour."""
        link = self._current.get(key)
        return link is not None and link.open_ticks <= 1

    def _is_opening(self, key: _Key) -> bool:
        links = (link for (each, _), (_, link) in self._tunnels.items() if each == key)
        return any(link.state is State.HANDSHAKING and link.is_responsive for link in links)

    def _direct(self, name: str, channel: Channel) -> Link | None:
        """Return the direct link to a peer, or None."""
        link = self._current.get((name, channel))
        return link if link is not None and not link.via else None

    def _frame(self, key: _Key, step: Step, number: int = 0) -> Detoured:
        return Detoured(self._membership.name, key[0], key[1] is Channel.DATA, step, number)

    def _send(self, key: _Key, via: str, step: Step, number: int = 0) -> None:
        if link := self._direct(via, key[1]):
            link.send_detoured(self._frame(key, step, number))

    # ---- tunnels

    def _dial(self, key: _Key, via: str) -> None:
        self._open_tunnel(key, via, self._rng.getrandbits(62), dials=True)

    def _open_tunnel(self, key: _Key, via: str, number: int, *, dials: bool) -> Tunnel | None:
        """Start a link's handshake in a new tunnel. It replaces an older tunnel through the same intermediary."""
        first_hop = self._direct(via, key[1])
        if first_hop is None or self._connections.closing:
            return None
        if older := self._tunnels.get((key, via)):
            older[0].abortConnection()
        if search := self._searches.get(key):
            search.last_via = via
        tunnel = Tunnel(first_hop, self._frame(key, Step.PIECE, number), self._clock, self._forget)
        self._tunnels[key, via] = tunnel, self._connections.connect(tunnel, *(key if dials else ()))
        return tunnel

    def _forget(self, tunnel: Tunnel) -> None:
        self._tunnels.pop(((tunnel.header.target, tunnel.first_hop.channel), tunnel.via), None)

    def on_open(self, link: Link) -> None:
        """End the other tunnels to a link's peer, and hold a repeated detour. Called when the link becomes current."""
        key = link.peer.name, link.channel
        for (each, _), (tunnel, other) in tuple(self._tunnels.items()):
            if each == key and other is not link:
                tunnel.abortConnection()
        if link.via:
            self._counters.add("link_detours")
            search = self._searches.setdefault(key, _Search())
            link.pinned_ticks = HOLD_TICKS if search.recent_ticks and search.ends == link.ends else 0
            search.recent_ticks = _REPEAT_TICKS
            search.missing_ticks = 0
            search.last_via = link.via
            search.ends = link.ends

    def on_closed(self, link: Link) -> None:
        """End the tunnels that ran over a closed link."""
        for tunnel, _ in tuple(self._tunnels.values()):
            if tunnel.first_hop is link:
                tunnel.abortConnection()

    # ---- receiving

    def received(self, link: Link, frame: Detoured) -> None:
        """Pass on a frame that the link's peer sends to a third node, or handle one that it has passed on."""
        own = self._membership.name
        sender = link.peer.name
        channel = link.channel
        is_for_others = frame.target != own
        is_from_others = frame.source != sender
        is_circular = frame.source in (own, frame.target) or bool(link.via)
        if is_circular or is_for_others == is_from_others or frame.is_data != (channel is Channel.DATA):
            self._counters.add("link_frames_refused")
        elif is_from_others:
            self._arrived((frame.source, channel), sender, frame)
        elif onward := self._direct(frame.target, channel):
            self._counters.add("link_detour_bytes_passed", len(frame.data))
            onward.send_detoured(frame)

    def _arrived(self, key: _Key, via: str, frame: Detoured) -> None:
        if frame.step in (Step.PIECE, Step.CLOSE):
            self._on_tunnel_frame(key, via, frame)
            return
        if key not in self._current:
            self._contacts.keep_connected(key[0])  # the peer runs, so the direct link need not wait for its backoff
        if frame.step is Step.ASK:
            self._send(key, via, Step.HERE)
        elif frame.step is Step.HERE:
            self._on_here(key, via)
        elif self._may_dial(key):
            self._dial(key, via)

    def _may_dial(self, key: _Key) -> bool:
        own = self._membership
        is_needed = not self._is_new(key) and not self._is_opening(key)
        return is_needed and key[0] in self._contacts.peers() and own.dials(own.name, key[0])

    def _on_tunnel_frame(self, key: _Key, via: str, frame: Detoured) -> None:
        tunnel, _ = self._tunnels.get((key, via), (None, None))
        if tunnel is None or tunnel.header.number != frame.number:
            tunnel = self._accept(key, via, frame)
        if tunnel is not None and frame.step is Step.CLOSE:
            tunnel.on_close()
        elif tunnel is not None:
            tunnel.on_piece(frame)

    def _accept(self, key: _Key, via: str, frame: Detoured) -> Tunnel | None:
        """Return a new tunnel for a dialer's first piece. Return None for a frame of a tunnel that has ended."""
        if frame.step is not Step.PIECE or frame.offset or frame.read:  # an acceptor reads before it sends
            return None
        if self._is_new(key):
            self._send(key, via, Step.CLOSE, frame.number)
            return None
        return self._open_tunnel(key, via, frame.number, dials=False)


def _is_lasting(link: Link) -> bool:
    return link.open_ticks >= _SHOWN_TICKS or bool(link.pinned_ticks)
