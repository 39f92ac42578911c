"""Ports: how the core asks the world for clients, other nodes, the ledger and time."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final, Protocol

from wampha.auth.steps import BrowserCookie, Certificate
from wampha.limits import Limits
from wampha.messages.headers import Unwanted
from wampha.messages.relayed import Relayed
from wampha.metrics import Counters
from wampha.names.uri import Ids
from wampha.state.commands import Command, Outcome, Owner
from wampha.state.tables import Tables

Differing = Mapping[str, Sequence[str]]  # node name -> parts of its configuration that differ from this node's


class Client(Protocol):
    """One connected client, or a session that has none at the moment (`resume/session_outbox.py`)."""

    @property
    def group(self) -> Any:
        """For what `Outbox.deliver` frames events; None once nothing can be sent any more."""

    def send_frames(self, frames: list[bytes]) -> None:
        """Queue events that were framed for `group`, in order."""

    def recall(self, unwanted: Unwanted) -> int:
        """Remove the unwanted EVENTs and INVOCATIONs from every queue of this client. Return their number."""

    def failed(self) -> None:
        """An exception of ours while writing: what the client has got is no longer known."""

    def send(self, message: Any) -> None:
        """Queue one message of `messages.model`; messages leave in the order of these calls. Never raises.

        What the client's serializer or size limit cannot express is answered by the transport: a RESULT becomes an
        ERROR, an INVOCATION is answered in a later turn by an ERROR in the callee's place. Of a progressive RESULT the
        core is told before `send` returns (`ClientHandler.undelivered`): the call has ended then.
        """

    @property
    def slow(self) -> bool:
        """Whether the client reads more slowly than it is sent."""

    def finish(self) -> None:
        """Close the connection once all that is queued has been written. Idempotent."""

    def close_for_reconnect(self, message: str, *, clean: bool) -> None:
        """Close the connection so that the client's library connects again by itself (`sessions/ends.py`).

        It gets all that is queued before. `clean`: whether it may end as if all were well, or must look like a loss.
        The sentence is told where there is room.
        """

    def certificate(self) -> Certificate | None:
        """What the client has shown in its TLS handshake, checked; None without one."""

    def channel_data(self, binding: str) -> bytes:
        """What belongs to the client's TLS channel by that kind of channel binding; raises SessionRefused."""

    def connection_details(self) -> Mapping[str, Any]:
        """What authenticators and authorizers are told of the connection, in Crossbar's words; empty without one."""

    def cookie(self) -> BrowserCookie | None:
        """The cookie of a browser, where the listener gives cookies to browsers."""

    def probe(self, callback: Callable[[bool], None]) -> None:
        """Find out whether the client's system is there, however busy the client is, and tell it within two seconds.

        `callback` may be called before this returns; with False the connection is lost by then. If unknown, or
        there is no connection, it is True.
        """

    def has_left(self) -> bool:
        """Whether the client has closed its connection, though its end was not told yet: nobody reads an answer."""

    @property
    def kind(self) -> tuple[str, str]:
        """Transport and serializer, like `("websocket", "json")`; two empty strings without a connection."""

    def describe(self) -> str:
        """Peer address, transport and serializer, for log lines and session details."""


class Receiver(Protocol):
    """A session, as far as `Outbox.deliver` needs it."""

    @property
    def id(self) -> int: ...

    @property
    def authid(self) -> str: ...

    @property
    def realm(self) -> str: ...

    @property
    def subscriptions(self) -> Mapping[int, str]: ...

    @property
    def client(self) -> Client:
        """What it is sent goes here."""


class Outbox(Protocol):
    """Messages to many."""

    def deliver(self, receivers: Sequence[Receiver], event: Any) -> None:
        """Queue one EVENT to each receiver; encoded and framed once per kind of connection."""

    def unblock(self, awaited: Any) -> None:
        """What `errors.Later` named has come: messages that wait for it may be handed in again."""

    def forward(self, owner: Owner, relayed: Relayed) -> bool:
        """Queue for another node's incarnation; False if no link to it is up (nothing was queued)."""

    def pause_source(self) -> Callable[[], None]:
        """Take no further message from the connection or node whose message is in hand, until the result is called."""

    @property
    def behind(self) -> Collection[Owner]:
        """The incarnations for which so much waits that clients should not add to it; always the same object."""


class Cancellable(Protocol):
    def cancel(self) -> None:
        """Forget the call; harmless after it ran."""


class Clock(Protocol):
    """The source of time and timers."""

    def now(self) -> float:
        """Return monotonic seconds: CLOCK_BOOTTIME in production, virtual time in simulation."""

    def wall_ms(self) -> int:
        """Return milliseconds since 1970. The wall clock can jump, so routing decisions must not use it (P11)."""

    def call_later(self, delay_s: float, call: Callable[..., None], *args: Any) -> Cancellable: ...


class Audit(Protocol):
    """The audit log."""

    def record(self, kind: str, fields: Mapping[str, Any]) -> None:
        """Log one event, such as `authentication_failed`. The fields must contain no secret."""


class _NoAudit:
    def record(self, kind: str, fields: Mapping[str, Any]) -> None:
        pass


NO_AUDIT: Final[Audit] = _NoAudit()


class Workers(Protocol):
    """Threads for calculations that would stop the reactor."""

    def run(self, work: Callable[[], Any], done: Callable[[Any], None]) -> bool:
        """Calculate elsewhere, and call `done` with the result, here and later; False if too many wait already.

        `work` must not raise. After the node has stopped `done` is not called any more.
        """


class Ledger(Protocol):
    """The replicated log, as `propose(command) -> outcome`.

    An outcome comes in a later turn or before `propose` returns; `tables` show by then what the command did.
    """

    @property
    def owner(self) -> Owner:
        """This node's present incarnation."""

    @property
    def tables(self) -> Tables:
        """The facts applied so far; read only."""

    @property
    def safe(self) -> int:
        """Every possible holder of a lease has applied the log up to this index (rule 21)."""

    @property
    def applied(self) -> int:
        """Index up to which `tables` show the log."""

    def serving(self) -> bool:
        """Whether this incarnation is up and holds a lease at this instant; reads the clock (rule 1)."""

    def propose(self, command: Command, outcome: Callable[[Outcome], None]) -> None:
        """Append a command; `outcome` is called once, at the latest at the proposal deadline (UNKNOWN)."""


class LedgerEvents(Protocol):
    """What the ledger tells. Never called from inside `propose` of a raft ledger; the local ledger may."""

    def applied(self, changes: Sequence[Any]) -> None:
        """A batch was applied; `changes` are those of `state.machine`, in the order of the log."""

    def installed(self) -> None:
        """The tables were replaced by a snapshot: compare everything (rules 32, 33)."""

    def safe_moved(self) -> None:
        """`safe` rose: acknowledgements may have become due (rule 22)."""

    def serving_changed(self, serving: bool) -> None:
        """The lease came or went; never a promise for later: `serving()` is asked per received chunk."""

    def fenced(self, reason: str) -> None:
        """The incarnation is dead (rule 4): drop sessions and local truth; `owner` is new already."""

    def ticked(self) -> None:
        """Every 50 ms, or 100 ms of a node at rest, for reconciling (rule 33); behind all else that a tick does."""


class LocalNode(Protocol):
    """The node that runs this router."""

    def status(self) -> Mapping[str, Any]:
        """Return the status that the node shows to its operator."""

    def is_linked(self, name: str) -> bool:
        """Return True if the link to the named node is up."""

    def report_config_differences(self, differing: Differing) -> None:
        """Report nodes that have kept running another configuration. An empty mapping means that all agree again."""


class _NoNode:
    def status(self) -> Mapping[str, Any]:
        return {}

    def is_linked(self, name: str) -> bool:
        return True

    def report_config_differences(self, differing: Differing) -> None:
        pass


NO_NODE: Final[LocalNode] = _NoNode()


@dataclass(frozen=True, kw_only=True)
class Ports:
    """What each part of one node's core may turn to; each takes from it what it needs, and keeps that."""

    ledger: Ledger
    outbox: Outbox
    clock: Clock
    ids: Ids
    limits: Limits
    counters: Counters
    audit: Audit = NO_AUDIT
    node: LocalNode = NO_NODE
