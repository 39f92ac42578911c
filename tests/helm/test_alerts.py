"""The alerts and the dashboard: Prometheus accepts and fires the rules, and wampha exports their metrics."""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import Any, Final

import pytest
import yaml

from tests.helm.charts import CHART, NAMESPACE, render
from tests.helm.pods import of_kind
from tests.helm.prometheus import check_alerts, check_rules, need_promtool, promtool
from tests.support.promlint import complaints
from tools.chart import generate
from wampha.base.problems import NOTES
from wampha.extensions.mqtt.extension import MqttExtension
from wampha.observe.prometheus import COUNTERS, GAUGES, HISTOGRAMS, LINK_HISTOGRAM, counter_families

PAGE: Final = Path(__file__).parents[2] / "docs" / "reference" / "problem-kinds.md"
JOB: Final = "infra/router-wampha"
NODE: Final = {"job": JOB, "instance": "router-wampha-1"}
OTHERS: Final = ({"job": JOB, "instance": "router-wampha-0"}, {"job": JOB, "instance": "router-wampha-2"})
UPLINK: Final = {"realm": "realm1", "uplink": "ship1"}
OF_PROMETHEUS: Final = {"up"}


@pytest.fixture(scope="module")
def rules() -> dict[str, Any]:
    values = {"monitoring": {"rules": {"enabled": True, "alertLabels": {"team": "messaging"}}}}
    (rule,) = of_kind(render(values), "PrometheusRule")
    spec: dict[str, Any] = rule["spec"]
    return spec


@pytest.fixture(autouse=True)
def needs_promtool(request: pytest.FixtureRequest) -> None:
    if "promtool" in request.keywords:
        need_promtool()


def alerts(rules: dict[str, Any]) -> dict[str, dict[str, Any]]:
    return {rule["alert"]: rule for group in rules["groups"] for rule in group["rules"]}


# ---- exported metrics


def exported() -> set[str]:
    """The names of all series of a node."""
    plain = {family.name for family in (*GAUGES, *COUNTERS, *counter_families(MqttExtension.COUNTERS))}
    return plain | {
        f"{name}_{end}" for name in (*HISTOGRAMS, LINK_HISTOGRAM.name) for end in ("bucket", "sum", "count")
    }


def asked_for(query: str) -> set[str]:
    """Return the metric names in a query: the words before opening braces."""
    return set(re.findall(r"\b([a-z_:][a-z0-9_:]*)\{", query))


def test_alerts_query_only_exported_metrics(rules: dict[str, Any]) -> None:
    for name, rule in alerts(rules).items():
        assert asked_for(rule["expr"]), name
        assert asked_for(rule["expr"]) <= exported() | OF_PROMETHEUS, name


def test_the_dashboard_queries_only_exported_metrics() -> None:
    dashboard = json.loads((CHART / "files" / "dashboard.json").read_text())
    queries = [target["expr"] for panel in dashboard["panels"] for target in panel.get("targets", ())]
    queries += [each["query"]["query"] for each in dashboard["templating"]["list"] if each["type"] == "query"]
    assert len(queries) > 40
    for query in queries:
        names = asked_for(query) | set(re.findall(r"label_values\((\w+)", query))
        assert names, query
        assert names <= exported(), query


def test_dashboard_labels_match_the_metrics() -> None:
    known = {label for family in (*GAUGES, *COUNTERS, LINK_HISTOGRAM) for label in family.labels}
    text = (CHART / "files" / "dashboard.json").read_text()
    used = {label for labels in re.findall(r"by \(([^)]*)\)", text) for label in labels.split(", ")}
    used |= set(re.findall(r"\{\{(\w+)\}\}", text))
    assert used <= known | {"job", "instance", "le"}


def test_the_dashboard_file_is_up_to_date() -> None:
    assert (CHART / "files" / "dashboard.json").read_text() == generate.dashboard_text(), "run: make chart"


def test_panels_of_the_dashboard_do_not_overlap() -> None:
    taken: set[tuple[int, int]] = set()
    for panel in generate.dashboard()["panels"]:
        at = panel["gridPos"]
        cells = {(x, y) for x in range(at["x"], at["x"] + at["w"]) for y in range(at["y"], at["y"] + at["h"])}
        assert not cells & taken, panel["title"]
        assert all(x < 24 for x, _ in cells)
        taken |= cells


# ---- rule contents


def test_every_alert_has_a_row_that_says_what_to_do(rules: dict[str, Any]) -> None:
    described = re.findall(r"\| `(Wampha\w+)`", PAGE.read_text())
    assert set(described) == set(alerts(rules))
    for rule in alerts(rules).values():
        assert rule["annotations"]["action"].endswith(".")
        assert rule["labels"]["severity"] in ("warning", "critical")
        assert rule["labels"]["team"] == "messaging"


def test_every_alert_has_the_namespace_unless_the_values_name_another(rules: dict[str, Any]) -> None:
    """The Prometheus operator routes alerts by this label."""
    assert {rule["labels"]["namespace"] for rule in alerts(rules).values()} == {NAMESPACE}
    values = {"monitoring": {"rules": {"enabled": True, "alertLabels": {"namespace": "other"}}}}
    (other,) = of_kind(render(values), "PrometheusRule")
    assert {rule["labels"]["namespace"] for rule in alerts(other["spec"]).values()} == {"other"}


def test_alerts_match_only_their_own_release(rules: dict[str, Any]) -> None:
    for name, rule in alerts(rules).items():
        selectors = re.findall(r"\w\{([^}]*)\}", rule["expr"])
        assert selectors, name
        assert all(f'job="{JOB}"' in selector for selector in selectors), name


# ---- firing


def series(name: str, values: str, **labels: str) -> dict[str, str]:
    shown = ",".join(f'{key}="{value}"' for key, value in {**NODE, **labels}.items())
    return {"series": f"{name}{{{shown}}}", "values": values}


def calls(**per_sample: int) -> list[dict[str, str]]:
    return [series("wampha_call_outcomes_total", f"0+{step}x60", outcome=name) for name, step in per_sample.items()]


def store(name: str, percent: int) -> list[dict[str, str]]:
    sizes = {"wampha_store_bytes": percent, "wampha_store_limit_bytes": 100}
    return [series(metric, f"{size}x60", realm="home", store=name) for metric, size in sizes.items()]


# Per alert: series that must fire it within ten minutes, and series that must not. Samples are 15 s apart.
CAUSES: Final[dict[str, tuple[list[dict[str, str]], list[dict[str, str]]]]] = {
    "WamphaAbsent": ([], [series("wampha_build_info", "1x60")]),
    "WamphaNodeDown": ([series("up", "0x60")], [series("up", "1x20 0x2 1x40")]),
    "WamphaNodesMissing": (
        [{"series": f'up{{job="{JOB}",instance="{name}"}}', "values": "1x60"} for name in "ab"],
        [{"series": f'up{{job="{JOB}",instance="{name}"}}', "values": "1x60"} for name in "abc"],
    ),
    "WamphaNoLeader": ([series("wampha_raft_has_leader", "0x60")], [series("wampha_raft_has_leader", "1x30 0x1 1x30")]),
    "WamphaLastCopyAwaited": (
        [series("wampha_last_copy_awaited", "1x60", voter="router-wampha-2")],
        [series("wampha_last_copy_awaited", "_x30 1x2 stale", voter="router-wampha-2")],
    ),
    "WamphaNodeSuspended": (
        [series("wampha_serving", "1x60"), series("wampha_ready", "0x60")],
        [
            series("wampha_serving", "1x20 0x2 1x40"),
            series("wampha_ready", "0x60"),
            series("wampha_raft_recovering", "1x60"),
        ],
    ),
    "WamphaVoterRecovering": (
        [series("wampha_raft_recovering", "1x60")],
        [series("wampha_raft_recovering", "1x4 0x60")],
    ),
    "WamphaMachineHasMajority": (
        [series("wampha_machine_has_majority", "1x60")],
        [series("wampha_machine_has_majority", "0x50 1x10")],
    ),
    "WamphaLeaderChanges": (
        [series("wampha_raft_leader_changes_total", "0+1x60")],
        [series("wampha_raft_leader_changes_total", "1x30 2x30")],
    ),
    "WamphaCommitLag": (
        [series("wampha_raft_barrier_lag_entries", "20000x60"), series("wampha_raft_commit_lag_entries", "0x60")],
        [series("wampha_raft_barrier_lag_entries", "900x60"), series("wampha_raft_commit_lag_entries", "900x60")],
    ),
    "WamphaNodeSlow": ([series("wampha_raft_late", "1x60")], [series("wampha_raft_late", "0x20 1x8 0x30")]),
    "WamphaDataLinkSlow": (
        [series("wampha_data_link_delay_seconds", "_x56 3x4", slow_node="c")],  # its first sample is enough
        [series("wampha_data_link_delay_seconds", "3x54 stale", slow_node="c")],
    ),
    "WamphaFenced": ([series("wampha_fences_total", "0x20 1x40")], [series("wampha_fences_total", "3x60")]),
    "WamphaInvariantViolated": (
        [series("wampha_log_conflicts_total", "0x20 1x40")],
        [series("wampha_invariants_violated_total", "0x60"), series("wampha_log_conflicts_total", "0x60")],
    ),
    "WamphaEventsDropped": (
        [series("wampha_events_dropped_total", "0+50x60", reason="drop_oldest")],
        [series("wampha_events_dropped_total", "7x60", reason="drop_oldest")],
    ),
    "WamphaMqttMessagesDropped": (
        [series("wampha_mqtt_messages_dropped_total", "0+50x60")],
        [series("wampha_mqtt_messages_dropped_total", "7x60")],
    ),
    "WamphaQueueFilling": (store("longest queue", 60), [*store("longest queue", 40), *store("queues", 70)]),
    "WamphaQueuedMessagesDropped": (
        [series("wampha_inbox_events_dropped_total", "0x40 1x20")],
        [series("wampha_inbox_events_dropped_total", "7x60")],
    ),
    "WamphaSlowClients": (
        [series("wampha_slow_sessions_cut_total", "0+2x60", bound="client")],
        [series("wampha_slow_sessions_cut_total", "0x30 1x30", bound="client"), series("wampha_slow_clients", "3x60")],
    ),
    "WamphaReactorLag": (
        [series("wampha_turns_long_total", "0+15x60")],
        [series("wampha_turns_long_total", "0x20 1x20 2x20")],
    ),
    "WamphaLinkGaps": ([series("wampha_link_gaps_total", "0x20 1x40")], [series("wampha_link_gaps_total", "2x60")]),
    "WamphaLinkDown": (
        [series("wampha_link_up", "0x60", peer="router-wampha-2")],
        [series("wampha_link_up", "1x20 0x4 1x40", peer="router-wampha-2")],
    ),
    "WamphaLinkDetour": (
        [series("wampha_problems", "1x60", kind="link_detour")],
        [series("wampha_problems", "1x3 stale", kind="link_detour"), series("wampha_problems", "1x60", kind="full")],
    ),
    "WamphaLinkFlapping": (
        [series("wampha_link_resumes_total", "0+1x60"), series("wampha_nodes", "3x60")],
        [series("wampha_link_resumes_total", "0x30 49x30"), series("wampha_nodes", "50x60")],  # one pause of this node
    ),
    "WamphaLinksRefused": (
        [series("wampha_links_refused_total", "0+2x60")],
        [series("wampha_links_refused_total", "0x20 3x40")],
    ),
    "WamphaCertificateExpires": (
        [
            series("wampha_certificate_expiry_timestamp_seconds", "1200000x60", use="links"),
            series("wampha_problems", "1x60", kind="certificate_expires"),
        ],
        [series("wampha_certificate_expiry_timestamp_seconds", "518400x60", use="links")],  # new, and for six days
    ),
    "WamphaConfigDiffers": (
        [series("wampha_config_differing_nodes", "2x60")],
        [series("wampha_config_differing_nodes", "0x20 2x30 0x10")],
    ),
    "WamphaConfigRefused": (
        [series("wampha_problems", "1x60", kind="config_refused")],
        [series("wampha_problems", "1x20 stale", kind="config_refused")],
    ),
    "WamphaFilesShort": (
        [series("process_open_fds", "900x60"), series("process_max_fds", "1000x60")],
        [series("process_open_fds", "500x60"), series("process_max_fds", "1000x60")],
    ),
    "WamphaClientsRefused": (
        [series("wampha_connections_refused_full_total", "0x20 9x40")],
        [
            series("wampha_connections_refused_full_total", "9x60"),
            series("wampha_connections_refused_max_total", "0x60"),
        ],
    ),
    "WamphaLogLost": ([series("wampha_log_lines_lost", "7x60")], [series("wampha_log_lines_lost", "0x20 7x10 0x30")]),
    "WamphaAuthFailures": (
        [series("wampha_auth_failures_total", "0+300x60", method="ticket")],
        [series("wampha_auth_failures_total", "0+15x60", method="ticket")],
    ),
    "WamphaCallsFailing": (calls(success=200, no_such_procedure=100), calls(success=200, error=5, canceled=100)),
    "WamphaCalleeAvoided": (
        [series("wampha_problems", "1x60", kind="callee_unresponsive")],
        [series("wampha_problems", "1x4", kind="callee_crashing")],
    ),
    "WamphaAuthenticatorOverloaded": (
        [series("wampha_problems", "1x60", kind="authenticator_overloaded")],
        [series("wampha_problems", "1x4", kind="authenticator_overloaded")],
    ),
    "WamphaAuthorizerFailing": (
        [series("wampha_disruption_age_seconds", "5x60", kind="authorizer_failing")],
        [series("wampha_disruption_age_seconds", "_x46 0+15x19", kind="authorizer_failing")],
    ),
    "WamphaAuthenticatorFailing": (
        [series("wampha_disruption_age_seconds", "5x60", kind="authenticator_failing")],
        [series("wampha_disruption_age_seconds", "_x46 0+15x19", kind="authenticator_failing")],
    ),
    "WamphaBackendsDisconnecting": (
        [series("wampha_disruption_age_seconds", "90x60", kind="backends_disconnecting")],
        [series("wampha_disruption_age_seconds", "_x50 0+15x19", kind="backends_disconnecting")],
    ),
    "WamphaJobQueueStalled": (
        [series("wampha_problems", "1x60", kind="job_queue_stalled")],
        [series("wampha_problems", "1x4", kind="job_queue_stalled")],
    ),
    "WamphaUplinkDown": (
        [series("wampha_uplink_up", "0x60", **UPLINK)],
        [series("wampha_uplink_up", "1x45 0x15", **UPLINK)],
    ),
    "WamphaUplinkBehind": (
        [series("wampha_uplink_backlog_age_seconds", "90x60", **UPLINK), series("wampha_uplink_up", "1x60", **UPLINK)],
        [series("wampha_uplink_backlog_age_seconds", "90x60", **UPLINK), series("wampha_uplink_up", "0x60", **UPLINK)],
    ),
    "WamphaUplinkBacklog": (
        [series("wampha_problems", "1x60", kind="uplink_backlog")],
        [series("wampha_problems", "1x4", kind="uplink_backlog")],
    ),
    "WamphaUplinkGap": (
        [series("wampha_problems", "_x56 1x4", kind="uplink_gap")],
        [series("wampha_problems", "1x60", kind="uplink_down")],
    ),
    "WamphaSiteAbsent": (
        [series("wampha_site_absent_seconds", "0x30 15+15x30", realm="realm1", site="ship1")],
        [
            series("wampha_site_absent_seconds", "0x40 15+15x20", realm="realm1", site="ship1"),
            series("wampha_site_absent_seconds", "0x52 9000x8", realm="realm1", site="ship2"),  # the hub was down
        ],
    ),
    "WamphaProblem": (
        [series("wampha_problems", "1x60", kind="link_refused")],
        [
            *(series("wampha_problems", "1x60", kind=kind) for kind in sorted(NOTES)),
            series("wampha_problems", "1x4", kind="link_refused"),
        ],
    ),
}


def test_every_alert_has_a_test_case(rules: dict[str, Any]) -> None:
    assert list(CAUSES) == list(alerts(rules))


@pytest.mark.promtool
@pytest.mark.parametrize(
    ("name", "kind"), [("wampha_calls", "counter"), ("wampha_calls_total", "gauge"), ("wampha_calls_sum", "gauge")]
)
def test_the_metrics_linter_reports_what_promtool_finds(name: str, kind: str) -> None:
    (complaint,) = complaints(f"# HELP {name} the number of calls\n# TYPE {name} {kind}\n{name} 1\n")
    assert "suffix" in complaint


@pytest.mark.promtool
def test_prometheus_accepts_the_rules(rules: dict[str, Any], tmp_path: Path) -> None:
    check_rules(rules, tmp_path)


@pytest.mark.promtool
def test_the_documented_scrape_config_uses_the_job_name_of_the_alerts(tmp_path: Path) -> None:
    page = (CHART.parents[1] / "docs" / "reference" / "monitoring.md").read_text()
    (text,) = re.findall(r"^```yaml\n(scrape_configs:.*?)^```$", page, flags=re.MULTILINE | re.DOTALL)
    (job,) = yaml.safe_load(text)["scrape_configs"]
    (voters,) = of_kind(render({}), "StatefulSet")
    pod = voters["spec"]["template"]
    assert job["job_name"] == f"{NAMESPACE}/{voters['metadata']['name']}"
    release, port = job["relabel_configs"][0]["regex"].split(";")
    assert release == pod["metadata"]["labels"]["app.kubernetes.io/instance"]
    assert port in {each["name"] for each in pod["spec"]["containers"][0]["ports"]}
    need_promtool()
    del job["kubernetes_sd_configs"]  # some builds of promtool lack Kubernetes discovery
    (tmp_path / "prometheus.yaml").write_text(yaml.safe_dump({"scrape_configs": [job]}))
    promtool("check", "config", "--syntax-only", tmp_path / "prometheus.yaml")


@pytest.mark.promtool
def test_alerts_fire_for_their_cause_and_not_below_the_threshold(rules: dict[str, Any], tmp_path: Path) -> None:
    for name, rule in alerts(rules).items():
        causes, harmless = CAUSES[name]
        fired = {"exp_labels": _labels(rule, causes)}
        check_alerts(_only(rules, name), [_test(causes, {name: [fired]}), _test(harmless, {name: []})], tmp_path)


# For each problem that WamphaProblem leaves to another alert: that alert, and the gauges that show the problem too.
LASTING: Final[dict[str, tuple[str, dict[str, int]]]] = {
    "last_copy_awaited": ("WamphaLastCopyAwaited", {"wampha_last_copy_awaited": 1}),
    "not_ready": ("WamphaNodeSuspended", {"wampha_ready": 0}),
    "config_refused": ("WamphaConfigRefused", {}),
    "full": ("WamphaClientsRefused", {}),
    "certificate_expires": ("WamphaCertificateExpires", {"wampha_certificate_expiry_timestamp_seconds": 60}),
    "replication_lag": ("WamphaCommitLag", {"wampha_raft_commit_lag_entries": 1001}),
    "leader_late": ("WamphaNodeSlow", {"wampha_raft_late": 1}),
    "log_lines_lost": ("WamphaLogLost", {"wampha_log_lines_lost": 1}),
    "link_down": ("WamphaLinkDown", {"wampha_link_up": 0}),
    "link_faulty": ("WamphaLinkDown", {"wampha_link_up": 0}),
    "link_detour": ("WamphaLinkDetour", {}),
    "callee_crashing": ("WamphaCalleeAvoided", {}),
    "job_queue_stalled": ("WamphaJobQueueStalled", {}),
    "uplink_backlog": ("WamphaUplinkBacklog", {}),
    "uplink_down": ("WamphaUplinkDown", {"wampha_uplink_up": 0}),
    "uplink_refused": ("WamphaUplinkDown", {"wampha_uplink_up": 0}),
    "uplink_gap": ("WamphaUplinkGap", {}),
}


@pytest.mark.promtool
def test_an_alert_lasts_as_long_as_its_problem_although_no_counter_grows(rules: dict[str, Any], tmp_path: Path) -> None:
    (excluded,) = re.findall(r'kind!~"([^"]*)"', alerts(rules)["WamphaProblem"]["expr"])
    assert set(excluded.split("|")) == NOTES | LASTING.keys()
    tests = []
    for kind, (name, gauges) in LASTING.items():
        given = [series(gauge, f"{value}x120") for gauge, value in gauges.items()]
        query = f'count(ALERTS{{alertname="{name}", alertstate="firing"}})'
        fires = {"expr": query, "eval_time": "29m", "exp_samples": [{"labels": "{}", "value": 1}]}
        given.append(series("wampha_problems", "1x120", kind=kind))
        tests.append({"interval": "15s", "input_series": given, "promql_expr_test": [fires]})
    check_alerts(rules, tests, tmp_path)


@pytest.mark.promtool
def test_a_few_failed_calls_on_an_idle_cluster_fire_no_alert(rules: dict[str, Any], tmp_path: Path) -> None:
    rare = [series("wampha_call_outcomes_total", "0x10 1x10 2x10 3x10 4x10 5x10", outcome="timeout")]
    check_alerts(_only(rules, "WamphaCallsFailing"), [_test(rare, {"WamphaCallsFailing": []})], tmp_path)


@pytest.mark.promtool
def test_an_alert_names_the_node(rules: dict[str, Any], tmp_path: Path) -> None:
    rule = alerts(rules)["WamphaNodeSuspended"]
    annotations = {**rule["annotations"], "summary": "router-wampha-1 runs, but does not serve its clients"}
    fired = {"exp_labels": {**NODE, **rule["labels"]}, "exp_annotations": annotations}
    check_alerts(rules, [_test([series("wampha_serving", "0x60")], {"WamphaNodeSuspended": [fired]})], tmp_path)


@pytest.mark.promtool
def test_a_healthy_cluster_fires_no_alert(rules: dict[str, Any], tmp_path: Path) -> None:
    """The series mimic real nodes that have just started; see test_monitoring.py for the values."""
    values = {
        "up": 1, "wampha_ready": 1, "wampha_serving": 1, "wampha_raft_has_leader": 1, "wampha_link_up": 1,
        "wampha_certificate_expiry_timestamp_seconds": 2000000000, "process_max_fds": 20000, "wampha_build_info": 1,
        "wampha_uplink_up": 1,
    }  # fmt: skip
    names = sorted(set().union(*(asked_for(rule["expr"]) for rule in alerts(rules).values())))
    calm = [series(name, f"{values.get(name, 0)}x80", **node) for name in names for node in (NODE, *OTHERS)]
    check_alerts(rules, [_test(calm, {name: [] for name in alerts(rules)})], tmp_path)


def _labels(rule: dict[str, Any], causes: list[dict[str, str]]) -> dict[str, str]:
    """Return the alert's labels: the series labels that its expression keeps."""
    given = dict(re.findall(r'(\w+)="([^"]*)"', causes[0]["series"])) if causes else {"job": JOB}
    kept = re.search(r"^(?:sum|min|max|count) by \(([^)]*)\)", rule["expr"])
    names = kept[1].split(", ") if kept else [name for name in given if f"without ({name})" not in rule["expr"]]
    return {**{name: given[name] for name in names if name in given}, **rule["labels"]}


def _test(given: list[dict[str, str]], expected: dict[str, list[dict[str, Any]]]) -> dict[str, Any]:
    checks = [{"eval_time": "14m", "alertname": name, "exp_alerts": fired} for name, fired in expected.items()]
    return {"interval": "15s", "input_series": given, "alert_rule_test": checks}


def _only(rules: dict[str, Any], name: str) -> dict[str, Any]:
    """Keep one alert, since promtool evaluates every rule for every test. Drop its annotations, which it compares."""
    groups = [
        {**group, "rules": [{**rule, "annotations": {}} for rule in group["rules"] if rule["alert"] == name]}
        for group in rules["groups"]
    ]
    return {"groups": groups}
