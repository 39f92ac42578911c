"""Convert each transport of a Crossbar router to one listener with its paths."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from wampha.config.crossbar import authentication, mqtt
from wampha.config.crossbar.authentication import Known
from wampha.config.crossbar.endpoints import Relocation, endpoint
from wampha.config.crossbar.mqtt import MqttEndpoint
from wampha.config.crossbar.part import Part
from wampha.config.crossbar.paths import joined, longpoll, services
from wampha.config.paths import FRAME_BYTES_MIN
from wampha.config.yaml_document import PathInFile
from wampha.limits import Limits
from wampha.transport.browsers import ANY, NULL, check_pattern

# WebSocket options that are ignored without a note, because they change nothing that a client receives.
_IRRELEVANT: Final = (
    *("close_handshake_timeout", "tcp_nodelay"),  # these change only the timing
    *("hixie76_aware", "enable_hixie76"),  # Crossbar ignores these too
    "flash_policy",  # it applies only with `enable_flash_policy`
)
# WebSocket option -> (the value that matches Wampha's behavior, that behavior). Any other value gets a note.
_VISIBLE_OPTIONS: Final[Mapping[str, tuple[Any, str]]] = {
    "auto_ping_size": (0, "pings have no payload"),
    "echo_close_codereason": (False, "the answer to a close frame does not repeat its code and reason"),
    "fail_by_drop": (False, "a client that violates the protocol gets a close frame with the reason"),
    "external_port": (None, "the port in a request's Host header is not checked"),
    "show_server_version": (False, "HTTP responses name no version"),
    "enable_hybi10": (True, "clients may also use version 8 of WebSocket"),
    "enable_flash_policy": (False, "no policy file for Flash is served"),
}
# Compression option -> the values that match Wampha's handshake
_DEFLATE_OPTIONS: Final[Mapping[str, tuple[Any, ...]]] = {
    "request_no_context_takeover": (True,),
    "no_context_takeover": (True,),
    "request_max_window_bits": (0, 15),
    "max_window_bits": (15,),
}
# Crossbar's key -> (Wampha's key, divisor that converts the unit)
_LIMITS: Final = {
    "max_message_size": ("message_bytes_max", 1),
    "auto_ping_interval": ("ping_interval_s", 1000),
    "auto_ping_timeout": ("ping_timeout_s", 1000),
    "open_handshake_timeout": ("opening_timeout_s", 1000),
}
_HIGHEST_S: Final = {"ping_interval_s": 3600.0, "ping_timeout_s": 3600.0, "opening_timeout_s": 300.0}  # valid in Wampha
_HSTS_MAX_AGE_S: Final = 31_536_000  # Crossbar's default
# Crossbar pings WebSocket clients only if configured, never pings other clients, and disconnects none without pings.
# Wampha monitors all clients. This timeout keeps a client that is busy for hours, while its TCP stack responds.
_NOT_PINGED: Final = {"busy_timeout_s": 86_400.0}
_PINGED: Final = {"busy_timeout_s": 0.0}  # Crossbar disconnects after `auto_ping_timeout`, even if the client is busy
_UNNEEDED: Final = {
    "flashpolicy": "is not needed: browsers support WebSocket and no longer have Flash",
    "websocket.testee": "is not started; it only serves to test clients",
    "stream.testee": "is not started; it only serves to test clients",
}
_BRIDGES: Final = ("publisher", "caller", "webhook")
_SERIALIZERS: Final = ("json", "msgpack", "cbor")
OPENING_TIMEOUT_S: Final = 30.0  # unless the file sets one; as for MQTT, since small devices need 10 s for TLS
_DEFAULTS: Final = Limits(opening_timeout_s=OPENING_TIMEOUT_S)
_UPGRADE_REQUIRED: Final = 426  # the default status for a plain GET request to a WebSocket path
_EVERY_HOST: Final = "*://*"  # excludes the null origin
# Options, and the values that match Wampha's fixed behavior.
_FIXED_OPTIONS: Final[Mapping[str, tuple[Any, ...]]] = {
    "validate_utf8": (True,),
    "mask_server_frames": (False,),
    "require_masked_client_frames": (True,),
    "apply_mask": (True,),
    "enable_rfc6455": (True,),
    "auto_ping_restart_on_any_traffic": (True, False),
}


@dataclass(frozen=True)
class ClientEndpoint:
    """An entry point for WAMP clients: WebSocket at one path, or RawSocket."""

    source: PathInFile
    path: str | None  # None: RawSocket
    auth: dict[str, Any]  # empty if no client can join
    origins: list[str]
    limits: dict[str, Any]
    compression: bool = False
    get_status: int = _UPGRADE_REQUIRED
    named_subprotocol: bool = True  # True if clients must request a subprotocol
    sent_frame_bytes_max: int | None = None

    @property
    def keys(self) -> dict[str, PathInFile]:
        """The places in the Crossbar file that `auth`, `limits` and `origins` came from, for error messages."""
        options = (*self.source, "options")
        return {"auth": (*self.source, "auth"), "limits": options, "origins": (*options, "allowed_origins")}

    def section(self, listener: Mapping[str, Any]) -> dict[str, Any]:
        """Return this WebSocket path as a `listeners[].paths` entry, without the settings that equal the listener's."""
        common = listener.get("limits", {})
        limits = {**{name: getattr(_DEFAULTS, name) for name in common}, **self.limits}
        own: dict[str, Any] = {"auth": self.auth, "origins": self.origins}
        own |= {"limits": limits} if limits != common else {}
        own |= {"compression": self.compression} if self.compression != listener.get("compression", False) else {}
        own |= (
            {"get_status": self.get_status} if self.get_status != listener.get("get_status", _UPGRADE_REQUIRED) else {}
        )
        own["sent_frame_bytes_max"] = self.sent_frame_bytes_max
        different = {key: value for key, value in own.items() if value != listener.get(key)}
        return {"path": self.path, "type": "websocket", **different}


_NO_SOCKETS: Final[Mapping[str, ClientEndpoint]] = {}
_Converted = ClientEndpoint | MqttEndpoint | dict[str, Any]  # a dict is an entry of `paths`


class AnonymousAccess(NamedTuple):
    """The access that a client without credentials gets at an endpoint."""

    role: str | None  # None if it is rejected, or if an authenticator decides
    only_method: bool  # True if the endpoint has no other authentication method


class Transports:
    def __init__(self, known: Known, relocation: Relocation) -> None:
        self.anonymous_access: Final[dict[str, dict[str | None, AnonymousAccess]]] = {}
        self._known: Final = known
        self._relocation: Final = relocation
        self._listeners: Final[dict[str, dict[str, Any]]] = {}  # listeners by endpoint
        self._program_settings: Mapping[str, Any] = {}
        self._web_options: dict[str, Any] = {}  # web server options of the current transport

    def listener(self, part: Part, program_settings: Mapping[str, Any]) -> dict[str, Any] | None:
        """Convert a transport to a listener. Return None if it is unusable, or an earlier one has its endpoint.

        `program_settings` holds the directory and environment for the programs of the transport's router.
        """
        self._program_settings = self._known.functions.program_settings = program_settings
        self._web_options = {}
        part.ignore("id")
        part.skip("max_connections", "is ignored; limits.connections_max applies to all ports together")
        kind = part.require("type")
        convert = _KINDS.get(kind or "")
        if convert is None:
            unneeded = _UNNEEDED.get(kind or "")
            part.note(unneeded or f'a transport of type "{kind}" is not supported', missing=unneeded is None)
            return None
        if "endpoint" not in part:
            part.fail("endpoint", "is missing; add it")
        source = part.part("endpoint")
        found = list(convert(self, part))
        part.close()
        result = None if source is None else endpoint(source, self._relocation, is_optional=kind == "mqtt")
        entries = [each for each in found if isinstance(each, ClientEndpoint) and each.auth]
        sections = [each for each in found if isinstance(each, dict)]
        devices = next((each for each in found if isinstance(each, MqttEndpoint)), None)
        if result is None or not (entries or sections or devices):
            part.note("has nothing usable, and is left out", missing=not authentication.is_for_proxies(part))
            return None
        listener = _listener(result, entries, sections, part)
        if devices is not None:
            devices.add_to(listener, is_alone=not (entries or sections))
        if "paths" in listener:
            listener |= self._web_options
        other = self._listeners.setdefault(str(result["endpoint"]), listener)
        if other is not listener:
            differs = (
                ", with other settings, so Crossbar picks one at random for each client" if other != listener else ""
            )
            message = f"another transport has this endpoint already{differs}; this one is left out"
            part.note(message, missing=bool(differs))
            return None
        if source is not None:
            self.anonymous_access[endpoint_key(source)] = {
                entry.path: _anonymous_access(entry.auth) for entry in entries
            }
        return listener

    # ---- one converter per transport type; each yields client endpoints and other paths

    def _websocket(self, part: Part, path: str = "/") -> Iterator[ClientEndpoint]:
        part.ignore("url", "id", "debug")
        _check_serializers(part)
        options = part.section("options")
        origins = _origins(options)
        limits = _limits(options, *_LIMITS)
        compression = _compression(options)
        limits |= _PINGED if "ping_interval_s" in limits and "ping_timeout_s" in limits else _NOT_PINGED
        # Crossbar serves a page at this path, and health checks may rely on its status.
        get_status = 200 if options.take("enable_webstatus", bool, True) else _UPGRADE_REQUIRED
        if options.take("max_frame_size", object) not in (None, 0, limits.get("message_bytes_max")):
            options.skip("max_frame_size", "is ignored; only max_message_size limits what a client sends")
        frame_bytes_max = _fragment_size(options)
        options.ignore(*_IRRELEVANT)
        options.unsupported("debug")
        for key, (matching, behavior) in _VISIBLE_OPTIONS.items():
            _note_difference(options, key, matching, behavior)
        named = options.take("require_websocket_subprotocol", bool, True)
        for key, values in _FIXED_OPTIONS.items():
            options.expect(key, *values)
        options.close()
        auth = authentication.auth(part.part("auth"), part, self._known)
        yield ClientEndpoint(part.path, path, auth, origins, limits, compression, get_status, named, frame_bytes_max)

    def _rawsocket(self, part: Part) -> Iterator[ClientEndpoint]:
        part.ignore("id", "type", "debug")
        part.unsupported("serializer")
        _check_serializers(part)
        limits = _limits(part, "max_message_size") | _NOT_PINGED
        options = part.section("options")
        limits |= _limits(options, "max_message_size")
        options.close()
        bytes_max = limits.get("message_bytes_max")
        if bytes_max:  # the handshake allows only powers of two; round up as Crossbar does, since Wampha rounds down
            limits["message_bytes_max"] = min(1 << (int(bytes_max) - 1).bit_length(), _DEFAULTS.message_bytes_max)
        yield ClientEndpoint(part.path, None, authentication.auth(part.part("auth"), part, self._known), [], limits)

    def _mqtt(self, part: Part) -> Iterator[MqttEndpoint]:
        part.ignore("id", "type")
        if (converted := mqtt.convert(part.section("options"), self._known)) is not None:
            yield converted

    def _universal(self, part: Part) -> Iterator[_Converted]:
        sockets = {}
        for path, websocket in part.named_parts("websocket"):
            websocket.ignore("type")
            (sockets[path],) = self._websocket(websocket, joined("", path))
            websocket.close()
        yield from sockets.values()
        rawsocket = part.part("rawsocket")
        if rawsocket is not None:
            yield from self._rawsocket(rawsocket)
            rawsocket.close()
        web = part.section("web")
        yield from self._web(web, sockets)
        web.close()
        devices = part.part("mqtt")
        if devices is not None:
            yield from self._mqtt(devices)
            devices.unsupported("endpoint")  # Crossbar accepts and ignores it
            devices.close()

    def _web(self, part: Part, sockets: Mapping[str, ClientEndpoint] = _NO_SOCKETS) -> Iterator[_Converted]:
        """Convert the web services, except those whose first path segment is in `sockets`: WebSocket serves those."""
        part.ignore("id", "type")
        options = part.section("options")
        if options.take("access_log", bool):
            self._web_options["access_log"] = True
        age = options.take("hsts_max_age", int, _HSTS_MAX_AGE_S)
        if options.take("hsts", bool):
            self._web_options["hsts_max_age"] = age
        options.skip("client_timeout", "is ignored; Wampha's own timeouts close idle HTTP connections")
        _note_difference(options, "display_tracebacks", False, "error pages show no traceback")
        options.ignore("hixie76_aware")
        options.unsupported("debug")
        options.close()
        websockets = list(sockets.values())
        polls = {}
        for path, service in services(part, self._relocation, self._program_settings):
            if path.split("/")[1] in sockets:
                continue
            if not isinstance(service, Part):
                yield service
            elif service.take("type", str) == "longpoll":
                polls[path] = service
            else:
                (websocket,) = self._websocket(service, path)
                service.close()
                websockets.append(websocket)
                yield websocket
        for path, service in polls.items():
            section = longpoll(service, path, *self._longpoll_access(service, websockets))
            service.close()
            if section is not None:
                yield section

    def _longpoll_access(self, part: Part, websockets: list[ClientEndpoint]) -> tuple[dict[str, Any], list[str]]:
        """Return `auth` and `origins` for a long-poll service: those of the WebSocket paths on its port.

        Crossbar's long-poll has neither setting. It gives everybody the role "anonymous", and so bypasses the logins.
        If the paths differ, its clients are therefore those of a path that grants this role.
        """
        if not websockets:
            return authentication.auth(None, part, self._known), [ANY]
        for each in websockets:
            if _anonymous_access(each.auth).role == "anonymous":
                if ANY not in each.origins:
                    part.note(f"has the origins of {each.path}; Crossbar.io admits every page here", missing=False)
                return each.auth, each.origins
        first = websockets[0]
        if any((each.auth, each.origins) != (first.auth, first.origins) for each in websockets):
            part.note(
                "is left out: it takes the logins and origins of its port's WebSocket paths, but those differ; "
                "move it to a transport with one WebSocket path"
            )
            return {}, []
        part.note(f"has the logins of {first.path}; Crossbar.io admits everybody here as anonymous", missing=False)
        return first.auth, first.origins


def endpoint_key(source: Part) -> str:
    """Return `tcp:PORT` or `unix:PATH`, to match a component's client endpoint to a listener. Ignore the host."""
    port = source.take("port", (int, str))
    path = source.take("path", str)
    return f"unix:{path}" if path is not None else f"tcp:{port}"


def _anonymous_access(auth: Mapping[str, Any]) -> AnonymousAccess:
    return AnonymousAccess(auth.get("anonymous", {}).get("role"), not auth.keys() - {"anonymous", "reasons"})


def _listener(
    result: dict[str, Any], entries: list[ClientEndpoint], sections: list[dict[str, Any]], part: Part
) -> dict[str, Any]:
    """Build one listener from the WAMP entry points (`entries`) and other web paths (`sections`) of a transport.

    The listener takes its `auth`, `limits` and `origins` from the RawSocket entry, or else from the first WebSocket
    entry.
    """
    raw = next((entry for entry in entries if entry.path is None), None)
    sockets = [entry for entry in entries if entry.path is not None]
    first = raw or (sockets[0] if sockets else None)
    protocols = [*(["websocket"] if sockets or sections else []), *(["rawsocket"] if raw else [])]
    listener = {**result, **({"protocols": protocols} if len(protocols) == 1 else {})}
    own_limits = first.limits if first is not None else {}
    if first is not None:
        own = {"origins": first.origins, "limits": own_limits, "compression": first.compression}
        listener |= {key: value for key, value in own.items() if value}
        if sockets and sockets[0].get_status != _UPGRADE_REQUIRED:
            listener["get_status"] = sockets[0].get_status
        frame_limits = {entry.sent_frame_bytes_max for entry in sockets}
        if len(frame_limits) == 1 and None not in frame_limits:  # a path cannot remove the listener's limit
            listener["sent_frame_bytes_max"] = frame_limits.pop()
        if not all(entry.named_subprotocol for entry in sockets):
            listener["unnamed_subprotocol"] = "wamp.2.json"
        listener["auth"] = first.auth
    if any(section["type"] in _BRIDGES for section in sections):
        # Bridges accept all origins and full-size messages, so the stricter WebSocket settings move to their paths.
        listener["origins"] = [ANY]
        if raw is None and own_limits:
            listener["limits"] = {key: value for key, value in own_limits.items() if key != "message_bytes_max"}
    part.notes.origins.add(listener, part.path, first.keys if first else {})
    paths = [*(entry.section(listener) for entry in sockets), *sections]
    for section, entry in zip(paths, sockets, strict=False):
        part.notes.origins.add(section, entry.source, entry.keys)
    if paths:
        listener["paths"] = paths
    return listener


def _check_serializers(part: Part) -> None:
    """Add a note if the transport lists other serializers than those that a Wampha listener always offers."""
    stated = [each.partition(".")[0] for each in part.strings("serializers")]
    if stated and not set(stated) & set(_SERIALIZERS):
        part.skip("serializers", "are not supported; clients must use JSON, MessagePack or CBOR", missing=True)
    elif stated and set(stated) != set(_SERIALIZERS):
        part.skip("serializers", "is ignored; each client chooses among JSON, MessagePack and CBOR")


def _origins(options: Part) -> list[str]:
    """Convert the allowed origins. By default, Crossbar allows all hosts and the null origin."""
    allowed = options.strings("allowed_origins") if "allowed_origins" in options else [ANY]
    null = options.take("allow_null_origin", bool)
    result = []
    for index, origin in enumerate(allowed):
        try:
            result.append(_EVERY_HOST if origin == ANY and null is False else check_pattern(_with_scheme(origin)))
        except ValueError as error:
            message = f'"{origin}" is left out: an entry of `origins` {error}'
            options.notes.skip((*options.path, "allowed_origins", index), message)
    if null is not False and ANY not in result:
        result.append(NULL)
    return list(dict.fromkeys(result))


def _with_scheme(origin: str) -> str:
    """Add `*://` to a pattern such as `*.example.com:*`, whose first star also matches the scheme in Crossbar."""
    return f"*://{origin}" if origin.startswith("*") and origin != ANY and "://" not in origin else origin


def _note_difference(options: Part, key: str, matching: Any, behavior: str) -> None:
    """Add a note that describes Wampha's `behavior`, if the option has a value other than `matching`."""
    if options.take(key, (object, bool)) not in (None, matching):
        options.skip(key, f"is ignored; {behavior}")


def _fragment_size(options: Part) -> int | None:
    """Convert `auto_fragment_size` to `sent_frame_bytes_max`. In Crossbar, 0 means no limit."""
    key = "auto_fragment_size"
    size = options.take(key, (object, bool), 0)  # most applications work without the limit, so no value is "missing"
    if type(size) is not int or size < 0:
        options.skip(key, "is not a valid size, and is left out; write a number of bytes, or 0 for no limit")
        return None
    if size == 0:
        return None
    if size < FRAME_BYTES_MIN:
        options.skip(key, f"is below the minimum, so frames have up to {FRAME_BYTES_MIN} bytes")
    return max(size, FRAME_BYTES_MIN)


def _compression(options: Part) -> bool:
    compression = options.section("compression")
    deflate = compression.part("deflate")
    if deflate is not None:
        stated = {key: deflate.take(key, (object, bool)) for key in _DEFLATE_OPTIONS}
        if different := [key for key, value in stated.items() if value not in (None, *_DEFLATE_OPTIONS[key])]:
            behavior = "each message is compressed on its own, and the client's offer limits the window"
            deflate.note(f"is used without {', '.join(different)}; {behavior}", missing=False)
        deflate.ignore("memory_level")
        deflate.close()
    compression.close()
    return deflate is not None


def _limits(part: Part, *keys: str) -> dict[str, Any]:
    """Convert the Crossbar options in `keys` that `part` sets, such as `max_message_size`, to a `limits` section."""
    result: dict[str, Any] = {}
    for key in keys:
        name, divisor = _LIMITS[key]
        value = part.take(key, (int, float))
        if key == "max_message_size" and value is not None and not 0 < value <= _DEFAULTS.message_bytes_max + 1:
            part.skip(key, "no message may be larger than 16 MiB", missing=True)
        if value and divisor > 1:
            result[name] = min(value / divisor, _HIGHEST_S[name])
            if result[name] < value / divisor:
                part.skip(key, f"is lowered to the maximum, {result[name]:g} s")
        elif value:
            result[name] = min(int(value), _DEFAULTS.message_bytes_max)  # RawSocket cannot carry more
    return result


_KINDS: Final[Mapping[str, Callable[[Transports, Part], Iterator[_Converted]]]] = {
    "websocket": Transports._websocket,
    "rawsocket": Transports._rawsocket,
    "mqtt": Transports._mqtt,
    "universal": Transports._universal,
    "web": Transports._web,
}
