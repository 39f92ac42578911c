"""Exports the metrics at `/metrics`. They are plain numbers until a scrape converts them.

`make reference` generates the tables in docs/reference/metrics.md from this module. Labels have few values, which come
only from the configuration, the protocol or the names of cluster members. `call_counts.py` limits the procedures.
"""

from __future__ import annotations

import platform
import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import accumulate
from typing import TYPE_CHECKING, Any, Final, Literal, NamedTuple

import attrs
from prometheus_client import CONTENT_TYPE_PLAIN_0_0_4, generate_latest, make_wsgi_app
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily, Metric

from wampha.base.clock import Clock
from wampha.base.metrics import CATALOGUE, MEASURES, Counters, Distribution
from wampha.base.node_stages import Stage
from wampha.base.status import NodeStatus
from wampha.observe import job_metrics
from wampha.observe.status.disruption_notes import disruption_notes
from wampha.observe.status.health import node_problems
from wampha.observe.status.sites import NAMED_SERIES_MAX, SiteFigures
from wampha.observe.status.uplinks import STANDBY

if TYPE_CHECKING:
    from wampha.routing.router import Router
    from wampha.routing.sessions.session import Session
    from wampha.routing.storage.store_room import Store

_SCAN_BATCH_MAX: Final = 500  # sessions counted per event-loop iteration, which takes about 0.3 ms

_WEIGHT: Final = re.compile(r";\s*q=([01](?:\.[0-9]*)?)", re.IGNORECASE)  # in an entry of the Accept header

Kind = tuple[str, str, str]  # realm or template, transport, serializer


@attrs.define(eq=False, repr=False)
class SessionCounts:
    """Counts this node's sessions by realm, transport and serializer. Concurrent requests share one count."""

    _router: Router
    _clock: Clock
    _callbacks: list[Callable[[Mapping[Kind, int]], None]] = attrs.field(factory=list, init=False)

    def ask(self, callback: Callable[[Mapping[Kind, int]], None]) -> None:
        """Call `callback` with the session counts: at once if there are few, or in a later event-loop iteration."""
        self._callbacks.append(callback)
        if len(self._callbacks) == 1:
            self._count_batch(self._router.open_sessions(), 0, Counter())

    def _count_batch(self, sessions: Sequence[Session], done: int, counts: Counter[Kind]) -> None:
        batch = sessions[done : done + _SCAN_BATCH_MAX]
        for session in batch:
            try:
                rules = self._router.session_manager.realm_of(session).rules
            except KeyError:  # the session ended during the count, and its realm was dropped
                continue
            peer = session.client.peer
            counts[rules.template or rules.name, peer.transport, peer.serializer] += 1  # clients invent dynamic names
        done += len(batch)
        if done < len(sessions):
            self._clock.call_later(0, self._count_batch, sessions, done, counts)
            return
        callbacks = list(self._callbacks)
        self._callbacks[:] = []
        for callback in callbacks:
            callback(counts)


# ---- the metric tables

PREFIX: Final = "wampha_"
_Labelled = Iterable[tuple[tuple[str, ...], float]]


class Reading(NamedTuple):
    status: NodeStatus
    counters: Counters
    reactor_lag: Distribution
    round_trips: Mapping[str, Distribution]  # by peer
    sessions: Mapping[Kind, int]
    figures: Mapping[str, Mapping[str, int]]  # `Router.message_counts`, and `job_metrics.outcome_figures` as "jobs"
    cpu_s: float
    calls: Sequence[tuple[str, str, int, int]] = ()  # realm or template, URI, running, queued; names may repeat
    stores: Sequence[Store] = ()
    jobs: Sequence[tuple[str, str, int, int]] = ()  # realm or template, queue, waiting, failed; names may repeat
    job_loads: Sequence[job_metrics.QueueLoad] = ()  # names may repeat
    sites: SiteFigures = SiteFigures({}, {}, {}, {})


class Family(NamedTuple):
    """A metric definition. `read` returns its value, or one per label combination, or None for no sample."""

    name: str
    text: str
    read: Callable[[Reading], float | _Labelled | None]
    labels: tuple[str, ...] = ()


def _from_storage(key: Literal["journal_bytes", "free_bytes"]) -> Callable[[Reading], float | None]:
    return lambda now: (now.status.get("storage") or {}).get(key)


def _data_link_delays(now: Reading) -> list[tuple[tuple[str], float]]:
    slow = now.status.get("slow_data_links")
    if slow is None:
        return []
    return [((slow["node"] or "",), slow["delay_s"])]


def _from_links(key: Literal["queue_bytes", "behind", "lifeline"]) -> Callable[[Reading], _Labelled]:
    return lambda now: [((peer,), float(link[key])) for peer, link in now.status["links"].items() if key in link]


def _of_disruptions(reading: Reading, key: str) -> list[tuple[tuple[str, ...], float]]:
    return [((note["kind"],), note[key]) for note in disruption_notes([reading.status], with_users=False)]


def _from_counters(**labels: str) -> Callable[[Reading], _Labelled]:
    """Return a reader for a labelled counter. `labels` maps each label value to a counter name."""
    return lambda now: [((value,), now.counters[name]) for value, name in labels.items()]


def _sums(rows: Iterable[Sequence[Any]], column: int) -> _Labelled:
    """Add up a column for each pair of labels in the first two."""
    total = Counter[tuple[str, ...]]()
    for row in rows:
        total[row[0], row[1]] += row[column]
    return sorted(total.items())


def _of_stores(name: str, field: str, text: str) -> Family:
    return Family(name, text, lambda now: [(each[:2], getattr(each, field)) for each in now.stores], ("realm", "store"))


def _of_dispatchers(name: str, field: str, text: str, combine: Callable[[list[float]], float] = sum) -> Family:
    text += "; while a queue has jobs, only its dispatching node reports this"
    return Family(
        name, text, lambda now: job_metrics.combined(now.job_loads, now.jobs, field, combine), ("realm", "queue")
    )


def _running_uplinks(now: Reading) -> list[dict[str, Any]]:
    return [each for each in now.status.get("uplinks", ()) if each["state"] != STANDBY]


def _uplink_labels(uplink: Mapping[str, Any]) -> tuple[str, str]:
    return uplink["realm"], uplink["name"]


def _of_uplinks(name: str, field: str, text: str) -> Family:
    return Family(
        name,
        f"{text}; only the node that runs the uplink reports this",
        lambda now: [(_uplink_labels(each), each[field]) for each in _running_uplinks(now)],
        ("realm", "uplink"),
    )


def _uplink_losses(now: Reading) -> _Labelled:
    return [
        ((*_uplink_labels(each), kind), each[field])
        for each in _running_uplinks(now)
        for kind, field in (("gap", "gaps"), ("dropped", "events_dropped"))
    ]


def _info(now: Reading) -> _Labelled:
    return [((str(now.status["version"]), platform.python_version(), str(now.status["role"])), 1.0)]


GAUGES: Final[tuple[Family, ...]] = (
    Family(
        "wampha_build_info",
        "always 1; the labels give the wampha version, Python version and node role",
        _info,
        ("version", "python", "role"),
    ),
    Family("wampha_ready", "1 if this node is ready for new clients", lambda now: now.status.get("ready")),
    Family(
        "wampha_serving",
        "1 while this node holds a lease and serves its clients",
        lambda now: now.status.get("serving"),
    ),
    Family(
        "wampha_stage",
        "1 for the node's current stage: joining, serving, suspended, draining or leaving",
        lambda now: [((stage.value,), float(stage.value == now.status["stage"])) for stage in Stage],
        ("stage",),
    ),
    Family(
        "wampha_problems",
        "current problems of this node, by kind; `wampha status` describes them",
        lambda now: sorted(Counter((problem.kind,) for problem in node_problems(now.status)).items()),
        ("kind",),
    ),
    Family(
        "wampha_last_copy_awaited",
        "1 for each missing voter without whose stored data no cluster starts",
        lambda now: [((each.subject,), 1) for each in node_problems(now.status) if each.kind == "last_copy_awaited"],
        ("voter",),
    ),
    Family(
        "wampha_disruptions",
        "closes, pauses, refusals and losses in the last five minutes, for each kind that is repeated on this node",
        lambda now: _of_disruptions(now, "count"),
        ("kind",),
    ),
    Family(
        "wampha_disruption_age_seconds",
        "time since the latest case of each kind in wampha_disruptions",
        lambda now: _of_disruptions(now, "age_s"),
        ("kind",),
    ),
    Family(
        "wampha_mqtt_missed_sessions",
        "offline MQTT sessions that have missed messages; only the leader counts the durable ones, so add up all nodes",
        lambda now: now.status.get("missed_sessions"),
    ),
    Family("wampha_uptime_seconds", "time since the node started", lambda now: now.status.get("uptime_s")),
    Family(
        "wampha_sessions",
        "sessions on this node; dynamic realms count under their template's name, and detached sessions have an "
        "empty transport and serializer",
        lambda now: [(kind, count) for kind, count in sorted(now.sessions.items())],
        ("realm", "transport", "serializer"),
    ),
    Family(
        "wampha_connections", "client connections, with or without a session", lambda now: now.status.get("connections")
    ),
    Family(
        "wampha_detached_sessions",
        "disconnected sessions that can still be resumed",
        lambda now: now.status["detached"]["sessions"],
    ),
    Family(
        "wampha_detached_bytes",
        "bytes queued for disconnected sessions that can still be resumed",
        lambda now: now.status["detached"]["bytes"],
    ),
    Family(
        "wampha_moves",
        "sessions that are moving away from this node; at the stage `moved`, only their running calls are left",
        lambda now: [((stage,), count) for stage, count in now.status["moves"].items()],
        ("stage",),
    ),
    Family(
        "wampha_slow_clients",
        "clients that read more slowly than the node sends",
        lambda now: now.status["slow"]["clients"],
    ),
    Family("wampha_slow_clients_bytes", "bytes queued for slow clients", lambda now: now.status["slow"]["bytes"]),
    Family(
        "wampha_arriving_bytes",
        "bytes of large messages that are still arriving, or that wait in their connections to be routed",
        lambda now: now.status.get("arrivals", {}).get("bytes"),
    ),
    Family(
        "wampha_arriving_budget_bytes",
        "the budget for those messages, which follows the node's memory",
        lambda now: now.status.get("arrivals", {}).get("budget_bytes"),
    ),
    Family(
        "wampha_uploads_waiting",
        "clients that are paused in the middle of a large message, until that budget has room",
        lambda now: now.status.get("arrivals", {}).get("waiting"),
    ),
    Family(
        "wampha_call_bytes",
        "bytes of large payloads that this node keeps for pending calls",
        lambda now: now.status.get("call_bytes"),
    ),
    Family(
        "wampha_routes",
        "subscribed topics and patterns in the cluster, as seen by this node",
        lambda now: now.status.get("routes"),
    ),
    Family(
        "wampha_registrations",
        "registered procedures in the cluster, as seen by this node",
        lambda now: now.status.get("registrations"),
    ),
    Family(
        "wampha_procedure_queued_calls",
        "calls that wait on this node for a free or missing callee; the sum over all nodes is the queue's length",
        lambda now: _sums(now.calls, 3),
        ("realm", "procedure"),
    ),
    Family(
        "wampha_procedure_running_calls",
        "calls that this node's callees work on, for the procedures that can queue calls",
        lambda now: _sums(now.calls, 2),
        ("realm", "procedure"),
    ),
    Family(
        "wampha_queue_waiting_jobs",
        "unfinished jobs: those that wait, run, repeat or are delayed; all nodes report the same number",
        lambda now: _sums(now.jobs, 2),
        ("realm", "queue"),
    ),
    Family(
        "wampha_queue_failed_jobs",
        "failed jobs that wait for an operator; all nodes report the same number",
        lambda now: _sums(now.jobs, 3),
        ("realm", "queue"),
    ),
    _of_dispatchers("wampha_queue_running_jobs", "running", "jobs that a worker has now"),
    _of_dispatchers("wampha_queue_repeating_jobs", "repeating", "jobs that wait for a further attempt"),
    _of_dispatchers("wampha_queue_delayed_jobs", "delayed", "jobs whose delay has not ended"),
    _of_dispatchers(
        "wampha_queue_oldest_due_job_seconds",
        "oldest_due_s",
        "the longest time for which an unfinished job has been due, or 0",
        max,
    ),
    Family(
        "wampha_uplink_up",
        "1 if this node runs the uplink, and its state is `up`; take the maximum over all nodes",
        lambda now: [(_uplink_labels(each), each["state"] == "up") for each in now.status.get("uplinks", ())],
        ("realm", "uplink"),
    ),
    _of_uplinks("wampha_uplink_backlog_bytes", "backlog_bytes", "size of the events that wait for the line"),
    _of_uplinks(
        "wampha_uplink_backlog_age_seconds", "backlog_age_s", "age of the oldest event that waits for the line, or 0"
    ),
    Family(
        "wampha_sites",
        "sites whose uplinks are connected to the cluster; all nodes report the same number",
        lambda now: [((realm,), count) for realm, count in sorted(now.sites.connected.items())],
        ("realm",),
    ),
    Family(
        "wampha_sites_absent",
        "sites that have been connected to the cluster, but are not now",
        lambda now: [((realm,), count) for realm, count in sorted(now.sites.absent.items())],
        ("realm",),
    ),
    Family(
        "wampha_sites_with_gap",
        "sites that have reported a gap to the cluster within the last hour",
        lambda now: [((realm,), count) for realm, count in sorted(now.sites.with_gap.items())],
        ("realm",),
    ),
    Family(
        "wampha_site_absent_seconds",
        "time since a site was last connected, or 0 while it is; an empty `site` has the longest time of a "
        f"template's sites, or of those beyond the first {NAMED_SERIES_MAX}",
        lambda now: sorted(now.sites.absent_s.items()),
        ("realm", "site"),
    ),
    _of_stores("wampha_store_bytes", "bytes", "size of a store; for a realm template, that of the fullest realm"),
    _of_stores(
        "wampha_store_limit_bytes",
        "bytes_max",
        "the limit for `wampha_store_bytes`; large events and the reserve for small users can exceed it",
    ),
    Family("wampha_nodes", "cluster members that are up, as seen by this node", lambda now: now.status.get("nodes")),
    Family(
        "wampha_raft_has_leader",
        "1 if this node follows a leader or is the leader",
        lambda now: now.status.get("has_leader"),
    ),
    Family("wampha_raft_is_leader", "1 if this node is the leader", lambda now: now.status.get("leading")),
    Family("wampha_raft_term", "current Raft term", lambda now: now.status.get("term")),
    Family(
        "wampha_raft_recovering",
        "1 if this voter has restarted and waits for the leader to restore its vote",
        lambda now: now.status.get("recovering"),
    ),
    Family(
        "wampha_raft_applied_index",
        "index of the last Raft log entry that this node applied",
        lambda now: now.status.get("applied"),
    ),
    Family("wampha_raft_log_entries", "Raft log entries in memory", lambda now: now.status.get("log_entries")),
    Family("wampha_journal_bytes", "size of the journal in node.data_dir", _from_storage("journal_bytes")),
    Family("wampha_disk_free_bytes", "free space on the disk of node.data_dir", _from_storage("free_bytes")),
    Family(
        "wampha_raft_commit_lag_entries",
        "committed Raft log entries not yet applied here",
        lambda now: now.status.get("lag"),
    ),
    Family(
        "wampha_raft_barrier_lag_entries",
        "Raft log entries applied on this node, but not yet known to be applied on every node that may hold a lease",
        lambda now: now.status.get("barrier_lag"),
    ),
    Family(
        "wampha_lease_left_seconds",
        "time until this node's lease expires, unless the leader renews it",
        lambda now: now.status.get("lease_left_s"),
    ),
    Family(
        "wampha_raft_late",
        "1 if the average ping time to the leader (on the leader: its timer delay) exceeds election_timeout_s / 5",
        lambda now: now.status.get("late"),
    ),
    Family(
        "wampha_node_slow",
        "1 for each node that `wampha status` calls slow, with the cause: link, cpu, link_or_cpu or disk",
        lambda now: [((each["node"], each["cause"]), 1.0) for each in now.status.get("slow_nodes", ())],
        ("slow_node", "cause"),
    ),
    Family(
        "wampha_data_link_delay_seconds",
        "longest wait of events and calls on slow links between nodes, if any; the label is the node to drain, or "
        "empty if unknown",
        _data_link_delays,
        ("slow_node",),
    ),
    Family(
        "wampha_log_lines_lost",
        "log lines lost since the last successful write, for example because the disk is full",
        lambda now: now.status.get("log_lines_lost"),
    ),
    Family(
        "wampha_link_up",
        "1 if the links to the peer work; 0 for a voter or member whose links are missing, flapping or stalled",
        lambda now: [
            ((peer,), float(link["up"] and not link.get("fault"))) for peer, link in now.status["links"].items()
        ],
        ("peer",),
    ),
    Family(
        "wampha_link_lifeline",
        "1 if an idle connection would prove a crash of the peer",
        _from_links("lifeline"),
        ("peer",),
    ),
    Family("wampha_link_queue_bytes", "bytes queued for the peer", _from_links("queue_bytes"), ("peer",)),
    Family(
        "wampha_link_behind",
        "1 if the queue for the peer is so long that clients who send to it are paused",
        _from_links("behind"),
        ("peer",),
    ),
    Family(
        "wampha_certificate_expiry_timestamp_seconds",
        "Unix time of the earliest certificate expiry, separately for listeners, their CRLs, and links between nodes",
        lambda now: [((use,), end) for use, end in now.status["certificates"].items() if end is not None],
        ("use",),
    ),
    Family(
        "wampha_config_differing_nodes",
        "nodes whose configuration differs from this node's",
        lambda now: len(now.status["config"]["differing"]),
    ),
    Family(
        "wampha_clock_ahead_seconds",
        "this node's wall clock minus the cluster's time, which follows a majority of the voters",
        lambda now: now.status.get("clock_ahead_s"),
    ),
    Family(
        "wampha_machine_has_majority",
        "1 if `wampha status` says that one machine runs a majority of the voters",
        lambda now: now.status.get("machine_has_majority"),
    ),
    Family(
        "process_resident_memory_bytes", "resident memory of the process", lambda now: now.status.get("resident_bytes")
    ),
    Family("process_open_fds", "open file descriptors of the process", lambda now: now.status.get("file_descriptors")),
    Family("process_max_fds", "limit of open file descriptors", lambda now: now.status.get("descriptors_max")),
    Family("process_start_time_seconds", "Unix time when the process started", lambda now: now.status.get("started_s")),
)


def gauge_families(texts: Mapping[str, str]) -> Iterator[Family]:
    """Yield a family without labels for each gauge of an extension, given as name -> help text."""
    for name, text in texts.items():
        yield Family(f"{PREFIX}{name}", text, lambda now, name=name: now.status["gauges"][name])  # type: ignore[misc]


def counter_families(texts: Mapping[str, str]) -> Iterator[Family]:
    """Yield a family without labels for each counter, given as name -> help text."""
    for name, text in texts.items():
        yield Family(f"{PREFIX}{name}_total", text, lambda now, name=name: now.counters[name])  # type: ignore[misc]


COUNTERS: Final[tuple[Family, ...]] = (
    _of_stores("wampha_store_dropped_events_total", "dropped", "events that a store's limits have pushed out"),
    Family(
        "wampha_messages_received_total",
        "messages received from open sessions, by type, except calls that the router answers itself",
        lambda now: [((kind,), count) for kind, count in sorted(now.figures["received"].items())],
        ("type",),
    ),
    Family(
        "wampha_call_outcomes_total",
        "calls of this node's sessions, by outcome: success, error (from the callee), no_such_procedure, timeout, "
        "denied, unavailable, invalid or canceled",
        lambda now: [((outcome,), count) for outcome, count in now.figures.get("outcomes", {}).items()],
        ("outcome",),
    ),
    Family(
        "wampha_queue_attempts_total",
        "attempts of the jobs that this node has dispatched, by outcome: finished, repeated, failed (for the last "
        "time), postponed or expired",
        lambda now: job_metrics.attempts(now.figures.get("jobs", {}), now.jobs),
        ("realm", "queue", "outcome"),
    ),
    Family(
        "wampha_uplink_losses_total",
        "losses of each uplink that this node runs, by kind: gap (in stored events) or dropped (one event)",
        _uplink_losses,
        ("realm", "uplink", "kind"),
    ),
    Family(
        "wampha_events_dropped_total",
        "EVENTs not delivered to a subscriber, by reason",
        _from_counters(
            drop_newest="events_dropped_newest",
            drop_oldest="events_dropped_oldest",
            detached="resumable_events_dropped",
            undeliverable="events_undeliverable",
        ),
        ("reason",),
    ),
    Family(
        "wampha_slow_sessions_cut_total",
        "slow clients disconnected, by the queue limit that was reached: per client or per node",
        _from_counters(client="clients_cut_slow", node="clients_cut_crowded"),
        ("bound",),
    ),
    Family(
        "wampha_auth_failures_total",
        "failed logins, by authentication method",
        lambda now: [((method,), count) for method, count in sorted(now.figures["failures"].items())],
        ("method",),
    ),
    Family("process_cpu_seconds_total", "CPU time of the process", lambda now: now.cpu_s),
    *counter_families(CATALOGUE),
)

HISTOGRAMS: Final[Mapping[str, str]] = {
    **{f"{PREFIX}{name}": measure.text for name, measure in MEASURES.items()},
    "wampha_reactor_lag_seconds": "duration of event-loop iterations; each one delays all other work",
}
LINK_HISTOGRAM: Final = Family(
    "wampha_link_rtt_seconds",
    "TCP round-trip time to the peer, sampled twice a second; on a quiet link, delayed ACKs add up to 40 ms",
    lambda now: (),
    ("peer",),
)


class Exposition:
    """A prometheus-client collector that exports the metric values of one moment."""

    def __init__(self, reading: Reading) -> None:
        self._reading: Final = reading

    def collect(self) -> Iterator[Metric]:
        """Yield every metric family, including those that currently have no samples."""
        reading = self._reading
        for family in (*GAUGES, *gauge_families(reading.counters.extra_gauges)):
            yield _add_samples(GaugeMetricFamily(family.name, family.text, labels=family.labels), family, reading)
        for family in (*COUNTERS, *counter_families(reading.counters.extra)):
            yield _add_samples(CounterMetricFamily(family.name, family.text, labels=family.labels), family, reading)
        distributions = {f"{PREFIX}{name}": each for name, each in reading.counters.distributions.items()}
        distributions["wampha_reactor_lag_seconds"] = reading.reactor_lag
        for name, text in HISTOGRAMS.items():
            histogram = HistogramMetricFamily(name, text)
            _add_histogram(histogram, (), distributions[name])
            yield histogram
        links = HistogramMetricFamily(LINK_HISTOGRAM.name, LINK_HISTOGRAM.text, labels=LINK_HISTOGRAM.labels)
        for peer, distribution in sorted(reading.round_trips.items()):
            _add_histogram(links, (peer,), distribution)
        yield links

    def encode(self, accept: str) -> tuple[bytes, str]:
        """Return the encoded metrics and their content type, in the format that the Accept header requests."""
        try:
            return _negotiate(self, _preferred(accept))
        except (ValueError, TypeError):  # the header has an invalid version
            return generate_latest(self), CONTENT_TYPE_PLAIN_0_0_4


def _preferred(accept: str) -> str:
    """Return an Accept header sorted by weight (`q`), highest first, without entries that lose against plain text.

    Entries with weight 0 are dropped too. prometheus-client ignores weights (RFC 9110, section 12.4.2), and uses plain
    text only if no other entry suits it.
    """
    weights = {entry: float(found[1]) if (found := _WEIGHT.search(entry)) else 1.0 for entry in accept.split(",")}
    plain = max((weight for entry, weight in weights.items() if entry.strip().startswith("text/")), default=0.0)
    kept = [entry for entry, weight in weights.items() if weight > 0 and weight >= plain]
    return ",".join(sorted(kept, key=lambda entry: -weights[entry]))


def _negotiate(exposition: Exposition, accept: str) -> tuple[bytes, str]:
    """Encode through prometheus-client's WSGI app, which is its only public way to negotiate the format."""
    headers: dict[str, str] = {}
    request = {"REQUEST_METHOD": "GET", "PATH_INFO": "/metrics", "HTTP_ACCEPT": accept}
    app = make_wsgi_app(exposition, disable_compression=True)
    body = b"".join(app(request, lambda status, given: headers.update(given)))
    return body, headers["Content-Type"]


def _add_samples(metric: Any, family: Family, reading: Reading) -> Metric:
    value = family.read(reading)
    if isinstance(value, int | float):
        metric.add_metric((), float(value))
    elif value is not None:
        for labels, each in value:
            metric.add_metric(labels, each)
    filled: Metric = metric
    return filled


def _add_histogram(metric: HistogramMetricFamily, labels: tuple[str, ...], distribution: Distribution) -> None:
    upper_limits = [*(f"{bound:g}" for bound in distribution.bounds), "+Inf"]
    counts, total = distribution.reading()
    metric.add_metric(labels, list(zip(upper_limits, accumulate(counts), strict=True)), total)
