"""Finds the slow data links of a cluster, and the node to drain, in the reports of `links/link_delays.py`.

Either end of a link can cause its delay. So a node is blamed only if it is an end of every slow link, and the links
between the other nodes are known to be prompt.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from typing import TYPE_CHECKING, Final

from wampha.base.problems import Problem
from wampha.base.status import SlowDataLinks
from wampha.names.workers import node_of

if TYPE_CHECKING:  # `wampha status` imports this module, and must start without the router's code
    from wampha.links.frames import LateLink

_SLOW_S: Final = 2.5  # reports begin a second earlier, so equally busy links are all known before one is slow
_NEGLIGIBLE_SHARE: Final = 0.5  # of the longest wait; a shorter wait elsewhere does not excuse a node
_FULL_BYTES: Final = 64 * 1024  # status queries alone can cause a smaller backlog, in either direction
_NAMED_NODES: Final = 5  # keeps the message short

_Reports = Mapping[str, Sequence["LateLink"]]  # process -> its late links
_Pair = frozenset[str]  # the nodes at the ends of a link


def slow_data_links(reports: _Reports, peers: Collection[str]) -> SlowDataLinks | None:
    """Return the finding, or None if no data link between two nodes is slow. A node's slowest worker stands for it."""
    waits_s = _waits_s(reports)
    longest_s = max(waits_s.values(), default=0.0)
    if longest_s < _SLOW_S:
        return None
    pairs = [pair for pair, wait_s in waits_s.items() if wait_s >= _NEGLIGIBLE_SHARE * longest_s]
    suspect = _flooded_end(pairs[0], reports) if len(pairs) == 1 else _common_end(pairs)
    if suspect is None and len(waits_s) > 1:  # a shorter wait can still show which end of a stuck link is at fault
        pairs = list(waits_s)
        suspect = _common_end(pairs)
    ends = frozenset.union(*pairs)
    others = {node_of(name) for name in (*peers, *reports)} - {suspect}
    has_witness = len(others) > 1 and any(node_of(name) in others for name in reports)
    return SlowDataLinks(node=suspect if has_witness else None, ends=sorted(ends), delay_s=longest_s)


def slow_data_links_note(slow: SlowDataLinks) -> Problem:
    node = slow["node"]
    peers = [name for name in slow["ends"] if name != node]
    delay = f"messages wait up to {slow['delay_s']:.1f} s"
    if node is None:
        message = (
            f"data links between {_listed(peers)} are slow: {delay}. No single node is known to be the cause; "
            "check the network's bandwidth and the nodes' load, or send less between nodes"
        )
        return Problem("data_link_slow", message)
    remedy = f"Run `wampha drain --keep-running` on {node}, and check its bandwidth, MTU and load"
    if len(peers) > 1:
        return Problem("data_link_slow", f"its data links with {_listed(peers)} are slow: {delay}. {remedy}")
    alternative = f"If the delay follows its clients, take it back and drain {peers[0]}"
    return Problem("data_link_slow", f"its data link from {peers[0]} is slow: {delay}. {remedy}. {alternative}")


def _waits_s(reports: _Reports) -> dict[_Pair, float]:
    """Return the longest wait between each two nodes, in either direction."""
    waits_s: dict[_Pair, float] = {}
    for source, links in reports.items():
        for link in links:
            pair = frozenset((node_of(source), node_of(link.target)))
            if len(pair) > 1:
                waits_s[pair] = max(link.wait_s, waits_s.get(pair, 0.0))
    return waits_s


def _common_end(pairs: Sequence[_Pair]) -> str | None:
    return next(iter(frozenset.intersection(*pairs)), None)


def _flooded_end(pair: _Pair, reports: _Reports) -> str | None:
    """Return the end that is sent more than the link can carry, or None if that is true of both or neither."""
    backlogs = Counter[str]()  # receiving node -> bytes
    for source, links in reports.items():
        for link in links:
            if {node_of(source), node_of(link.target)} == pair:
                backlogs[node_of(link.target)] += link.backlog_bytes
    lesser, greater = sorted(pair, key=lambda node: backlogs[node])
    return greater if backlogs[greater] >= 2 * backlogs[lesser] + _FULL_BYTES else None


def _listed(names: Sequence[str]) -> str:
    if len(names) > _NAMED_NODES:
        return f"{len(names)} nodes"
    return f"{', '.join(names[:-1])} and {names[-1]}"
