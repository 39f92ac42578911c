"""Convert a Crossbar transport's endpoint and TLS settings."""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from wampha.config.crossbar.part import Part
from wampha.config.crossbar.variables import PORT, embed
from wampha.config.proxies import PROXY_PROTOCOL, UNIX
from wampha.transport.bound_socket import escaped

_ONION_ADVICE: Final = (
    "onion endpoints are not supported; use type tcp with interface 127.0.0.1, and point a Tor onion service at its "
    "port (HiddenServicePort in torrc)"
)
_BEHIND_PROXY: Final = "haproxy:"  # Twisted's endpoint prefix for the PROXY protocol


@dataclass(frozen=True)
class Relocation:
    """Rewrites paths relative to `source` so that they name the same files from `target`. By default, none change."""

    source: Path | None = None  # the directory at which Crossbar's paths start
    target: Path | None = None  # the directory of the converted file; without it, paths are joined to `source`

    def apply(self, path: str) -> str:
        if self.source is None:
            return path
        if self.target is None:
            return os.path.normpath(self.source / path)
        if os.path.isabs(path) or path.startswith("$"):
            return path
        return os.path.relpath(self.source / path, self.target)


def endpoint(part: Part, relocation: Relocation, *, is_optional: bool = False) -> dict[str, Any] | None:
    """Return a listener's `endpoint`, and any `tls` and `trusted_proxies`. Return None if the endpoint is unusable.

    With `is_optional`, an unusable port variable gets only a note.
    """
    kind = part.require("type")
    convert = _KINDS.get(kind or "")
    if convert is None:
        part.note(_ONION_ADVICE if kind == "onion" else f'an endpoint of type "{kind}" is not supported')
        return None
    part.is_optional = is_optional
    result = convert(part, relocation)
    part.close()
    return result


def _tcp(part: Part, relocation: Relocation) -> dict[str, Any] | None:
    port = port_of(part)
    version = part.take("version", int, 4)
    interface = part.take("interface", str, "").strip()
    backlog = part.take("backlog", int)
    part.ignore("shared")  # only needed to share a port between Crossbar workers
    for key in ("user_timeout", "user-timeout"):
        part.skip(key, "is ignored; limits.ping_timeout_s disconnects unresponsive clients")
    tls = _tls(part.part("tls"), relocation)
    if port is None:
        return None
    text = f"tcp6:{port}" if version == 6 else f"tcp:{port}"
    if interface:
        text += f":interface={escaped(interface)}"
    if backlog:
        text += f":backlog={backlog}"
    listener: dict[str, Any] = {"endpoint": part.notes.variables.text(text)}
    if tls:
        listener["tls"] = tls
    return listener


def port_of(part: Part) -> str | None:
    """Return the endpoint's port number as a string, or None if it is missing or invalid.

    For a `portrange`, return its first port. For a port in an environment variable that is not expanded now, return
    `${NAME}`.
    """
    if "portrange" in part:
        part.ignore("port")  # Crossbar prefers the range too
        ports: Sequence[Any] = part.take("portrange", (list, tuple), ())
        first = ports[0] if ports else None
        part.skip("portrange", f"only port {first} is used, because all processes share one port")
        return None if first is None else str(first)
    given = part.take("port", (int, str))
    if given is None:
        part.note("has no port")
        return None
    if isinstance(given, str):
        if variable := PORT.fullmatch(given):
            return _port_from_environment(part, variable[1])
        if not re.fullmatch(r"[0-9]+", given):
            part.note(f'has the port "{given}", which is not a number')
            return None
    return str(given)


def _port_from_environment(part: Part, name: str) -> str | None:
    value = part.notes.variables.value(name)
    if value is None:
        problem = "is not set"
    elif isinstance(value, str) and not value.strip().isdigit():
        problem = f'holds "{value}", which is not a port number'
    else:
        return embed(value).strip()
    message = f"the environment variable {name} {problem}"
    if part.is_optional:
        part.skip("port", message, missing=True)
    else:
        part.fail("port", message)
    return None


def _unix(part: Part, relocation: Relocation) -> dict[str, Any] | None:
    path = part.take("path", str)
    part.ignore("backlog", "mode")
    if path is None:
        part.note("has no path")
        return None
    variables = part.notes.variables
    relocated = relocation.apply(variables.path(path))
    return {"endpoint": variables.text(f"unix:{escaped(relocated)}")}


def _twisted(part: Part, relocation: Relocation) -> dict[str, Any] | None:
    text = part.take("server_string", str)
    if text is None:
        return None
    if not text.startswith(_BEHIND_PROXY):
        return {"endpoint": text}
    inner = text.removeprefix(_BEHIND_PROXY)
    part.note("any client of this endpoint can forge its address; list your proxies in trusted_proxies", missing=False)
    addresses = [UNIX] if inner.startswith("unix:") else ["0.0.0.0/0", "::/0"]
    return {"endpoint": inner, "trusted_proxies": {"addresses": addresses, "header": PROXY_PROTOCOL}}


def _tls(part: Part | None, relocation: Relocation) -> dict[str, Any] | None:
    if part is None:
        return None
    files = {key: part.take(key, str) for key in ("certificate", "key")}
    chain = part.strings("chain_certificates")
    ca_files = part.strings("ca_certificates")
    version = part.take("min_version", str)
    part.ignore("dhparam")  # key exchange uses elliptic curves
    part.skip("ciphers", "is ignored; Wampha uses TLS 1.3, or TLS 1.2 with forward secrecy, unless you set tls.ciphers")
    part.close()
    result: dict[str, Any] = {key: relocation.apply(value) for key, value in files.items() if value}
    if chain:
        result["chain_certificates"] = [relocation.apply(each) for each in chain]
    if "ca_certificates" in part:  # requires client certificates; validation rejects an empty list later
        relocated = [relocation.apply(each) for each in ca_files]
        result["client_ca"] = relocated[0] if len(relocated) == 1 else relocated
    if version is not None:
        result["minimum_version"] = version
    return result


_KINDS: Final[Mapping[str, Callable[[Part, Relocation], dict[str, Any] | None]]] = {
    "tcp": _tcp,
    "unix": _unix,
    "twisted": _twisted,
}
