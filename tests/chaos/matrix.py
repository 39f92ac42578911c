"""The fault matrix. A test that injects a fault has the marker `fault(NUMBER)`."""

from __future__ import annotations

from typing import Final

FAULTS: Final = {
    1: "kill -9 of the leader under load",
    2: "kill -9 of a follower, of an observer",
    3: "kill -9 at every point: between any two simulated events, and during a snapshot transfer",
    4: "leader stopped for 0.2 to 30 s",
    5: "follower stopped, its sockets full",
    6: "partition into majority and minority",
    7: "links open one way only",
    8: "bridge: two that see a third, not each other",
    9: "a link that flaps",
    10: "loss of 1, 5, 20 %",
    11: "delay of 50 and 200 ms, jitter, 1 kB/s",
    12: "disk full",
    13: "journal damaged",
    14: "disk hangs",
    15: "file descriptors exhausted",
    16: "subscribers that do not read",
    17: "a thousand slow subscribers of a busy topic",
    18: "half-open client",
    19: "half-open link between nodes",
    20: "all clients of a killed node reconnect at once",
    21: "churn of sessions, subscriptions, registrations",
    22: "rolling restart, clean leave",
    23: "rolling upgrade and rollback",
    24: "kill -9 of all nodes",
    25: "members come, go, and move to another address",
    26: "wall clock stepped by an hour",
    27: "machine frozen for a minute",
    28: "oversized frames",
    38: "log commands that a node cannot read or apply",
    40: "callee's node killed in the middle of calls",
    41: "CANCEL, INTERRUPT and progressive results between nodes that lose their link",
    42: "callees of a shared procedure join, leave and die",
    43: "meta events and testaments when nodes die",
    44: "kill -9 of a worker, with the log's leader or without",
}
