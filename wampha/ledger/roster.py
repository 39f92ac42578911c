"""Keep the list of voters that is in effect, and exchange it with the other nodes (protocol rules 90-93, 426).

`cluster.voters` only says which voters a node *wants*. Elections, commits, leases and foundings count the list *in
effect*. That list has a version, and each node adopts the newest one that it hears. `voter_change.py` creates versions.

A node accepts a new wanted list only if the voters in both lists are a majority of each. Otherwise the added or the
removed voters could found a second cluster (rule 90).

The same report reaches every node, even outside a cluster. So it also spreads the news of a possible loss (rule 554).
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, Protocol

from wampha.ledger.disk.stored_data import format_time
from wampha.ledger.disk.voter_files import NO_LOSS, LossReport
from wampha.ledger.frames import Listed, VoterList, encode
from wampha.names.voters import share_majority
from wampha.system.logger import Logger

_MAY_BE_LOST: Final = (
    "the cluster may have lost acknowledged events at {time}: it started although most voters had no intact journal. "
    "Check your data, and restore a backup or a kept journal if you need to. Then run `wampha accept-loss` on any node "
    "to clear this report"
)


class RosterLinks(Protocol):
    def send_control(self, name: str, data: bytes, /) -> bool: ...

    def set_voters(self, voters: Mapping[str, str], /) -> None:
        """Use these voters, as name -> `host:port`, for dialling and handshakes from now on. Open links stay open."""


class VoterListStore(Protocol):
    @property
    def loaded(self) -> VoterList | None:
        """The list that this node's previous process saved last."""

    @property
    def lacks_checksum(self) -> bool:
        """True if `loaded` may have unnoticed damage."""

    def save(self, voters: VoterList) -> None:
        """Store the list for this node's next process. Never block or raise."""

    def close(self) -> None:
        """Wait briefly until the last list is stored."""


class Roster:
    """The list of voters in effect on this node, and the configured lists of this node and its connected peers."""

    _log = Logger(namespace="wampha.ledger")

    def __init__(
        self,
        wanted: Mapping[str, str],
        links: RosterLinks,
        store: VoterListStore | None,
        dead_after_s: float | None = None,
    ) -> None:
        """`wanted` maps the names in `cluster.voters` to their addresses. Each report includes `dead_after_s`."""
        self._dead_after_s: Final = dead_after_s
        self._links: Final = links
        self._store: Final = store
        self.wanted = dict(wanted)
        self.current = first_list(wanted, store)
        # A list without a checksum may be damaged, so the members must not adopt its version (rule 426).
        self._hides_version = store is not None and self.current is store.loaded and store.lacks_checksum
        self.names: Final = self.current.names()  # changes in place, because all parts of the ledger share it
        self.heard: Final[dict[str, Listed]] = {}  # connected peer -> its last report
        self.ready = False  # as last reported; see `Listed`
        self._synced: bool | None = None  # as last reported
        self.loss = NO_LOSS  # the latest report that this node has heard
        self.agreed = True  # this node and all connected peers want the voters in effect
        self._peers: Final[set[str]] = set()  # the connected peers that get this node's reports

    def start(self) -> None:
        self._publish()

    def stop(self) -> None:
        if self._store:
            self._store.close()

    @property
    def addresses(self) -> dict[str, str]:
        """The address of each voter in effect. This node's configuration overrules the list."""
        return {name: self.wanted.get(name, address) for name, address in self.current.voters}

    @property
    def wants_change(self) -> bool:
        """True if this node's `cluster.voters` has other names than the list in effect."""
        return self.wanted.keys() != set(self.names)

    def may_lead(self, peer: str) -> bool:
        """Return True if the peer is a voter by this node's list or by its own, which may be of another cluster."""
        return peer in self.names or (peer in self.heard and peer in self.heard[peer].voters.names())

    def is_newer(self, voters: VoterList, cluster: int | None) -> bool:
        """Return True if a node in `cluster`, or in none, must adopt this list (protocol rule 92)."""
        if cluster is None:
            return self._preference(voters) > self._preference(self.current)
        return cluster == voters.cluster and _rank(voters) > _rank(self.current)

    def list_of(self, cluster: int) -> VoterList:
        """Return the newest known list of a cluster that this node enters.

        A new cluster has none yet. Its voters are then those that this node knows.
        """
        known = (self._reported_list(), *(each.voters for each in self.heard.values()))
        first = VoterList(cluster, 0, 0, tuple(self.addresses.items()))
        return max((each for each in known if each.cluster == cluster), key=self._preference, default=first)

    def _preference(self, voters: VoterList) -> tuple[object, ...]:
        """Order lists outside a cluster. If stored lists of one version differ, the unwanted one is damaged."""
        is_wanted = voters.cluster != 0 and self.wanted.keys() == set(voters.names())
        return _version(voters), is_wanted, _rank(voters)

    # ---- changes

    def use(self, voters: VoterList) -> bool:
        """Put a list into effect, store it, and report it to all peers. Return True if it has other names."""
        if voters == self._reported_list():
            return False
        self._hides_version = False
        changed = set(voters.names()) != set(self.names)
        if self._synced:
            self._synced = False
        self.current, self.names[:] = voters, voters.names()
        if changed:
            self._log.info("the voters are now {names}", names=", ".join(self.names))
        if self._store and voters.cluster:
            self._store.save(voters)
        self._publish()
        return changed

    def want(self, wanted: Mapping[str, str]) -> None:
        """Apply a reloaded `cluster.voters`."""
        self.wanted = dict(wanted)
        self._publish()

    def set_ready(self, ready: bool, *, synced: bool | None) -> None:
        if (ready, synced) != (self.ready, self._synced):
            self.ready = ready
            self._synced = synced
            self._report(*self._peers)

    def merge_loss(self, loss: LossReport) -> None:
        """Adopt a report of a possible loss and pass it on, if it is news."""
        if loss <= self.loss:
            return
        self.loss = loss
        if message := self.loss_message():
            self._log.warn("{sentence}", sentence=message)
        self._report(*self._peers)

    def loss_message(self) -> str | None:
        """Return a message for the operator while a possible loss is not accepted."""
        return None if self.loss.is_accepted else _MAY_BE_LOST.format(time=format_time(self.loss.time_ms))

    # ---- peers

    def on_up(self, peer: str) -> None:
        """Report the list to a peer. Call this before anything else is sent over a new link (protocol rule 91)."""
        self._peers.add(peer)
        self._report(peer)

    def on_down(self, peer: str) -> None:
        self._peers.discard(peer)
        self.heard.pop(peer, None)
        self._compare()

    def on_listed(self, peer: str, listed: Listed) -> None:
        self.heard[peer] = listed
        self.merge_loss(listed.loss)
        if self._hides_version and self._is_outdated(listed.voters):
            self._hides_version = False
            self._report(*self._peers)
        self._compare()

    def own_report(self) -> Listed:
        wanted = tuple(self.wanted.items())
        return Listed(self._reported_list(), wanted, self.ready, self._dead_after_s, self._synced, self.loss)

    def _reported_list(self) -> VoterList:
        """Return the list in effect, but without a version that may be damaged, so that no member adopts it."""
        if self._hides_version:
            return VoterList(0, 0, 0, tuple(self.addresses.items()))
        return self.current

    def _is_outdated(self, voters: VoterList) -> bool:
        """Return True if a peer with this list counts other voters, and would adopt this node's list."""
        return set(voters.names()) != set(self.names) and _version(voters) < _version(self.current)

    def _publish(self) -> None:
        self._links.set_voters(self.addresses)
        self._report(*self._peers)
        self._compare()

    def _report(self, *peers: str) -> None:
        data = encode(self.own_report())
        for peer in sorted(peers):
            self._links.send_control(peer, data)

    def _compare(self) -> None:
        reports = (self.own_report(), *self.heard.values())
        self.agreed = all(dict(each.wanted).keys() == set(self.names) for each in reports)


def first_list(wanted: Mapping[str, str], store: VoterListStore | None) -> VoterList:
    """Return the list with which a process starts: the stored one, or else its configuration (protocol rule 93).

    A running cluster never changes to a list without a common majority. If `wanted` is one, the operator has stopped
    all nodes, and the stored list no longer counts.
    """
    stored = store.loaded if store else None
    if stored and share_majority(stored.names(), wanted):
        return stored
    return VoterList(0, 0, 0, tuple(wanted.items()))


def _rank(voters: VoterList) -> tuple[int, int, int, int, list[str]]:
    """Order lists by version, and alike on all nodes. Among equal versions, all settle on the shortest list."""
    return *_version(voters), -len(voters.voters), sorted(voters.names())


def _version(voters: VoterList) -> tuple[int, int, int]:
    return voters.cluster, voters.term, voters.number
