"""The services of the client for its parts."""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack
from contextvars import Context, ContextVar, copy_context
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final

from wampha_client._scope import Interrupted, Loop, Outcome, run
from wampha_client._values import TIMEOUT, Call, Encoder, Event, Outgoing, WampError, failure

if TYPE_CHECKING:  # the serializers import `LOG`
    from wampha_client._serializer import Payload, Serializer

LOG: Final = logging.getLogger("wampha_client")
TIMEOUT_S: Final = 30.0  # unless the program states another
_NOTE: Final = "Wampha client: "

type Hook[T] = Callable[[T], AbstractContextManager[object]]

SERVER_URL: Final = ContextVar("wampha_client.server_url", default="")  # for spans; set while hooks run


def log_error(error: BaseException) -> None:
    is_expected = isinstance(error, WampError) and error.__traceback__ is None
    origin = "".join(f" ({note.removeprefix(_NOTE)})" for note in _notes(error) if _is_ours(note))
    LOG.error("%s%s", str(error) or repr(error), origin, exc_info=None if is_expected else error)


def _notes(error: BaseException) -> Sequence[Any]:
    """Return an exception's notes. Its class may have a `__getattr__` that raises anything."""
    notes = vars(error).get("__notes__")
    return notes if isinstance(notes, Sequence) else ()


def _is_ours(note: object) -> bool:
    return isinstance(note, str) and note.startswith(_NOTE)


def _entered[T](hooks: Sequence[Hook[T]], subject: T) -> ExitStack[bool | None]:
    """Enter the context manager of each hook, and return one that leaves them all."""
    with ExitStack() as stack:
        for hook in hooks:
            stack.enter_context(hook(subject))
        return stack.pop_all()
    raise RuntimeError("A hook has failed, and an earlier one has suppressed the exception.")


@dataclass
class Host:
    """The client's settings, and its way to run the application's handlers."""

    loop: Loop
    realm: str
    timeout_s: float
    heartbeat_s: float
    on_error: Callable[[BaseException], object]
    encoder: Encoder | None
    serializer: Serializer
    request_hooks: Sequence[Hook[Outgoing]]
    handler_hooks: Sequence[Hook[Call | Event]]
    has_stated_timeout: bool = False  # the program has chosen `timeout_s`
    context: Context = field(default_factory=copy_context)  # that of `start`; each handler gets a copy
    url: str = ""  # of the latest connection
    trying: Callable[[], list[str]] = list  # describes the URLs of an unfinished login attempt
    is_started: bool = False
    problem: BaseException | None = None  # the reason why the client is not connected
    running: set[Outcome[Any]] = field(default_factory=set)  # the handlers of calls, also from earlier sessions

    def encode_payload(self, args: Sequence[Any], kwargs: Mapping[str, Any]) -> Payload:
        """Serialize the application's values. Raises TypeError or ValueError if the client cannot send one."""
        return self.serializer.encode_payload(args, kwargs, self.encoder)

    def attempt(self, function: Callable[..., object], *args: Any) -> Outcome[Any]:
        """Run a function of the application with its own context variables."""
        return self.context.copy().run(self.loop.attempt, function, *args)

    def enter[T](self, hooks: Sequence[Hook[T]], subject: T) -> ExitStack[bool | None]:
        """Enter the hooks. Call it only in the subject's own copy of the context variables."""
        SERVER_URL.set(self.url)
        return _entered(hooks, subject)

    def report(self, error: BaseException) -> None:
        self.attempt(self.on_error, error).when_failed(_unless_interrupted(log_error))

    def report_about(self, message: Call | Event | None, error: BaseException) -> None:
        """Report an error with a note that names the realm, and the call or event that caused it."""
        origin = f"realm {self.realm!r}"
        if isinstance(message, Call):
            origin = f"procedure {message.procedure!r}, {origin}, caller {_shown(message.caller)}"
        elif isinstance(message, Event):
            origin = f"topic {message.topic!r}, {origin}, publisher {_shown(message.publisher)}"
        others = [note for note in _notes(error) if not _is_ours(note)]  # it may be raised again
        vars(error)["__notes__"] = [*others, _NOTE + origin]  # `add_note` fails for a frozen dataclass
        self.report(error)

    def notify(self, handler: Callable[..., object], *args: Any) -> Outcome[Any]:
        """Run a handler, and report its exception."""
        outcome = self.attempt(handler, *args)
        outcome.when_failed(_unless_interrupted(self.report))
        return outcome

    def deliver(self, handler: Callable[[Event], object], event: Event) -> Outcome[Any]:
        """Run an event's handler inside the hooks, and report its exception."""
        if self.handler_hooks:
            outcome = run(self._deliver_in_hooks(handler, event), self.context.copy())
        else:
            outcome = self.attempt(handler, event)
        outcome.when_failed(_unless_interrupted(lambda error: self.report_about(event, error)))
        return outcome

    async def _deliver_in_hooks(self, handler: Callable[[Event], object], event: Event) -> None:
        """Use no task, so that a plain handler still runs before the next message."""
        with self.enter(self.handler_hooks, event):
            await self.loop.attempt(handler, event)

    def timed_out(self, what: str) -> WampError:
        """Build the error for something that took too long. It names the connection's problem, if there is one."""
        cause = f" The client is not connected: {self.problem}" if self.problem else ""
        if trying := self.trying():
            cause += f" The client is trying {', '.join(trying)}."
        if not self.is_started:
            cause = " The client was not started. Use `async with client`, or `with TestClient(app)` for its lifespan."
        return failure(TIMEOUT, f"{what} took too long.{cause}")


def _shown(authid: str | None) -> str:
    return "not disclosed" if authid is None else repr(authid)


def _unless_interrupted(report: Callable[[BaseException], None]) -> Callable[[BaseException], None]:
    return lambda error: None if isinstance(error, Interrupted) else report(error)
