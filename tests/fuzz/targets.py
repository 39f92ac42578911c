"""The fuzz targets, one per wire format. A target takes any bytes, and raises if a rule is broken.

Inputs reach the real core through the production code. For a stream, the input's first byte is the chunk length, or 0
for one chunk.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final

from tests.fuzz import clients, compressed, encrypted_links, framing, links, mqtt, proxies, requests, segments
from tests.fuzz.links import acceptor, data_frames, data_seeds, dialer, handshake_seeds
from tests.fuzz.records import commands, commands_seeds, control, control_seeds, pieces, pieces_seeds
from tests.fuzz.steering import Layout, RawFrames, Records, Steering, WebSocketFrames
from tests.fuzz.stored_files import stored_file, stored_file_seeds
from tests.support.wire import ENCODE, Wire
from tests.unit.messages.judging import SEEDS, judge
from wampha.messages.payload import Family

Check = Callable[[bytes], bool]


@dataclass(frozen=True, kw_only=True)
class Target:
    """A fuzz target. `check` returns True if it accepted the input. Mutations start from `seeds`."""

    about: str
    check: Check
    seeds: Callable[[], list[bytes]]
    layout: Layout | None = None  # for grammar mutations; None means byte mutations only
    bytes_max: int = field(default=4096)  # longer inputs are not tried

    def steering(self) -> Steering | None:
        """Return the structure-aware mutator, or None without a layout."""
        return Steering(self.layout, self.seeds()) if self.layout else None


def _messages(family: Family) -> Target:
    return Target(
        about=f"a message of a client in {family.name}, and the same payload for clients of all formats",
        check=partial(judge, Wire(), family),
        seeds=lambda: [ENCODE[family](message) for message in SEEDS],
        layout=Layout(family),
    )


def _session(family: Family) -> Target:
    return Target(
        about=f"messages of a client in {family.name} in any situation, to the core and back",
        check=partial(clients.messages, family),
        seeds=partial(clients.message_seeds, family),
        layout=Records(family),
        bytes_max=1024,
    )


TARGETS: Final[dict[str, Target]] = {
    "json": _messages(Family.JSON),
    "msgpack": _messages(Family.MSGPACK),
    "cbor": _messages(Family.CBOR),
    "json-session": _session(Family.JSON),
    "msgpack-session": _session(Family.MSGPACK),
    "cbor-session": _session(Family.CBOR),
    "rawsocket": Target(
        about="frames of an open RawSocket, to the core and back",
        check=clients.rawsocket,
        seeds=partial(clients.rawsocket_seeds, opening=False),
        layout=RawFrames(),
        bytes_max=1024,
    ),
    "rawsocket-framing": Target(
        about="frames of an open RawSocket, in any pieces, to a core that only remembers",
        check=framing.rawsocket,
        seeds=framing.rawsocket_seeds,
        bytes_max=framing.BYTES_MAX,
    ),
    "rawsocket-opening": Target(
        about="a RawSocket client from its first octet",
        check=clients.rawsocket_opening,
        seeds=partial(clients.rawsocket_seeds, opening=True),
    ),
    "websocket": Target(
        about="frames of an open WebSocket, to the core and back",
        check=clients.websocket,
        seeds=clients.websocket_seeds,
        layout=WebSocketFrames(),
        bytes_max=1024,
    ),
    "websocket-framing": Target(
        about="frames of an open WebSocket, in any pieces, to a core that only remembers",
        check=framing.websocket,
        seeds=framing.websocket_seeds,
        bytes_max=framing.BYTES_MAX,
    ),
    "websocket-compressed": Target(
        about="a compressed message, in any fragments and pieces, to a core that only remembers",
        check=compressed.message,
        seeds=compressed.message_seeds,
        bytes_max=compressed.BYTES_MAX,
    ),
    "websocket-request": Target(
        about="a request that opens a WebSocket, or does not, in any pieces, to a core that only remembers",
        check=requests.request,
        seeds=requests.request_seeds,
        bytes_max=framing.BYTES_MAX,
    ),
    "websocket-opening": Target(
        about="an HTTP request on the port for clients",
        check=clients.websocket_opening,
        seeds=clients.websocket_opening_seeds,
    ),
    "mqtt": Target(
        about="an MQTT packet of a client",
        check=mqtt.parser,
        seeds=mqtt.parser_seeds,
        bytes_max=256,
    ),
    "mqtt-framing": Target(
        about="an MQTT client's bytes over TCP or WebSocket, in any pieces, to a session that only records",
        check=mqtt.framing,
        seeds=mqtt.framing_seeds,
        bytes_max=384,
    ),
    "mqtt-session": Target(
        about="an MQTT connection over TCP or WebSocket, to the core and back",
        check=mqtt.connection,
        seeds=mqtt.connection_seeds,
        bytes_max=512,
    ),
    "mqtt-payload": Target(
        about="an MQTT payload with each mapping, for subscribers of both protocols",
        check=mqtt.payload,
        seeds=mqtt.payload_seeds,
        bytes_max=256,
    ),
    "mqtt-event": Target(
        about="a WAMP publication with the option `_mqtt`, for subscribers of both protocols",
        check=mqtt.event,
        seeds=mqtt.event_seeds,
        bytes_max=384,
    ),
    "proxy-header": Target(
        about="what a trusted proxy sends before its client, in any pieces",
        check=proxies.header,
        seeds=proxies.header_seeds,
        bytes_max=512,
    ),
    "forwarded": Target(
        about="the headers by which an HTTP proxy tells of its client",
        check=proxies.forwarded,
        seeds=proxies.forwarded_seeds,
        bytes_max=512,
    ),
    "link-acceptor": Target(
        about="a stranger on the port for other nodes",
        check=acceptor,
        seeds=handshake_seeds,
    ),
    "link-dialer": Target(
        about="what answers at the address of another node",
        check=dialer,
        seeds=handshake_seeds,
    ),
    "link-data": Target(
        about="a proven data link, to the core",
        check=data_frames,
        seeds=data_seeds,
    ),
    "link-framing": Target(
        about="frames of a proven data link, in any pieces, to a core that only remembers",
        check=links.framing,
        seeds=links.framing_seeds,
        bytes_max=192,
    ),
    "link-tls": Target(
        about="bytes beside or inside a link's TLS, at each step of its handshake and afterwards",
        check=encrypted_links.interfere,
        seeds=encrypted_links.seeds,
    ),
    "ledger": Target(
        about="a frame of the control link",
        check=control,
        seeds=control_seeds,
    ),
    "log": Target(
        about="entries of the log, applied to the tables",
        check=commands,
        seeds=commands_seeds,
    ),
    "snapshot": Target(
        about="pieces of a snapshot, and the tables that they make",
        check=pieces,
        seeds=pieces_seeds,
    ),
    "stored-file": Target(
        about="a backup or a journal, as `wampha restore` reads it",
        check=stored_file,
        seeds=stored_file_seeds,
    ),
    "segment-file": Target(
        about="the file of a history's segment",
        check=segments.file,
        seeds=segments.file_seeds,
    ),
    "segment-copy": Target(
        about="the frames of a voter that asks for segments, or sends them",
        check=segments.copy,
        seeds=segments.copy_seeds,
        bytes_max=1024,
    ),
}


class LoggedFailure(AssertionError):
    """An input made something log a failure."""


@dataclass
class Watch:
    """Runs inputs and turns logged failures into exceptions, because a caught and logged error is still a bug."""

    failures: list[str] = field(default_factory=list)

    def __call__(self, event: dict[str, Any]) -> None:
        """Observe Twisted's log."""
        failure = event.get("log_failure")
        if failure is not None:
            self.failures.append(failure.getTraceback())

    def run(self, target: Target, data: bytes) -> bool:
        """Run an input and return True if the target accepted it. Raise if a rule is broken."""
        taken = target.check(data)
        if self.failures:
            failures, self.failures[:] = "\n".join(self.failures), []
            raise LoggedFailure(failures)
        return taken
