"""Settings for components: programs that a node starts and supervises. Also checks that their code exists."""

from __future__ import annotations

import ast
import contextlib
import glob
import importlib.util
import os
import re
import shlex
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Annotated, Any, Final, Literal, Protocol, Self
from urllib.parse import urlsplit

from pydantic import AfterValidator, BeforeValidator, Field, WithJsonSchema, model_validator

from wampha.config.section import Authid, Name, RealmName, RoleName, Section, Uri, fitting


def _split_command(command: Any) -> Any:
    """Split a command string into words as a shell would; return a list unchanged. Raise ValueError for bad quotes."""
    if not isinstance(command, str):
        return command
    try:
        return tuple(shlex.split(command))
    except ValueError as error:
        raise ValueError(f"cannot be split into words: {str(error).lower()}") from None


# The file may give a string or a list. The settings always hold a tuple.
Command = Annotated[
    tuple[str, ...],
    Field(min_length=1),
    BeforeValidator(_split_command),
    WithJsonSchema({"anyOf": [{"type": "string"}, {"type": "array", "items": {"type": "string"}, "minItems": 1}]}),
]


# Hyphens are allowed: `import` cannot name such a module, but importlib can load it, and users have them.
_CLASS: Final = re.compile(r"([\w-]+\.)+[^\W\d]\w*")


def check_function(name: str) -> str:
    """Return the name unchanged. Raise ValueError unless it has the form module.function."""
    if _CLASS.fullmatch(name) is None:
        raise ValueError("should be a module and a function, as in package.module.function")
    return name


ClassName = Annotated[str, fitting(_CLASS.pattern, "should be a module and a class, as in package.module.Class")]
FunctionName = Annotated[str, AfterValidator(check_function)]
_KINDS: Final = ("command", "class_", "callbacks", "create")


_PORTS: Final = {"ws": 80, "wss": 443, "rs": None, "rss": None}

# Web programs have these fields too. A base class would change the order of the keys.
DIRECTORY: Final = Field(
    None,
    min_length=1,
    description="working directory, relative to the configuration file; default: that file's directory",
)
ENVIRONMENT: Final[dict[str, str]] = Field(
    {}, repr=False, description="environment variables, in addition to those inherited from the node"
)
INHERIT: Final = Field(
    None, description="environment variables to inherit from the node, such as [PATH, HOME]; default: all"
)
PYTHON_PATH: Final = Field(
    (), description="directories to add to Python's module search path, relative to the configuration file"
)


class RouterSettings(Section):
    """The router that a component connects to as an ordinary client, with its own login. It may be this node."""

    url: str = Field(
        description="URL of the router, such as wss://router.example.com/ws; ws or wss for WebSocket, rs or rss for "
        "RawSocket"
    )
    address: str | None = Field(
        None, description="HOST:PORT or unix:/PATH to connect to instead of the host and port in the URL"
    )
    ca: tuple[Annotated[str, Field(min_length=1)], ...] = Field(
        (),
        description="PEM files with the CA certificates that verify the router, relative to the configuration file; "
        "default: the system's CAs",
    )
    certificate: str | None = Field(
        None,
        min_length=1,
        description="file with the client certificate to present to the router, relative to the configuration file",
    )
    key: str | None = Field(None, min_length=1, description="file with the client certificate's private key")

    @property
    def place(self) -> tuple[str, int] | str:
        """The host and port, or the Unix socket path, to connect to. Raises ValueError if the settings name neither."""
        if self.address is not None and self.address.startswith("unix:"):
            return self.address.removeprefix("unix:")
        url = urlsplit(self.url)
        if url.scheme not in _PORTS or not url.hostname:
            raise ValueError("should have a url such as ws://127.0.0.1:8080/ws, wss://..., rs://... or rss://...")
        at = url if self.address is None else urlsplit(f"//{self.address}")
        port = at.port or (_PORTS[url.scheme] if self.address is None else None)
        if not at.hostname or not port:
            raise ValueError("should name the port to connect to")
        return at.hostname, port

    @model_validator(mode="after")
    def _check(self) -> Self:
        _ = self.place
        if (self.certificate is None) != (self.key is None):
            raise ValueError("should have certificate and key, or neither")
        return self


class ComponentSettings(Section):
    """A command or Python code that the node runs in a child process, and restarts. It usually joins a realm."""

    name: Name = Field(description="name of the component in logs and status output")
    command: Command | None = Field(
        None,
        description="program and arguments, as a list or as one string with shell-style quotes; it runs without a "
        "shell",
    )
    class_: ClassName | None = Field(
        None,
        alias="class",
        description="instead of a command: package.module.Class, an ApplicationSession of Autobahn|Python for Twisted",
    )
    callbacks: dict[Literal["connect", "join", "ready", "leave", "disconnect"], FunctionName] = Field(
        {},
        description="instead of a class: functions by session event (connect, join, ready, leave or disconnect), as "
        "in {join: package.module.function}; they are called like ApplicationSession listeners, with the session as "
        "first argument",
    )
    create: FunctionName | None = Field(
        None,
        description="instead of a class: a factory, package.module.function, that is called with the arguments "
        "(`extra`, None); it returns a function that only the router may call, such as an authenticator",
    )
    procedure: Uri | None = Field(None, description="URI under which to register the function that `create` returns")
    realm: RealmName | None = Field(None, description="realm that the component joins; optional for a command")
    role: RoleName | None = Field(
        None, description="the component's role in that realm, regardless of the listeners' `auth`"
    )
    authid: Authid | None = Field(None, description="the component's authid; default: its name")
    router: RouterSettings | None = Field(
        None, description="instead of a role: the router that the class connects and logs in to by itself"
    )
    run: Literal["each", "one"] = Field(
        "each",
        description="each: one instance on every node; one: a single instance in the cluster, with failover to "
        "another node",
    )
    restart: Literal["always", "on_failure"] = Field(
        "always",
        description="always: restart the component whenever it exits; on_failure: do not restart after exit status 0, "
        "or after a class has left its realm voluntarily",
    )
    directory: str | None = DIRECTORY
    environment: dict[str, str] = ENVIRONMENT
    inherit: tuple[str, ...] | None = INHERIT
    python_path: tuple[str, ...] = PYTHON_PATH
    watch: tuple[str, ...] = Field(
        (),
        description="directories to watch, relative to the configuration file; the component restarts when a file in "
        "them changes",
    )
    extra: dict[str, Any] = Field(
        {},
        repr=False,
        description="data for the component: a class finds it in self.config.extra, and the `create` function gets "
        "it as an argument",
    )

    @property
    def python_names(self) -> tuple[tuple[str, str], ...]:
        named = (("class", self.class_), *(("callbacks", name) for name in self.callbacks.values()))
        return tuple((key, name) for key, name in (*named, ("create", self.create)) if name is not None)

    @model_validator(mode="after")
    def _check_kind(self) -> Self:
        if sum(bool(getattr(self, kind)) for kind in _KINDS) != 1:
            raise ValueError("should have exactly one of command, class, callbacks and create")
        if (self.create is None) != (self.procedure is None):
            raise ValueError("should have create and procedure, or neither")
        if self.router is not None:
            if not (self.class_ or self.callbacks) or self.role or self.authid or not self.realm:
                raise ValueError(
                    "has router, so it should have a realm and a class or callbacks, but no role and no authid"
                )
            return self
        if (self.realm is None) != (self.role is None) or not (self.command or self.realm):
            raise ValueError("should have a realm and a role" + (", or neither" if self.command else ""))
        if self.command and self.extra:
            raise ValueError("should not have extra with a command; use arguments or environment instead")
        return self


# ---- static checks, which never run the program's code


class Program(Protocol):
    """The directories and Python names that a component, WSGI application or web resource needs to start."""

    @property
    def directory(self) -> str | None: ...

    @property
    def python_path(self) -> Sequence[str]: ...

    @property
    def python_names(self) -> Sequence[tuple[str, str]]:
        """Pairs of a setting's key and the dotted Python name (module.attribute) that it holds."""


def startup_problems(program: Program) -> Iterator[tuple[str, str]]:
    """Yield (setting's key, message) for each missing file, directory or Python name that the program needs."""
    if program.directory is not None and not os.path.isdir(program.directory):
        yield "directory", f"names {program.directory}, which is not a directory; the component cannot run without it"
        return
    file = getattr(program, "file", None)  # only WSGI applications have one
    if file is not None and not os.path.isfile(file):
        yield "file", f"names {file}, which is not a file"
    for key in ("python_path", "watch"):
        for directory in getattr(program, key, ()):
            if not os.path.isdir(directory):
                yield key, f"names {directory}, which is not a directory"
    router: RouterSettings | None = getattr(program, "router", None)
    if router is not None:
        for name in (router.certificate, router.key, *router.ca):
            if name is not None and not os.path.isfile(name):
                yield "router", f"names {name}, which is not a file"
    directories = list(dict.fromkeys([*program.python_path, *([program.directory] if program.directory else [])]))
    for key, name in program.python_names:
        if message := _import_problem(name, directories):
            yield key, message


def source_text(component: ComponentSettings) -> str:
    """Return the text of the component's own modules, without those that they import. Omit unreadable ones.

    A command and an installed package have none.
    """
    directories = [*component.python_path, component.directory or "."]
    texts = []
    for _, name in component.python_names:
        source = None
        search_path: Sequence[Path] = [Path(directory) for directory in directories]
        for part in name.split(".")[:-1]:
            source, search_path = _find_module(part, search_path) or (None, [])
        if source is not None:
            with contextlib.suppress(OSError):
                texts.append(source.read_text(errors="replace"))
    return "\n".join(texts)


def _import_problem(name: str, directories: Sequence[str]) -> str | None:
    """Explain why Python would not find `module.name`, without importing it. Return None if it would, or if unsure."""
    module, _, wanted = name.rpartition(".")
    search_path: Sequence[Path] = [Path(directory) for directory in directories]
    source: Path | None = None
    for at, part in enumerate(module.split("."), 1):
        found = _find_module(part, search_path) or (_find_installed(part) if at == 1 else None)
        if found is None:
            path = ".".join(module.split(".")[:at])
            where = ", ".join(map(str, search_path)) or "this file's directory"
            return f"names a module {path}, which is not in {where}" + (
                "; add its directory to python_path" if at == 1 else ""
            )
        source, search_path = found
    if source is None or source.suffix != ".py":
        return None
    try:
        tree = ast.parse(source.read_bytes())
    except (OSError, SyntaxError, ValueError) as error:
        return f"names a module that Python cannot read: {source}: {error}"
    return None if {wanted, "*"} & set(_defined_names(tree)) else f"names {wanted}, which {source} does not define"


def _find_module(module: str, directories: Sequence[Path]) -> tuple[Path | None, Sequence[Path]] | None:
    """Search directories for a module. Return its source file and its submodule directories, or None if missing.

    The source file is None for a compiled extension, and for a package without `__init__.py`.
    """
    directories = list(filter(os.path.isdir, directories))
    for directory in directories:
        if os.path.isfile(source := directory / module / "__init__.py"):
            return source, [directory / module]
        if os.path.isfile(source := directory / f"{module}.py"):
            return source, []
        if any(directory.glob(f"{glob.escape(module)}.*.so")):
            return None, []
    below = [directory / module for directory in directories if os.path.isdir(directory / module)]
    return (None, below) if below else None  # a package without an __init__.py


def _find_installed(module: str) -> tuple[Path | None, Sequence[Path]] | None:
    """Find a top-level module on the node's own `sys.path`. Return its file and submodule directories, or None."""
    try:
        spec = importlib.util.find_spec(module)
    except ValueError:  # already loaded, but without a spec
        return None, []
    if spec is None:
        return None
    return Path(spec.origin) if spec.origin else None, [Path(each) for each in spec.submodule_search_locations or ()]


def _defined_names(tree: ast.Module) -> Iterator[str]:
    """Yield every name that a module defines, assigns or imports in any scope, and `*` for a star import."""
    for node in ast.walk(tree):
        if isinstance(node, ast.ClassDef | ast.FunctionDef | ast.AsyncFunctionDef):
            yield node.name
        elif isinstance(node, ast.Import | ast.ImportFrom):
            yield from (each.asname or each.name for each in node.names)
        elif isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store):
            yield node.id
