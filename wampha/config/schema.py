"""What a configuration may say: frozen models, unknown keys forbidden, one line of meaning per key.

    Settings
    |-- node       who this process is
    |-- cluster    the others, if there are any
    |-- realms     each with its roles, each with its permissions
    |-- realm_templates  realms by a pattern of their names
    |-- listeners  where clients come in, and as which role
    |-- components programs that run beside the node
    |-- limits     the bounds of `wampha/limits.py`
    |-- monitoring where health, metrics and the status page are
    `-- log

What must hold *between* keys (a listener's role exists, names are unique, ...) is in `consistency.py`.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Annotated, Any, Final, Literal, Self

from pydantic import AfterValidator, BeforeValidator, Field, ValidationInfo, field_validator, model_validator

from wampha.config.authentication import Auth
from wampha.config.components import ComponentSettings
from wampha.config.paths import AnyPath, BackendUrl, GetStatus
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
    check_uri,
    parse_stars,
)
from wampha.config.tls import ClusterTls, Tls
from wampha.limits import KIB, MIB, ConnectionLimits, Limits, RoleLimits
from wampha.names.uri import EXACT, is_reserved
from wampha.transport.browsers import SAME_HOST
from wampha.transport.http_responses import PATHS

WORKERS_MAX: Final = 32  # each has links to all others, and the leader of the cluster to each
SECRET_LENGTH_MIN: Final = 16  # characters; whoever records a handshake can try shorter ones one by one


class Drain(Section):
    """How a node stops on SIGTERM: clients are sent away one after the other, and served until their turn."""

    spread_s: float = Field(
        10.0, ge=0, le=3600, description="seconds over which clients are sent away; at least 100 per second are"
    )
    answer_s: float = Field(
        2.0, ge=0, le=300, description="seconds that a client has for calls in progress when its turn has come"
    )
    deadline_s: float = Field(
        25.0,
        ge=1,
        le=3600,
        description="seconds after which the node has stopped, whatever is left; Kubernetes kills after 30",
    )


def _check_workers(given: Any) -> Any:
    # Of a number and a word, pydantic would tell two problems, one for each.
    if isinstance(given, str) and given.isdecimal():  # in quotes, or of a reference
        given = int(given)
    if given == "auto" or (type(given) is int and 1 <= given <= WORKERS_MAX):
        return given
    raise ValueError(f"should be auto, or a number from 1 to {WORKERS_MAX}")


Workers = Annotated[
    Annotated[int, Field(ge=1, le=WORKERS_MAX)] | Literal["auto"],
    BeforeValidator(_check_workers),
]


class NodeSettings(Section):
    """Who this process is."""

    name: Name = Field("wampha", description="name of this node; in a cluster no other node may have it")
    run_dir: str | None = Field(
        None,
        min_length=1,
        description="local folder, made if it is missing, for the socket of `wampha sessions`, `reload`, `drain` and "
        "others, and for a file by which a restarted node proves that its former process is dead, so that nobody "
        "waits until that one's lease is over",
    )
    data_dir: str | None = Field(
        None,
        min_length=1,
        description="local folder, made if it is missing, in which a node that is alone keeps retained events, "
        "histories and logins by cookie over a restart; the nodes of a cluster keep them for each other",
    )
    workers: Workers = Field(
        1,
        description="processes that share the clients of this node, each on a core of its own; auto: as many as there "
        "are cores",
    )
    watch_files_s: float = Field(
        0.0,
        ge=0,
        le=3600,
        description="seconds between looks whether this file, or one that it names, has changed; then it is read "
        "again, as for SIGHUP; 0: only for SIGHUP",
    )
    drain: Drain = Field(Drain(), description="how this node stops")


class Voter(Section):
    """One of the nodes that decide together."""

    name: Name = Field(description="the voter's node.name")
    address: Address = Field(description="where other nodes reach the voter, as host:port")


class ClusterSettings(Section):
    """The cluster of this node. A node that is not one of the voters is an observer; it serves clients alike."""

    name: Name = Field(description="name of the cluster, the same on all its nodes")
    listen: Endpoint = Field(description="Twisted endpoint for the other nodes, e.g. tcp:8071:interface=127.0.0.1")
    advertise: Address = Field(description="where other nodes reach this node, as host:port")
    secret: str | None = Field(
        None,
        min_length=SECRET_LENGTH_MIN,
        repr=False,
        description="what the nodes prove to each other that they know; required beyond loopback, unless there is tls",
    )
    tls: ClusterTls | None = Field(
        None, description="encryption between nodes, by which they prove who they are; on all nodes or on none"
    )
    voters: tuple[Voter, ...] = Field(description="the 1, 3 or 5 nodes that decide, in the same order on all nodes")
    election_timeout_s: float = Field(
        0.5,
        ge=0.35,
        le=2.0,
        description="shortest silence of a leader before another one is elected, in seconds; all times of the cluster "
        "follow from it, and all nodes must have the same",
    )

    @field_validator("voters")
    @classmethod
    def _check_count(cls, voters: tuple[Voter, ...]) -> tuple[Voter, ...]:
        # An even number tolerates no more failures than the odd one below it, and needs more nodes to agree.
        if len(voters) not in (1, 3, 5):
            raise ValueError(f"should name 1, 3 or 5 voters, not {len(voters)}; any further node joins as an observer")
        return voters


class Allow(Section):
    """The actions that a permission grants."""

    call: bool = Field(False, description="whether matching procedures may be called")
    # A field called `register` would hide a method of pydantic's metaclass: readers use the property.
    register_: bool = Field(False, alias="register", description="whether matching procedures may be registered")
    publish: bool = Field(False, description="whether events may be published to matching topics")
    subscribe: bool = Field(False, description="whether matching topics may be subscribed to")

    @property
    def register(self) -> bool:
        """Whether matching procedures may be registered."""
        return self.register_


class Disclose(Section):
    """Whose identity the router tells to the other side without being asked: session, authid and authrole."""

    caller: bool = Field(False, description="whether callees learn who calls")
    publisher: bool = Field(False, description="whether subscribers learn who publishes")


def _read_stars(given: Any) -> Any:
    """The section with `match`, if its `uri` says by stars how it matches."""
    if not isinstance(given, Mapping) or "match" in given or not isinstance(given.get("uri"), str):
        return given
    match, uri = parse_stars(given["uri"])
    return given if match == EXACT else {**given, "match": match, "uri": uri}


def _check_pattern(uri: str, match: str) -> str:
    """As `check_uri`, and tell who left out `match` how patterns are written."""
    if match == EXACT and uri.endswith(".") and len(uri) > 1:
        raise ValueError(f'{uri!r} is not a valid URI, since it ends with a dot; all that begins so is "{uri}*"')
    if match == EXACT and ".." in uri:
        starry = re.sub(r"(?<=[.])(?=[.])", "*", uri)
        raise ValueError(f'{uri!r} is not a valid URI; where any component may stand is a star: "{starry}"')
    return check_uri(uri, match)


class Permission(Section):
    """What a role may do with the URIs that match; the permission that covers least decides.

    Without `match`, the URI says it with stars, as in Crossbar: `a.b` is exact, `a.*` the prefix `a.`, and any other
    use of stars (`a.*.c`) a wildcard. The fields hold the canonical form, without stars.
    """

    match: Literal["exact", "prefix", "wildcard"] = Field(EXACT, description="how `uri` is compared with a URI")
    uri: str = Field(description="the URI or pattern; without `match`, stars stand for a prefix or for components")
    allow: Allow = Field(Allow(), description="the actions that are granted; all others are refused")
    disclose: Disclose = Field(Disclose(), description="whose identity is told to the other side, though not asked for")
    trustlevel: int | None = Field(
        None, ge=0, le=2**31 - 1, description="how far callees and subscribers may trust what comes by this permission"
    )
    cache: bool = Field(False, description="accepted as in Crossbar; permissions of a file are always at hand")

    @model_validator(mode="before")
    @classmethod
    def _read(cls, given: Any) -> Any:
        return _read_stars(given)

    @field_validator("uri")
    @classmethod
    def _check(cls, uri: str, info: ValidationInfo) -> str:
        return _check_pattern(uri, info.data["match"]) if "match" in info.data else uri


class Role(Section):
    """What a session may do after it was let in as this role: nothing, but for its permissions."""

    name: RoleName = Field(description="the name that a listener's auth refers to")
    permissions: tuple[Permission, ...] = Field((), description="what the role may do; what is not granted is refused")
    authorizer: Uri | None = Field(
        None, description="instead of permissions: procedure (session, uri, action, options) -> whether it is allowed"
    )
    authorizer_cache_s: float = Field(
        60.0, ge=0, le=86400, description="seconds for which a decision holds that the authorizer lets be cached"
    )
    limits: RoleLimits | None = Field(
        None, description="what holds for this role's sessions in the place of the node's limits"
    )

    @model_validator(mode="after")
    def _check_one(self) -> Self:
        if self.authorizer and self.permissions:
            raise ValueError("should have either permissions or an authorizer")
        return self


class HistorySettings(Section):
    """Topics whose events are kept on every node, for those who ask later (`wamp.subscription.get_events`)."""

    match: Literal["exact", "prefix", "wildcard"] = Field(EXACT, description="how `uri` is compared with a topic")
    uri: str = Field(description="the topic or pattern; without `match`, stars say it as in permissions")
    limit: int = Field(
        1000, ge=1, le=100_000, description="events that are kept of all these topics together; the oldest go first"
    )
    bytes_max: int = Field(
        4 * MIB, ge=128 * KIB, le=1024 * MIB, description="bytes that they may have together, likewise"
    )

    @model_validator(mode="before")
    @classmethod
    def _read(cls, given: Any) -> Any:
        return _read_stars(given)

    @field_validator("uri")
    @classmethod
    def _check(cls, uri: str, info: ValidationInfo) -> str:
        if "match" not in info.data:
            return uri
        _check_pattern(uri, info.data["match"])
        if is_reserved(uri):
            raise ValueError("is a name of the router's own events, which have no history")
        return uri


class ResumableSessions(Section):
    """Sessions that a client may take up again after its connection was lost, if it asks for that in HELLO."""

    grace_s: float = Field(
        30.0, gt=0, le=3600, description="seconds that a session waits for its client; its procedures stay registered"
    )
    buffer_bytes: int = Field(
        1 * MIB,
        ge=4 * KIB,
        le=64 * MIB,
        description="bytes that wait for one session before `slow_clients` applies: disconnect ends the session",
    )
    sessions: int = Field(
        1000, ge=1, le=100_000, description="sessions that wait at one node; any further one ends with its connection"
    )


class Realm(Section):
    """A name space of topics and procedures; sessions of one realm never see another."""

    name: RealmName = Field(description="the realm that clients ask for, a URI such as realm1")
    roles: tuple[Role, ...] = Field((), description="the roles that sessions of this realm can have")
    uri_check: Literal["loose", "strict"] = Field(
        "loose", description="WAMP's URI rule for requests; strict allows only lower-case letters, digits and '_'"
    )
    slow_clients: Literal["disconnect", "drop_newest", "drop_oldest"] = Field(
        "disconnect",
        description="what happens to a client for which more than limits.client_queue_bytes_max waits: it is cut, or "
        "loses events, never anything else, at either end of what waits",
    )
    undeclared_features: Literal["refused", "tolerated", "accepted"] = Field(
        "tolerated",
        description="what becomes of features that a client uses and did not announce in HELLO, as Autobahn|JS and "
        "wampy.js do with progressive calls; tolerated: it may use them, and is sent nothing that it may not "
        "understand; accepted: it is sent payloads in passthru mode too, and a callee's wamp.error.unavailable sends "
        "the call on",
    )
    history: tuple[HistorySettings, ...] = Field(
        (), max_length=32, description="topics whose events are kept for those who ask later; the same on all nodes"
    )
    history_answer: Literal["arguments", "list"] = Field(
        "arguments",
        description="how wamp.subscription.get_events answers: each event is an argument; or, as in Crossbar, one list "
        "is, with the newest event first and 10 of them unless the call says otherwise",
    )
    pattern_subscriptions: Literal["whole", "filtered"] = Field(
        "whole",
        description="when a role may subscribe to a pattern; whole: if it may to all topics that match; filtered: also "
        "if some narrower permissions refuse a part of them, of which it gets no events",
    )
    session_details: Literal["wamp", "crossbar"] = Field(
        "wamp",
        description="what is told of sessions; crossbar: wamp.session.get and on_join tell `realm`, `authextra` and "
        "the headers of the client's HTTP request, too, in which clients may have secrets (cookies and passwords are "
        "left out), on_leave tells the session's id alone, and wamp.subscription.list leaves out the router's own "
        "topics; and each client is told in WELCOME which node has answered (`authextra`)",
    )
    resumable_sessions: ResumableSessions | None = Field(
        None, description="whether, and how long, sessions outlive their connections; without it they never do"
    )
    call_timeout_unit: Literal["library", "ms", "s"] = Field(
        "library",
        description="what the `timeout` of a CALL counts; library: seconds from Autobahn|Python, as its CallOptions "
        "say, and milliseconds from all others; s for clients that were written for Crossbar",
    )
    call_queue_max: int = Field(
        0,
        ge=0,
        le=1_000_000,
        description="calls that wait at one callee whose `concurrency` is reached; more are refused with "
        "crossbar.error.max_concurrency_reached",
    )


class RealmTemplate(Realm):
    """Realms that come to be when somebody joins them whose role is here, and go when nobody is left."""

    name: RealmPattern = Field(
        description="the names of the realms, with stars: tenants.* for all that begin with tenants., tenants.*.eu for "
        "any component in between; what realms names, and a template that covers less, goes before"
    )
    linger_s: float = Field(
        60.0,
        ge=0,
        le=86400,
        description="seconds for which a node remembers such a realm of which it has no session left",
    )

    @property
    def pattern(self) -> tuple[str, str]:
        """Match policy, and the pattern without stars."""
        return parse_stars(self.name)


class ListenerSettings(Section):
    """A place where clients connect; WebSocket and RawSocket share it and are told apart by their first byte."""

    endpoint: Endpoint = Field(
        description="Twisted endpoint, e.g. tcp:8080 (IPv4), tcp6:8080 (IPv6 and IPv4) or unix:/run/wampha.sock"
    )
    protocols: tuple[Literal["websocket", "rawsocket"], ...] = Field(
        ("websocket", "rawsocket"), min_length=1, description="what clients may speak here"
    )
    tls: Tls | None = Field(None, description="encryption; without it, use tcp only where nobody listens in")
    origins: tuple[Origin, ...] = Field(
        (SAME_HOST,),
        max_length=100,
        description="the web pages from which browsers may connect: same-host (as the listener's name in the request), "
        "null (files, sandboxes), * (all), or origins such as https://*.example.com; other clients may in any case",
    )
    trusted_proxies: TrustedProxies | None = Field(
        None,
        description="balancers and reverse proxies that say who their client is; without it, their address is that of "
        "all clients",
    )
    compression: bool = Field(
        False,
        description="whether WebSocket messages are compressed for clients that offer it (permessage-deflate); an "
        "event is compressed once, however many get it",
    )
    get_status: GetStatus = Field(
        426,
        description="the status of the answer to a GET that asks for no WebSocket where one is: 426 (Upgrade Required),"
        " or 200 for health checks that take nothing else",
    )
    unnamed_subprotocol: Literal["wamp.2.json", "wamp.2.msgpack", "wamp.2.cbor"] | None = Field(
        None,
        description="what a WebSocket client speaks that asks for no subprotocol, as small devices do; without it, "
        "such a client is refused",
    )
    auth: Auth = Field(Auth(), description="the ways to be let in")
    limits: ConnectionLimits | None = Field(
        None, description="what holds for the connections here in the place of the node's limits"
    )
    paths: tuple[AnyPath, ...] = Field(
        (),
        max_length=200,
        description="what HTTP requests find here, by path and type. Without a path of type websocket, WebSocket stays "
        "at /ws and /, unless another section has that path",
    )
    access_log: bool = Field(False, description="whether each HTTP request to one of the paths gets a line in the log")
    hsts_max_age: int | None = Field(
        None,
        ge=0,
        description="seconds for which browsers that came to one of the paths by TLS are to come by it alone "
        "(Strict-Transport-Security)",
    )

    @property
    def lets_in(self) -> bool:
        """Whether the listener's own `auth` lets anybody in."""
        return any(method for name, method in self.auth if name != "reasons")

    @property
    def websocket_paths(self) -> tuple[str, ...]:
        """Where WebSocket is: at the paths of that type, or at the usual ones that no other section has."""
        named = tuple(section.path for section in self.paths if section.type == "websocket")
        if named or "websocket" not in self.protocols or not self.lets_in:
            return named
        taken = {section.path for section in self.paths}
        return tuple(path for path in PATHS if path not in taken)

    @model_validator(mode="after")
    def _check_endpoint(self) -> Self:
        if self.tls and self.endpoint.startswith("ssl:"):
            raise ValueError("should have either an ssl: endpoint or a tls section")
        return self

    @model_validator(mode="after")
    def _check_paths(self) -> Self:
        if not self.paths and (self.access_log or self.hsts_max_age is not None):
            raise ValueError("has access_log or hsts_max_age, which are about HTTP requests to its paths; add paths")
        return self

    @model_validator(mode="after")
    def _check_compression(self) -> Self:
        if self.compression and "websocket" not in self.protocols:
            raise ValueError("has compression, for which RawSocket has no place; leave it out, or add websocket")
        return self

    @model_validator(mode="after")
    def _check_proxies(self) -> Self:
        proxies = self.trusted_proxies
        if proxies is None:
            return self
        kind = self.endpoint.partition(":")[0]
        by_request = proxies.header != PROXY_PROTOCOL
        if by_request and "rawsocket" in self.protocols and self.lets_in:
            raise ValueError(
                f"has trusted_proxies with header: {proxies.header}, for which RawSocket has no place; say protocols: "
                f"[websocket] here, or header: {PROXY_PROTOCOL}"
            )
        if not by_request and kind == "ssl":
            raise ValueError(
                f"has header: {PROXY_PROTOCOL}, which comes before TLS; say tls: {{certificate: ..., key: ...}} and a "
                "tcp: endpoint instead of ssl:"
            )
        if kind != "systemd" and (kind == "unix") != (UNIX in proxies.addresses):
            raise ValueError(
                "is a Unix socket, which only trusted_proxies.addresses: [unix] can mean"
                if kind == "unix"
                else "has trusted_proxies.addresses with unix, which only a unix: endpoint can mean"
            )
        return self


def _check_host_pattern(pattern: str) -> str:
    if re.fullmatch(r"[A-Za-z0-9*._-]+", pattern) is None:
        raise ValueError("should be a host name without scheme and port, such as status.example.com or *.example.com")
    return pattern


class MonitoringSettings(Section):
    """Health, metrics and the status page, over HTTP, for whoever can connect; there is no secret, and no change."""

    endpoint: Endpoint = Field(
        "tcp:9180:interface=127.0.0.1", description="Twisted endpoint; without an interface, all of them"
    )
    show_clients: bool = Field(
        False,
        description="whether whoever can connect there, without a login, sees who is connected to the cluster: names "
        "and addresses of clients, topics and procedures, and the hosts of the nodes",
    )
    url: BackendUrl | None = Field(
        None,
        description="where people open this node's page, as in https://node1.example.com; the other nodes' pages link "
        "to it",
    )
    hosts: tuple[Annotated[str, AfterValidator(_check_host_pattern)], ...] = Field(
        (),
        description="further host names by which browsers reach this port, such as status.example.com or "
        "*.example.com; the node refuses unknown names to prevent DNS rebinding",
    )


class LogSettings(Section):
    """What the log shows."""

    level: Literal["debug", "info", "warn", "error", "critical"] = Field(
        "info", description="the least important lines that are shown"
    )
    format: Literal["auto", "text", "json"] = Field(
        "auto", description="how a line looks; auto: text on a terminal, else one JSON object a line"
    )


class Settings(Section):
    """Everything one node is told; a frozen value that is swapped as a whole."""

    node: NodeSettings = Field(NodeSettings(), description="who this process is")
    cluster: ClusterSettings | None = Field(None, description="the other nodes; leave it out for a node on its own")
    realms: tuple[Realm, ...] = Field(min_length=1, description="the realms that clients can join")
    realm_templates: tuple[RealmTemplate, ...] = Field(
        (), description="realms that come to be when somebody joins them; the same on all nodes"
    )
    listeners: tuple[ListenerSettings, ...] = Field(
        description="where clients connect; []: nowhere, for a node that has components alone, or only votes"
    )
    components: tuple[ComponentSettings, ...] = Field(
        (), description="programs that run beside the node, and join its realms"
    )
    limits: Limits = Field(Limits(), description="every bound of the node; the defaults suit most")
    monitoring: MonitoringSettings | None = Field(
        MonitoringSettings(), description="where health, metrics and the status page are; null: nowhere"
    )
    log: LogSettings = Field(LogSettings(), description="what the log shows")


def _sections(of: type[Section]) -> Iterator[type[Section]]:
    for each in of.__subclasses__():
        yield each
        yield from _sections(each)


# The keys of secrets: they are never shown, nor what is calculated from them alone.
SECRETS: Final = frozenset(
    field.alias or name
    for section in _sections(Section)
    for name, field in section.model_fields.items()
    if not field.repr
)
