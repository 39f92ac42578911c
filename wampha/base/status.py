"""The fields of a node's status and of the cluster's status, as `/status` and `wampha status --json` show them.

Any field may be absent: each part of a node returns only its own fields. The annotation of each field has a function
that merges the values of a node's workers, starting with the first worker's.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from functools import cache, partial
from typing import Annotated, Any, TypedDict, TypeVar, cast, get_type_hints

_Type = TypeVar("_Type")


def merged[Fields: Mapping[str, object]](kind: type[Fields], parts: Sequence[Fields]) -> Fields:
    """Merge the workers' `parts` by the rules in `kind`. A field without a rule has the first worker's value."""
    found = dict(parts[0])
    for key, rule in merge_rules(kind).items():
        if rule and (values := [part[key] for part in parts if key in part]):
            found[key] = rule(values)
    return cast("Fields", found)


@cache
def merge_rules(kind: type) -> Mapping[str, Callable[[list[Any]], object] | None]:
    return {key: hint.__metadata__[0] for key, hint in get_type_hints(kind, include_extras=True).items()}


def gauge_summaries(gauges: Mapping[str, int]) -> dict[str, str]:
    """Return a line for each extension with gauges. The gauge `shop_open_orders` gives `open orders 3` for `shop`."""
    parts: dict[str, list[str]] = {}
    for name, value in gauges.items():
        extension, *words = name.split("_")
        parts.setdefault(extension, []).append(f"{' '.join(words)} {value:,}")
    return {extension: "; ".join(each) for extension, each in parts.items()}


def _sum_by_key(parts: Sequence[Mapping[str, int]]) -> dict[str, int]:
    total = Counter[str]()
    for part in parts:
        total.update(part)
    return dict(total)


def _largest(parts: Sequence[Sequence[int]]) -> list[int]:
    return sorted((size for part in parts for size in part), reverse=True)[: max(map(len, parts))]


def _distinct_notes(parts: Sequence[Sequence[dict[str, Any]]]) -> list[dict[str, Any]]:
    notes = {(note["kind"], note["subject"]): note for part in parts for note in part}
    return list(notes.values())


def _joined[Item](parts: Sequence[Sequence[Item]]) -> list[Item]:
    return [each for part in parts for each in part]


First = Annotated[_Type, None]  # the first worker's value stands for the node
Special = Annotated[_Type, None]  # `observe.status.workers.node_status` merges it, with the help of other fields
Sum = Annotated[_Type, sum]
Max = Annotated[_Type, max]
SumByKey = Annotated[dict[str, int], _sum_by_key]
AnyMessage = Annotated[str | None, lambda messages: next(filter(None, messages), None)]


class LinkStatus(TypedDict, total=False):
    up: Annotated[bool, all]
    refusal: AnyMessage
    fault: AnyMessage
    via: AnyMessage  # the node through which the link takes a detour
    behind: Annotated[bool, any]  # the send queue is long
    queue_bytes: Sum[int]
    round_trip_s: First[float | None]
    lifeline: Annotated[bool, all]  # a lifeline would prove the peer's crash; absent between two observers
    no_lifeline: AnyMessage  # the reason if not


class SlowStatus(TypedDict):
    clients: Sum[int]
    bytes: Sum[int]
    largest_bytes: Annotated[list[int], _largest]


class ArrivalsStatus(TypedDict):
    """The large messages that are still arriving, or that their connections keep until they can be routed."""

    bytes: Sum[int]
    budget_bytes: Sum[int]
    waiting: Sum[int]  # connections that wait for room in the budget


class StorageStatus(TypedDict, total=False):
    """A journal's state. A standalone node's first three workers each have one."""

    path: First[str]
    position: First[list[int]]
    failure: AnyMessage
    damage: AnyMessage
    erased: Annotated[int, min]  # the last deletion that has left the files
    kept: Annotated[list[str], _joined]  # the paths of the journals that are set aside
    journal_bytes: First[int]
    free_bytes: First[int | None]
    sync_s: Max[float]
    lags: Annotated[bool, any]


def _merged_storage(parts: Sequence[StorageStatus | None]) -> StorageStatus | None:
    journals = [part for part in parts if part]
    return merged(StorageStatus, journals) if journals else None


class TurnsStatus(TypedDict):
    """The event loop's iterations. Busy time is the workers' average, so 100 % means that all are saturated."""

    count: Sum[int]
    longest_s: Max[float]
    total_s: Annotated[float, lambda times: round(sum(times) / len(times), 3)]
    lasting_s: SumByKey


class DelaysStatus(TypedDict, total=False):
    """The recent average delays of one process. None means that it has too few samples."""

    leader: str | None
    round_trip_s: float | None  # of the pings to that leader
    cpu_s: float | None  # the wait until the event loop runs a timer that is due
    pause_s: float  # the longest such wait
    sync_s: float | None
    rewrite_lags: bool  # the disk cannot keep up with a rewrite of the journal
    queries_s: dict[str, float]  # voter -> the round trip of recent status queries


class SlowNode(TypedDict):
    node: str
    cause: str  # "link", "cpu", "link_or_cpu" or "disk"
    delay_s: float


class SlowDataLinks(TypedDict):
    node: str | None  # the node to drain; None if no single node is known to be the cause
    ends: list[str]  # the nodes at the ends of these links
    delay_s: float


class ShareStatus(TypedDict):
    """A `disruptions.Share`."""

    realm: str
    authid: str
    client_id: str
    count: int
    uri: str
    cause: str


class TallyStatus(TypedDict):
    """A `disruptions.Tally` of one process, with the fields of its reason."""

    kind: str
    effect: str
    remedy: str
    repeats: int
    per_user: bool
    count: int
    age_s: float
    shares: list[ShareStatus]  # the largest few
    normal_if: str
    suspect_repeats: int
    suspects: list[ShareStatus]


class ConfigStatus(TypedDict):
    digest: str | None
    differing: Mapping[str, Sequence[str]]  # node -> the parts in which its configuration differs


class NodeStatus(TypedDict, total=False):
    """The status of one process, or of a node whose workers were merged."""

    name: Special[str]
    version: First[str]
    uptime_s: Max[float]
    started_s: Max[float]  # changes when any worker restarts, so the dashboard computes no rate across that
    stage: First[str]
    ready: Special[bool]
    drained: First[bool]
    listening: First[bool]
    waits_for: First[str | None]
    waits_for_links: First[str | None]  # why a starting voter that serves is not ready yet
    problems: Special[list[dict[str, Any]]]  # each is a `Problem`
    notes: Annotated[list[dict[str, Any]], _distinct_notes]  # in `problems`, earlier releases would see faults
    data_notes: First[list[dict[str, Any]]]  # the same, for the stored data that all nodes share
    reasons: Special[list[str]]
    config: Special[ConfigStatus]
    differing_keys: First[dict[str, list[str]]]  # other node -> the keys in which its settings differ
    config_refused: First[bool]
    restart_pending: First[list[str]]  # the file's changes that are not in effect
    config_ignored: First[list[str]]  # of those, the settings that all nodes share
    certificates: First[dict[str, float | None]]
    certificates_late: First[list[str]]
    components: First[dict[str, dict[str, Any]]]
    uplinks: First[list[dict[str, Any]]]  # those that this node runs
    programs: First[dict[str, dict[str, Any]]]
    extensions: Special[dict[str, str]]
    gauges: SumByKey  # of the extensions
    # the ledger
    role: Special[str]
    cluster: First[int | None]
    refused: First[str | None]
    founding: First[str | None]
    needs_all_voters: First[bool]  # this voter has no stored data, and a new cluster waits for each voter
    data_from: First[str | None]
    voters: First[list[str]]
    members: First[list[str]]
    peers: First[list[str]]
    nodes: Special[int]
    links: Special[dict[str, LinkStatus]]
    crash_wait: AnyMessage  # why the cluster would wait after this node's crash, despite its lifelines
    leader: First[str | None]
    leading: First[bool]
    has_leader: First[bool]
    term: First[int]
    serving: First[bool]
    lease_left_s: First[float]
    clock_ahead_s: First[int]  # the wall clock minus the cluster's time
    clock_jump_s: First[int]  # of the cluster's time, within the last hour
    late: Max[bool]
    late_s: Max[float]
    recovering: First[bool]
    storing: First[bool]
    storage: Annotated[StorageStatus | None, _merged_storage]
    log_entries: First[int]
    oldest_release: First[str | None]  # that can still join the cluster
    committed: First[int]
    applied: First[int]
    safe: First[int]
    lag: Max[int]
    barrier_lag: Max[int]
    routes: First[int]
    registrations: First[int]
    # clients and load
    realms: First[dict[str, int]]
    connections: Sum[int]
    full: First[str | None]
    has_listeners: Max[bool]
    has_remote_clients: Max[bool]
    has_seen_local_client: Max[bool]  # on loopback or a Unix socket, since the start; components don't count
    sessions: Sum[int]
    detached: SumByKey
    moves: SumByKey
    slow: Annotated[SlowStatus, partial(merged, SlowStatus)]
    arrivals: Annotated[ArrivalsStatus, partial(merged, ArrivalsStatus)]
    call_bytes: Sum[int]  # of the large payloads that are kept for pending calls
    counters: SumByKey
    turns: Special[TurnsStatus]
    pid: First[int]
    resident_bytes: Sum[int]
    file_descriptors: Sum[int]
    descriptors_max: Sum[int]
    log_lines_lost: First[int]
    machine_has_majority: First[bool]  # only for the metrics
    slow_nodes: First[list[SlowNode]]  # only for the metrics
    slow_data_links: First[SlowDataLinks | None]  # only for the metrics
    disruptions: Annotated[list[TallyStatus], _joined]  # only between processes, because it names users
    missed_sessions: Sum[int]  # offline MQTT sessions that have missed messages; the leader counts the durable ones
    missed_clients: Annotated[list[str], _joined]  # a few of those; only between processes, because it names clients
    # only in the cluster's status
    delays: First[DelaysStatus]
    workers: First[int]
    incarnation_of_cluster: First[str | None]
    page: First[Any]
    machine: First[str]
    machine_id: First[str]  # absent if the operator has named the machine
    received: SumByKey
    backlogs: Annotated[list[str], lambda parts: sorted(set().union(*parts))]  # URIs of the longest queues
    events: First[list[dict[str, Any]]]


class ClusterReport(TypedDict, total=False):
    """The status of the whole cluster, as one node sees it."""

    node: str
    version: str
    cluster: str | None
    clients_shown: bool
    voters: list[str]
    leader: str | None
    term: int | None
    dead: list[dict[str, Any]]
    stopped: list[str]  # the nodes that have just stopped cleanly, and are not ready again
    at_ms: int
    partial: bool
    missing: list[str]
    nodes: list[NodeStatus]
    slow_nodes: list[SlowNode]
    slow_data_links: SlowDataLinks | None
    sites: dict[str, int]  # realm or template that has a role with `relay` -> the connected sites
    absent_sites: dict[str, int]  # the same, for the sites that were connected
    site_notes: list[dict[str, Any]]  # each is a `Problem`; the answering node derives them from its own tables
    has_linked_sites: bool  # it has an uplink, or a role with `relay`
    uplinks: list[dict[str, Any]]  # each with the node that runs it
    problems: list[dict[str, Any]]
    disruptions: list[dict[str, Any]]  # the notes on repeated closes, pauses and refusals
