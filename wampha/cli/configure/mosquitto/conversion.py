"""Convert mosquitto.conf: its listeners, their logins, persistence, and the settings of queues."""

from __future__ import annotations

import os
import re
from functools import cache, partial
from pathlib import Path
from tempfile import NamedTemporaryFile
from typing import Any, Final

from wampha.cli.configure.mosquitto.acl import Acl
from wampha.cli.configure.mosquitto.files import Files, Line
from wampha.config import error_messages
from wampha.config.mqtt import DURABLE_WINDOW_MAX
from wampha.config.yaml_document import read, written
from wampha.errors import ConfigError
from wampha.limits import KIB, MIB, Limits

PERMISSIONS_MAX: Final = 30_000  # about as many as a configuration file can hold
_SECURITY: Final = ("allow_anonymous", "password_file", "acl_file")  # per listener only with `per_listener_settings`
_SWITCHES: Final = re.compile(
    r"allow_anonymous|per_listener_settings|persistence|require_certificate|use_\w+_as_(username|clientid)"
    r"|queue_qos0_messages|upgrade_outgoing_qos"
)
_OF_LISTENER: Final = re.compile(
    r"protocol (mqtt|websockets)|socket_domain ipv4|tls_version tlsv1(\.[123])?|use_subject_as_username false"
    r"|((ca|crl|cert|key)file|ciphers|require_certificate|use_identity_as_username|use_username_as_clientid) .+"
)
_OF_BRIDGE: Final = re.compile(
    r"connection|address(es)?|topic|(bridge|local|remote)_\w+|notification\w+|cleansession|clientid|username|password"
    r"|(idle|restart)_timeout|keepalive_interval|round_robin|start_type|threshold|try_private"
)
_OF_QUEUES: Final = re.compile(
    r"max_inflight_messages|max_queued_(messages|bytes)|persistent_client_expiration|queue_qos0_messages"
    r"|upgrade_outgoing_qos"
)
_UNITS_S: Final = {"s": 1, "h": 3600, "d": 86_400, "w": 7 * 86_400, "m": 30 * 86_400, "y": 365 * 86_400}
_NEVER_S: Final = 2**32 - 1
# Options that decide no login and no right -> the place of their counterparts
_HARMLESS: Final = {
    r"log_\w+|connection_messages|websockets_log_level": "see the section `log`",
    r"max_(packet_size|inflight_bytes|topic_alias)|message_size_limit": "see a listener's `mqtt`",
    r"max_connections|memory_limit": "see the section `limits`",
    r"autosave_\w+|persistence_(file|location)": "see `node.data_dir`",
    r"user|pid_file|sys_interval|set_tcp_nodelay|max_(keepalive|qos)|retain_available|check_retain_source|http_dir"
    r"|allow_(duplicate_messages|zero_length_clientid)|auto_id_prefix"
    r"|websockets_headers_size|dhparamfile|ciphers_tls1\.3|(auth|plugin)_opt_.+"
    r"|retry_interval|store_clean_interval": "it has no counterpart",
}

_Options = dict[str, Line]  # option -> its line, whose text is only the value


class Conversion(Files):
    """The settings that correspond to a mosquitto.conf. The constructor raises ConfigError."""

    def __init__(self, source: Path) -> None:
        super().__init__(source)
        self._roles: Final[dict[str, list[dict[str, Any]]]] = {}  # name -> permissions
        self._policies: Final[
            dict[tuple[Line | None, bool], str]
        ] = {}  # (ACL, id is name) -> start of its roles' names
        self._general: Final[_Options] = {}
        self._listeners: Final[list[_Options]] = [{}]  # the first one is Mosquitto's default listener
        self._problems: Final[list[str]] = []
        self._permissions_left = PERMISSIONS_MAX
        self._acl: Final = cache(lambda line: Acl(self, line))
        self._hashes: Final = cache(lambda line: self.passwords(self.path(line)))
        self._read(source, is_main=True)
        if self._problems:
            raise ConfigError(self._problems)
        self._mqtt: Final = self._queues()
        listeners = [*filter(None, map(self._listener, self._opened(Line(str(source), ""))))]
        if not listeners:
            raise ConfigError([*self.missing, f"{source}: no listener admits any client"])
        roles = [{"name": name, "permissions": permissions} for name, permissions in self._roles.items()]
        self.settings: Final = {
            **({"node": {"data_dir": "data"}} if _is_on(self._general, "persistence") else {}),
            "listeners": listeners,
            "realms": [{"name": "realm1", "pattern_subscriptions": "any", "roles": roles}],
        }

    def text(self, source: str) -> str:
        """Return the settings as YAML, with the remarks as comments. Raise ConfigError if a node would reject them."""
        remarks = (f"Made from {source} by: wampha convert mosquitto-config", *self.missing, *self.different)
        text = written(remarks, self.settings, width=160, default_flow_style=None)
        with NamedTemporaryFile("w", encoding="utf-8") as file:
            print(text, file=file, flush=True)
            try:
                document = read(Path(file.name))
                error_messages.validate(document)
                document.raise_problems()
            except ConfigError as error:
                raise ConfigError(
                    [f"{source}: the result: {each.partition(' ')[2]}" for each in error.problems]
                ) from None
        return text

    def _read(self, path: Path, *, is_main: bool) -> None:
        listener = self._listeners[0]  # each file starts at the default listener
        for whole in self.lines(path):
            key, line = _parsed(whole)
            if key == "listener":
                self._listeners.append(listener := {key: line})
            elif key in ("port", "bind_address"):
                self._listeners[0][key] = line
            elif key in _SECURITY:
                scope = listener if _is_on(self._general, "per_listener_settings") else self._general
                if key in scope and key != "allow_anonymous":
                    raise line.error(f"{key} is already set at {scope[key].place}; remove one of them")
                scope[key] = line
            elif key in ("persistence", "per_listener_settings"):
                if key != "persistence" and any(
                    each in _SECURITY for scope in (self._general, *self._listeners) for each in scope
                ):
                    raise line.error(f"{key} must come before {', '.join(_SECURITY)}")
                self._general[key] = line
            elif _OF_QUEUES.fullmatch(key):
                self._general[key] = line
            elif _OF_LISTENER.fullmatch(f"{key} {line.text}"):
                listener[key] = line
            elif key == "include_dir" and is_main:
                for each in self._included(line):
                    self._read(each, is_main=False)
            else:
                self._leave_out(key, line)

    def _included(self, line: Line) -> list[Path]:
        try:
            names = os.listdir(directory := self.path(line))
        except OSError as error:
            raise line.error(f"the directory cannot be read: {error.strerror}") from None
        return [directory / each for each in sorted(names, key=lambda n: (n.lower(), n)) if each[1:].endswith(".conf")]

    def _leave_out(self, key: str, line: Line) -> None:
        if _OF_BRIDGE.fullmatch(key):
            self.note(line, f"{key}: a node opens no bridges; let the other broker connect to it", is_missing=True)
        elif hint := next((hint for keys, hint in _HARMLESS.items() if re.fullmatch(keys, key)), None):
            self.note(line, f"{key} is left out; {hint}")
        else:
            self._problems.append(
                f"{line.place}: {key[:40]} or its value is unknown or unsupported, and clients might get more rights "
                "without it; convert a copy without this line, or without its listener"
            )

    def _queues(self) -> dict[str, int]:
        """Return each listener's `mqtt`, and name the settings of queues that it lacks."""
        options = self._general
        room = Limits().client_queue_bytes_max
        mqtt: dict[str, int] = dict.fromkeys(("durable_sessions", "extended_queues", "groups_across_roles"), True)
        mqtt["session_expiry_max_s"] = _NEVER_S
        if line := options.get("persistent_client_expiration"):
            if found := re.fullmatch(r"0*([1-9][0-9]{0,9})([shdwmy])", line.text.split()[0]):
                mqtt["session_expiry_max_s"] = min(int(found[1]) * _UNITS_S[found[2]], _NEVER_S)
            else:
                self.note(line, "this is no duration such as 14d, so sessions never expire", is_missing=True)
        if line := options.get("max_inflight_messages"):
            mqtt["in_flight_max"] = min(_number(line) or DURABLE_WINDOW_MAX, DURABLE_WINDOW_MAX)
        for key, unit, unlimited in (("max_queued_messages", KIB, room + 1), ("max_queued_bytes", 1, 0)):
            if line := options.get(key):
                hint = f"a queue holds {room // MIB} MiB and drops its oldest; see `limits.client_queue_bytes_max`"
                self.note(line, f"{key} is left out; {hint}", is_missing=(_number(line) * unit or unlimited) > room)
        for key in filter(partial(_is_on, options), ("queue_qos0_messages", "upgrade_outgoing_qos")):
            self.note(options[key], f"{key} is left out; to queue a message, publish it with QoS 1", is_missing=True)
        return mqtt

    def _opened(self, main: Line) -> list[_Options]:
        """Return the options of each listener that Mosquitto opens, each with a line `listener`."""
        default, *others = self._listeners
        port = default.get("port")
        host = default.get("bind_address")
        if port or host:
            address = f"{port.text.split()[0] if port else 1883} {host.text if host else ''}"
            others.insert(0, {**default, "listener": (port or host or main)._replace(text=address)})
        elif not others:
            self.note(main, "has no listener, so only this machine can connect, as in Mosquitto 2")
            is_open = not _is_on(self._general, "per_listener_settings")
            local = {"listener": "1883 127.0.0.1", "allow_anonymous": str(is_open).lower()}
            return [{**{key: main._replace(text=text) for key, text in local.items()}, **self._general, **default}]
        else:
            for key, line in default.items():
                self.note(line, f"{key} is left out, because it follows no `listener` in its file", is_missing=True)
        return [{**self._general, **each} for each in others]

    def _listener(self, options: _Options) -> dict[str, Any] | None:
        line = options["listener"]
        tls = self._tls(options)
        if not (auth := self._auth(options, tls)):
            self.note(line, "this listener admits no client, and is left out", is_missing=True)
            return None
        is_websocket = "protocol" in options and options["protocol"].text == "websockets"
        section = {"endpoint": _endpoint(line), "protocols": ["mqtt"], "origins": ["*"] if is_websocket else []}
        return {**section, **({"tls": tls} if tls else {}), "mqtt": dict(self._mqtt), "auth": auth}

    def _tls(self, options: _Options) -> dict[str, str]:
        files = {"certificate": "certfile", "key": "keyfile"}
        if _is_on(options, "require_certificate"):
            files |= {"client_ca": "cafile"} | ({"crl": "crlfile"} if "crlfile" in options else {})
        elif options.keys().isdisjoint(files.values()):
            return {}
        if not options.keys() >= {*files.values()}:
            raise options["listener"].error(f"this listener's TLS needs all of {', '.join(files.values())}")
        tls = {ours: str(self.path(options[theirs])) for ours, theirs in files.items()}
        if "ciphers" in options:
            tls["ciphers"] = options["ciphers"].text
        if "tls_version" in options and options["tls_version"].text == "tlsv1.3":
            tls["minimum_version"] = "1.3"
        return tls

    def _auth(self, options: _Options, tls: dict[str, str]) -> dict[str, Any]:
        acl = self._acl(options.get("acl_file"))
        auth = dict[str, Any]()
        if id_is_name := _is_on(options, "use_username_as_clientid"):
            message = "clients keep their own ids, so users cannot share one; %c is still the user's name"
            self.note(options["use_username_as_clientid"], message, is_missing=True)
        if tls and _is_on(options, "use_identity_as_username"):
            named = {name: {"role": self._role(options, name)} for name in filter(None, acl.users)}
            return {"tls": {"role": self._role(options, ""), "principals": named}} if "client_ca" in tls else {}
        if _is_on(options, "allow_anonymous") and not id_is_name:
            auth["anonymous"] = {"role": self._role(options, None)}
        hashes = self._hashes(options["password_file"]) if "password_file" in options else {}
        if hashes:
            roles = {name: self._role(options, name if acl.is_special(name) else "") for name in hashes}
            auth["ticket"] = {
                "principals": {name: {"role": roles[name], "ticket_hash": hashes[name]} for name in roles}
            }
        elif "acl_file" in options:
            self.note(
                options["acl_file"],
                "without passwords, all clients are anonymous; `user` and %u grant nothing",
                is_missing=any(acl.users),
            )
        return auth

    def _role(self, options: _Options, user: str | None) -> str:
        """Return the name of the role for a user, for anonymous clients (None), or for all ordinary users ("")."""
        source = options.get("acl_file")
        id_is_name = _is_on(options, "use_username_as_clientid")
        start = self._policies.setdefault(
            (source, id_is_name), f"acl{len(self._policies) + 1}-" if self._policies else ""
        )
        name = start + ("anonymous" if user is None else f"user-{user}" if user else "user")
        if name not in self._roles:
            self._roles[name] = self._acl(source).permissions(user, id_is_name=id_is_name)
            self._permissions_left -= len(self._roles[name])
            if self._permissions_left < 0:
                raise options["listener"].error(f"needs more than {PERMISSIONS_MAX} permissions; use patterns with %u")
        return name


def _parsed(line: Line) -> tuple[str, Line]:
    """Return a line's option, and the line with only the value. A switch is `true` or `false`."""
    found = re.fullmatch(r"([a-z][a-z0-9_.-]*)[ \t]+(\S.*)", line.text)
    if found is None:
        raise line.error("should be an option of mosquitto.conf in lower case, a space, and a value")
    key, value = found.groups()
    if _SWITCHES.fullmatch(key) and not (
        value := {"true": "true", "1": "true", "false": "false", "0": "false"}.get(value.split()[0], "")
    ):
        raise line.error(f"{key} should be true or false")
    return key, line._replace(text=value)


def _is_on(options: _Options, key: str) -> bool:
    return key in options and options[key].text == "true"


def _number(line: Line) -> int:
    """Return the digits at the start of a value, as Mosquitto does. Without any, it reads 0, which means no limit."""
    found = re.match(r"\+?([0-9]{1,20})", line.text)
    return int(found[1]) if found else 0


def _endpoint(line: Line) -> str:
    found = re.fullmatch(r"([0-9]{1,5})(?:[ \t]+([^\s#]+))?[ \t]*(?:(?<=\s)#.*)?", line.text)
    if found is None or not (int(found[1]) or found[2]):
        raise line.error("should have a port and optionally an address, or 0 and the path of a socket")
    port = int(found[1])
    host = re.sub(r"[\\:=]", r"\\\g<0>", found[2] or "")
    if not port:
        return f"unix:{host}:mode=600"
    interface = f":interface={'127.0.0.1' if host == 'localhost' else host}" if host else ""
    return f"{'tcp6' if ':' in host else 'tcp'}:{port}{interface}"
