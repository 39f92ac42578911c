"""The metrics are well-formed, complete and documented, and their labels have few values."""

from __future__ import annotations

import pytest

from tests.support.promlint import complaints, families, value
from tests.unit.observe.readings import reading, text
from wampha.base.metrics import CATALOGUE, Counters
from wampha.observe.prometheus import COUNTERS, GAUGES, HISTOGRAMS, LINK_HISTOGRAM, Exposition

OPENMETRICS = "application/openmetrics-text;version=1.0.0,text/plain;version=0.0.4;q=0.5,*/*;q=0.1"


@pytest.mark.slow
def test_it_is_well_formed_and_holds_every_family() -> None:
    counters = Counters()
    for name in CATALOGUE:
        counters.add(name, 3)
    for distribution in counters.distributions.values():
        distribution.add(0.5)
    told = text(reading(counters))
    assert complaints(told) == []
    names = {family.name for family in (*GAUGES, *COUNTERS, LINK_HISTOGRAM)} | set(HISTOGRAMS)
    assert {name if found.type != "counter" else f"{name}_total" for name, found in families(told).items()} == names
    assert all(value(told, f"wampha_{name}_total") == counters[name] >= 3 for name in CATALOGUE)


@pytest.mark.slow
def test_values_and_labels_are_those_of_the_reading() -> None:
    counters = Counters()
    counters.add("events_dropped_oldest", 4)
    counters.add("clients_cut_crowded", 2)
    counters.distributions["publish_fanout"].add(3)
    counters.distributions["publish_fanout"].add(40)
    told = text(reading(counters))
    assert value(told, "wampha_sessions", realm="realm1", transport="websocket", serializer="json") == 5
    assert value(told, "wampha_sessions", transport="") == 1
    assert value(told, "wampha_messages_received_total", type="PUBLISH") == 8
    assert value(told, "wampha_events_dropped_total", reason="drop_oldest") == 4
    assert value(told, "wampha_slow_sessions_cut_total", bound="node") == 2
    assert value(told, "wampha_auth_failures_total", method="ticket") == 1
    assert value(told, "wampha_link_up", peer="c") == 0
    assert value(told, "wampha_link_queue_bytes", peer="b") == 10
    assert value(told, "wampha_link_rtt_seconds_count", peer="b") == 1
    assert value(told, "wampha_certificate_expiry_timestamp_seconds", use="listeners") == 1.8e9
    assert len(families(told)["wampha_certificate_expiry_timestamp_seconds"].samples) == 1, "links have none"
    assert value(told, "wampha_config_differing_nodes") == 1
    assert value(told, "wampha_raft_commit_lag_entries") == 7
    assert value(told, "wampha_log_lines_lost") == 9
    assert value(told, "wampha_raft_late") == 1
    assert value(told, "wampha_node_slow", slow_node="c", cause="cpu") == 1
    assert value(told, "wampha_data_link_delay_seconds", slow_node="c") == 3.5
    assert value(told, "wampha_stage", stage="serving") == 1 and value(told, "wampha_stage", stage="draining") == 0
    assert value(told, "wampha_build_info", version="0.1", role="voter") == 1
    assert value(told, "wampha_publish_fanout_bucket", le="5") == 1
    assert value(told, "wampha_publish_fanout_bucket", le="50") == 2
    assert value(told, "wampha_publish_fanout_sum") == 43
    assert value(told, "process_cpu_seconds_total") == 3.5


def test_a_standalone_node_omits_cluster_metrics() -> None:
    alone = reading(links={})
    for name in ("term", "recovering", "log_entries", "lease_left_s"):
        del alone.status[name]  # type: ignore[attr-defined]
    told = text(alone)
    assert complaints(told) == []
    assert families(told)["wampha_raft_term"].samples == []


def test_the_format_is_the_one_that_is_asked_for() -> None:
    body, kind = Exposition(reading()).encode(OPENMETRICS)
    assert kind.startswith("application/openmetrics-text") and body.endswith(b"# EOF\n")


@pytest.mark.parametrize("accept", ["application/openmetrics-text;version=x.y", "text/plain;version=", ";;,,==", "*/*"])
def test_an_invalid_accept_header_gets_the_plain_format(accept: str) -> None:
    body, _ = Exposition(reading()).encode(accept)
    assert b"wampha_build_info" in body


@pytest.mark.parametrize(
    ("accept", "kind"),
    [
        ("application/openmetrics-text;q=0.2, text/plain", "text/plain; version=0.0.4"),
        ("application/openmetrics-text; q=0", "text/plain; version=0.0.4"),
        ("text/plain;version=1.0.0;q=0.5, application/openmetrics-text;q=0.6", "application/openmetrics-text"),
        ("text/plain, application/openmetrics-text", "application/openmetrics-text"),
    ],
)
def test_the_format_with_the_highest_weight_wins(accept: str, kind: str) -> None:
    assert Exposition(reading()).encode(accept)[1].startswith(kind)
