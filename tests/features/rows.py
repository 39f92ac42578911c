"""The features of WAMP's advanced profile, each with the tests that prove it.

A test's id shows if it covers one node or several: `one-node`, `a-to-a`, `on_one_node` and so on. A feature without a
test has an explanation instead.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Final

CALLS: Final = "tests/unit/routing/test_call_options.py"
EVENTS: Final = "tests/unit/routing/test_publish_options.py"
WIRE: Final = "tests/integration/test_call_and_publish_options.py"
LIBRARIES: Final = "tests/integration/test_client_libraries.py"
SHARED: Final = "tests/unit/routing/test_shared.py"
SHARING: Final = "tests/integration/test_shared_procedures.py"
CLUSTER: Final = "tests/unit/routing/test_cluster.py"
LONGPOLL: Final = "tests/integration/test_longpoll.py"
BATCHES: Final = "tests/integration/test_batches.py"
SESSIONS: Final = "tests/unit/routing/meta/test_sessions.py"
WIRE_SESSIONS: Final = "tests/integration/test_session_api.py"
TESTAMENTS: Final = "tests/unit/routing/meta/test_testaments.py"
RESUMING: Final = "tests/integration/test_resumable_sessions.py"
READING: Final = "tests/unit/messages/test_reading.py"

RETAINED: Final = "tests/unit/routing/test_retention.py"
HISTORY: Final = "tests/unit/routing/meta/test_event_history.py"
KEPT: Final = "tests/integration/test_kept_events.py"
META: Final = "tests/integration/test_meta_api.py"
REGISTRATIONS: Final = "tests/unit/routing/meta/test_registrations.py"
SUBSCRIPTIONS: Final = "tests/unit/routing/meta/test_subscriptions.py"

NEITHER: Final = "no state to lose"
ENDS: Final = (f"{CLUSTER}::test_calls_to_a_node_that_is_lost_end_once_with_unknown_outcome",)
NOT_YET: Final = "not implemented"


@dataclass(frozen=True)
class Feature:
    """A feature's announced name, the role that announces it, and its tests on one node and across nodes.

    `after_death` names the tests of what remains when one side's node dies, or gives an explanation.
    """

    name: str
    role: str
    tests: tuple[str, ...]
    after_death: tuple[str, ...] | str
    announced: bool = True
    remark: str = field(default="", kw_only=True)


def _of(file: str, *names: str) -> tuple[str, ...]:
    return tuple(f"{file}::test_{name}" for name in names)


_MISSING: Final = (("broker", "sharded_subscription"),)

FEATURES: Final[tuple[Feature, ...]] = (
    Feature(
        "subscriber_blackwhite_listing",
        "broker",
        (
            *_of(EVENTS, "an_event_reaches_whom_every_list_admits", "lists_of_roles_are_respected"),
            *_of(WIRE, "black_and_white_lists"),
        ),
        NEITHER,
        remark="one PUBLISH may list `limits.publish_receivers_max` entries in total",
    ),
    Feature(
        "publisher_exclusion",
        "broker",
        (*_of(LIBRARIES, "library_on_one_node", "library_across_nodes"),),
        NEITHER,
    ),
    Feature(
        "publisher_identification",
        "broker",
        (
            *_of(EVENTS, "a_publisher_is_known_if_it_asks_for_it"),
            *_of(EVENTS, "a_permission_may_disclose_every_publisher_and_say_how_far_it_is_trusted"),
            *_of(WIRE, "publisher_identification_and_patterns"),
        ),
        NEITHER,
        remark="if the publisher sends `disclose_me`, or a permission sets `disclose.publisher`",
    ),
    Feature(
        "publication_trustlevels",
        "broker",
        _of(EVENTS, "a_permission_may_disclose_every_publisher_and_say_how_far_it_is_trusted"),
        NEITHER,
        remark="if a permission sets `trustlevel`",
    ),
    Feature(
        "pattern_based_subscription",
        "broker",
        (
            *_of(EVENTS, "each_matching_subscription_gets_the_event_and_patterns_the_topic"),
            *_of(EVENTS, "one_session_gets_the_event_once_for_each_of_its_subscriptions"),
            *_of(WIRE, "publisher_identification_and_patterns"),
        ),
        "clients subscribe again on another node",
    ),
    Feature(
        "payload_passthru_mode",
        "broker",
        (
            *_of(EVENTS, "passthru_attributes_go_to_subscribers_as_they_are"),
            *_of(WIRE, "passthru_payloads_go_both_ways"),
        ),
        NEITHER,
    ),
    Feature(
        "payload_passthru_mode",
        "dealer",
        (
            *_of(
                CALLS,
                "passthru_attributes_travel_both_ways_unchanged",
                "passthru_to_a_callee_without_the_feature_is_refused",
            ),
            *_of(WIRE, "passthru_payloads_go_both_ways"),
        ),
        ENDS,
    ),
    Feature(
        "payload_transparency",
        "broker",
        (
            *_of(WIRE, "payloads_in_autobahns_legacy_format_go_both_ways"),
            *_of(EVENTS, "a_binary_payload_is_the_only_argument_of_an_event_for_whom_it_is_new"),
        ),
        NEITHER,
        remark="Autobahn's older passthru mode (`enc_*`); a subscriber without it gets the payload as `args[0]`",
    ),
    Feature(
        "payload_transparency",
        "dealer",
        (
            *_of(WIRE, "payloads_in_autobahns_legacy_format_go_both_ways"),
            *_of(CALLS, "a_binary_payload_becomes_one_argument_for_a_client_without_the_feature"),
        ),
        ENDS,
        remark="so does a callee or caller without it",
    ),
    Feature(
        "progressive_call_results",
        "dealer",
        (
            *_of(
                CALLS,
                "progressive_results_arrive_in_order_before_the_final_one",
                "an_error_may_follow_progressive_results",
            ),
            *_of(CALLS, "a_callee_without_the_feature_or_canceling_is_not_asked_for_progress"),
            *_of(WIRE, "progressive_results"),
            *_of(LIBRARIES, "options_on_one_node", "options_across_nodes"),
        ),
        ENDS,
    ),
    Feature(
        "progressive_call_invocations",
        "dealer",
        (
            *_of(CALLS, "parts_of_a_call_go_to_one_invocation_in_order", "parts_and_results_flow_both_ways_at_once"),
            *_of(CALLS, "parts_that_come_after_the_end_are_ignored"),
            *_of(WIRE, "progressive_invocations"),
        ),
        ENDS,
    ),
    Feature(
        "call_timeout",
        "dealer",
        (
            *_of(CALLS, "a_call_times_out_after_its_milliseconds"),
            *_of(CALLS, "each_progressive_result_restarts_the_timeout"),
            *_of(WIRE, "a_timeout_is_counted_in_milliseconds_and_interrupts_the_callee"),
            *_of(LIBRARIES, "options_on_one_node", "options_across_nodes"),
        ),
        (
            *_of(CALLS, "a_call_times_out_although_the_node_of_its_callee_hangs"),
            *_of(WIRE, "a_timeout_fires_while_the_callees_node_is_paused"),
        ),
        remark="see [the unit of timeouts](#where-the-specification-leaves-a-choice)",
    ),
    Feature(
        "call_canceling",
        "dealer",
        (
            *_of(CALLS, "cancel_ends_the_call_at_once_and_drops_later_answers"),
            *_of(CALLS, "kill_leaves_the_answer_to_the_callee", "a_callee_without_call_canceling_gets_no_interrupt"),
            *_of(WIRE, "cancel"),
            *_of(LIBRARIES, "options_on_one_node", "options_across_nodes"),
        ),
        _of(CALLS, "the_callee_is_interrupted_when_the_calling_node_is_lost"),
        remark="autobahn-js forgets a canceled call, so the router sends it no ERROR",
    ),
    Feature(
        "caller_identification",
        "dealer",
        (
            *_of(CALLS, "a_caller_can_disclose_itself", "a_callee_can_request_the_identity_of_every_caller"),
            *_of(CALLS, "a_permission_can_disclose_callers_and_set_their_trust_level"),
            *_of(WIRE, "caller_identification"),
        ),
        ENDS,
        remark="if caller or callee requests it, or a permission sets `disclose.caller`",
    ),
    Feature(
        "call_trustlevels",
        "dealer",
        _of(CALLS, "a_permission_can_disclose_callers_and_set_their_trust_level"),
        ENDS,
        remark="if a permission sets `trustlevel`",
    ),
    Feature(
        "pattern_based_registration",
        "dealer",
        (
            *_of(CALLS, "a_call_goes_to_the_most_specific_registration_with_its_procedure_name"),
            *_of(CALLS, "a_more_specific_registration_takes_precedence_while_it_exists"),
            *_of(WIRE, "pattern_based_registration"),
        ),
        _of(CLUSTER, "the_procedures_of_a_dead_node_are_free_again"),
    ),
    *(
        Feature(
            "session_meta_api",
            role,
            (
                *_of(SESSIONS, "sessions_are_counted_and_listed_by_role"),
                *_of(SESSIONS, "session_details_follow_the_specification"),
                *_of(SESSIONS, "an_unknown_session_and_one_of_another_realm_are_no_such_session"),
                *_of(
                    SESSIONS,
                    "a_killed_session_gets_the_reason_and_on_leave_is_published",
                    "a_session_cannot_kill_itself",
                ),
                *_of(SESSIONS, "sessions_are_killed_by_authid", "sessions_are_killed_by_role_on_every_node"),
                *_of(SESSIONS, "kill_all_spares_the_caller_and_other_realms_and_publishes_no_events"),
                *_of(SESSIONS, "a_killed_session_sends_and_receives_nothing_more"),
                *_of(SESSIONS, "on_join_and_on_leave_are_published_once_on_every_node_with_equal_ids"),
                *_of(
                    WIRE_SESSIONS,
                    "sessions_are_found_described_and_counted",
                    "join_and_leave_events_are_published_once",
                ),
                *_of(WIRE_SESSIONS, "a_killed_session_gets_goodbye_and_answers_no_calls", "details_are_modified"),
                *_of(LIBRARIES, "sessions_and_testaments_on_one_node", "sessions_and_testaments_across_nodes"),
            ),
            (
                *_of(SESSIONS, "the_death_of_a_node_is_on_leave_for_each_of_its_sessions_once"),
                *_of(WIRE_SESSIONS, "a_killed_node_s_sessions_leave_once_with_their_testaments"),
            ),
            remark="see [meta API](meta-api.md)",
        )
        for role in ("broker", "dealer")
    ),
    Feature(
        "testament_meta_api",
        "dealer",
        (
            *_of(TESTAMENTS, "a_testament_is_published_however_the_session_ends"),
            *_of(TESTAMENTS, "the_event_is_the_same_on_every_node_and_comes_once"),
            *_of(
                TESTAMENTS, "testaments_come_by_scope_and_in_order_before_on_leave", "testaments_are_flushed_by_scope"
            ),
            *_of(TESTAMENTS, "publish_options_select_the_receivers", "lists_of_sessions_are_respected"),
            *_of(WIRE_SESSIONS, "testaments_are_published_by_scope_before_on_leave"),
            *_of(LIBRARIES, "sessions_and_testaments_on_one_node", "sessions_and_testaments_across_nodes"),
        ),
        (
            *_of(TESTAMENTS, "a_testament_survives_the_death_of_its_home_node"),
            *_of(WIRE_SESSIONS, "a_killed_node_s_sessions_leave_once_with_their_testaments"),
        ),
        remark="see [testaments](meta-api.md#testaments); a realm can allow `retain`",
    ),
    Feature(
        "event_history",
        "broker",
        (
            *_of(HISTORY, "an_event_has_the_format_of_the_specification"),
            *_of(HISTORY, "each_subscription_has_the_history_of_what_it_matches"),
            *_of(HISTORY, "limit_and_reverse", "times", "publications"),
            *_of(HISTORY, "name_lists_are_respected_and_events_for_specific_sessions_are_not_stored"),
            *_of(HISTORY, "unknown_subscription_and_missing_history_have_their_own_errors"),
            *_of(
                KEPT, "history", "invalid_history_requests_are_refused", "library_on_one_node", "library_across_nodes"
            ),
        ),
        (
            *_of(HISTORY, "every_node_gives_the_same_answer_and_a_late_one_too"),
            *_of(KEPT, "stored_events_survive_their_node_and_reach_late_joiners"),
        ),
        remark="for topics in the realm's `history`; see [event history](meta-api.md#event-history)",
    ),
    Feature(
        "event_retention",
        "broker",
        (
            *_of(RETAINED, "a_new_subscriber_gets_the_last_retained_event_right_after_subscribed"),
            *_of(RETAINED, "live_events_are_not_marked_and_follow"),
            *_of(RETAINED, "a_pattern_gets_the_event_of_every_topic_in_the_order_in_which_they_were_kept"),
            *_of(RETAINED, "an_excluded_subscriber_gets_the_last_event_that_was_for_all"),
            *_of(KEPT, "the_last_retained_event", "retained_events_work_with_patterns_and_receiver_lists"),
            *_of(KEPT, "library_on_one_node", "library_across_nodes"),
        ),
        (
            *_of(RETAINED, "a_retained_event_outlives_its_publisher_and_its_node"),
            *_of(KEPT, "stored_events_survive_their_node_and_reach_late_joiners"),
        ),
        remark="see [retained events](meta-api.md#retained-events)",
    ),
    Feature(
        "shared_registration",
        "dealer",
        (
            *_of(SHARED, "first_and_last_pick_one_callee_and_fail_over_to_the_next"),
            *_of(SHARED, "round_robin_cycles_in_log_order", "random_calls_all_callees_about_equally_often"),
            *_of(SHARED, "conflicting_policies_are_refused_and_change_nothing"),
            *_of(SHARED, "a_callee_gets_no_more_calls_than_its_concurrency"),
            *_of(SHARED, "calls_queue_in_order_for_a_slot_up_to_the_limit"),
            *_of(SHARED, "force_takes_the_procedure_and_notifies_the_previous_callee"),
            *_of(SHARING, "first_and_last", "calls_are_shared", "conflicting_and_unknown_policies", "concurrency"),
            *_of(SHARING, "calls_wait_for_a_callee"),
            *_of(LIBRARIES, "shared_procedures_on_one_node", "shared_procedures_across_nodes"),
        ),
        _of(SHARED, "the_callees_of_a_dead_node_are_gone_in_one_entry_and_the_others_stay"),
        remark="includes `concurrency` and `force_reregister`; see [shared procedures](shared.md)",
    ),
    Feature(
        "call_reroute",
        "dealer",
        (
            *_of(SHARED, "an_unavailable_callee_is_skipped_according_to_the_policy"),
            *_of(SHARED, "random_tries_every_other_callee_before_it_gives_up"),
            *_of(SHARED, "a_call_fails_if_its_only_callee_is_unavailable"),
            *_of(SHARING, "rerouting", "calls_to_a_lost_callee"),
        ),
        _of(SHARED, "a_call_to_a_lost_node_is_repeated_only_if_repeatable"),
        remark="see [retries](shared.md#retries-on-another-callee)",
    ),
    Feature(
        "registration_meta_api",
        "dealer",
        (
            *_of(
                REGISTRATIONS, "list_has_the_ids_by_match_policy", "lookup_finds_a_registration_by_its_uri_and_policy"
            ),
            *_of(REGISTRATIONS, "match_finds_the_registration_that_a_call_would_go_to"),
            *_of(REGISTRATIONS, "get_returns_the_details_of_a_registration", "callees_are_listed_and_counted"),
            *_of(REGISTRATIONS, "every_node_gives_the_same_answers", "an_unknown_registration_is_an_error"),
            *_of(REGISTRATIONS, "registration_events_are_published_once_and_in_order_on_every_node"),
            *_of(
                META, "registrations_are_found_described_and_counted", "a_registration_publishes_its_lifecycle_events"
            ),
            *_of(LIBRARIES, "meta_api_on_one_node", "meta_api_across_nodes"),
        ),
        (
            *_of(REGISTRATIONS, "the_death_of_a_node_publishes_an_event_for_each_of_its_callees"),
            *_of(META, "node_failures_and_rejoins_publish_events"),
        ),
        remark="see [meta API](meta-api.md)",
    ),
    Feature(
        "subscription_meta_api",
        "broker",
        (
            *_of(SUBSCRIPTIONS, "list_has_the_ids_by_match_policy"),
            *_of(SUBSCRIPTIONS, "lookup_finds_a_subscription_by_its_uri_and_policy"),
            *_of(SUBSCRIPTIONS, "match_finds_every_subscription_that_an_event_would_go_to"),
            *_of(SUBSCRIPTIONS, "get_returns_the_details_of_a_subscription"),
            *_of(SUBSCRIPTIONS, "subscribers_of_all_nodes_are_listed_and_counted"),
            *_of(SUBSCRIPTIONS, "every_node_gives_the_same_answers", "an_unknown_subscription_is_an_error"),
            *_of(SUBSCRIPTIONS, "subscription_events_are_published_once_and_in_order_on_every_node"),
            *_of(
                META, "subscriptions_are_found_described_and_counted", "a_subscription_publishes_its_lifecycle_events"
            ),
            *_of(LIBRARIES, "meta_api_on_one_node", "meta_api_across_nodes"),
        ),
        (
            *_of(SUBSCRIPTIONS, "the_death_of_a_node_publishes_events_without_session_ids"),
            *_of("tests/model/test_meta.py", "every_node_publishes_the_same_events_once_and_answers_like_the_model"),
        ),
        remark="see [meta API](meta-api.md)",
    ),
    Feature(
        "registration_revocation",
        "dealer",
        (
            *_of(SHARED, "force_takes_the_procedure_and_notifies_the_previous_callee"),
            *_of(SHARING, "force_reregister"),
            *_of(REGISTRATIONS, "a_removed_callee_is_notified_if_it_supports_revocation"),
            *_of(META, "registration_revocation"),
        ),
        _of(SHARED, "a_snapshot_does_not_restore_a_callee_revoked_while_its_node_was_paused"),
        remark="through `force_reregister` and `wamp.registration.remove_callee`",
    ),
    Feature(
        "sharded_registration",
        "dealer",
        (),
        NOT_YET,
        announced=False,
        remark="the specification only sketches it",
    ),
    Feature(
        "subscription_revocation",
        "broker",
        (
            *_of(SUBSCRIPTIONS, "a_removed_subscriber_is_notified_if_it_supports_revocation"),
            *_of(META, "subscription_revocation"),
        ),
        "its clients get no revocation",
        remark="through `wamp.subscription.remove_subscriber`",
    ),
    Feature(
        "x_resumable_sessions",
        "session",
        _of(
            RESUMING,
            "resumed_on_one_node_with_nothing_lost_twice_or_out_of_order",
            "resumed_on_one_node_over_another_transport",
            "calls_and_registrations_continue_on_one_node",
            "the_old_connection_is_closed_when_its_session_is_resumed_on_one_node",
            "tokens_are_refused_on_one_node_when_wrong_used_or_late",
            "autobahn_resumes_on_one_node",
            "resumed_across_nodes_under_load_with_nothing_lost_twice_or_out_of_order",
            "tokens_are_refused_across_nodes_when_wrong_used_or_late",
            "of_many_that_resume_at_once_across_nodes_exactly_one_wins",
            "autobahn_resumes_across_nodes",
        ),
        _of(RESUMING, "a_session_resumes_after_its_node_died_and_learns_what_was_lost"),
        remark="an extension, announced in WELCOME's details; see [resumable sessions](resumable-sessions.md)",
    ),
    *(Feature(name, role, (), NOT_YET, announced=False) for role, name in _MISSING),
)


@dataclass(frozen=True)
class Way:
    """A way to connect. Its tests are those in `tests` whose parameters match `pattern`.

    A row without a pattern is unsupported, and its remark says why.
    """

    name: str
    pattern: str
    remark: str = "-"
    tests: tuple[str, ...] = _of(
        LIBRARIES, "library_on_one_node", "library_across_nodes", "options_on_one_node", "options_across_nodes"
    )


_FEWER: Final = _of(LIBRARIES, "fewer_options_on_one_node", "fewer_options_across_nodes")
_BATCHED: Final = (
    *Way.tests,
    *_of(BATCHES, "batches_of_events_arrive_whole_and_in_order", "a_batch_of_calls_is_answered"),
)

TRANSPORTS: Final[tuple[Way, ...]] = (
    *(Way(f"WebSocket, `wamp.2.{name}`", rf"websocket-{name}\]") for name in ("json", "msgpack", "cbor")),
    Way(
        "WebSocket, `wamp.2.json.batched`",
        r"json\.batched\]",
        "messages end with the byte 0x1e, or 0x18 if the client uses 0x18",
        _BATCHED,
    ),
    Way("WebSocket, `wamp.2.msgpack.batched`", r"msgpack\.batched\]", tests=_BATCHED),
    Way("WebSocket, `wamp.2.cbor.batched`", r"cbor\.batched\]", "length-prefixed, like MessagePack", _BATCHED),
    *(
        Way(f"RawSocket, {name}", rf"rawsocket-{serializer}\]")
        for name, serializer in (("JSON", "json"), ("MessagePack", "msgpack"), ("CBOR", "cbor"))
    ),
    Way(
        "HTTP long-poll",
        r"\[(one-node|across-nodes)\]",
        "a path of type `longpoll`; supports the same serializers as WebSocket",
        _of(
            LONGPOLL,
            "plain_http_requests_exchange_messages_with_websocket_clients",
            "an_abandoned_request_loses_no_message_and_a_vanished_client_is_detected",
            "autobahn_js_publishes_calls_and_logs_in",
        ),
    ),
)

CLIENTS: Final[tuple[Way, ...]] = (
    Way("Autobahn Python", r"\[autobahn-python-"),
    Way("Autobahn JS", r"\[autobahn-js-"),
    Way("wampy.js", r"\[wampy-"),
    Way("xconn (Python)", r"\[xconn-", "lacks progressive results and CANCEL", (*Way.tests, *_FEWER)),
)
