"""Convert Crossbar's guest workers, and the components in its routers and containers, to Wampha components."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Mapping
from importlib.metadata import entry_points
from importlib.util import find_spec
from pathlib import Path
from types import NoneType
from typing import Any, Final, NamedTuple
from urllib.parse import urlsplit

import attrs

from wampha.config.crossbar.endpoints import Relocation
from wampha.config.crossbar.functions import Names
from wampha.config.crossbar.listeners import AnonymousAccess, endpoint_key
from wampha.config.crossbar.part import Part
from wampha.config.crossbar.paths import joined
from wampha.config.crossbar.workers import environment, program_settings_of
from wampha.config.forwarders import FORWARDER

_WORKERS: Final = ("router", "proxy", "container", "guest")
_UNNEEDED: Final = {
    "hostmonitor": "is not started; `monitoring.endpoint` provides metrics instead",
    "websocket-testee": "is not started; it only serves to test clients",
}
_RESTART_ON_FAILURE: Final = {"restart": "on_failure"}  # don't restart a program that finished successfully

_EVENTS: Final = ("connect", "join", "ready", "leave", "disconnect")  # session events, in order
_PART_OF_CROSSBAR: Final = "crossbar."
_REPLACEMENTS: Final = {  # replacements for Crossbar's built-in components
    "MessageForwarder": FORWARDER,
    "RESTCallee": "wampha.components.to_http.Callee",
}
_BRIDGE: Final = re.compile(r"crossbar\.(adapter|bridge)\.rest\.(\w+\.)?")
_WAMPLETS: Final = "autobahn.twisted.wamplet"  # the entry point group in which packages list their WAMPlets
_THIS_MACHINE: Final = ("localhost", "127.", "::1", "0.0.0.0")

# endpoint key -> WebSocket path (None for RawSocket) -> anonymous access there
AccessByEndpoint = Mapping[str, Mapping[str | None, AnonymousAccess]]


class _Code(NamedTuple):
    """The Python code of a component."""

    setting: dict[str, Any]  # `class` or `callbacks`
    default_name: str  # for a component without an id


@attrs.define(eq=False, repr=False)
class Components:
    _access: AccessByEndpoint
    _relocation: Relocation
    _start_dir: str | None
    _names: Names

    def of_worker(self, worker: Part) -> Iterator[dict[str, Any]]:
        for result, part in self._of_worker(worker):
            # Run one instance per cluster: they were written for a single router, and their registrations would
            # conflict.
            section = {**result, "run": "one"}
            part.notes.origins.add(section, part.path, {"directory": (*part.path, "options", "workdir")})
            yield section

    def _of_worker(self, worker: Part) -> Iterator[tuple[dict[str, Any], Part]]:
        kind = worker.require("type")
        worker.ignore("id")
        if kind not in _WORKERS:
            message = _UNNEEDED.get(kind or "")
            worker.note(message or f'a worker of type "{kind}" is not supported', missing=message is None)
            return
        worker.ignore("connections")  # a proxy's backends; every node accepts connections for the whole cluster
        worker.unsupported("manhole")
        if kind == "guest":
            result = self._guest(worker, worker.section("options"))
            if result is not None:
                yield result, worker
            return
        restart = worker.section("options").take("restart", str)
        program_settings = program_settings_of(worker, self._relocation, self._start_dir)
        if restart != "restart-always":
            program_settings = program_settings | _RESTART_ON_FAILURE
        with_own_code = 0
        for part in worker.parts("components"):
            result = self._class(part, hosted=kind == "container")
            if result is None:
                continue
            if result.get("class") not in _REPLACEMENTS.values():
                with_own_code += 1
            yield {**result, **program_settings}, part
        if with_own_code > 1:
            worker.skip("components", "each runs in its own process, so they share no variables")
        worker.close()

    def _class(self, part: Part, *, hosted: bool) -> dict[str, Any] | None:
        kind = part.take("type", str, "class")
        realm = part.take("realm", str)
        package = part.take("package", str, "") if kind == "wamplet" else None
        code = _callbacks(part) if kind == "function" else _classname(part, kind, package)
        identity = part.take("id", str, package)
        extra = dict(part.take("extra", (Mapping, NoneType), {}))
        role = part.take("role", str, None if hosted else "anonymous")
        login = {"role": role} if role else self._login(part.section("transport"))
        part.ignore("auth", "references", "classname", "callbacks", "transport")
        part.close()
        if code is None:
            return None
        if realm is None:
            part.note("has no realm")
            return None
        if login is None:
            part.note("has no role and no transport endpoint to connect to")
            return None
        name = self._names.take(identity or code.default_name)
        result = {"name": name, **code.setting, "realm": realm, **login}
        if part.notes.variables.known:
            extra["cbdir"] = self._relocation.apply(".")
        if extra:
            result["extra"] = extra
        return result

    def _login(self, transport: Part) -> dict[str, Any] | None:
        """Return the `role` or `router` setting for a component of a container worker, or None without an endpoint.

        `transport` is the component's client transport. If it leads to a listener of this node whose only login method
        is static anonymous, the component gets that method's `role`. Otherwise `router` makes the component connect as
        an ordinary client, because its class may log in by itself.
        """
        place = transport.part("endpoint")
        if place is None:
            return None
        if (kind := place.take("type", str, "tcp")) not in ("tcp", "unix"):
            place.note(f'an endpoint of type "{kind}" is not supported')
            return None
        raw = transport.require("type") == "rawsocket"
        url = urlsplit(transport.take("url", str, ""))
        for key in ("serializer", "serializers", "options"):
            transport.skip(key, "is ignored; the component connects with Wampha's defaults")
        transport.ignore("id", "debug")
        transport.close()
        host = place.take("host", str, "localhost")
        router = self._router(place, "rs", host, path="") if raw else self._router(place, "ws", host, url.path)
        place.ignore("version", "timeout")
        place.close()
        by_path = self._access.get(endpoint_key(place), {})
        if host.startswith(_THIS_MACHINE):
            access = by_path.get(None) if raw else _access_at(joined("", url.path), by_path)
            if access is not None and access.role is not None and access.only_method:
                return {"role": access.role}
        return {"router": router}

    def _router(self, place: Part, scheme: str, host: str, path: str) -> dict[str, Any]:
        """Return a component's `router`. It has an `address` only if the URL does not lead to the endpoint."""
        socket = place.take("path", str)
        port = place.take("port", (int, str))
        tls = place.part("tls")
        server_name = host
        tls_files = {}
        if tls is not None:
            scheme += "s"
            server_name = tls.take("hostname", str, host)
            tls_files = self._tls_files(tls)
            tls.close()
        if socket is None:
            authority = f"{_bracketed(server_name)}:{port}"
            address = f"{_bracketed(host)}:{port}"
        else:
            authority = server_name
            address = f"unix:{self._relocation.apply(socket)}"
        router = {"url": f"{scheme}://{authority}{path}"}
        if address != authority:
            router["address"] = address
        return router | tls_files

    def _tls_files(self, tls: Part) -> dict[str, Any]:
        files: dict[str, Any] = {}
        for key in ("certificate", "key"):
            if file := tls.take(key, str):
                files[key] = self._relocation.apply(file)
        if ca_files := tls.strings("ca_certificates"):
            files["ca"] = [self._relocation.apply(each) for each in ca_files]
        return files

    def _guest(self, part: Part, options: Part) -> dict[str, Any] | None:
        program = part.take("executable", str)
        arguments = part.strings("arguments")
        identity = part.take("id", str)
        directory = self._relocation.apply(options.take("workdir", str, "."))
        watch = options.section("watch")
        watched = [self._relocation.apply(each) for each in watch.strings("directories")]
        watch.ignore("action")  # a change always restarts the program
        watch.close()
        if options.take("stdin", (str, Mapping), "close") != "close":
            options.skip(
                "stdin", "is not supported; pass data to the program in arguments or options.env.vars", missing=True
            )
        options.expect("stdout", "log")
        options.expect("stderr", "log")
        options.ignore("disabled")
        program_settings = environment(options)
        if watched:
            program_settings = program_settings | {"watch": watched}
        options.close()
        part.close()
        if program is None:
            part.note("has no executable")
            return None
        if os.sep not in program and (Path(directory) / program).is_file():
            program = f"./{program}"  # Crossbar also searches the working directory first
        name = self._names.take(identity or _name_from_command([program, *arguments]))
        return {
            "name": name,
            "command": [program, *arguments],
            "directory": directory,
            **program_settings,
            **_RESTART_ON_FAILURE,
        }


def _classname(part: Part, kind: str, package: str | None) -> _Code | None:
    """Return the `class` setting and a default component name, or None if the part names no class or WAMPlet."""
    if kind not in ("class", "wamplet"):
        part.note(f'a component of type "{kind}" is not supported; use an Autobahn|Python class')
        return None
    name = part.take("classname", str) if package is None else _wamplet(part, package)
    if name is None:
        part.note("has no classname; name an Autobahn|Python class")  # an earlier note of `_wamplet` takes precedence
        return None
    given = name.rpartition(".")[2]
    if _BRIDGE.match(name) and given in _REPLACEMENTS:
        name = _REPLACEMENTS[given]
    elif name.startswith(_PART_OF_CROSSBAR) and not _is_crossbar_installed():
        part.note(f"{name} is a part of Crossbar.io; install Crossbar.io too, or write an equivalent class")
    return _Code({"class": name}, default_name=given)


def _is_crossbar_installed() -> bool:
    """Return True if `crossbar` is Crossbar.io's package, not Wampha's module for `python -m crossbar`."""
    spec = find_spec("crossbar")
    return spec is not None and spec.submodule_search_locations is not None


def _callbacks(part: Part) -> _Code | None:
    """Return the `callbacks` setting and a default component name, or None if there are no callbacks."""
    named = part.section("callbacks")
    found = {event: name for event in _EVENTS if (name := named.take(event, str))}
    named.close()
    if not found:
        part.note("has no callbacks, and so would do nothing")
        return None
    first_function = next(iter(found.values()))
    module = first_function.rpartition(".")[0]
    return _Code({"callbacks": found}, default_name=module.rpartition(".")[2])


def _wamplet(part: Part, package: str) -> str | None:
    """Return the dotted name of a package's WAMPlet: a session class or a session factory."""
    name = part.take("entrypoint", str, "")
    for each in entry_points(group=_WAMPLETS, name=name):
        if each.dist is not None and _normalize(each.dist.name) == _normalize(package):
            return f"{each.module}.{each.attr}"
    part.note(f'the Python package "{package}" is not installed here, or has no wamplet "{name}"')
    return None


def _normalize(package: str) -> str:
    """Normalize a package name as in PEP 503."""
    return re.sub(r"[-_.]+", "-", package).lower()


def _access_at(path: str, by_path: Mapping[str | None, AnonymousAccess]) -> AnonymousAccess | None:
    """Return the anonymous access of the longest WebSocket path that is `path` or a parent of it, or None."""
    websocket_paths = [each for each in by_path if each is not None]
    for candidate in sorted(websocket_paths, key=len, reverse=True):
        if f"{path}/".startswith(candidate.rstrip("/") + "/"):
            return by_path[candidate]
    return None


def _bracketed(host: str) -> str:
    return f"[{host}]" if ":" in host else host


def _name_from_command(command: list[str]) -> str:
    """Derive a component name from a command: `backend` for `node backend.js`."""
    program, *arguments = command
    for argument in arguments:
        is_script = re.search(r"\.\w+$", argument) and "://" not in argument
        if is_script:
            return Path(argument).stem
    return Path(program).stem
