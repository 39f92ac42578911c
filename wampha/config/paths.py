"""What the `paths` of a listener may say: one section for each path, told apart by its `type`."""

from __future__ import annotations

import ipaddress
import re
from typing import Annotated, Any, Final, Literal, Self

from pydantic import AfterValidator, ConfigDict, Field, model_validator

from wampha.config.authentication import Auth
from wampha.config.components import ClassName
from wampha.config.section import Origin, RealmName, RoleName, Section, Uri
from wampha.limits import MIB, ConnectionLimits

_ODD: Final = re.compile(r"[?#%\\\x00-\x20\x7f]")
_URL: Final = re.compile(r"(https?://[^\s/?#\x00-\x20\x7f]+|/|\.\.?/)[\x21-\x7e]*")
_BACKEND: Final = re.compile(
    r"https?://(\[[0-9A-Fa-f:.]+\]|[A-Za-z0-9._-]+)(:[0-9]{1,5})?(/[A-Za-z0-9._~/%!$&'()*+,;=:@-]*)?"
)
_DOWNLOAD: Final = re.compile(r"https?://[^\s/?#@\x00-\x20\x7f]+(/[\x21-\x7e]*)?")
_SHA256: Final = re.compile(r"[0-9a-fA-F]{64}")
_CONTENT_TYPE: Final = re.compile(r"[a-z]+/[A-Za-z0-9.+-]+(; ?[a-z]+=[A-Za-z0-9-]+)?")
_EMPTY_STEPS: Final = ("", ".", "..")


def canonical(path: str) -> str:
    """The path as requests are compared with it: `/ws` for `ws`, `/ws` and `/ws/`."""
    return f"/{path.strip('/')}"


def _check_path(path: str) -> str:
    if odd := _ODD.search(path):
        raise ValueError(f"should be a path as in /files/public, without {odd[0]!r}")
    steps = canonical(path)[1:].split("/")
    if steps != [""] and any(step in _EMPTY_STEPS for step in steps):
        raise ValueError("should be a path as in /files/public, without empty steps, . and ..")
    return canonical(path)


def _check_url(url: str) -> str:
    if _URL.fullmatch(url) is None:
        raise ValueError("should be an address such as https://example.com/new, /new or ../new, without spaces")
    return url


def _check_backend(url: str) -> str:
    if _BACKEND.fullmatch(url) is None:
        raise ValueError("should be the address of a web server, as in http://127.0.0.1:3000 or http://[::1]:3000/app")
    return url.rstrip("/")


def _check_download(url: str) -> str:
    if _DOWNLOAD.fullmatch(url) is None:
        raise ValueError("should be an address such as https://example.com/app.zip, without spaces and a password")
    return url


def _check_sha256(digest: str) -> str:
    if _SHA256.fullmatch(digest) is None:
        raise ValueError("should be 64 hexadecimal digits, as sha256sum prints them")
    return digest.lower()


def _check_content_type(given: str) -> str:
    if _CONTENT_TYPE.fullmatch(given) is None:
        raise ValueError("should be a content type, as in text/html")
    return given


Url = Annotated[str, Field(max_length=2000), AfterValidator(_check_url)]
BackendUrl = Annotated[str, Field(max_length=2000), AfterValidator(_check_backend)]
DownloadUrl = Annotated[str, Field(max_length=2000), AfterValidator(_check_download)]
Sha256 = Annotated[str, AfterValidator(_check_sha256)]
ContentType = Annotated[str, Field(max_length=255), AfterValidator(_check_content_type)]
UrlPath = Annotated[str, Field(min_length=1, max_length=255), AfterValidator(_check_path)]


GetStatus = Literal[200, 426]  # of what is answered to a GET that asks for no WebSocket


class PathSettings(Section):
    """What the sections of all types have."""

    # Without it, each would have a validator of its own that only few files need.
    model_config = ConfigDict(defer_build=True)

    path: UrlPath = Field(description="where it is, with all below it; of several that match, the longest path decides")


class WebSocketPath(PathSettings):
    """WAMP over WebSocket; what it does not say is as the listener says."""

    type: Literal["websocket"] = Field(description="WAMP over WebSocket")
    auth: Auth | None = Field(None, description="the ways to be let in here")
    origins: tuple[Origin, ...] | None = Field(
        None, max_length=100, description="the web pages from which browsers may connect here"
    )
    compression: bool | None = Field(None, description="whether messages are compressed here for clients that offer it")
    get_status: GetStatus | None = Field(
        None, description="the status of the answer to a GET here that asks for no WebSocket"
    )
    limits: ConnectionLimits | None = Field(
        None, description="what holds for the connections here in the place of the listener's and the node's limits"
    )


class LongPollPath(PathSettings):
    """WAMP over HTTP requests, for browsers behind proxies that let no WebSocket through.

    What it does not say is as the listener says.
    """

    type: Literal["longpoll"] = Field(description="WAMP over HTTP long-poll")
    auth: Auth | None = Field(None, description="the ways to be let in here")
    origins: tuple[Origin, ...] | None = Field(
        None, max_length=100, description="the web pages from which browsers may connect here"
    )
    limits: ConnectionLimits | None = Field(
        None, description="what holds for the clients here in the place of the listener's and the node's limits"
    )
    request_timeout_s: float = Field(
        10.0,
        gt=0,
        le=3600,
        description="seconds after which a request for messages is answered though there are none; Autobahn|JS waits "
        "for 12",
    )
    session_timeout_s: float = Field(
        30.0, gt=0, le=86400, description="seconds after which a client is cut that asks for no messages"
    )


class FilesPath(PathSettings):
    """What files are sent with, wherever they are."""

    listing: bool = Field(False, description="whether a folder without index.html is answered by a list of its files")
    fallback: str | None = Field(
        None, min_length=1, description="the file that is sent where there is none, for applications of one page"
    )
    cache_s: int = Field(
        0,
        ge=0,
        le=31_536_000,
        description="seconds for which browsers do not ask again; 0: they ask each time",
    )
    cross_origin: bool = Field(False, description="whether scripts of pages of other hosts may read the files")
    content_types: dict[str, ContentType] = Field(
        {}, description="by the ending of a name, as in .glb: model/gltf-binary, before those that are known"
    )


class StaticPath(FilesPath):
    """Files of a folder.

    Never shown are names that begin with a dot, but `.well-known`, private keys (`.key`, `.pem`, `.priv`, `.p12`,
    `.pfx`), the node's own files, and what a link leads to outside of the folder.
    """

    type: Literal["static"] = Field(description="files of a folder")
    directory: str = Field(min_length=1, description="the folder; relative names start at the folder of this file")


class ArchivePath(FilesPath):
    """Files of a ZIP archive, which is not unpacked; a new one in its place is noticed.

    Never shown are names that begin with a dot, but `.well-known`, and private keys, as of a folder.
    """

    type: Literal["archive"] = Field(description="files of a ZIP archive")
    archive: str = Field(min_length=1, description="the archive; relative names start at the folder of this file")
    folder: str = Field("", max_length=1000, description="the folder in it whose files are here; else all are")
    index: str = Field("index.html", min_length=1, max_length=255, description="the file that answers for a folder")
    sha256: tuple[Sha256, ...] = Field(
        (), max_length=100, description="one of these the archive must have; without them, any archive is used"
    )
    origin: DownloadUrl | None = Field(None, description="the web address from which it is fetched if it is not there")


class JsonPath(PathSettings):
    """A JSON document that stands in the configuration."""

    type: Literal["json"] = Field(description="a JSON document")
    value: Any = Field(description="what the document says")
    cross_origin: bool = Field(False, description="whether scripts of pages of other hosts may read it")


class RedirectPath(PathSettings):
    """Another address for whoever comes here."""

    type: Literal["redirect"] = Field(description="another address")
    url: Url = Field(description="the address, as in https://example.com/new, /new or ../new")
    status: Literal[301, 302, 303, 307, 308] = Field(
        302, description="how it is said; 301 and 308 are remembered by browsers, 307 and 308 repeat a POST"
    )


class InfoPath(PathSettings):
    """A page with the version of the router, and how to connect."""

    type: Literal["info"] = Field(description="a page that says what is here")


class ProxyPath(PathSettings):
    """Requests are passed on to another web server, WebSocket too, and its answers back."""

    type: Literal["proxy"] = Field(description="another web server")
    url: BackendUrl = Field(
        description="the server, as in http://127.0.0.1:3000; a path behind it takes the place of `path`"
    )
    body_bytes_max: int = Field(
        64 * MIB,
        ge=0,
        le=16 * 1024 * MIB,
        description="largest body of a request, in bytes; passed on as it comes",
    )
    timeout_s: float = Field(60.0, gt=0, le=3600, description="seconds for which the server may say nothing")
    requests_max: int = Field(
        100,
        ge=1,
        le=10_000,
        description="requests and WebSocket connections at once; more are answered by 503. Each takes an open file",
    )


def _check_network(text: str) -> str:
    try:
        return str(ipaddress.ip_network(text, strict=False))
    except ValueError:
        raise ValueError("should be an address or a network, as in 10.1.0.0/16") from None


class BridgePath(PathSettings):
    """What HTTP requests do in a realm; one session of each node does it for all requests to the path."""

    realm: RealmName = Field(description="the realm in which it happens")
    role: RoleName = Field(description="the role by whose permissions it happens")
    key: str | None = Field(
        None, min_length=1, max_length=255, description="the name of the `secret`; with both, requests must be signed"
    )
    secret: str | None = Field(None, min_length=1, repr=False, description="what clients sign their requests with")
    timestamp_tolerance_s: float = Field(
        300.0,
        ge=0,
        le=86400,
        description="seconds by which the timestamp of a signed request may differ from this node's time; 0: any",
    )
    networks: tuple[Annotated[str, AfterValidator(_check_network)], ...] = Field(
        (), max_length=100, description="the addresses and networks from which requests are accepted; none: all"
    )
    only_tls: bool = Field(False, description="whether requests without TLS are refused")
    body_bytes_max: int = Field(
        16 * MIB - 1, ge=64, le=16 * MIB - 1, description="longest body; never more than `limits.message_bytes_max`"
    )

    @model_validator(mode="after")
    def _check_signing(self) -> Self:
        if (self.key is None) != (self.secret is None):
            raise ValueError("should have both a key and a secret, or neither")
        return self


class PublisherPath(BridgePath):
    """Publishes an event for each POST of a JSON document with `topic`, `args` and `kwargs`."""

    type: Literal["publisher"] = Field(description="events by POST")


class CallerPath(BridgePath):
    """Calls a procedure for each POST of a JSON document with `procedure`, `args` and `kwargs`."""

    type: Literal["caller"] = Field(description="calls by POST")
    timeout_s: float = Field(
        300.0, gt=0, le=86400, description="seconds for the call to end; then it is canceled, and answered with 504"
    )


def _check_name(name: str) -> str:
    if not all(part.isidentifier() for part in name.split(".")):
        raise ValueError("should be a name of Python, as in package.module")
    return name


PythonName = Annotated[str, AfterValidator(_check_name)]


class WebhookPath(BridgePath):
    """Publishes an event for whatever another service sends by POST: its body, as text, and its headers."""

    type: Literal["webhook"] = Field(description="calls of another service")
    topic: Uri = Field(description="where they are published, as {headers: ..., body: ...}")
    github_secret: str | None = Field(
        None, min_length=1, repr=False, description="the secret of a webhook of GitHub; others are refused then"
    )
    success_response: str = Field("OK", max_length=10_000, description="what the service is answered")
    error_response: str = Field("NOT OK", max_length=10_000, description="likewise, if nothing was published")


class ProgramPath(PathSettings):
    """A Python program of your own: in a process beside the node, which is started again when it ends."""

    directory: str | None = Field(
        None, min_length=1, description="the folder that it runs in, as seen from this file; else that of this file"
    )
    environment: dict[str, str] = Field(
        {}, repr=False, description="variables of its environment, beside those of the node"
    )
    inherit: tuple[str, ...] | None = Field(
        None, description="the variables of the node that it has, too, as in [PATH, HOME]; without it, all of them"
    )
    python_path: tuple[str, ...] = Field(
        (), description="folders in which Python finds its modules first, as seen from this file"
    )
    body_bytes_max: int = Field(
        64 * MIB, ge=0, le=16 * 1024 * MIB, description="largest body of a request, in bytes; passed on as it comes"
    )
    timeout_s: float = Field(300.0, gt=0, le=86400, description="seconds for which the program may say nothing")
    requests_max: int = Field(
        1000, ge=1, le=10_000, description="requests at once; more are answered by 503. Each takes an open file"
    )

    @property
    def url(self) -> str:
        """What stands for its socket."""
        return "http://program"


class WsgiPath(ProgramPath):
    """A WSGI application, such as one of Django or Flask."""

    type: Literal["wsgi"] = Field(description="a WSGI application")
    module: PythonName | None = Field(None, description="the module that has it, as in project.wsgi")
    file: str | None = Field(None, min_length=1, description="instead of a module: a Python file, as seen from this")
    object: PythonName = Field("application", description="its name there")
    threads: int = Field(20, ge=1, le=1000, description="requests that it works on at once")

    @model_validator(mode="after")
    def _check_one(self) -> Self:
        if (self.module is None) == (self.file is None):
            raise ValueError("should have either a module or a file")
        return self

    @property
    def python_names(self) -> tuple[tuple[str, str], ...]:
        """See `config.components.Program`."""
        return () if self.module is None else (("module", f"{self.module}.{self.object.partition('.')[0]}"),)


class ResourcePath(ProgramPath):
    """A resource of twisted.web: any class of your own, made as Crossbar makes it."""

    type: Literal["resource"] = Field(description="a resource of twisted.web")
    class_: ClassName = Field(alias="class", description="package.module.Class; it is called with `extra`")
    extra: Any = Field({}, repr=False, description="what it is made with")

    @property
    def python_names(self) -> tuple[tuple[str, str], ...]:
        """Likewise."""
        return (("class", self.class_),)


# Each type stands here, and in the table of `wampha/web/resources.py`.
AnyPath = Annotated[
    WebSocketPath
    | LongPollPath
    | StaticPath
    | ArchivePath
    | JsonPath
    | RedirectPath
    | InfoPath
    | ProxyPath
    | PublisherPath
    | CallerPath
    | WebhookPath
    | WsgiPath
    | ResourcePath,
    Field(discriminator="type"),
]
