"""Each authentication method with each client library that supports it, including the failure cases.

One process per library tries all logins at once, over each of its transports. It uses both configured principals and an
authenticator on another node. A proxy in between tampers with challenges.
"""

from __future__ import annotations

import itertools
import threading
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Any, Final, NamedTuple
from unittest.mock import ANY

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes

from tests.chaos.proxy import Proxy
from tests.integration.cookies import Browser
from tests.integration.library_logins import KEYS, LIBRARIES, LIMIT_S, TICKETS, Told, ask
from tests.integration.logins import AUTH, AUTHENTICATE_URI, LIMITS, NONCE, PUBKEY, RIGHT, hello, prove, tampered
from tests.support.meddler import Deeds, Meddler, ended, kept, reset
from tests.support.nodes import START_S, Cluster, eventually, free_ports
from tests.support.wampclient import (
    CHALLENGE,
    ERROR,
    GOODBYE,
    HELLO,
    INTERRUPT,
    INVOCATION,
    TRANSPORTS,
    WELCOME,
    YIELD,
    Session,
    connect,
)
from wampha.cli.configure.certs import CA, Authority, write

KINDS: Final = ("static", "dynamic")  # source of the principals: the configuration or an authenticator
FAILED: Final = "wamp.error.authentication_failed"
NOT_KNOWN: Final = "wamp.error.no_matching_auth_method"  # for an unknown cookie

# Each scenario and the error that the client gets. None means that it is admitted.
LET_IN: Final = {"right": None, "msgpack": None, "cbor": None}  # the other scenarios use JSON
PROVED: Final = {
    **LET_IN,
    "wrong": FAILED,
    "unknown": FAILED,
    "replayed": FAILED,  # the client signs an earlier challenge
    "tampered": FAILED,
    "unanswered": "wamp.error.timeout",
    "reset": "lost",  # before the challenge
    "ended": "lost",  # before WELCOME
}
UNCHALLENGED: Final = {
    **LET_IN,
    "unheard": "wamp.error.timeout",  # its HELLO does not arrive
    "reset": "lost",  # before WELCOME, like "ended"
    "ended": "lost",
}
ASKED: Final = {"undecided": "lost"}  # so that the client may retry


class Way(NamedTuple):
    """A method, a principal, its scenarios, and the extra scenarios with an authenticator."""

    method: str
    authid: str
    secret: str = ""
    wrong: str = "wrong"
    told: Mapping[str, str | None] = PROVED
    told_if_asked: Mapping[str, str | None] = ASKED


def without(*never: str) -> dict[str, str | None]:
    return {what: told for what, told in PROVED.items() if what not in never}


ANNA: Final = AUTH["scram"]["principals"]["anna"]  # unknown authids get a challenge like hers
WAYS: Final = {
    "anonymous": Way("anonymous", "", told=UNCHALLENGED),
    "ticket": Way("ticket", "joe", TICKETS["joe"], told=without("replayed", "tampered")),  # the challenge is empty
    "wampcra": Way("wampcra", "joe", "secret2"),
    "wampcra-salted": Way("wampcra", "peter", "password"),
    "wampcra-plain": Way("wampcra", "paul", "password", told={"right": None, "wrong": FAILED}, told_if_asked={}),
    "scram-argon2id": Way("scram", "anna", "argon"),
    # Autobahn|Python fails on the salt, and reports that to the router instead of answering.
    "scram-pbkdf2": Way("scram", "joe", "pencil", told={}, told_if_asked={"right": "wamp.error.cannot_authenticate"}),
    "cryptosign": Way("cryptosign", "joe", *KEYS),
    # A man in the middle is refused even if it changes nothing, so it never sees a WELCOME.
    "cryptosign-bound": Way("cryptosign", "joe", *KEYS, told={**without("ended"), "relayed": FAILED}),
    # Static login checks only the certificate. An authenticator may also compare names.
    "tls": Way("tls", "joe", told={**UNCHALLENGED, "wrong": FAILED}, told_if_asked={**ASKED, "unknown": FAILED}),
    # Only this case logs in as eva, because a user's oldest cookie is dropped when there are too many.
    "cookie": Way("cookie", "eva", told={**UNCHALLENGED, "wrong": NOT_KNOWN}),
}
HELLO_EXTRA: Final[dict[str, Any]] = {"scram": {"nonce": NONCE}, "cryptosign": PUBKEY}
DEEDS: Final[dict[str, Deeds]] = {
    "tampered": {CHALLENGE: lambda challenge: [*challenge[:2], tampered(challenge[2])]},
    "relayed": {},
    "unheard": {HELLO: kept},
    "unanswered": {CHALLENGE: kept},
    "reset": {CHALLENGE: reset, WELCOME: reset},
    "ended": {WELCOME: ended},
}
SECURE: Final = ("cryptosign-bound", "tls")

# Cases that a library does not support, with the reason. Keys are library/way/transport/scenario.
LACKING: Final = {
    "autobahn-js/*/rawsocket/ended": "it does not notice that the other side has ended the connection",
    "autobahn-js/*/rawsocket/cbor": "it has JSON only there",
    "autobahn-js/*/rawsocket/msgpack": "it has JSON only there",
    "autobahn-js/cryptosign-bound/*": "it binds nothing to its channel",
    "autobahn-js/scram*": "it has no SCRAM",
    "autobahn-js/tls/rawsocket/*": "it has no TLS there",
    "wampy/*/rawsocket/*": "it speaks WebSocket only",
    "wampy/cryptosign-bound/*": "it binds nothing to its channel",
    "wampy/scram*": "it has no SCRAM",
    "xconn/cookie/*": "it sends no headers of the user's",
    "xconn/cryptosign-bound/*": "it binds nothing to its channel",
    "xconn/scram*": "it has no SCRAM",
    "xconn/tls/*": "it shows no certificate",
    "*/cookie/rawsocket/*": "there are no headers",
}


# These libraries get an error. Without one, `connect()` would hang; after one, they reconnect.
TOLD: Final = dict.fromkeys([("wampy", "undecided"), ("autobahn-python", "undecided")], "wamp.error.unavailable")


def cases_of(library: str, way: str) -> dict[tuple[str, ...], str | None]:
    """Return the library's expected results, keyed by way, transport, source of principals and scenario."""
    return {
        (way, transport, kind, what): TOLD.get((library, what), told)
        for transport, kind in itertools.product(TRANSPORTS, KINDS)
        for what, told in (WAYS[way].told | (WAYS[way].told_if_asked if kind == "dynamic" else {})).items()
        if not any(fnmatchcase(f"{library}/{way}/{transport}/{what}", lacking) for lacking in LACKING)
    }


class Authenticator:
    """An authenticator in a thread, with the same principals as the configuration."""

    def __init__(self, session: Session, node: str) -> None:
        """`node` is the node that asks. It gets no answer if it runs the "undecided" scenario."""
        self._is_silent: Final = node == WHERE["undecided"]
        self._uri: Final = f"{AUTHENTICATE_URI}.{node}"
        self._session: Final = session
        self._thread: Final = threading.Thread(target=self._serve)

    def __enter__(self) -> Authenticator:
        self._session.register(self._uri)
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._session.connection.send([GOODBYE, {}, "wamp.close.close_realm"])
        self._thread.join()
        self._session.close()

    def _serve(self) -> None:
        while (message := self._session.connection.receive(LIMIT_S))[0] != GOODBYE:
            if message[0] == INTERRUPT:
                continue  # the client stopped waiting
            _, request, _, _, (_, authid, details) = message
            if self._is_silent and details.get("ticket") != TICKETS["eva"]:
                continue  # it answers only the login that creates the cookie
            if said := self._said(authid, details):
                self._session.connection.send([YIELD, request, {}, [said]])
            else:
                self._session.connection.send([ERROR, INVOCATION, request, {}, FAILED])

    def _said(self, authid: str, details: Mapping[str, Any]) -> Any:
        method = details["authmethod"]
        if method == "anonymous":
            return "anonymous"
        if method == "tls":
            return "anonymous" if authid == details["transport"]["client_cert"]["subject"]["cn"] else None
        if method == "ticket":  # a login by cookie carries no ticket
            return "anonymous" if details.get("cookie") or details["ticket"] == TICKETS.get(authid) else None
        return next(iter(AUTH[method].values())).get(authid)


# Node a has long timeouts for clients and authenticators.
PATIENCE: Final = {
    **dict.fromkeys(("opening_timeout_s", "hello_timeout_s", "ping_interval_s"), 60.0),
    "authenticator_timeout_s": 30.0,
}
# A library that sends HELLO after this timeout has already lost its connection, and sees no reason.
HURRY: Final = {"b": {"hello_timeout_s": 8.0}, "c": {"authenticator_timeout_s": 1.0}}
WHERE: Final = {"unheard": "b", "unanswered": "b", "undecided": "c"}


class Listeners:
    """Three nodes with four listeners each: with or without TLS, and with static or dynamic principals."""

    def __init__(self, folder: Path) -> None:
        self.folder: Final = folder
        authority = Authority.new(1)
        write(folder, CA, authority.key, authority.certificate)
        for name in ("server", "joe", "eva"):
            write(folder, name, *authority.sign(name, ["127.0.0.1"], 1))
        self.cluster: Final = Cluster(folder)
        self._ports: Final[dict[tuple[str, str, bool], int]] = {}  # keyed by (node, source of principals, TLS)
        for node in self.cluster:
            listeners = [(node.name, kind, secure) for kind in KINDS for secure in (False, True)]
            self._ports.update(zip(listeners, free_ports(len(listeners)), strict=True))
            node.settings["listeners"] += [self._listener(*door) for door in listeners]
            node.settings["limits"] = {**LIMITS, **PATIENCE, **HURRY.get(node.name, {})}

    def port(self, kind: str, *, secure: bool = False, what: str = "right") -> int:
        """Return the port of the listener for this scenario."""
        return self._ports[WHERE.get(what, "a"), kind, secure]

    def _listener(self, node: str, kind: str, secure: bool) -> dict[str, Any]:
        auth = {"anonymous": {"role": "anonymous"}, **AUTH, "scram": {"principals": {"anna": ANNA}}}
        tls = {}
        if secure:
            auth["tls"] = {"principals": {"joe": {"certificate-sha256": self._fingerprint(), "role": "anonymous"}}}
            files = {"certificate": "server.pem", "key": "server.key", "client_ca": "ca.pem"}
            tls = {"tls": {**files, "client_certificate": "optional"}}
        if kind == "dynamic":
            auth = {method: {"type": "dynamic", "authenticator": f"{AUTHENTICATE_URI}.{node}"} for method in auth}
        endpoint = f"tcp:{self._ports[node, kind, secure]}:interface=127.0.0.1"
        return {"endpoint": endpoint, "auth": {**auth, "cookie": {}}, **tls}

    def _fingerprint(self) -> str:
        certificate = x509.load_pem_x509_certificate((self.folder / "joe.pem").read_bytes())
        return certificate.fingerprint(hashes.SHA256()).hex()


@pytest.fixture(scope="module")
def listeners(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Listeners]:
    listeners = Listeners(tmp_path_factory.mktemp("doors"))
    try:
        listeners.cluster.start()
        yield listeners
    finally:
        listeners.cluster.end()


class Cases:
    """Builds the input of a library's script, with a tampering proxy where needed."""

    def __init__(self, listeners: Listeners, proxy: Proxy) -> None:
        self._listeners: Final = listeners
        self._proxy: Final = proxy
        # Each node has another authenticator, and a cookie is valid only with the one that approved it.
        self._cookies = {each: self._cookie(*each) for each in itertools.product(KINDS, ("right", "undecided"))}

    def of(self, library: str) -> list[dict[str, Any]]:
        """Return the library's cases. Those that wait for a timeout come first, because they take longest."""
        names = [name for way in WAYS for name in cases_of(library, way)]
        return [self._case(*name) for name in sorted(names, key=lambda name: WHERE.get(name[-1]) != "b")]

    def _case(self, name: str, transport: str, kind: str, what: str) -> dict[str, Any]:
        way = WAYS[name]
        case = {
            "name": [name, transport, kind, what],
            "transport": transport,
            "serializer": what if what in ("msgpack", "cbor") else "json",
            "port": self._port(name, kind, what),
            "method": way.method,
            "authid": "nobody" if what == "unknown" else way.authid,
            "secret": way.wrong if what == "wrong" else way.secret,
        }
        if name == "cryptosign-bound":
            case["binding"] = "tls-unique"
        if name == "tls":
            case["certificate"] = str(self._listeners.folder / ("eva" if what == "wrong" else "joe"))
            case["authority"] = str(self._listeners.folder / "ca.pem")
        if name == "cookie":
            cookie = self._cookies.get((kind, what), self._cookies[kind, "right"])
            case["cookie"] = "cbtid=abcdefghijklmnopqrstuvwx" if what == "wrong" else cookie
        return case

    def _port(self, name: str, kind: str, what: str) -> int:
        """Return the port that the client connects to."""
        secure = name in SECURE
        port = self._listeners.port(kind, secure=secure, what=what)
        deeds = self._replayed(name, kind) if what == "replayed" else DEEDS.get(what)
        if deeds is None:
            return port
        return self._proxy.run(Meddler(port, deeds, self._listeners.folder / "joe" if secure else None)).port

    def _replayed(self, name: str, kind: str) -> Deeds:
        """Return a tampering rule that replaces each challenge with an earlier one."""
        way = WAYS[name]
        with connect(self._listeners.port(kind)) as connection:
            seen = hello(connection, way.method, way.authid, HELLO_EXTRA.get(way.method, {}))
        return {CHALLENGE: lambda _: seen}

    def _cookie(self, kind: str, what: str) -> str:
        """Log in, and return the cookie as soon as the node knows it."""
        port = self._listeners.port(kind, what=what)
        with Browser(port) as browser:
            assert prove(browser, *RIGHT[1])[0] == WELCOME

        def is_known() -> bool:
            with Browser(port, browser.cookie) as again:
                return again.cookie == browser.cookie  # the node replaces an unknown cookie

        eventually(is_known, START_S, "the cookie")
        return browser.cookie


@pytest.fixture(scope="module")
def told(listeners: Listeners) -> dict[str, Told]:
    """Return each library's results for all its cases."""
    with ExitStack() as stack:
        for asks, answers in ("ab", "bc", "ca"):
            stack.enter_context(Authenticator(listeners.cluster[answers].session(), asks))
        proxy, pool = stack.enter_context(Proxy()), stack.enter_context(ThreadPoolExecutor())
        cases = Cases(listeners, proxy)
        running = {library: pool.submit(ask, library, cases.of(library)) for library in LIBRARIES}
        return {library: future.result() for library, future in running.items()}


@pytest.mark.parametrize(
    ("library", "way"), [(library, way) for library in LIBRARIES for way in WAYS if cases_of(library, way)]
)
def test_each_library_reports_the_login_result_from_the_router(told: dict[str, Told], library: str, way: str) -> None:
    let_in = [WAYS[way].authid or ANY, WAYS[way].method]
    expected = {name: said or let_in for name, said in cases_of(library, way).items()}
    assert {name: said for name, said in told[library].items() if name[0] == way} == expected


def is_at_rest(status: dict[str, Any]) -> bool:
    counters, ends = status["counters"], {"sessions_opened": "sessions_closed", "calls": "calls_ended"}
    return not status["connections"] and all(counters.get(one) == counters.get(two) for one, two in ends.items())


def test_the_logins_leave_no_state_behind(told: dict[str, Told], listeners: Listeners) -> None:
    for node in listeners.cluster:
        eventually(lambda node=node: is_at_rest(node.status()), START_S, "all has ended", node.log)
        with node.session() as session:
            session.synchronize()
        node.check_log()
