"""Components that send HTTP requests: `Forwarder` for events, `Callee` for calls.

They take the place of Crossbar.io's `MessageForwarder` and `RESTCallee`, and find the same keys in their `extra`.
"""

from __future__ import annotations

import io
import json
from collections.abc import Iterable, Mapping
from email.message import Message
from functools import partial
from typing import Any, Final, NamedTuple
from urllib.parse import urlencode, urljoin, urlsplit

from autobahn.twisted.wamp import ApplicationSession
from autobahn.wamp.exception import ApplicationError
from autobahn.wamp.types import SubscribeOptions
from twisted.internet import defer, reactor
from twisted.internet.protocol import Protocol, connectionDone
from twisted.logger import Logger
from twisted.python.failure import Failure
from twisted.web.client import Agent, FileBodyProducer, HTTPConnectionPool, RedirectAgent, ResponseDone
from twisted.web.http import PotentialDataLoss
from twisted.web.http_headers import Headers

from wampha.logger import reason_of
from wampha.names.urls import shown_error, shown_url

_TIMEOUT_S: Final = 60.0  # from a request to the end of its answer
_AT_ONCE: Final = 10  # requests for events; servers refuse more connections of one client
_WAITING_EVENTS_MAX: Final = 1_000  # for one of those to end; a server that is too slow would fill the memory
_ANSWER_BYTES_MAX: Final = 8 * 1024 * 1024  # with JSON's escapes it still fits a WAMP message
_LATIN_1: Final = "iso-8859-1"  # HTTP's encoding for texts of which nothing is said

_log: Final = Logger()


class Answer(NamedTuple):
    """What a server has answered."""

    code: int
    headers: Headers
    text: str


class _Body(Protocol):
    """The body of an answer, as far as there is room for it."""

    transport: Any

    def __init__(self) -> None:
        self.complete: Final[defer.Deferred[bytes]] = defer.Deferred(lambda _: self.transport.abortConnection())
        self._content = bytearray()

    def dataReceived(self, data: bytes) -> None:  # noqa: N802 - Twisted's name
        self._content += data
        if len(self._content) > _ANSWER_BYTES_MAX and not self.complete.called:
            self.complete.errback(ValueError(f"its answer is longer than {_ANSWER_BYTES_MAX:,} bytes"))
            self.transport.abortConnection()

    def connectionLost(self, reason: Failure = connectionDone) -> None:  # noqa: N802 - Twisted's name
        if not self.complete.called:
            whole = reason.check(ResponseDone, PotentialDataLoss)
            self.complete.callback(bytes(self._content)) if whole else self.complete.errback(reason)


class _Client:
    """Sends requests, each on a connection of its own.

    A server may close one that it has answered on just when the next request goes there, and nobody could tell whether
    that has had an effect.
    """

    def __init__(self) -> None:
        pool: Any = HTTPConnectionPool(reactor, persistent=False)
        pool._factory.noisy = False  # it would write two lines about each connection
        agent: Any = Agent(reactor, pool=pool)
        self._agent: Final[Any] = RedirectAgent(agent)

    def ask(self, method: str, url: str, body: str, headers: Headers) -> defer.Deferred[Answer]:
        """Send a request; fails with what kept it from being answered in time."""
        asked = defer.ensureDeferred(self._ask(method, url, body.encode(), headers))
        return asked.addTimeout(_TIMEOUT_S, reactor)

    async def _ask(self, method: str, url: str, body: bytes, headers: Headers) -> Answer:
        producer = FileBodyProducer(io.BytesIO(body)) if body else None
        response = await self._agent.request(method.encode(), url.encode(), headers, producer)
        reader = _Body()
        response.deliverBody(reader)
        return Answer(response.code, response.headers, _text(await reader.complete, response.headers))


def _text(body: bytes, headers: Headers) -> str:
    """The body in the encoding that the server names, or that it seems to have."""
    about = Message()
    about["Content-Type"] = (headers.getRawHeaders("Content-Type") or [""])[0]
    try:
        return body.decode(about.get_content_charset() or "utf-8")
    except (LookupError, UnicodeDecodeError):
        return body.decode(_LATIN_1)


class Forwarder(ApplicationSession):
    """Sends each event of some topics to a URL, as JSON: `{"args": [...], "kwargs": {...}}`.

    `extra` has `subscriptions`, a list of `topic`, `url` and perhaps `match`, and may have `method` (POST) and
    `expectedcode`, the status without which the log tells of an event.
    """

    def __init__(self, config: Any = None) -> None:
        super().__init__(config)
        self._client: Final = _Client()
        self._turns: Final = defer.DeferredSemaphore(_AT_ONCE)

    async def onJoin(self, details: Any) -> None:  # noqa: N802 - Autobahn's name
        """Subscribe to the topics."""
        for each in _required(self.config.extra, "subscriptions"):
            topic, url = _required(each, "topic"), _required(each, "url")
            options = SubscribeOptions(match=each.get("match", "exact"))
            await self.subscribe(partial(self._forward, topic, url), topic, options=options)

    def _forward(self, topic: str, url: str, *args: Any, **kwargs: Any) -> None:
        shown = shown_url(url)
        if len(self._turns.waiting) >= _WAITING_EVENTS_MAX:
            _log.error("an event of {topic} is not sent to {url}, which is too slow", topic=topic, url=shown)
            return
        body = json.dumps({"args": args, "kwargs": kwargs}, separators=(",", ":"), ensure_ascii=False)
        headers = Headers({"Content-Type": ["application/json"]})
        asked = self._turns.run(self._client.ask, self.config.extra.get("method", "POST"), url, body, headers)
        asked.addCallback(self._check, topic, shown)
        asked.addErrback(
            lambda failure: _log.error(
                "an event of {topic} did not reach {url}: {why}",
                topic=topic,
                url=shown,
                why=shown_error(reason_of(failure), url),
            )
        )

    def _check(self, answer: Answer, topic: str, url: str) -> None:
        expected = self.config.extra.get("expectedcode")
        if expected and answer.code != expected:
            _log.error(
                "an event of {topic} was answered by {url} with {code} and not {expected}",
                topic=topic,
                url=url,
                code=answer.code,
                expected=expected,
            )


class Callee(ApplicationSession):
    """Answers calls of a procedure by what a server answers: `{"code": 200, "content": "...", "headers": {...}}`.

    `extra` has `procedure` and `baseurl`. Calls have the keywords `method`, `url`, which starts at the base and stays
    on its server, and perhaps `body`, `headers` and `params`.
    """

    def __init__(self, config: Any = None) -> None:
        super().__init__(config)
        self._client: Final = _Client()

    async def onJoin(self, details: Any) -> None:  # noqa: N802 - Autobahn's name
        """Register the procedure."""
        _required(self.config.extra, "baseurl")
        await self.register(self._request, _required(self.config.extra, "procedure"))

    async def _request(
        self,
        method: str = "GET",
        url: str = "",
        body: str = "",
        headers: Mapping[str, str | Iterable[str]] | None = None,
        params: Mapping[str, str] | None = None,
    ) -> dict[str, Any]:
        base = self.config.extra["baseurl"]
        whole = urljoin(base, url)
        if urlsplit(whole)[:2] != urlsplit(base)[:2]:
            raise ApplicationError(ApplicationError.INVALID_ARGUMENT, f"url: leads away from {shown_url(base)}")
        if params:
            whole += ("&" if urlsplit(whole).query else "?") + urlencode(params, doseq=True)
        given = {name: [value] if isinstance(value, str) else list(value) for name, value in (headers or {}).items()}
        try:
            answer = await self._client.ask(method, whole, body, Headers(given))
        except Exception as error:
            reason = shown_error(reason_of(Failure(error)), whole)
            raise ApplicationError("wamp.error.runtime_error", f"{shown_url(whole)}: {reason}") from None
        told = {
            name.decode(): [each.decode(_LATIN_1) for each in all_] for name, all_ in answer.headers.getAllRawHeaders()
        }
        return {"code": answer.code, "content": answer.text, "headers": told}


def _required(section: Any, key: str) -> Any:
    """A value of `extra` without which there is nothing to do."""
    if not isinstance(section, Mapping) or key not in section:
        raise ValueError(f"extra has no {key}")
    return section[key]
