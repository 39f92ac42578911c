"""Run the public test cases against a server, and collect their verdicts."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping
from typing import Any, Final, NamedTuple

from autobahn.twisted.websocket import WebSocketClientFactory, WebSocketClientProtocol
from autobahn.websocket.compress import PerMessageDeflateOffer, PerMessageDeflateResponseAccept
from twisted.internet import defer
from twisted.internet.endpoints import HostnameEndpoint
from twisted.python.failure import Failure

from tests.websocket.echo import BINARY, TEXT

# Cases that send binary messages; all others send text, or none.
_BINARY: Final = ("1.2.", "9.2.", "9.4.", "9.6.", "9.8.", "12.2.", "12.3.", "12.5.")
_PATIENCE: Final = 20  # factor for the cases' timeouts, to allow for a slow server
_AT_A_TIME: Final = 8


class Verdict(NamedTuple):
    """A case's result, in the test suite's terms."""

    behavior: str
    close: str
    why: str  # explains both results


class _Player(WebSocketClientProtocol):  # type: ignore[misc]  # untyped
    """The connection interface that the cases expect. They pass bytes as strings (see `cases.py`)."""

    createWirelog = False  # noqa: N815 - the cases' name

    def __init__(self, factory: _Factory, case: type[Any], compressed: bool) -> None:
        super().__init__()
        self.factory = factory
        self.connectionWasOpen = False
        self.txFrameStats: Counter[int] = Counter()
        self.ended: Final[defer.Deferred[Verdict]] = defer.Deferred()
        if compressed:
            self.perMessageCompressionOffers = [PerMessageDeflateOffer()]
            self.perMessageCompressionAccept = PerMessageDeflateResponseAccept
        self._timers: list[Any] = []
        self._case = case(self)
        self._in_octets: Final = hasattr(self._case, "testData")

    # ---- connection events

    def onOpen(self) -> None:  # noqa: N802 - Autobahn's name
        self.connectionWasOpen = True
        self._case.onOpen()

    def onMessage(self, payload: bytes, isBinary: bool) -> None:  # noqa: N802, N803
        self._case.onMessage(payload if self._in_octets else payload.decode("latin-1"), isBinary)

    def onPong(self, payload: bytes) -> None:  # noqa: N802
        self._case.onPong(payload.decode("latin-1"))

    def onClose(self, wasClean: bool, code: int, reason: str) -> None:  # noqa: N802, N803
        self._case.onClose(wasClean, code, reason)

    def connectionLost(self, reason: Failure) -> None:  # type: ignore[override]  # noqa: N802
        super().connectionLost(reason)
        for timer in self._timers:
            if timer.active():
                timer.cancel()
        case = self._case
        case.onConnectionLost(self.failedByMe)
        self.ended.callback(Verdict(case.behavior, case.behaviorClose, f"{case.result} {case.resultClose}"))

    # ---- methods that the cases call

    def sendFrame(self, opcode: int, payload: Any = b"", **how: Any) -> None:  # noqa: N802
        self.txFrameStats[opcode] += 1
        super().sendFrame(opcode, _octets(payload), **how)

    def sendMessage(self, payload: Any, isBinary: bool = False, **how: Any) -> None:  # noqa: N802, N803
        super().sendMessage(_octets(payload), isBinary, **how)

    def sendMessageFrameData(self, payload: Any, sync: bool = False) -> None:  # noqa: N802
        super().sendMessageFrameData(_octets(payload), sync)

    def sendCloseFrame(self, code: Any = None, reasonUtf8: Any = None, isReply: bool = False) -> None:  # noqa: N802, N803
        super().sendCloseFrame(code, None if reasonUtf8 is None else _octets(reasonUtf8), isReply)

    def enableWirelog(self, enable: bool) -> None:  # noqa: N802
        """Do nothing: this client has no wire log."""

    def continueLater(self, delay: float, go_on: Callable[[], None], tag: Any = None) -> None:  # noqa: N802
        self._later(delay, go_on)

    def killAfter(self, delay: float) -> None:  # noqa: N802
        self._later(delay * _PATIENCE, self._fail_connection)

    def closeAfter(self, delay: float) -> None:  # noqa: N802
        self._later(delay * _PATIENCE, self.sendClose)

    def _later(self, delay: float, call: Callable[[], None]) -> None:
        self._timers.append(self.factory.reactor.callLater(delay, call))


def _octets(payload: Any) -> bytes:
    return payload.encode("latin-1") if isinstance(payload, str) else payload


class _Factory(WebSocketClientFactory):  # type: ignore[misc]  # untyped
    noisy = False

    def __init__(self, reactor: Any, url: str, case_id: str, case: type[Any], compressed: bool) -> None:
        subprotocol = BINARY if case_id.startswith(_BINARY) else TEXT
        super().__init__(url, protocols=[subprotocol], reactor=reactor)
        self.setProtocolOptions(
            failByDrop=False,
            openHandshakeTimeout=_PATIENCE,
            closeHandshakeTimeout=_PATIENCE,
            serverConnectionDropTimeout=_PATIENCE,
        )
        self._case: Final = case
        self._compressed: Final = compressed

    def buildProtocol(self, addr: Any) -> _Player:  # noqa: N802 - Twisted's name
        return _Player(self, self._case, self._compressed)


@defer.inlineCallbacks
def play(reactor: Any, port: int, cases: Mapping[str, type[Any]], *, messages: int, compressed: bool) -> Any:
    """Run all cases, a few at a time. The Deferred fires with the verdicts by case id.

    `messages` replaces the count in cases that send a thousand. `compressed` also negotiates compression for cases that
    do not request it.
    """
    verdicts: dict[str, Verdict] = {}
    waiting = iter(cases.items())

    @defer.inlineCallbacks
    def go_on() -> Any:
        for case_id, case in waiting:
            if hasattr(case, "COUNT"):
                case.COUNT = messages
            factory = _Factory(reactor, f"ws://127.0.0.1:{port}/ws", case_id, case, compressed)
            player = yield HostnameEndpoint(reactor, "127.0.0.1", port).connect(factory)
            verdicts[case_id] = yield player.ended

    yield defer.gatherResults([go_on() for _ in range(_AT_A_TIME)], consumeErrors=True)
    return {case_id: verdicts[case_id] for case_id in cases}
