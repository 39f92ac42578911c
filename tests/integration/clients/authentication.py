"""Log in with each set of credentials at once, and print the library's result for each as a line of JSON.

    python authentication.py LIBRARY < CASES

LIBRARY is `autobahn` or `xconn`. CASES is a JSON array of objects with `name`, `transport`, `serializer`, `port`,
`method`, `authid` and `secret`. Other keys are optional. `binding` is the channel binding, over TLS 1.2. `certificate`
is the path of the client's certificate without extension, and `authority` that of the router's CA. `cookie` is a Cookie
header.

Each output line is [name, result]. The result is [authid, authmethod], the reason for the refusal, or "lost".
"""

from __future__ import annotations

import asyncio
import json
import sys
from pathlib import Path
from typing import Any

import xconn
from wampproto import serializers
from wampproto.exception import ApplicationError
from xconn.async_client import AsyncClient

UNPROVED = ("tls", "cookie")
PATIENCE_S = 60  # many logins run at once on a busy machine
PATIENT = {"openHandshakeTimeout": PATIENCE_S}
SECRETS = {"ticket": "ticket", "wampcra": "secret", "scram": "password", "cryptosign": "privkey"}
SERIALIZERS = {  # xconn's serializers
    "json": serializers.JSONSerializer,
    "msgpack": serializers.MsgPackSerializer,
    "cbor": serializers.CBORSerializer,
}


def url(case: dict[str, Any]) -> str:
    secure = "s" if "certificate" in case or "binding" in case else ""
    where = f"127.0.0.1:{case['port']}"
    return f"ws{secure}://{where}/ws" if case["transport"] == "websocket" else f"rs{secure}://{where}"


def tell(case: dict[str, Any], what: Any) -> None:
    print(json.dumps([case["name"], what]), file=sys.__stdout__, flush=True)


def by_autobahn(cases: list[dict[str, Any]]) -> None:
    from twisted.internet.defer import DeferredList
    from twisted.internet.task import react

    def start(reactor: Any) -> Any:
        return DeferredList(
            [by_runner(case) if case["method"] in UNPROVED else by_component(case, reactor) for case in cases]
        )

    react(start)


def by_component(case: dict[str, Any], reactor: Any) -> Any:
    from autobahn.twisted.component import Component

    method = case["method"]
    proof = {"authid": case["authid"]} if case["authid"] else {}
    if method in SECRETS:
        proof[SECRETS[method]] = case["secret"]
    endpoint: dict[str, Any] = {"type": "tcp", "host": "127.0.0.1", "port": case["port"], "timeout": PATIENCE_S}
    if "binding" in case:
        proof["authextra"] = {"channel_binding": case["binding"]}
        endpoint["tls"] = tls_1_2()
    transport = {"type": case["transport"], "url": url(case), "endpoint": endpoint, "max_retries": 0}
    if case["transport"] == "websocket":
        transport |= {"serializers": [case["serializer"]], "options": PATIENT}
    else:
        transport |= {"serializer": case["serializer"]}
    made = Component(transports=[transport], realm="realm1", authentication={method: proof})
    told: list[Any] = []

    @made.on_join
    def joined(session: Any, details: Any) -> None:
        told.append([details.authid, details.authmethod])
        session.leave()

    @made.on_leave
    def left(session: Any, details: Any) -> None:
        told.append(details.reason)

    @made.on_connectfailure
    def failed(_: Any, error: Any) -> None:
        print(case["name"], repr(error), file=sys.stderr)

    def ended(_: Any) -> None:
        tell(case, told[0] if told else "lost")

    return made.start(reactor).addBoth(ended)


def by_runner(case: dict[str, Any]) -> Any:
    """Log in with ApplicationRunner. A Component cannot send a cookie or name a method without a challenge."""
    from autobahn.twisted.wamp import ApplicationRunner, ApplicationSession
    from autobahn.wamp.serializer import create_transport_serializer
    from twisted.internet.defer import Deferred

    ended: Deferred[None] = Deferred()
    told: list[Any] = []

    class Session(ApplicationSession):
        def onConnect(self) -> None:  # noqa: N802 - Autobahn's names
            self.join("realm1", [case["method"]], case["authid"])

        def onJoin(self, details: Any) -> None:  # noqa: N802
            told.append([details.authid, details.authmethod])
            self.leave()

        def onLeave(self, details: Any) -> None:  # noqa: N802
            told.append(details.reason)
            self.disconnect()

        def onDisconnect(self) -> None:  # noqa: N802
            tell(case, told[0] if told else "lost")
            ended.callback(None)

    runner = ApplicationRunner(
        url(case),
        "realm1",
        serializers=[create_transport_serializer(case["serializer"])],
        headers={"Cookie": case["cookie"]} if "cookie" in case else None,
        ssl=certified(case["certificate"]) if "certificate" in case else None,
        websocket_options=PATIENT,
    )
    return runner.run(Session, start_reactor=False).addCallback(lambda _: ended)


def tls_1_2() -> Any:
    """Return TLS 1.2 options without peer verification. tls-unique is not defined for TLS 1.3."""
    from twisted.internet.ssl import CertificateOptions, TLSVersion

    return CertificateOptions(lowerMaximumSecurityTo=TLSVersion.TLSv1_2)


def certified(files: str) -> Any:
    from twisted.internet.ssl import PrivateCertificate

    return PrivateCertificate.loadPEM(Path(f"{files}.pem").read_text() + Path(f"{files}.key").read_text()).options()


async def by_xconn(cases: list[dict[str, Any]]) -> None:
    await asyncio.gather(*map(join, cases))


async def join(case: dict[str, Any]) -> None:
    make = {
        "anonymous": lambda authid, _: xconn.AnonymousAuthenticator(authid),
        "ticket": xconn.TicketAuthenticator,
        "wampcra": xconn.WAMPCRAAuthenticator,
        "cryptosign": xconn.CryptoSignAuthenticator,
    }[case["method"]]
    client = AsyncClient(
        make(case["authid"], case["secret"]),
        SERIALIZERS[case["serializer"]](),
        xconn.types.WebsocketConfig(open_timeout=PATIENCE_S),
    )
    try:
        session = await client.connect(url(case), "realm1")
    except ApplicationError as error:
        tell(case, error.message)
    except Exception as error:
        print(repr(error), file=sys.stderr)
        tell(case, "lost")
    else:
        details = session._base_session.session_details
        tell(case, [details.authid, case["method"]])  # the library does not expose the method
        await session.leave()


if __name__ == "__main__":
    sys.stdout = sys.stderr  # keep the libraries' output out of the results
    given = json.load(sys.stdin)
    if sys.argv[1] == "autobahn":
        by_autobahn(given)
    else:
        asyncio.run(by_xconn(given))
