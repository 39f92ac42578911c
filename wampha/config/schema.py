"""The configuration schema: frozen models that reject unknown keys and describe each setting.

`Settings` is the root. Rules that involve several sections, such as unique names, are in `consistency.py`.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Annotated, Any, Final, Literal, Self

from pydantic import BeforeValidator, Field, field_validator, model_validator

from wampha.config.authentication import Auth
from wampha.config.components import ComponentSettings
from wampha.config.endpoints import MONITORING_ENDPOINT
from wampha.config.jobs import Queues
from wampha.config.mqtt import MQTT, MqttSettings
from wampha.config.operators import MonitoringAuth
from wampha.config.paths import AnyPath, BackendUrl, GetStatus
from wampha.config.plugins import PLUGINS_MAX, PluginSettings
from wampha.config.presence import PresenceEntries
from wampha.config.proxies import PROXY_PROTOCOL, UNIX, TrustedProxies
from wampha.config.section import (
    Address,
    Endpoint,
    Name,
    Origin,
    RealmName,
    RealmPattern,
    RoleName,
    Section,
    Uri,
    UriEntry,
    fitting,
    parse_stars,
)
from wampha.config.tls import ClusterTls, Tls
from wampha.config.tokens import TokenIssuer
from wampha.limits import CALL_WAIT_LIMIT_S, KIB, MIB, ConnectionLimits, Limits, RoleLimits
from wampha.marks import Added, Divided, Live, Noted, PerNode
from wampha.transport.browsers import SAME_HOST
from wampha.transport.http.responses import PATHS

WORKERS_MAX: Final = 32  # each worker has links to all others, and to the cluster's leader
SECRET_LENGTH_MIN: Final = 16  # characters; a shorter secret can be brute-forced from a recorded handshake
SECRETS_MAX: Final = 4  # in a `cluster.secret` list; a link's handshake carries a proof for each


class Drain(Section):
    """Graceful shutdown on SIGTERM or `wampha drain`. The node serves each client until its turn to be disconnected."""

    spread_s: float = Field(
        10.0,
        ge=0,
        le=3600,
        description="drain period: seconds over which clients are disconnected; it is shorter with few clients, "
        "because the node disconnects at least 100 per second",
    )
    answer_s: float | None = Field(
        None,
        ge=0,
        le=300,
        description="seconds to finish a client's pending calls before disconnecting it; calls that begin meanwhile "
        "get this time once more. Without a value, that time is 2 s, but running calls may continue until 10 s before "
        "`deadline_s`, for at most 60 s",
    )
    deadline_s: float = Field(
        25.0,
        ge=1,
        le=3600,
        description="shutdown timeout: the node stops after this many seconds, even if work remains; by default, "
        "Kubernetes kills a pod after 30 s",
    )

    @property
    def step_s(self) -> float:
        """The time for each of the two steps of a session's drain."""
        return 2.0 if self.answer_s is None else self.answer_s

    @property
    def calls_s(self) -> float:
        """The time for running calls from the drain's start. It leaves 5 s for sessions to migrate, and 5 s to stop."""
        return 0.0 if self.answer_s is not None else min(self.deadline_s - 10.0, 60.0)


def _check_workers(given: Any) -> Any:
    # Without this check, pydantic reports two errors: one for each member of the union.
    if isinstance(given, str) and given.isdecimal():  # quoted, or from a reference
        given = int(given)
    if given == "auto" or (type(given) is int and 1 <= given <= WORKERS_MAX):
        return given
    raise ValueError(f"should be auto, or a number from 1 to {WORKERS_MAX}")


Workers = Annotated[Annotated[int, Field(ge=1, le=WORKERS_MAX)] | Literal["auto"], BeforeValidator(_check_workers)]


class NodeSettings(Section):
    """The name, directories and processes of this node."""

    name: Name = Field("wampha", description="name of this node; must be unique in the cluster")
    run_dir: str | None = Field(
        None,
        min_length=1,
        description="local directory, created if missing. It holds the admin socket for `wampha sessions`, `reload`, "
        "`drain` and other commands. It also holds a lock file that proves after a restart that the old process is "
        "dead, so the cluster need not wait for its lease to expire",
    )
    data_dir: str | None = Field(
        None,
        min_length=1,
        description="local directory, created if missing, where a standalone node or a voter persists retained events, "
        "histories, durable MQTT sessions and login cookies; set it on all voters to survive a stop of all nodes",
    )
    workers: Workers = Field(
        1,
        description="number of worker processes that share this node's clients, to use several CPU cores; auto: one "
        "per core",
    )
    watch_files_s: float = Field(
        0.0,
        ge=0,
        le=3600,
        description="polling interval for automatic reload, in seconds: the node reloads when its configuration file "
        "or a file that it references changes; 0: reload only on request, such as SIGHUP",
    )
    drain: Live[Drain] = Field(Drain(), description="graceful shutdown")


class Voter(Section):
    """A node that votes in leader elections and counts towards the quorum."""

    name: Name = Field(description="the voter's node.name")
    address: PerNode[Address] = Field(description="address at which other nodes reach the voter, as host:port")


def _check_secrets(given: Any) -> Any:
    # Without this check, pydantic reports an error for each member of the union. No message may quote a secret.
    is_list = isinstance(given, (tuple, list))
    if is_list and not (any(given) and len(given) <= SECRETS_MAX):
        raise ValueError(f"should list 1 to {SECRETS_MAX} secrets")
    secrets = given if is_list else (given,)
    for secret in secrets:
        if not isinstance(secret, str | None):
            raise ValueError("should be a string or a list of strings; write a number in quotes")
        if secret is not None and len(secret) < SECRET_LENGTH_MIN:
            raise ValueError(f"should have at least {SECRET_LENGTH_MIN} characters")
    return given


_Secret = Annotated[str, Field(min_length=SECRET_LENGTH_MIN)]
_Secrets = Annotated[_Secret | tuple[_Secret | None, ...] | None, BeforeValidator(_check_secrets)]


class ClusterSettings(Section):
    """Clustering for high availability and failover. Nodes that are not voters are observers, and serve clients too."""

    name: Name = Field(description="name of the cluster; must be the same on all nodes")
    listen: PerNode[Endpoint] = Field(
        description="Twisted endpoint on which to listen for other nodes, e.g. tcp:8071:interface=127.0.0.1"
    )
    advertise: PerNode[Address] = Field(description="address at which other nodes reach this node, as host:port")
    secret: Live[_Secrets] = Field(
        None,
        repr=False,
        description="shared secret with which nodes authenticate each other; required for links beyond loopback, "
        "unless `cluster.tls` has the mode require. To rotate it, reload with a list of up to 4 secrets: "
        "nodes link if they have any secret in common, and prefer the first. `null` in the list stands "
        "for no secret",
    )
    tls: ClusterTls | None = Field(
        None, description="encryption and mutual authentication between nodes; set it on all nodes or on none"
    )
    voters: Live[tuple[Voter, ...]] = Field(
        description="the 1, 3 or 5 nodes that elect the leader and form the quorum, the same on all nodes; a reload "
        "can change the list if most voters stay"
    )
    election_timeout_s: float = Field(
        0.5,
        ge=0.35,
        le=2.0,
        description="minimum seconds without contact to the leader before a new election. All other cluster "
        "timeouts, and so the failover time, derive from it; must be the same on all nodes",
    )

    @field_validator("voters")
    @classmethod
    def _check_count(cls, voters: tuple[Voter, ...]) -> tuple[Voter, ...]:
        # An even number tolerates no more failures than the odd number below it, but needs a larger quorum.
        if len(voters) not in (1, 3, 5):
            raise ValueError(f"should name 1, 3 or 5 voters, not {len(voters)}; any further node joins as an observer")
        return voters

    @property
    def secrets(self) -> tuple[bytes, ...]:
        """The cluster secrets that this node accepts, the preferred one first. Never empty: b"" means "no secret"."""
        return tuple(
            (each or "").encode() for each in (self.secret if isinstance(self.secret, tuple) else [self.secret])
        )

    @property
    def authenticates(self) -> bool:
        """True if another node must always prove a secret or present a certificate before it can link to this one."""
        return all(self.secrets) or (self.tls is not None and self.tls.mode == "require")


class Allow(Section):
    """The actions that a permission grants."""

    call: bool = Field(False, description="allow calls to matching procedures")
    # A field named `register` would hide a method of pydantic's metaclass. Read it through the property.
    register_: bool = Field(False, alias="register", description="allow registering matching procedures")
    publish: bool = Field(False, description="allow publishing to matching topics")
    subscribe: bool = Field(False, description="allow subscribing to matching topics")
    presence: Added[bool] = Field(
        False, description="allow listing and watching the users that subscribe to matching topics"
    )

    @property
    def register(self) -> bool:
        return self.register_


class Disclose(Section):
    """Automatic disclosure of a client's session id, authid and authrole, even if the client does not ask for it."""

    caller: bool = Field(
        False,
        description="send the caller's session id, authid and authrole to callees, even if the caller does not ask "
        "for it",
    )
    publisher: bool = Field(
        False,
        description="send the publisher's session id, authid and authrole to subscribers, even if the publisher does "
        "not ask for it",
    )


class Permission(UriEntry):
    """The actions that a role may perform on matching URIs. The most specific permission wins.

    Without `match`, stars in the URI select the policy, as in Crossbar: `a.b` is exact, `a.*` is the prefix `a.`, and
    any other use of stars (`a.*.c`) is a wildcard. The fields hold the canonical form, without stars.
    """

    uri: str = Field(
        description="the URI or pattern; without `match`, `a.*` is a prefix and `a.*.c` is a wildcard. The component "
        "`{authid}` matches the session's verified name, and `{client_id}` its MQTT client id"
    )
    allow: Allow = Field(Allow(), description="the allowed actions; all others are denied")
    disclose: Disclose = Field(Disclose(), description="identities to disclose automatically")
    trustlevel: int | None = Field(
        None,
        ge=0,
        le=2**31 - 1,
        description="trust level that callees and subscribers receive with calls and events allowed by this permission",
    )
    payload: Added[Uri | None] = Field(
        None,
        description="a plug-in's function that accepts, replaces or refuses the payload of each call, publication and "
        "testament that this permission allows, as in wampha.plugin.NAME.FUNCTION",
    )
    cache: bool = Field(
        False,
        description="accepted for compatibility with Crossbar; has no effect, because static permissions are always "
        "in memory",
    )


class Role(Section):
    """A role for authorization. Its sessions may do only what its permissions or its authorizer allow."""

    name: RoleName = Field(description="name of the role, as used in a listener's `auth`")
    permissions: tuple[Permission, ...] = Field(
        (),
        description="the role's permissions; if none matches, the `authorizer` decides, or else the action is denied",
    )
    authorizer: Uri | None = Field(
        None,
        description="URI of a procedure that gets (session, uri, action, options) and allows or denies the action, "
        "unless one of the role's `permissions` matches",
    )
    authorizer_cache_s: float = Field(
        60.0, ge=0, le=86400, description="seconds to cache an authorizer's decision, if the authorizer allows caching"
    )
    limits: RoleLimits | None = Field(
        None, description="limits and rate limits for this role's sessions; they override the node's limits"
    )


class HistorySettings(UriEntry):
    """Event history: every node keeps recent events of these topics for `wamp.subscription.get_events`."""

    IF_RESERVED = "is reserved for the router's own events, which have no history"

    uri: str = Field(description="the topic or pattern; without `match`, stars work as in permissions")
    limit: int = Field(
        1000,
        ge=1,
        le=1_000_000,
        description="maximum number of events in this history, for all its topics together; the oldest are dropped "
        "first",
    )
    bytes_max: int = Field(
        4 * MIB,
        ge=128 * KIB,
        le=1024 * MIB,
        description="maximum total size of the events in this history, in bytes; the oldest are dropped first. An "
        "event counts as 300 bytes plus its topic, options and payload. All histories of a realm may total 1 GiB",
    )
    topic_limit: Added[int | None] = Field(
        None,
        ge=1,
        le=1_000_000,
        description="maximum number of events of one topic; its oldest are dropped first. With `event_bytes_max`, it "
        "keeps a busy topic from displacing the others",
    )
    event_bytes_max: Added[int | None] = Field(
        None,
        ge=KIB,
        le=1024 * MIB,
        description="maximum size of one event, counted as for `bytes_max`. An ordered history refuses a larger event; "
        "with any other, it is delivered but not kept",
    )
    age_s: Added[float | None] = Field(
        None, ge=1, le=10 * 365 * 86400, description="maximum age of an event, in seconds; older ones are dropped"
    )
    ordered: Added[bool] = Field(
        False,
        description="number the events, so that subscribers can continue with `wampha.history.resume`, and publishers "
        "can repeat an event with a key",
    )


class ProcedureSettings(UriEntry):
    """The handling of a procedure's calls and callees. For a called URI, the most specific entry wins."""

    IF_RESERVED = "is reserved for the router's own procedures, which never fail over"

    uri: str = Field(description="the procedure or pattern; without `match`, stars work as in permissions")
    repeatable: bool = Field(
        False,
        description="repeat a running call if its callee or that callee's node is lost; set this only if running a "
        "call twice does no harm",
    )
    wait_s: float | None = Field(
        None,
        ge=0,
        le=CALL_WAIT_LIMIT_S,
        description="seconds that calls wait for a failover or restart; 0: they don't wait. The default is "
        "`limits.call_wait_s`, but no wait after an UNREGISTER",
    )
    silence_s: Added[float | None] = Field(
        None,
        ge=1,
        le=86_400,
        description="seconds after which a callee that does not respond loses its session, so that another one takes "
        "over; by default, it keeps its session",
    )
    timeout_s: Added[float | None] = Field(
        None, gt=0, le=86_400, description="timeout in seconds for calls that state none; by default, they have none"
    )
    balance: Added[Literal["policy", "least_busy", "local"]] = Field(
        "policy",
        description="`least_busy`: with `roundrobin` or `random`, prefer the callee with the fewest running calls, and "
        "take out one whose calls all crash. `local`: the same, but prefer a callee on the caller's node or worker "
        "while it keeps up",
    )
    one_queue: Added[bool] = Field(
        True,
        description="let any free callee take a queued call; with false, each call waits at one callee, which is "
        "faster if calls are shorter than a round trip between nodes",
    )


class ResumableSessions(Section):
    """With this section, a client that asks for resumption in HELLO can resume its session after a lost connection."""

    grace_s: float = Field(
        30.0,
        gt=0,
        le=3600,
        description="seconds that a disconnected session waits for its client before it ends; until then, its "
        "procedures stay registered",
    )
    buffer_bytes: int = Field(
        1 * MIB,
        ge=4 * KIB,
        le=64 * MIB,
        description="bytes to queue for one disconnected session; beyond that, `slow_clients` applies, and "
        "`disconnect` ends the session",
    )
    sessions: Divided[int] = Field(
        1000,
        ge=1,
        le=100_000,
        description="maximum number of this realm's sessions that wait on one node to be resumed; further sessions "
        "end with their connection",
    )


class Realm(Section):
    """A namespace for topics and procedures. Sessions in different realms are isolated from each other."""

    name: RealmName = Field(description="name of the realm that clients join, a URI such as realm1")
    roles: tuple[Role, ...] = Field((), description="the roles that sessions in this realm can have")
    uri_check: Literal["loose", "strict"] = Field(
        "loose", description="WAMP's URI rule for requests; strict allows only lowercase letters, digits and '_'"
    )
    slow_clients: Literal["disconnect", "drop_newest", "drop_oldest"] = Field(
        "disconnect",
        description="policy for a slow client whose queue exceeds `limits.client_queue_bytes_max`: disconnect it, or "
        "drop its newest or oldest events; other messages are never dropped",
    )
    undeclared_features: Literal["refused", "tolerated", "accepted"] = Field(
        "tolerated",
        description="policy for features that a client uses without announcing them in HELLO, as Autobahn|JS and "
        "wampy.js do with progressive calls. refused: it may not use them; tolerated: it may use them, but gets no "
        "message that it might not understand; accepted: it also gets payloads in passthru mode, and a callee's "
        "wamp.error.unavailable reroutes the call",
    )
    history: tuple[HistorySettings, ...] = Field((), max_length=32, description="topics with an event history")
    history_answer: Literal["arguments", "list"] = Field(
        "arguments",
        description="result format of wamp.subscription.get_events. arguments: one argument per event; list: one "
        "list as in Crossbar, newest event first, with 10 events unless the call sets a limit",
    )
    retained_testaments: Added[bool] = Field(
        False,
        description="retain a testament that has the option `retain`; otherwise that option is ignored. After the "
        "first such testament, a rollback to a release without this setting requires stopping all nodes",
    )
    presence: Added[PresenceEntries] = Field(
        (), description="topics whose subscribers clients can list and watch; must be the same on all nodes"
    )
    queues: Added[Queues] = Field((), description="job queues")
    pattern_subscriptions: Literal["whole", "filtered", "any"] = Field(
        "whole",
        description="rule for subscribing to a pattern. whole: the role needs permission for all matching topics; "
        "filtered: more specific permissions may deny some topics, and the subscriber gets no events for those; "
        "any: like filtered, but a role without an authorizer may subscribe to every pattern",
    )
    session_details: Added[Literal["wamp", "crossbar"]] = Field(
        "wamp",
        description="format of session details. With crossbar, wamp.session.get and on_join also report `realm`, "
        "`authextra` and the client's HTTP headers, which may contain secrets (cookies and passwords are omitted). "
        "Also, on_leave reports only the session id, wamp.subscription.list omits the router's own topics, and "
        "WELCOME names the node in `authextra`",
    )
    resumable_sessions: ResumableSessions | None = Field(
        None, description="session resumption after a lost connection; off by default"
    )
    call_timeout_unit: Literal["library", "ms", "s"] = Field(
        "library",
        description="unit of the `timeout` option in CALL. library: seconds for Autobahn|Python, whose CallOptions "
        "use seconds, and milliseconds for all other clients; use s for clients written for Crossbar",
    )
    procedures: Added[tuple[ProcedureSettings, ...]] = Field(
        (), description="procedures whose calls also wait for a backend that restarts, and their options"
    )
    call_queue_max: int = Field(
        0,
        ge=0,
        le=1_000_000,
        description="maximum number of calls per callee that a node queues while all callees of a procedure have "
        "reached their `concurrency`; further calls fail with crossbar.error.max_concurrency_reached",
    )


class RealmTemplate(Realm):
    """A template for dynamic realms, such as one per tenant.
    A node creates a realm when a client joins it with one of the template's roles. It removes the realm `linger_s`
    after the realm's last session on that node has left.
    """

    name: RealmPattern = Field(
        description="pattern for realm names: `tenants.*` is a prefix, and the star in `tenants.*.eu` matches one URI "
        "component. Entries in `realms` and more specific templates take precedence"
    )
    linger_s: float = Field(
        60.0,
        ge=0,
        le=86400,
        description="seconds that a node keeps a realm from this template after the last local session has left",
    )

    @property
    def pattern(self) -> tuple[str, str]:
        """The match policy and the pattern without stars."""
        return parse_stars(self.name)


class ListenerSettings(Section):
    """A port or Unix socket for clients. Its protocols can share it, because the first byte tells them apart."""

    endpoint: PerNode[Endpoint] = Field(
        description="Twisted endpoint, e.g. tcp:8080 (IPv4), tcp6:8080 (IPv6 and IPv4) or unix:/run/wampha.sock"
    )
    protocols: tuple[Literal["websocket", "rawsocket", "mqtt"], ...] = Field(
        ("websocket", "rawsocket"),
        min_length=1,
        description="the protocols that clients may use: WAMP over WebSocket, WAMP over RawSocket, and MQTT over TCP "
        "and WebSocket",
    )
    optional: PerNode[bool] = Field(
        False,
        description="start without this listener if its address cannot be bound, and report that; a node with several "
        "workers still needs the address",
    )
    tls: Tls | None = Field(
        None, description="TLS encryption (wss, https); without it, use TCP only on a trusted network"
    )
    origins: Live[tuple[Origin, ...]] = Field(
        (SAME_HOST,),
        max_length=100,
        description="allowed origins (CORS) for browsers: `same-host` (the host in the request), `null` (local "
        "files, sandboxes), `*` (all), or patterns such as `https://*.example.com`; other clients are not affected",
    )
    trusted_proxies: TrustedProxies | None = Field(
        None,
        description="load balancers and reverse proxies that may report their client's address; without it, all "
        "their clients share the proxy's address",
    )
    compression: bool = Field(
        False,
        description="compress WebSocket messages for clients that offer permessage-deflate; an event is compressed "
        "once for all its receivers",
    )
    get_status: GetStatus = Field(
        426,
        description="HTTP status for a plain GET request to a WebSocket path: 426 (Upgrade Required), or 200 for "
        "health checks that need it",
    )
    unnamed_subprotocol: Literal["wamp.2.json", "wamp.2.msgpack", "wamp.2.cbor"] | None = Field(
        None,
        description="subprotocol to assume for a WebSocket client that requests none, as some small devices do; by "
        "default, such a client is rejected",
    )
    auth: Auth = Field(Auth(), description="authentication methods")
    mqtt: MqttSettings = Field(MqttSettings(), description="options for MQTT clients")
    limits: Live[ConnectionLimits | None] = Field(
        None, description="limits and timeouts for this listener's connections; they override the node's limits"
    )
    paths: tuple[AnyPath, ...] = Field(
        (),
        max_length=200,
        description="HTTP routes, each with a path and a type. Without a path of type websocket, WebSocket is served "
        "at /ws and /, unless another entry uses that path",
    )
    access_log: PerNode[bool] = Field(False, description="log each HTTP request to the `paths`")
    hsts_max_age: int | None = Field(
        None,
        ge=0,
        description="max-age of the Strict-Transport-Security (HSTS) header, in seconds; sent in responses from the "
        "`paths` over TLS",
    )

    @property
    def has_auth(self) -> bool:
        """True if the listener's own `auth` or its `mqtt.auth` has an authentication method."""
        return any(map(self.admits, self.protocols))

    def admits(self, protocol: str) -> bool:
        """Return True if the listener accepts this protocol, and has an authentication method for it beside `paths`."""
        auth = self.mqtt.auth if protocol == MQTT and self.mqtt.auth else self.auth
        return protocol in self.protocols and auth.has_method

    @property
    def websocket_paths(self) -> tuple[str, ...]:
        """The URL paths at which this listener serves WAMP over WebSocket.

        These are the `paths` of type websocket. If there are none, they are / and /ws, unless another entry uses that
        path. This default applies only if the listener accepts WebSocket and has its own authentication method.
        """
        named = tuple(section.path for section in self.paths if section.type == "websocket")
        if named or not self.admits("websocket"):
            return named
        taken = {section.path for section in self.paths}
        return tuple(path for path in (*PATHS, *(["/mqtt"] if MQTT in self.protocols else ())) if path not in taken)

    @model_validator(mode="after")
    def _check_endpoint(self) -> Self:
        if self.tls and self.endpoint.startswith("ssl:"):
            raise ValueError("should have either an ssl: endpoint or a tls section")
        return self

    @model_validator(mode="after")
    def _check_paths(self) -> Self:
        if not self.paths and (self.access_log or self.hsts_max_age is not None):
            raise ValueError(
                "has access_log or hsts_max_age, which apply only to HTTP paths; add paths, or remove these keys"
            )
        return self

    @model_validator(mode="after")
    def _check_mqtt(self) -> Self:
        if MQTT not in self.protocols and self.mqtt != MqttSettings():
            raise ValueError("has options for MQTT, but does not accept it; add mqtt to protocols")
        return self

    @model_validator(mode="after")
    def _check_compression(self) -> Self:
        if self.compression and "websocket" not in self.protocols:
            raise ValueError("has compression, which only WebSocket supports; remove it, or add websocket to protocols")
        return self

    @model_validator(mode="after")
    def _check_proxies(self) -> Self:
        proxies = self.trusted_proxies
        if proxies is None:
            return self
        kind = self.endpoint.partition(":")[0]
        uses_http_header = proxies.header != PROXY_PROTOCOL
        if uses_http_header and self.admits("rawsocket"):
            raise ValueError(
                f"has trusted_proxies with header: {proxies.header}, but RawSocket has no HTTP headers; set "
                f"protocols: [websocket], or header: {PROXY_PROTOCOL}"
            )
        if not uses_http_header and kind == "ssl":
            raise ValueError(
                f"has header: {PROXY_PROTOCOL}, which must be read before the TLS handshake; use tls: "
                f"{{certificate: ..., key: ...}} and a tcp: endpoint instead of ssl:"
            )
        if kind != "systemd" and (kind == "unix") != (UNIX in proxies.addresses):
            raise ValueError(
                "is a Unix socket, so trusted_proxies.addresses should be [unix]"
                if kind == "unix"
                else "has unix in trusted_proxies.addresses, which needs a unix: endpoint"
            )
        return self


_HOST_PATTERN: Final = fitting(
    "[A-Za-z0-9*._-]+", "should be a host name without scheme and port, such as status.example.com or *.example.com"
)


class MonitoringSettings(Section):
    """The HTTP port for health checks, Prometheus metrics and the dashboard. Without `auth`, it is read-only."""

    endpoint: PerNode[Endpoint] = Field(
        MONITORING_ENDPOINT,
        description="Twisted endpoint of the monitoring port; without `interface=`, it listens on all interfaces",
    )
    show_clients: bool = Field(
        False,
        description="show topics, procedures, the nodes' hosts, and the names and addresses of clients; anyone who "
        "can reach this port sees them, unless `auth` is set",
    )
    auth: MonitoringAuth | None = Field(
        None,
        description="dashboard login for operators, who can then see clients and live events; with `access: act`, "
        "they can also act on the cluster",
    )
    url: PerNode[BackendUrl | None] = Field(
        None,
        description="public URL of this node's dashboard, such as https://node1.example.com; the other nodes' "
        "dashboards link to it",
    )
    hosts: PerNode[tuple[Annotated[str, _HOST_PATTERN], ...]] = Field(
        (),
        description="additional host names that browsers use for this port, such as `status.example.com` or "
        "`*.example.com`; the node rejects unknown names to prevent DNS rebinding",
    )


class LogSettings(Section):
    """The log level and format."""

    level: Literal["debug", "info", "warn", "error", "critical"] = Field(
        "info", description="minimum level of the messages to log"
    )
    format: Literal["auto", "text", "json"] = Field(
        "auto", description="log format; auto: text on a terminal, otherwise one JSON object per line"
    )


class Settings(Section):
    """The complete configuration of one node. It is immutable: a reload replaces it as a whole."""

    node: PerNode[NodeSettings] = Field(
        NodeSettings(), description="name, directories and worker processes of this node"
    )
    cluster: Noted[ClusterSettings | None] = Field(
        None, description="clustering for high availability; omit it for a standalone node"
    )
    realms: Live[tuple[Realm, ...]] = Field(min_length=1, description="the realms that clients can join")
    realm_templates: Live[tuple[RealmTemplate, ...]] = Field(
        (), description="templates for realms that are created on demand"
    )
    listeners: Noted[tuple[ListenerSettings, ...]] = Field(
        description="ports and sockets for clients; use [] for a node that only runs components or only votes"
    )
    tokens: Live[dict[Name, TokenIssuer]] = Field(
        {},
        max_length=100,
        description="issuers of login tokens (JWT, OpenID Connect), by a name for `auth.ticket.tokens` of a listener",
    )
    components: Live[PerNode[tuple[ComponentSettings, ...]]] = Field(
        (), description="programs that the node starts and supervises, and that join its realms"
    )
    plugins: Live[tuple[PluginSettings, ...]] = Field(
        (),
        max_length=PLUGINS_MAX,
        description="WebAssembly modules with your own rules for logins, permissions and payloads; must be the same on "
        "all nodes",
    )
    limits: Limits = Field(Limits(), description="limits, rate limits and timeouts; the defaults suit most deployments")
    monitoring: Noted[MonitoringSettings | None] = Field(
        MonitoringSettings(), description="health checks, metrics and the dashboard; null turns them off"
    )
    log: Live[PerNode[LogSettings]] = Field(LogSettings(), description="log level and format")

    def auth_sections(self) -> Iterator[tuple[tuple[str | int, ...], Auth]]:
        """Yield the `auth` section of each listener, path and `mqtt` section, with its place in the file."""
        for index, listener in enumerate(self.listeners):
            yield ("listeners", index, "auth"), listener.auth
            for at, path in enumerate(listener.paths):
                if isinstance(auth := getattr(path, "auth", None), Auth):
                    yield ("listeners", index, "paths", at, "auth"), auth
            if listener.mqtt.auth:
                yield ("listeners", index, "mqtt", "auth"), listener.mqtt.auth


def _sections(of: type[Section]) -> Iterator[type[Section]]:
    for each in of.__subclasses__():
        yield each
        yield from _sections(each)


# Keys that hold secrets. Never show their values, or an unkeyed hash of them.
SECRETS: Final = frozenset(
    field.alias or name
    for section in _sections(Section)
    for name, field in section.model_fields.items()
    if not field.repr
)


def is_secret(path: tuple[str | int, ...]) -> bool:
    """Return True if this path in the file leads to a secret, or to an entry in a list of secrets."""
    return next((step for step in reversed(path) if isinstance(step, str)), None) in SECRETS
