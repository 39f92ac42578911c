"""A mock OpenID Connect provider on loopback. It signs tokens, rotates its key, fails and stops."""

from __future__ import annotations

import json
import ssl
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, Self

import jwt
from cryptography.hazmat.primitives.asymmetric import ec, rsa

from tests.support.signing import signing_key

DISCOVERY = "/.well-known/openid-configuration"
Reply = tuple[int, dict[str, str], bytes]  # status, headers, body


class Provider:
    """Use it as a context manager. `url` is its issuer, and stays the same after `stop` and `start`."""

    def __init__(self, *, port: int = 0, algorithm: str = "ES256", tls: ssl.SSLContext | None = None) -> None:
        self.keys: dict[str, Any] = {}  # kid -> private key; the last one signs
        self.replies: dict[str, Reply] = {}  # path -> a reply that replaces the normal one
        self.answering = threading.Event()  # clear it to make requests hang
        self.answering.set()
        self.fetches = 0  # of the keys
        self.port = port
        self._algorithm = algorithm
        self._tls = tls
        self._rotations = 0
        self._server: ThreadingHTTPServer | None = None
        self.rotate()

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.answering.set()
        self.stop()

    @property
    def url(self) -> str:
        return f"https://localhost:{self.port}" if self._tls else f"http://127.0.0.1:{self.port}"

    @property
    def jwks_url(self) -> str:
        return f"{self.url}/jwks"

    def start(self) -> None:
        self._server = server = ThreadingHTTPServer(("127.0.0.1", self.port), _Handler)
        server.provider = self  # type: ignore[attr-defined]
        if self._tls:
            server.socket = self._tls.wrap_socket(server.socket, server_side=True)
        self.port = server.server_port
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()

    def stop(self) -> None:
        server, self._server = self._server, None
        if server is not None:
            server.shutdown()
            server.server_close()

    def rotate(self, *, keep_old: bool = True) -> None:
        """Publish a new key, and sign with it at once."""
        self._rotations += 1
        is_rsa = self._algorithm == "RS256"
        key = rsa.generate_private_key(65537, 2048) if is_rsa else ec.generate_private_key(ec.SECP256R1())
        self.keys = {**(self.keys if keep_old else {}), f"key{self._rotations}": key}

    def token(
        self, sub: Any = "ann", *, lifetime_s: float = 300, headers: dict[str, Any] | None = None, **claims: Any
    ) -> str:
        """Sign a token for the audience `wampha`. A claim with the value None is left out."""
        kid, now = next(reversed(self.keys)), time.time()
        claims = {"iss": self.url, "aud": "wampha", "sub": sub, "iat": int(now), "exp": now + lifetime_s, **claims}
        payload = json.dumps({name: value for name, value in claims.items() if value is not None}).encode()
        key = signing_key(self.keys[kid], self._algorithm)
        return jwt.api_jws.encode(payload, key, headers={"kid": kid, **(headers or {})})

    def jwks(self) -> dict[str, Any]:
        writer = jwt.get_algorithm_by_name(self._algorithm)
        keys = self.keys.items()
        return {"keys": [{**writer.to_jwk(key.public_key(), as_dict=True), "kid": kid} for kid, key in keys]}

    def reply(self, path: str) -> Reply:
        self.fetches += path == "/jwks"
        self.answering.wait()
        documents = {DISCOVERY: {"issuer": self.url, "jwks_uri": self.jwks_url}, "/jwks": self.jwks()}
        normal = (200, {}, json.dumps(documents[path]).encode()) if path in documents else (404, {}, b"")
        return self.replies.get(path, normal)


class _Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        status, headers, body = self.server.provider.reply(self.path)  # type: ignore[attr-defined]
        try:
            self.send_response(status)
            for name, value in {"Content-Length": str(len(body)), **headers}.items():
                self.send_header(name, value)
            self.end_headers()
            self.wfile.write(body)
        except OSError:  # the client has given up
            self.close_connection = True

    def log_message(self, *_: object) -> None:
        pass
