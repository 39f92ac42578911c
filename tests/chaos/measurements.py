"""The method of each chaos command, and those of its figures that bench/FIGURES.md shows."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final


@dataclass(frozen=True)
class Line:
    """A table row. It shows the worst of the recorded figures that match, or their sum if `total` is set.

    `figure` and `case` are regular expressions for the start of a figure's name and case in `results.jsonl`.
    """

    label: str
    figure: str
    case: str = ""
    total: bool = False


@dataclass(frozen=True)
class Measurement:
    """The section of one chaos command."""

    title: str
    method: str
    lines: tuple[Line, ...]


_KILLED: Final = "(?!leaving)"
_PAUSE: Final = "longest pause of publishing"
_CALLERS: Final = "callers of the dead node.*worst"

MEASUREMENTS: Final = {
    "kills": Measurement(
        "Node failover",
        "Three voters and an observer carry 2,000 events a second. One node at a time is killed or stopped cleanly.",
        (
            Line("SUBSCRIBE latency after a kill, median", "SUBSCRIBED on a survivor, median", _KILLED),
            Line("SUBSCRIBE latency after a kill", "SUBSCRIBED on a survivor, worst", _KILLED),
            Line("SUBSCRIBE latency during a clean stop", "SUBSCRIBED on a survivor, worst", "leaving"),
            Line("pause in events between surviving nodes", _PAUSE),
            Line("events between surviving nodes", "events between survivors", total=True),
            Line("events lost, duplicated or reordered", "events (lost|doubled)", total=True),
            Line("time until calls to a killed node end", _CALLERS, _KILLED),
        ),
    ),
    "availability": Measurement(
        "Logins during kills",
        "One of five voters is killed every 30 s. Fifty clients each open a session every second.",
        (
            Line("sessions opened within 1 s", "attempts that succeeded"),
            Line("sessions interrupted on surviving nodes", "of these, not explained"),
        ),
    ),
    "partitions": Measurement(
        "Network partitions",
        "Clusters of three and five voters are partitioned in both directions, in one, or between two nodes only.",
        (
            Line("time until the minority stops serving", "the minority serves after the cut, worst"),
            Line("time until all nodes agree after healing", "tables are equal after healing, worst"),
            Line("elections per partition", "elections in one cut"),
        ),
    ),
    "detours": Measurement(
        "Cut links, pauses and distance",
        "One link drops or resets its packets, in one direction or both. Plain events, MQTT messages with QoS 1 and 2, "
        "and calls cross it, and sessions move between its ends. Far nodes use TLS and an election timeout of 2 s, and "
        "a proxy delays their round trips by 250 ms.",
        (
            Line("messages and calls, all cases", "messages and calls", total=True),
            Line("of these, lost, duplicated or reordered", "lost, duplicated", total=True),
            Line("moves of resumable and persistent MQTT sessions, none lost", "moves of sessions", total=True),
            Line("pause after a cut", "longest pause", "3 voters, (dropped|reset)"),
            Line("the same with workers", "longest pause", "3 voters with"),
            Line("the same between far nodes", "longest pause", "250 ms, (dropped|reset)"),
            Line("pause when the node in between is killed or hangs", "longest pause", ".*the node in between"),
            Line("pause on a link that flaps every second", "longest pause", ".*flaps"),
            Line("pause on a link that loses 20 or 60 % of its packets", "longest pause", ".*packets are lost"),
            Line("time from the repair until no detour remains", "time until no detour"),
            Line("memory growth of the node in between, in a flood to a freezing node", "growth of its memory"),
            Line("leases that it lost", "leases that it lost"),
            Line("pauses of a node, from 1 to 12 s", "pauses", total=True),
            Line("shortest one that ended sessions, election timeout 0.5 s", "shortest pause", "election timeout 0.5"),
            Line("the same with an election timeout of 2 s", "shortest pause", "election timeout 2"),
            Line("far nodes: plain event, median", "plain event"),
            Line("far nodes: call, median", "call to"),
            Line("far nodes: SUBSCRIBE on a follower, median", "SUBSCRIBE on a follower"),
            Line("far nodes: acknowledged retained event on a follower, median", "acknowledged retained event on a f"),
            Line("far nodes: pause in a rolling restart", "longest pause", "250 ms, rolling"),
        ),
    ),
    "pauses": Measurement(
        "Paused nodes",
        "SIGSTOP pauses the leader or a follower of three voters while requests wait in its sockets.",
        (
            Line("sessions ended by a pause under 5 s", "its sessions that ended after less"),
            Line("SUBSCRIBE latency on other nodes", "SUBSCRIBED elsewhere, worst"),
            Line("pause in events between other nodes", _PAUSE),
            Line("memory of a node that sends to the paused one", "memory of the node that sends"),
        ),
    ),
    "reconnects": Measurement(
        "Reconnect storm",
        "A node with 5,000 subscribers is killed. Each client reconnects after a random delay of up to 1 s.",
        (
            Line("time until 95 % have subscribed again", "95% are back"),
            Line("clients that missed their event or got it twice", "clients that did not get"),
            Line("pause in events between surviving nodes", _PAUSE),
            Line("memory, last storm / first storm", "memory after the last storm"),
        ),
    ),
    "churn": Measurement(
        "Memory leaks",
        "Clients of three voters join, subscribe, register, publish, call and leave, for 200,000 operations.",
        (
            Line("peak memory / memory after the first quarter", "highest memory"),
            Line("leaked rows, sessions and file descriptors", "rows, sessions or descriptors"),
        ),
    ),
    "weather": Measurement(
        "Packet loss and slow links",
        "Three voters carry 2,000 events a second. Links flap, lose 1 to 20 % of packets, or have 200 ms of delay.",
        (
            Line("event rate compared with a healthy network", "events heard", "(?!1 kB)"),
            Line("events lost", "events lost", "(?!1 kB)", total=True),
            Line("events lost on a link of 1 kB/s", "events lost", "1 kB"),
            Line("nodes fenced on that link", "nodes fenced", "1 kB"),
            Line("events duplicated or reordered", "events doubled", total=True),
            Line("time to detect a half-open link", ". notices"),
        ),
    ),
    "restarts": Measurement(
        "Cluster restart and membership changes",
        "All three voters are killed and restarted after 0.5 s. Then nodes join, leave and change address.",
        (
            Line("time from the kill to SUBSCRIBED", "kill of all nodes.*worst"),
            Line("time until a new node's clients reach others", ".*its clients reach others after, worst"),
        ),
    ),
    "clocks": Measurement(
        "Clock jumps",
        "libfaketime moves the wall clocks of nodes by an hour, back and forth.",
        (Line("suspensions, elections, lost sessions and events", "nodes|elections|sessions|events lost", total=True),),
    ),
    "rude": Measurement(
        "Half-open clients and oversized frames",
        "A firewall drops all packets of 20 clients. Other connections announce frames of up to an exabyte.",
        (
            Line("time until others can register their procedures", "others have the procedures"),
            Line("time until their sessions end, if no client wants those", "half-open clients are noticed"),
            Line("memory for 20 oversized frames", "memory while"),
        ),
    ),
    "rolling-restart": Measurement(
        "Rolling restart",
        "Nodes restart in turn while 60 clients publish.",
        (
            Line("publications lost, duplicated or refused", "problems"),
            Line("time to stop a node", "a node stops after, worst"),
        ),
    ),
    "unnoticed-restarts": Measurement(
        "Rolling restarts with the client packages",
        "Three nodes restart ten times behind HAProxy, with TLS and tokens. "
        "Five users, a single backend and two job workers are 50 ms away.",
        (
            Line("calls, and as many plain events", "calls"),
            Line("streams of 4 s, and as many jobs", "streams"),
            Line("faults that a client noticed", "faults"),
            Line("longest wait", "longest wait"),
        ),
    ),
    "slow-clients": Measurement(
        "Slow clients",
        "100 subscribers stop reading, under each policy.",
        (
            Line("memory for the slow clients", "memory"),
            Line("p99 latency of others, with / without them", "p99 of the others"),
        ),
    ),
    "mixture": Measurement(
        "Random faults",
        "Kills, pauses, partitions and packet loss hit three voters and an observer, several at a time.",
        (Line("faults", "faults of all kinds"), Line("recovery time", "the cluster is whole.*worst")),
    ),
    "infrastructure": Measurement(
        "Network, disk and DNS faults",
        "Links flap or drop large packets, the disk freezes, DNS fails and the cluster secret changes, all at once.",
        (
            Line("acknowledged events lost in a reported gap", "acknowledged events lost in", total=True),
            Line("acknowledged events lost silently", "acknowledged events lost silently", total=True),
            Line("longest delay of an event", "longest delay"),
        ),
    ),
    "leavers": Measurement(
        "Meta events and testaments",
        "Nodes are killed with 2,500 sessions in total. Watchers on the other nodes count the events.",
        (
            Line("events missing, duplicated or reordered", "on_|testaments|told in", total=True),
            Line("time until the last `on_leave`", "kill of the node.*worst"),
        ),
    ),
    "components": Measurement(
        "Components",
        "A component with `run: one` publishes every 20 ms while its node fails.",
        (
            Line("failover time after a kill", "another one.*worst", "killed"),
            Line("failover time after a pause or partition", "another one.*worst", "silent|cut off"),
            Line("failover time after a clean stop", "another one.*worst", "leaving"),
            Line("times that two instances were active", "times that", total=True),
        ),
    ),
    "power": Measurement(
        "Stops of all voters",
        "Three voters are killed while clients set and clear retained events. The other cases add "
        "an outdated voter, a founder that dies, a new disk and full disks.",
        (
            Line("acknowledged changes", "acknowledged changes", total=True),
            Line("age of the oldest lost change, all voters killed", "age of", "all killed"),
            Line("the same after a power failure, with `acknowledge_on_disk: false`", "age of", "power failure"),
            Line("age of the oldest lost change, other cases", "age of", "(?!all killed|power failure)"),
            Line("time until all voters serve", "time until all serve, worst", "all killed|power failure"),
            Line("time until two voters serve without the third", "time until two serve, worst", "outdated"),
        ),
    ),
    "recovery": Measurement(
        "Ordered histories",
        "Clients in Node.js, asyncio and Twisted publish to three voters "
        "and follow their history. The faults are kills, pauses, partitions, broken links and rolling restarts, half "
        "of them at the leader. `tests/checkers/feeds.py` checks what the clients recorded.",
        (
            Line("faults", "faults", "faults", total=True),
            Line("events delivered", "events delivered", "faults", total=True),
            Line("events lost, duplicated or reordered without `missed`, all cases", "violations", total=True),
            Line("`missed` during the faults", "reports of missed", "faults", total=True),
            Line("`missed` after a change of voters", "reports of missed", "voters"),
            Line("`missed` after all nodes were killed, of 27 subscriptions", "reports of missed", "stop"),
            Line("of these, with no event missing", "needless", "stop"),
            Line("`missed` after a restore, of 27 subscriptions", "reports of missed", "restore"),
            Line("`missed` after an overflow", "reports of missed", "overflow"),
            Line("of those, with no event missing", "needless", "overflow"),
        ),
    ),
    "long-jobs": Measurement(
        "Long jobs",
        "Six jobs of 60 s for each library run through each of ten rolling restarts, and each of five kills. "
        "The workers of a stopped node reconnect at once. Another queue gets about four short jobs a second.",
        (
            Line("restarts: jobs of both libraries", ".*: long jobs", "packages in restarts", total=True),
            Line("starts of their handlers with our libraries", ".*: starts", "packages in restarts", total=True),
            Line("the same with Autobahn", ".*: starts", "Autobahn in restarts", total=True),
            Line("longest wait of a short job", "wait of a short job, worst", ".* in restarts"),
            Line("kills: jobs of both libraries", ".*: long jobs", "packages in kills", total=True),
            Line("starts of those with our libraries", ".*: starts", "packages in kills", total=True),
            Line("starts of those with Autobahn", ".*: starts", "Autobahn in kills", total=True),
            Line("longest wait of a short job at a kill", "wait of a short job, worst", ".* in kills"),
        ),
    ),
    "bad-workers": Measurement(
        "Bad workers",
        "Two healthy workers with five slots each get 1,000 jobs of 0.25 s. One more worker raises an exception for "
        "each job, and another never answers. The queue's `timeout_s` is 5. Our libraries and both Autobahn libraries "
        "take part in turn.",
        (
            Line("time of the healthy workers alone", "time alone"),
            Line("time beside the bad workers", "time beside"),
            Line("that time less one timeout, divided by the time alone", "that time less"),
            Line("calls to the crashing worker", "calls to the crashing"),
            Line("calls to the hanging worker", "calls to the hanging"),
        ),
    ),
    "balancers": Measurement(
        "Load balancers",
        "The manual's load balancers run as printed, in front of three nodes. Autobahn|JS, wampy.js, paho-mqtt and two "
        "publishers connect to each node through each of them. A power failure drops all packets of a node.",
        (
            Line("power failure until the disconnect, with HAProxy", "(?!direct|nginx,).*disconnected after"),
            Line("the same with nginx alone", "nginx, (?!late).*disconnected after"),
            Line("the same if the client starts to send 4 s later", "nginx, late.*disconnected after"),
            Line("the same for a direct paho-mqtt with `keepalive=5`", "direct.*disconnected after"),
            Line("other direct clients that are still connected after 30 s, of 5", "direct.*still", total=True),
            Line("time until a lost client's session ends, with `ping_timeout_s: 3600`", "(?!direct|Caddy).*lasts"),
            Line("the same behind Caddy", "Caddy.*lasts"),
        ),
    ),
    "added-node": Measurement(
        "An added node",
        "3,000 users with TLS, tokens and an authorizer use three nodes. A fourth joins, and `wampha rebalance` runs "
        "twice. They connect through HAProxy, a random load balancer, or a list of URLs. All users and backends share "
        "one Node.js process, so each wait includes the TLS handshakes of the others. "
        "That process and the nodes fill both cores during the command.",
        (
            Line("time of the command", "time of the command"),
            Line("moves per ideal move", "moves per ideal"),
            Line("largest deviation from the average", "largest deviation"),
            Line("moves of the second run", "moves of a second", total=True),
            Line("events, calls and jobs", ".* that arrived", total=True),
            Line("losses, repeats, reconnects and changes of presence", "faults that", total=True),
            Line("longest wait before the command", "longest wait before"),
            Line("longest wait during the command", "longest wait during"),
        ),
    ),
    "workers": Measurement(
        "Worker failover",
        "The three workers of a standalone node are killed in turn, under 2,000 events a second.",
        (
            Line("SUBSCRIBE latency on other workers", "SUBSCRIBED.*worst"),
            Line("pause in events between other workers", _PAUSE),
            Line("their lost sessions and events", "sessions of other|events lost", total=True),
            Line("time until calls to a killed worker end", _CALLERS),
        ),
    ),
}
