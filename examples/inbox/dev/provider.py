"""An OpenID Connect provider for development. It is NO part of the application: anybody can log in under any name."""

from __future__ import annotations

import argparse
import base64
import hashlib
import html
import json
import secrets
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, Final, NamedTuple
from urllib.parse import parse_qsl, urlencode

import jwt
from cryptography.hazmat.primitives.asymmetric import ec

AUDIENCE: Final = "inbox"
_PAGE: Final = """<!doctype html><html lang="en"><meta charset="utf-8"><title>Development provider</title>
<meta name="viewport" content="width=device-width, initial-scale=1"><link rel="icon" href="data:,">
<style>:root { color-scheme: light dark; font: 16px/1.5 system-ui, sans-serif }
body { max-width: 380px; margin: 12vh auto; padding: 16px } h1 { font-size: 22px }
input, button { box-sizing: border-box; width: 100%; margin: 4px 0; padding: 10px; font: inherit }</style>
<h1>Development provider</h1><p>This page is no part of the application. It checks no password.</p>"""
_LOGIN: Final = """<form method="post"><label>E-mail address
<input name="name" type="email" value="ann.smith@example.com" required autofocus></label>
<button>Log in</button></form>"""
_CONTROLS: Final = """<form method="post" action="/rotate"><button>Replace the signing key</button></form>
<form method="post" action="/stop"><label>Seconds <input name="seconds" type="number" min="1" value="10"></label>
<button>Stop the provider for this time</button></form>"""

Fields = dict[str, str]


class Reply(NamedTuple):
    body: str | dict[str, Any]  # HTML or JSON
    status: int = 200
    location: str = ""


class Provider:
    """The code flow with PKCE, and refresh tokens. It listens only on loopback, and keeps everything in memory."""

    def __init__(self, *, port: int, page: str, token_s: int) -> None:
        self.url: Final = f"http://127.0.0.1:{port}"
        self.page: Final = page
        self._port: Final = port
        self._token_s: Final = token_s
        self._codes: Final[dict[str, Fields]] = {}  # code -> the login form with its query
        self._logins: Final[dict[str, Fields]] = {}  # refresh token -> the same
        self._keys: list[tuple[str, ec.EllipticCurvePrivateKey]] = []  # (kid, key); the last one signs
        self._rotate()

    def start(self) -> None:
        self._server = ThreadingHTTPServer(("127.0.0.1", self._port), type("Handler", (_Handler,), {"provider": self}))
        threading.Thread(target=self._server.serve_forever, args=(0.05,), daemon=True).start()

    def stop(self) -> None:
        self._server.shutdown()
        self._server.server_close()

    def get(self, path: str) -> Reply:
        endpoints = {"authorization_endpoint": "/login", "token_endpoint": "/token", "jwks_uri": "/keys"}
        discovery = {"issuer": self.url, **{name: self.url + path for name, path in endpoints.items()}}
        export = jwt.algorithms.ECAlgorithm.to_jwk
        keys = {"keys": [{**export(key.public_key(), as_dict=True), "kid": kid} for kid, key in self._keys]}
        bodies: dict[str, Any] = {"/": _CONTROLS, "/login": _LOGIN, "/keys": keys}
        bodies["/.well-known/openid-configuration"] = discovery
        return Reply(bodies[path]) if path in bodies else Reply("There is no such page.", 404)

    def post(self, path: str, fields: Fields) -> Reply:
        """Raises KeyError or ValueError for a missing or malformed field."""
        if path == "/login":
            return self._log_in(fields)
        if path == "/token":
            return self._issue(fields)
        if path == "/rotate":
            self._rotate()
            return Reply(f"<p>The key was replaced.</p>{_CONTROLS}")
        if path == "/stop":
            if not 0 < (seconds := float(fields["seconds"])) <= 3600:
                raise ValueError("seconds must be between 0 and 3600")
            threading.Thread(target=self._pause, args=(seconds,), daemon=True).start()
            return Reply(f"<p>The provider stops for {seconds:g} s.</p>{_CONTROLS}")
        return Reply("There is no such page.", 404)

    def _log_in(self, fields: Fields) -> Reply:
        if fields["redirect_uri"] != self.page:
            return Reply(f'Open the application at <a href="{self.page}">{self.page}</a>.', 400)
        self._codes[code := secrets.token_urlsafe()] = fields
        return Reply("", 303, f"{self.page}/?{urlencode({'code': code, 'state': fields['state']})}")

    def _issue(self, fields: Fields) -> Reply:
        refresh = fields.get("refresh_token") or secrets.token_urlsafe()
        if login := self._codes.pop(fields.get("code", ""), None):
            challenge = base64.urlsafe_b64encode(hashlib.sha256(fields["code_verifier"].encode()).digest())
            if challenge.decode().rstrip("=") == login["code_challenge"]:
                self._logins[refresh] = login
        if not (login := self._logins.get(refresh)):
            return Reply({"error": "invalid_grant"}, 400)
        now, (kid, key) = int(time.time()), self._keys[-1]
        signer = jwt.PyJWK(jwt.algorithms.ECAlgorithm.to_jwk(key, as_dict=True))
        claims = {"iss": self.url, "sub": login["name"], "email": login["name"], "email_verified": True}
        tokens = {
            name: jwt.encode(
                {**claims, "aud": audience, "iat": now, "exp": now + self._token_s}, signer, "ES256", {"kid": kid}
            )
            for name, audience in (("access_token", AUDIENCE), ("id_token", login["client_id"]))
        }
        return Reply({**tokens, "refresh_token": refresh, "token_type": "Bearer", "expires_in": self._token_s})

    def _rotate(self) -> None:
        """Sign with a new key at once. Keep publishing the previous one, whose tokens are still valid."""
        self._keys = [*self._keys[-1:], (secrets.token_hex(4), ec.generate_private_key(ec.SECP256R1()))]

    def _pause(self, seconds: float) -> None:
        self.stop()
        time.sleep(seconds)
        self.start()


class _Handler(BaseHTTPRequestHandler):
    provider: Provider

    def do_GET(self) -> None:
        self._send(self.provider.get(self.path.partition("?")[0]))

    def do_POST(self) -> None:
        path, _, query = self.path.partition("?")
        try:
            form = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
            reply = self.provider.post(path, dict(parse_qsl(f"{query}&{form}")))
        except (KeyError, ValueError) as error:
            reply = Reply(html.escape(f"A field is missing or wrong: {error}"), 400)
        self._send(reply)

    def _send(self, reply: Reply) -> None:
        body = reply.body
        self.send_response(reply.status)
        self.send_header("Content-Type", "text/html" if isinstance(body, str) else "application/json")
        self.send_header("Access-Control-Allow-Origin", self.provider.page)
        if reply.location:
            self.send_header("Location", reply.location)
        self.end_headers()
        self.wfile.write((_PAGE + body if isinstance(body, str) else json.dumps(body)).encode())

    def log_message(self, *_: Any) -> None:
        pass


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--port", type=int, required=True)
    parser.add_argument("--page", required=True, help="the origin of the application's page")
    parser.add_argument("--token-s", type=int, required=True, help="the lifetime of a token in seconds")
    Provider(**vars(parser.parse_args())).start()
    threading.Event().wait()
