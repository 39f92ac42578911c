"""The options that all client commands share: the router's URLs, the realm, credentials and TLS."""

from __future__ import annotations

import dataclasses
import functools
import os
import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlsplit

import click
from click.core import ParameterSource

from wampha.cli.client.dev_nodes import DevNodes, choose_dev_nodes
from wampha.cli.dev_clusters import cluster_paused_at
from wampha.cli.values import print_note
from wampha.config.text import secret_in
from wampha.names.urls import shown_url

DEFAULT_URL: Final = "ws://127.0.0.1:8080/ws"
SECRET_FILE_BYTES_MAX: Final = 64 * 1024
METHODS: Final = ("anonymous", "ticket", "wampcra", "wamp-scram", "cryptosign", "tls")
_SERIALIZERS: Final = ("json", "msgpack", "cbor")
_PORTS: Final = {"ws": 80, "wss": 443, "rs": None, "rss": None}
_KEY: Final = re.compile(r"[0-9a-fA-F]{64}")


@dataclass(frozen=True, slots=True)
class Url:
    """A router's address: a host and port, or the `path` of a Unix socket."""

    text: str
    scheme: str
    host: str
    port: int
    path: str | None = None

    def __str__(self) -> str:
        return shown_url(self.text)

    @property
    def encrypted(self) -> bool:
        return self.scheme in ("wss", "rss")

    @property
    def websocket(self) -> bool:
        return self.scheme in ("ws", "wss")

    @classmethod
    def read(cls, text: str) -> Url:
        """Parse a URL. Raises ValueError with a message for the user."""
        redacted = shown_url(text)
        try:
            parts = urlsplit(text)
            host = parts.hostname
            port = parts.port
        except ValueError as error:
            raise ValueError(
                f'"{redacted}" is not a valid URL: {error if redacted == text else "check its host and port"}'
            ) from None
        if parts.scheme not in _PORTS:
            raise ValueError(f'"{redacted}" should begin with ws://, wss://, rs:// or rss://')
        if parts.username is not None or parts.password is not None:
            raise ValueError("the URL must not contain a user or password; use --authid and --ticket-file")
        if parts.netloc == "unix:":
            if parts.path in ("", "/") or parts.scheme not in ("ws", "rs"):
                raise ValueError(f'"{redacted}" should be ws://unix:/PATH or rs://unix:/PATH (Unix sockets use no TLS)')
            return cls(text, parts.scheme, "localhost", 0, parts.path)
        port = port or _PORTS[parts.scheme]
        if not host or not port:
            raise ValueError(f'"{redacted}" should name a host{"" if parts.scheme.startswith("ws") else " and a port"}')
        return cls(text, parts.scheme, host, port)


@dataclass(frozen=True, slots=True)
class Credentials:
    """The client's login method and secrets. `key` is a 32-byte Ed25519 private key."""

    method: str
    authid: str | None = None
    ticket: str | None = None
    secret: str | None = None
    key: bytes | None = None
    certificate: bool = False  # True if the client presents a certificate, as method tls requires


@dataclass(frozen=True, slots=True)
class TlsOptions:
    """TLS options: how to verify the server, and the client's own certificate and key."""

    insecure: bool
    authority: Path | None  # CA certificates; None means the system's
    certificate: Path | None
    key: Path | None
    server: Path | None = None  # if given, the server must present exactly this certificate


@dataclass(frozen=True, slots=True)
class Target:
    """A router's alternative URLs, and the settings for joining it."""

    urls: tuple[Url, ...]
    realm: str
    serializer: str
    credentials: Credentials
    tls: TlsOptions
    connect_timeout_s: float
    dev_nodes: DevNodes | None = None

    def urls_to_try(self) -> Iterator[Url]:
        """Yield `urls`, and then those of the other running nodes of `wampha dev`. A paused node comes last."""
        if self.dev_nodes and cluster_paused_at(self.urls[0].text):
            yield from map(Url.read, self.dev_nodes.urls())
            yield from self.urls
            return
        yield from self.urls
        if self.dev_nodes:
            yield from (url for url in map(Url.read, self.dev_nodes.urls()) if url not in self.urls)

    def has_url_after(self, url: Url) -> bool:
        """Return True if the user has listed another URL after this one."""
        return url in self.urls[:-1]

    def rotated(self, index: int) -> Target:
        """Return a copy with the URLs rotated so that the one at `index` comes first."""
        return dataclasses.replace(self, urls=self.urls[index:] + self.urls[:index])


def option_with_variable(
    option: str, variable: str, meaning: str, *, name: str = "", **more: Any
) -> Callable[[Any], Any]:
    """Return an option that can also be set with the environment variable WAMPHA_`variable`."""
    names = (option, name) if name else (option,)
    return click.option(*names, envvar=f"WAMPHA_{variable}", show_envvar=True, show_default=True, help=meaning, **more)


def secret_options(option: str, variable: str, meaning: str) -> list[Callable[[Any], Any]]:
    """Return two options for a secret: one takes its value, and the safer `-file` variant reads it from a file."""
    return [
        option_with_variable(option, variable, f"{meaning}; visible to other users in `ps`"),
        option_with_variable(f"{option}-file", f"{variable}_FILE", f"read {option} from this file", type=_PATH),
    ]


_PATH: Final = click.Path(path_type=Path)
_OPTIONS: Final[list[Callable[[Any], Any]]] = [
    option_with_variable(
        "--url",
        "URL",
        "the router's URL: ws:// or wss:// (WebSocket), rs:// or rss:// (RawSocket), or ws://unix:/PATH. "
        "Separate several URLs with commas for failover",
        name="urls",
        default=DEFAULT_URL,
    ),
    option_with_variable("--realm", "REALM", "the realm to join", default="realm1"),
    option_with_variable(
        "--serializer", "SERIALIZER", "message format", type=click.Choice(_SERIALIZERS), default="json"
    ),
    option_with_variable(
        "--authmethod",
        "AUTHMETHOD",
        "authentication method; by default derived from the credentials given (--secret means wampcra)",
        type=click.Choice(METHODS),
    ),
    option_with_variable("--authid", "AUTHID", "the user name to log in with"),
    *secret_options("--ticket", "TICKET", "the ticket for method ticket"),
    # Not WAMPHA_SECRET: cluster configurations use that variable, and clients must not send it.
    *secret_options("--secret", "AUTH_SECRET", "the password for methods wampcra and wamp-scram"),
    *secret_options(
        "--private-key", "PRIVATE_KEY", "the Ed25519 key for method cryptosign, as 64 hexadecimal digits or PEM"
    ),
    option_with_variable(
        "--ca", "CA", "PEM file of the certificate authorities to trust instead of the system's", type=_PATH
    ),
    option_with_variable(
        "--server-cert",
        "SERVER_CERT",
        "PEM file of the only certificate to accept from the router, whatever its names, CA and dates",
        type=_PATH,
    ),
    option_with_variable("--cert", "CERT", "PEM file of the client certificate, for method tls", type=_PATH),
    option_with_variable(
        "--cert-key", "CERT_KEY", "PEM file of the private key for --cert, if it is a separate file", type=_PATH
    ),
    option_with_variable(
        "--insecure", "INSECURE", "accept any certificate; attackers can read and change traffic", is_flag=True
    ),
    option_with_variable(
        "--connect-timeout",
        "CONNECT_TIMEOUT",
        "seconds to wait at each URL for the connection, and again for the login. Each later reply may take 20 s, or "
        "this long if that is more",
        name="connect_timeout_s",
        type=click.FloatRange(0.1, 600),
        default=10.0,
    ),
]
NAMES: Final = (
    *("urls", "realm", "serializer", "authmethod", "authid", "connect_timeout_s"),
    *("ca", "server_cert", "cert", "cert_key", "insecure"),
    *(name for secret in ("ticket", "secret", "private_key") for name in (secret, f"{secret}_file")),
)


def router_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the connection options to a command. It receives them as one Target named `target`."""

    @functools.wraps(command)
    def with_target(**options: Any) -> Any:
        return command(target=_build_target({name: options.pop(name) for name in NAMES}), **options)

    decorated: Callable[..., Any] = with_target
    for option in reversed(_OPTIONS):
        decorated = option(decorated)
    return decorated


def _build_target(options: dict[str, Any]) -> Target:
    """Build a Target from the parsed options. Raises click.UsageError."""
    try:
        urls = tuple(Url.read(text) for text in re.split(r"[,\s]+", options["urls"].strip(", ")))
    except ValueError as error:
        raise click.UsageError(f"--url: {error}") from None
    tls = TlsOptions(
        options["insecure"],
        options["ca"],
        options["cert"],
        options["cert_key"] or options["cert"],
        options["server_cert"],
    )
    checks = {"--ca": tls.authority, "--server-cert": tls.server, "--insecure": tls.insecure}
    if len(chosen := [option for option, value in checks.items() if value]) > 1:
        raise click.UsageError(f"{' and '.join(chosen)} cannot be used together")
    for option, path in (("--cert", tls.certificate), ("--cert-key", tls.key), ("--server-cert", tls.server)):
        if path is not None:
            _read_file(option, path)
    if tls.authority is not None and not os.access(
        tls.authority, os.R_OK
    ):  # don't read it here: a CA bundle may be large
        raise click.UsageError(f"--ca: cannot read {tls.authority}")
    credentials = _credentials(options)
    dev_nodes = None
    if click.get_current_context().get_parameter_source("urls") is ParameterSource.DEFAULT:
        dev_nodes = choose_dev_nodes(urls[0].text, is_anonymous=credentials == Credentials("anonymous"))
    return Target(
        urls, options["realm"], options["serializer"], credentials, tls, options["connect_timeout_s"], dev_nodes
    )


def _credentials(options: dict[str, Any]) -> Credentials:
    ticket, secret = (secret_value(options, name, f"--{name}") for name in ("ticket", "secret"))
    text = secret_value(options, "private_key", "--private-key")
    key = _private_key(text) if text is not None else None
    methods = [
        name for name, value in (("ticket", ticket), ("wampcra", secret), ("cryptosign", key)) if value is not None
    ]
    method = options["authmethod"]
    if method is None:
        if len(methods) > 1:
            raise click.UsageError(f"credentials for {' and '.join(methods)} were given; choose one with --authmethod")
        method = methods[0] if methods else "anonymous"
    needs = {
        "ticket": ("--ticket", ticket),
        "wampcra": ("--secret", secret),
        "wamp-scram": ("--secret", secret),
        "cryptosign": ("--private-key", key),
        "tls": ("--cert", options["cert"]),
    }
    if method in needs and needs[method][1] is None:
        raise click.UsageError(f"method {method} needs {needs[method][0]}")
    if method in ("ticket", "wampcra", "wamp-scram") and not options["authid"]:
        raise click.UsageError(f"method {method} needs --authid")
    return Credentials(method, options["authid"], ticket, secret, key, certificate=options["cert"] is not None)


def secret_value(options: dict[str, Any], name: str, option: str) -> str | None:
    value = options[name]
    path = options[f"{name}_file"]
    if value is not None and path is not None:
        raise click.UsageError(f"{option} and {option}-file cannot be used together")
    if value == "":
        print_note(f"{option} is empty; is the shell variable that you passed set?")
    return value if path is None else _read_file(f"{option}-file", path)


def _read_file(option: str, path: Path) -> str:
    try:
        with path.open("rb") as file:
            content = file.read(SECRET_FILE_BYTES_MAX + 1)
        if len(content) > SECRET_FILE_BYTES_MAX:
            raise click.UsageError(f"{option}: {path} has more than {SECRET_FILE_BYTES_MAX} bytes")
        return secret_in(content)
    except OSError as error:
        raise click.UsageError(f"{option}: cannot read {path}: {error.strerror}") from None
    except UnicodeDecodeError:
        raise click.UsageError(f"{option}: {path} is not UTF-8; save it as UTF-8") from None


def _private_key(text: str) -> bytes:
    if _KEY.fullmatch(text.strip()):
        return bytes.fromhex(text.strip())
    from cryptography.hazmat.primitives import serialization  # noqa: PLC0415 - takes 50 ms, and is rarely needed
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey  # noqa: PLC0415

    ssh = "OPENSSH" in text
    read: Any = serialization.load_ssh_private_key if ssh else serialization.load_pem_private_key
    try:
        key = read(text.encode(), None)
    except (ValueError, TypeError) as error:
        raise click.UsageError(
            f"--private-key should be 64 hexadecimal digits or a PEM file without passphrase: {error}"
        ) from None
    if not isinstance(key, Ed25519PrivateKey):
        raise click.UsageError("--private-key should be an Ed25519 key")
    return key.private_bytes_raw()
