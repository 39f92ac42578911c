"""The features of WAMP's advanced profile, the transports and the client libraries.

A feature's tests have the marker `feature(NAME)`. Tests of what remains when a node dies have `after_death(NAME)`.
`ROLE.NAME` means only one role. The tests of transports and libraries have `feature("connections")`.
A test's id shows if it covers one node or several: `one-node`, `a-to-a`, `on_one_node` and so on.
"""

from __future__ import annotations

from dataclasses import KW_ONLY, dataclass
from typing import Final

from tests.support.markers import marked

CONNECTIONS: Final = "connections"
NEITHER: Final = "no state to lose"


@dataclass(frozen=True)
class Feature:
    """A feature's announced name, and the role that announces it."""

    name: str
    role: str
    without_death_test: str = ""  # why it needs no test with `after_death`
    _: KW_ONLY
    announced: bool = True
    remark: str = ""

    def tests(self, marker: str = "feature") -> list[str]:
        """Return the ids of the tests that name this feature in a marker."""
        found = marked(marker)
        return [*found.get(self.name, ()), *found.get(f"{self.role}.{self.name}", ())]


FEATURES: Final = (
    Feature(
        "subscriber_blackwhite_listing",
        "broker",
        NEITHER,
        remark="one PUBLISH may list `limits.publish_receivers_max` entries in total",
    ),
    Feature("publisher_exclusion", "broker", NEITHER),
    Feature(
        "publisher_identification",
        "broker",
        NEITHER,
        remark="if the publisher sends `disclose_me`, or a permission sets `disclose.publisher`",
    ),
    Feature("publication_trustlevels", "broker", NEITHER, remark="if a permission sets `trustlevel`"),
    Feature("pattern_based_subscription", "broker", "clients subscribe again on another node"),
    Feature("payload_passthru_mode", "broker", NEITHER),
    Feature("payload_passthru_mode", "dealer"),
    Feature(
        "payload_transparency",
        "broker",
        NEITHER,
        remark="Autobahn's older passthru mode (`enc_*`); a subscriber without it gets the payload as `args[0]`",
    ),
    Feature("payload_transparency", "dealer", remark="so does a callee or caller without it"),
    Feature("progressive_call_results", "dealer"),
    Feature("progressive_call_invocations", "dealer"),
    Feature("call_timeout", "dealer", remark="see [the unit of timeouts](#where-the-specification-leaves-a-choice)"),
    Feature("call_canceling", "dealer", remark="autobahn-js forgets a canceled call, so the router sends it no ERROR"),
    Feature(
        "caller_identification",
        "dealer",
        remark="if caller or callee requests it, or a permission sets `disclose.caller`",
    ),
    Feature("call_trustlevels", "dealer", remark="if a permission sets `trustlevel`"),
    Feature("pattern_based_registration", "dealer"),
    Feature("session_meta_api", "broker", remark="see [meta API](meta-api.md)"),
    Feature("session_meta_api", "dealer", remark="see [meta API](meta-api.md)"),
    Feature("testament_meta_api", "dealer", remark="see [testaments](meta-api.md#testaments); they can have `retain`"),
    Feature(
        "event_history",
        "broker",
        remark="for topics in the realm's `history`; see [event history](meta-api.md#event-history)",
    ),
    Feature("event_retention", "broker", remark="see [retained events](meta-api.md#retained-events)"),
    Feature(
        "shared_registration",
        "dealer",
        remark="includes `concurrency` and `force_reregister`; see [shared procedures](calls.md)",
    ),
    Feature("call_reroute", "dealer", remark="see [retries](calls.md#retries-on-another-callee)"),
    Feature("registration_meta_api", "dealer", remark="see [meta API](meta-api.md)"),
    Feature("subscription_meta_api", "broker", remark="see [meta API](meta-api.md)"),
    Feature(
        "registration_revocation", "dealer", remark="through `force_reregister` and `wamp.registration.remove_callee`"
    ),
    Feature("sharded_registration", "dealer", announced=False),
    Feature(
        "subscription_revocation",
        "broker",
        "its clients get no revocation",
        remark="through `wamp.subscription.remove_subscriber`",
    ),
    Feature("x_job_delay", "broker", remark="the option `_delay_s` [delays a job](jobs.md#delays)"),
    Feature(
        "x_resumable_sessions",
        "session",
        remark="an extension, announced in WELCOME's details; "
        "see [resumable sessions](wamp-extensions.md#resumable-sessions)",
    ),
    Feature("sharded_subscription", "broker", announced=False),
)


@dataclass(frozen=True)
class Way:
    """A way to connect. Its tests are those of `CONNECTIONS` whose ids match `pattern`.

    A row without a pattern is unsupported, and its remark says why.
    """

    name: str
    pattern: str
    remark: str = "-"


TRANSPORTS: Final = (
    *(Way(f"WebSocket, `wamp.2.{name}`", rf"websocket-{name}\]") for name in ("json", "msgpack", "cbor")),
    Way(
        "WebSocket, `wamp.2.json.batched`",
        r"json\.batched\]",
        "messages end with the byte 0x1e, or 0x18 if the client uses 0x18",
    ),
    Way("WebSocket, `wamp.2.msgpack.batched`", r"msgpack\.batched\]"),
    Way("WebSocket, `wamp.2.cbor.batched`", r"cbor\.batched\]", "length-prefixed, like MessagePack"),
    *(
        Way(f"RawSocket, {name}", rf"rawsocket-{serializer}\]")
        for name, serializer in (("JSON", "json"), ("MessagePack", "msgpack"), ("CBOR", "cbor"))
    ),
    Way(
        "HTTP long-poll", r"test_longpoll\.py", "a path of type `longpoll`; supports the same serializers as WebSocket"
    ),
)

CLIENTS: Final = (
    Way("Autobahn Python", r"\[autobahn-python-"),
    Way("Autobahn JS", r"\[autobahn-js-"),
    Way("wampy.js", r"\[wampy-"),
    Way("xconn (Python)", r"\[xconn-", "lacks progressive results and CANCEL"),
)
