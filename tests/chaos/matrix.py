"""The fault matrix: each fault with the tests that inject it."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

_FAULTS: Final = "tests/chaos/test_faults.py"
_LEDGER: Final = "tests/unit/ledger"
_NODES: Final = "tests/simulation/test_nodes_faults.py"
_RANDOM: Final = "tests/simulation/test_nodes_random.py::test_three_voters_and_an_observer"


@dataclass(frozen=True)
class Row:
    """A fault. If it has no tests, `note` says why."""

    number: int
    fault: str
    tests: tuple[str, ...] = ()  # pytest node ids
    note: str = ""


ROWS: Final = (
    Row(1, "kill -9 of the leader under load", (f"{_FAULTS}::test_nodes_are_killed_or_leave",)),
    Row(
        2,
        "kill -9 of a follower, of an observer",
        (f"{_FAULTS}::test_nodes_are_killed_or_leave", f"{_FAULTS}::test_nodes_with_a_provable_death_are_killed"),
    ),
    Row(
        3,
        "kill -9 at every point",
        (_RANDOM, "tests/simulation/test_snapshots.py::test_under_random_faults"),
        "between any two simulated events, and during a snapshot transfer",
    ),
    Row(
        4,
        "leader stopped for 0.2 to 30 s",
        (
            f"{_FAULTS}::test_nodes_are_paused",
            f"{_NODES}::test_a_stopped_process_that_goes_on_within_5_s_costs_no_session",
            f"{_NODES}::test_a_stopped_process_is_followed_by_others_and_serves_nobody_by_its_old_table",
        ),
    ),
    Row(
        5,
        "follower stopped, its sockets full",
        (
            f"{_FAULTS}::test_nodes_are_paused",
            "tests/integration/cluster/test_real_links.py::test_a_peer_that_stops_reading_is_disconnected_and_its_queue_is_limited",
        ),
    ),
    Row(
        6,
        "partition into majority and minority",
        (
            f"{_FAULTS}::test_three_nodes_are_partitioned",
            f"{_NODES}::test_a_minority_serves_no_longer_than_its_lease_and_the_tables_are_equal_within_5_s",
        ),
    ),
    Row(
        7,
        "links open one way only",
        (f"{_FAULTS}::test_three_nodes_are_partitioned", f"{_NODES}::test_a_one_way_cut_moves_the_leader_once_at_most"),
    ),
    Row(
        8,
        "bridge: two that see a third, not each other",
        (
            f"{_FAULTS}::test_a_partial_partition_with_a_bridge_node_is_tolerated",
            f"{_NODES}::test_a_cut_link_costs_no_message_call_or_session",
            "tests/chaos/test_detours.py::test_a_cut_link_to_the_leader_loses_nothing_with_tls",
        ),
    ),
    Row(
        9,
        "a link that flaps",
        (f"{_FAULTS}::test_links_flap", f"{_NODES}::test_a_flapping_link_doubles_nothing_and_reorders_nothing"),
    ),
    Row(10, "loss of 1, 5, 20 %", (f"{_FAULTS}::test_links_are_lossy_or_slow",)),
    Row(11, "delay of 50 and 200 ms, jitter, 1 kB/s", (f"{_FAULTS}::test_links_are_lossy_or_slow",)),
    Row(
        12,
        "disk full",
        (f"{_LEDGER}/test_voter_journal.py::test_a_full_disk_keeps_the_old_file_and_delays_no_founding",),
    ),
    Row(
        13,
        "journal damaged",
        (f"{_LEDGER}/test_journal.py::test_a_damaged_file_is_kept_and_its_other_records_are_read",),
    ),
    Row(14, "disk hangs", (f"{_LEDGER}/test_journal.py::test_a_hanging_disk_does_not_block_and_gets_all_data_later",)),
    Row(
        15,
        "file descriptors exhausted",
        ("tests/integration/test_crowds.py::test_running_out_of_descriptors_disturbs_neither_sessions_nor_links",),
    ),
    Row(
        16,
        "subscribers that do not read",
        ("tests/integration/test_slow_clients.py::test_unread_data_stays_within_the_total_limit",),
    ),
    Row(
        17,
        "a thousand slow subscribers of a busy topic",
        (
            "tests/integration/test_slow_clients.py"
            "::test_a_thousand_slow_subscribers_of_a_busy_topic_stay_within_the_total_limit",
        ),
    ),
    Row(
        18,
        "half-open client",
        (
            f"{_FAULTS}::test_clients_vanish_without_closing",
            "tests/integration/test_slow_clients.py::test_a_vanished_client_is_disconnected_and_leaves_no_state",
        ),
    ),
    Row(
        19,
        "half-open link between nodes",
        (f"{_FAULTS}::test_links_are_lossy_or_slow", f"{_NODES}::test_a_half_open_link_is_noticed_within_3_s"),
    ),
    Row(
        20,
        "all clients of a killed node reconnect at once",
        (f"{_FAULTS}::test_all_clients_of_a_node_fail_over",),
    ),
    Row(21, "churn of sessions, subscriptions, registrations", (f"{_FAULTS}::test_churn_leaks_nothing",)),
    Row(
        22,
        "rolling restart, clean leave",
        (
            "tests/integration/test_rolling_restart.py"
            "::test_all_nodes_are_restarted_in_turn_and_nothing_acknowledged_is_lost",
            f"{_FAULTS}::test_nodes_are_killed_or_leave",
        ),
    ),
    Row(
        23,
        "rolling upgrade and rollback",
        (
            "tests/simulation/test_versions.py::test_a_command_is_refused_while_any_member_cannot_read_it",
            "tests/simulation/test_versions.py::test_a_node_that_is_too_old_for_the_log_serves_nobody_and_disturbs_nobody",
            "tests/integration/test_rolling_restart.py"
            "::test_nodes_of_two_versions_serve_together_while_they_are_upgraded_in_turn",
            "tests/integration/test_rolling_restart.py"
            "::test_a_node_without_a_common_version_cannot_join_and_all_nodes_log_why",
        ),
        "`make test-kubernetes` upgrades the chart, and `rolling_restart --earlier` takes any checkout",
    ),
    Row(
        24,
        "kill -9 of all nodes",
        (f"{_FAULTS}::test_all_nodes_die_at_once", f"{_NODES}::test_after_the_death_of_all_a_quorum_forms_within_5_s"),
    ),
    Row(
        25,
        "members come, go, and move to another address",
        (
            f"{_FAULTS}::test_members_come_and_go_and_move",
            f"{_NODES}::test_a_node_may_come_back_with_another_address",
            f"{_NODES}::test_an_observer_joins_and_leaves_a_cluster_under_load",
        ),
    ),
    Row(26, "wall clock stepped by an hour", (f"{_FAULTS}::test_wall_clocks_are_stepped",)),
    Row(27, "machine frozen for a minute", (f"{_NODES}::test_a_frozen_machine_is_like_a_stopped_process",)),
    Row(28, "oversized frames", (f"{_FAULTS}::test_frames_announce_oversized_messages",)),
    Row(
        38,
        "log commands that a node cannot read or apply",
        (
            "tests/simulation/test_versions.py::test_a_command_proposed_before_an_older_node_joined_is_refused_everywhere",
        ),
    ),
    Row(
        40,
        "callee's node killed in the middle of calls",
        (
            f"{_FAULTS}::test_nodes_are_killed_or_leave",
            f"{_NODES}::test_calls_to_a_killed_node_end_once_when_the_link_is_given_up",
        ),
    ),
    Row(
        41,
        "CANCEL, INTERRUPT and progressive results between nodes that lose their link",
        (
            "tests/model/test_calls.py::test_every_call_ends_once_and_leaves_no_state",
            "tests/unit/routing/test_call_options.py::test_a_progressive_call_that_lost_parts_is_not_rerouted",
            "tests/unit/routing/test_call_options.py::test_the_callee_is_interrupted_when_the_calling_node_is_lost",
        ),
    ),
    Row(
        42,
        "callees of a shared procedure join, leave and die",
        (
            "tests/model/test_shared_calls.py"
            "::test_every_call_ends_once_and_is_delivered_again_only_where_that_is_allowed",
            "tests/simulation/test_nodes_shared.py::test_with_faults_only_registered_callees_are_called_and_only_once",
            "tests/simulation/test_nodes_shared.py::test_without_faults_calls_follow_the_invocation_policy",
            "tests/unit/routing/test_invocation_policy.py::test_round_robin_stays_fair_while_callees_join_and_leave",
        ),
    ),
    Row(
        43,
        "meta events and testaments when nodes die",
        (
            f"{_FAULTS}::test_sessions_leave_once_when_their_node_dies",
            f"{_NODES}::test_on_leave_and_testaments_come_once_whoever_dies",
        ),
    ),
    Row(
        44,
        "kill -9 of a worker, with the log's leader or without",
        (
            f"{_FAULTS}::test_workers_are_killed",
            "tests/integration/test_workers.py::test_two_workers_are_one_node_and_each_can_die",
        ),
    ),
)
