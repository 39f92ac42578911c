"""The part that this directory's programs share. Each gets a plan, as JSON in its first argument.

The plan's `style` is like `twisted-component` or `asyncio-runner`. With `plain`, the program runs without the layer.
A program prints a line of JSON at its start, and for each command on its standard input.
"""

from __future__ import annotations

import asyncio
import json
import logging
import os
import select
import ssl
import sys
import traceback
from collections.abc import Callable, Coroutine
from importlib import import_module
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlsplit

import txaio

PLAN: Final[dict[str, Any]] = json.loads(sys.argv[1])
FRAMEWORK, KIND = PLAN["style"].split("-")
IS_TWISTED: Final = FRAMEWORK == "twisted"
SERIALIZER: Final = PLAN.get("serializer", "cbor")
OUTPUT: Final = sys.stdout
LOG: Final[list[str]] = []  # the messages of the layer's logger

if IS_TWISTED:
    txaio.use_twisted()
    from twisted.internet import defer
    from twisted.internet import reactor as loop
else:
    txaio.use_asyncio()
    loop = txaio.config.loop = asyncio.new_event_loop()
    asyncio.set_event_loop(loop)

_WAMP: Final = import_module(f"autobahn.{FRAMEWORK}.wamp")
if PLAN.get("plain"):
    Component = import_module(f"autobahn.{FRAMEWORK}.component").Component
    ApplicationRunner = _WAMP.ApplicationRunner
else:
    Component = import_module(f"wampha_client.autobahn.{FRAMEWORK}").Component
    ApplicationRunner = import_module(f"wampha_client.autobahn.{FRAMEWORK}").ApplicationRunner


class _Recorder(logging.Handler):
    def emit(self, record: logging.LogRecord) -> None:
        LOG.append(record.getMessage())


logging.getLogger("wampha_client").addHandler(_Recorder())
logging.getLogger("wampha_client").setLevel(logging.INFO)


def spawn(coroutine: Coroutine[Any, Any, Any]) -> Any:
    return defer.ensureDeferred(coroutine) if IS_TWISTED else loop.create_task(coroutine)


def count_moves() -> int:
    return sum("has moved" in line for line in LOG)


def _tls_options(files: dict[str, str]) -> Any:
    """Trust the file `ca`. Show the client certificate in `cert` and `key`, if there is one."""
    if not IS_TWISTED:
        context = ssl.create_default_context(cafile=files["ca"])
        if "cert" in files:
            context.load_cert_chain(files["cert"], files["key"])
        return context
    from twisted.internet.ssl import Certificate, PrivateCertificate, optionsForClientTLS

    own = None
    if "cert" in files:
        own = PrivateCertificate.loadPEM(Path(files["key"]).read_text() + Path(files["cert"]).read_text())
    return optionsForClientTLS("localhost", Certificate.loadPEM(Path(files["ca"]).read_text()), own)


def _transport(url: str, tls: Any) -> dict[str, Any]:
    transport: dict[str, Any] = {"url": url, "max_retries": -1 if PLAN.get("reconnects") else 0}
    if url.startswith("rs"):
        transport |= {"type": "rawsocket", "serializer": SERIALIZER}
    else:
        transport["serializers"] = [PLAN.get("serializers", {}).get(url, SERIALIZER)]
    if tls:
        transport["endpoint"] = {"type": "tcp", "host": "localhost", "port": urlsplit(url).port, "tls": tls}
    if "proxy" in PLAN:
        transport["proxy"] = PLAN["proxy"]
    return transport


def _session_maker(login: dict[str, Any], listeners: dict[str, Any]) -> Callable[[Any], Any]:
    from autobahn.wamp.auth import create_authenticator

    class Session(_WAMP.Session):
        def on_connect(self) -> None:
            self.join(self.config.realm, authmethods=["tls"] if "cert" in PLAN.get("tls", {}) else None)

    def make(config: Any) -> Any:
        session = Session(config)
        for method, settings in login.items():
            session.add_authenticator(create_authenticator(method, **settings))
        for event, listener in listeners.items():
            session.on(event, listener)
        return session

    return make


def connect(urls: list[str], login: dict[str, Any], **listeners: Callable[..., object]) -> None:
    """Start a session. `listeners` are those of Autobahn's events, such as `join`."""
    tls = _tls_options(PLAN["tls"]) if urls[0].startswith(("wss", "rss")) else None
    options = {"heartbeat_s": PLAN["heartbeat_s"]} if "heartbeat_s" in PLAN else {}
    make = _session_maker(login, listeners)
    if KIND == "component":
        transports = [_transport(url, tls) for url in urls]
        component = Component(transports=transports, realm="realm1", session_factory=make, **options)
        txaio.add_callbacks(component.start(loop), None, lambda _: None)
        return
    name = {"json": "Json", "msgpack": "MsgPack", "cbor": "CBOR"}[SERIALIZER]
    serializer = getattr(import_module("autobahn.wamp.serializer"), f"{name}Serializer")()
    url = urls[0] if PLAN.get("plain") else urls
    runner = ApplicationRunner(url, "realm1", serializers=[serializer], ssl=tls, proxy=PLAN.get("proxy"), **options)
    if IS_TWISTED:
        runner.run(make, start_reactor=False, auto_reconnect=bool(PLAN.get("reconnects")))
    else:
        spawn(runner.run(make, start_loop=False))


async def _serve(program: Any) -> None:
    """Call `program.start`, and then the method that each command names."""
    command = "start"
    try:
        while command:
            print(json.dumps(await getattr(program, command)()), file=OUTPUT, flush=True)
            while not select.select([0], [], [], 0)[0]:
                await txaio.sleep(0.05)
            command = os.read(0, 100).decode().strip()
    except Exception:
        traceback.print_exc()
    os._exit(0)


def serve(program: Any) -> None:
    if IS_TWISTED:
        loop.callWhenRunning(lambda: spawn(_serve(program)))
        loop.run()
    else:
        loop.run_until_complete(_serve(program))
