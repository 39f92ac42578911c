"""Telling the cluster of this node's sessions: behind WELCOME, which does not wait for it.

A session joins and leaves here, and that is reported in the next turn of the reactor. Each fact takes effect once
(`session_updates.py`), so nothing need be compared after a snapshot but what others did to sessions of this node.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterable, Mapping, Sequence
from types import MappingProxyType
from typing import Any, Final

import msgspec

from wampha.routing.ports import Ports
from wampha.routing.resume.resumption import Key
from wampha.routing.sessions.ends import ID_TAKEN, Ending, How
from wampha.routing.sessions.kill import SessionKiller
from wampha.routing.sessions.session import Session
from wampha.routing.sessions.session_updates import SessionUpdates
from wampha.state.apply_sessions import kill_matches
from wampha.state.changes import SessionIdTaken, SessionJoined, SessionLeft, SessionsMatched
from wampha.state.session_table import LOST_MAX, LostSession, SessionRow
from wampha.state.session_updates import (
    DETACHED,
    SESSION,
    AnyFact,
    Come,
    Detach,
    End,
    Join,
    Kill,
    Lock,
    Modify,
    Revive,
    Transport,
)

# What is said if whoever killed a session gave no reason (advanced profile, "Session Meta API").
KILLED_REASON: Final = "wamp.close.killed"
# Of a session that somebody killed while this node took a snapshot in place of the log: the reason is not known.
KILLED: Final = Ending(How.EXPELLED, KILLED_REASON)
_OF_SESSIONS: Final = frozenset((SessionJoined, SessionLeft, SessionIdTaken, SessionsMatched))  # these may end sessions
DISCARDED: Final = Transport("discarded")  # marks a session that joins only to be removed; no event announces it


class SessionRegistry:
    """What this node tells the cluster of its sessions, and learns about them."""

    def __init__(self, ports: Ports, *, session_killer: SessionKiller) -> None:
        self._ledger: Final = ports.ledger
        self._clock: Final = ports.clock
        self._session_killer: Final = session_killer
        self.session_updates: Final = SessionUpdates(ports)
        self._sessions: Final[dict[int, Session]] = {}  # open ones of this incarnation by id
        # The last sessions that were killed, on any node. One that was moving or lost may still try to join.
        self._kills: Final[OrderedDict[int, Kill]] = OrderedDict()

    # ---- what happens to sessions of this node

    def joined(
        self, session: Session, join: Join, key: Key | None = None, more: Mapping[str, Any] = MappingProxyType({})
    ) -> None:
        """The session is open; `join` tells of it, `key` is what opens it if this node dies.

        `more`: what else everybody may know.
        """
        self._begin(session)
        facts: list[AnyFact] = [join]
        if more:
            facts.append(Modify(session.realm, session.id, dict(more)))
        if key is not None:
            facts.append(Lock(session.id, key.digest, key.evidence))
        self.session_updates.report(*facts)

    def came(self, session: Session, join: Join) -> None:
        """Report that a session continues here with a new connection; it may come from another node."""
        if session.id not in self._sessions:
            self._begin(session)
        self.session_updates.report(Come(*msgspec.structs.astuple(join)))

    def killed(self, session: int) -> Ending | None:
        """Return the ending of a session that was killed recently, on any node."""
        kill = self._kills.get(session)
        if kill is not None:
            return _killed(kill)
        return KILLED if self._ledger.tables.session_table.is_killed(session) else None

    def parted(self, session: Session) -> None:
        """The session goes on at another node, which will say so."""
        self._sessions.pop(session.id, None)

    def revived(self, session: Session) -> None:
        """A session of a dead node goes on here, as the cluster has decided."""
        self._begin(session)

    def _begin(self, session: Session) -> None:
        session.since = self._clock.now()
        self._sessions[session.id] = session

    def locked(self, session: Session, key: Key) -> None:
        """What opens the session if this node dies."""
        self.session_updates.report(Lock(session.id, key.digest, key.evidence))

    def detached(self, session: Session) -> None:
        """The session has lost its connection and goes on: its testaments for that are due."""
        if session.id in self._sessions:
            session.testaments.pop(DETACHED, None)
            self.session_updates.report(Detach(session.id))

    def ended(self, session: Session) -> None:
        """The session is over, however it ended."""
        if self._sessions.pop(session.id, None) is not None:
            self.session_updates.report(End(session.id))
            # If its old node died while it moved here, its old token would still revive it.
            lost = session.resumable and self._ledger.tables.session_table.locks.lost(session.realm, session.id)
            if lost:
                self.session_updates.report(*discarding(lost))

    # ---- what the ledger tells

    def applied(self, changes: Iterable[Any]) -> None:
        """Sessions of this node may have been killed, or refused for their id."""
        self.session_updates.settle()
        told = [change for change in changes if type(change) in _OF_SESSIONS]
        if told:
            with self.session_updates.withheld():
                self._end_expelled(self._expelled(told))
        self.session_updates.notify_safe()

    def _expelled(self, changes: Iterable[Any]) -> dict[int, Ending]:
        owner, expelled = self._ledger.owner, dict[int, Ending]()
        if self._dead():
            return expelled
        for change in changes:
            kind = type(change)
            if kind is SessionJoined:
                if change.member.id in self._kills:
                    self._kill_again(change.member)
            elif kind is SessionLeft and change.member.owner == owner:
                expelled[change.member.id] = KILLED if change.killed is None else _killed(change.killed)
            elif kind is SessionIdTaken and change.owner == owner:
                expelled[change.session] = ID_TAKEN
            elif kind is SessionsMatched:
                self.session_updates.met(change)
                if change.kill is not None:
                    expelled.update(self._met_on_their_way(change.kill))
                    expelled.update(self._remember(change.kill, (*change.sessions, *(each.id for each in change.lost))))
        return expelled

    def _remember(self, kill: Kill, sessions: Sequence[int]) -> dict[int, Ending]:
        """Note killed sessions. Return those that are here, whichever node the table named as their home."""
        short = msgspec.structs.replace(kill, of=SESSION, value=0, message=None)  # without texts of any length
        self._kills.update(dict.fromkeys(sessions[-LOST_MAX:], short))
        while len(self._kills) > LOST_MAX:
            self._kills.popitem(last=False)
        return dict.fromkeys((each for each in sessions if each in self._sessions), _killed(kill))

    def _kill_again(self, member: SessionRow) -> None:
        """End a killed session that another node resumed: an older release, or a node that missed the Kill."""
        if member.transport != DISCARDED:
            self.session_updates.report(msgspec.structs.replace(self._kills[member.id], value=member.id))

    def _dead(self) -> bool:
        """Whether this incarnation was declared dead: nobody killed its sessions, and the fence says why they end."""
        return self._ledger.owner.incarnation in self._ledger.tables.dead

    def _end_expelled(self, expelled: dict[int, Ending]) -> None:
        present = [(self._sessions[each], ending) for each, ending in expelled.items() if each in self._sessions]
        if present:
            self._session_killer.expel(present)

    def installed(self) -> None:
        """A snapshot replaced the tables: sessions of this node may be gone from them."""
        self.session_updates.installed()
        if not self._dead():
            table = self._ledger.tables.session_table
            owned = table.owned(self._ledger.owner)
            joining = {join.session for join in self.session_updates.joining() if not table.is_killed(join.session)}
            gone = [each for each in self._sessions if each not in joining and each not in owned]
            self._end_expelled(dict.fromkeys(gone, KILLED))
        self.session_updates.notify_safe()

    def reset(self) -> None:
        """The incarnation is dead, and its sessions with it (rules 4, 28); reports begin anew."""
        self._sessions.clear()
        self.session_updates.reset()

    def stop(self) -> None:
        """Report nothing any more: the incarnation leaves, and its sessions with it (rules 5, 28)."""
        self._sessions.clear()
        self.session_updates.stop()

    def _met_on_their_way(self, kill: Kill) -> dict[int, Ending]:
        """Sessions that the table did not show yet: they end too, though nobody is told of them."""
        members = (SessionRow.of(join, self._ledger.owner) for join in self.session_updates.joining())
        return {
            member.id: _killed(kill)
            for member in members
            if member.realm == kill.realm and member.id != kill.spared and kill_matches(kill, member)
        }


def _killed(kill: Kill) -> Ending:
    return Ending(How.EXPELLED, kill.reason, kill.message)


def discarding(lost: LostSession) -> tuple[AnyFact, ...]:
    """Return the facts that remove a lost session from the tables of every release: revive it, then end it."""
    names = (lost.authid, lost.authrole, lost.authmethod, lost.authprovider)
    return Revive(lost.id, lost.realm, *names, DISCARDED, lost.digest), End(lost.id)


def transport_of(client: str) -> Transport:
    """How a client is connected, from `Client.describe`."""
    peer, kind, protocol, *_ = (*client.split(" "), "", "")
    return Transport(kind, protocol, peer)


def join_of(session: Session, client: str) -> Join:
    """What is told of a session that is open; `client`: see `Client.describe`."""
    grant = session.grant
    return Join(
        session=session.id,
        realm=session.realm,
        authid=grant.authid,
        authrole=grant.authrole,
        authmethod=grant.authmethod,
        authprovider=grant.authprovider,
        transport=transport_of(client),
    )
