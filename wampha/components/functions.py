"""Build a component's WAMP session from plain functions, like Crossbar.io's component type `function`."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Final, cast

import msgspec
import txaio
from autobahn.twisted.wamp import ApplicationSession
from autobahn.wamp.exception import ApplicationError
from autobahn.wamp.types import CallDetails, ComponentConfig, RegisterOptions

Function = Callable[..., Any]
# The authid and role of the router's own sessions. Check both: a realm may also give that role to clients.
_ROUTER: Final = ("wampha", "trusted")
_INVOCATION_POLICY: Final = "roundrobin"  # every node may run this component, and they share the calls


def callback_session(config: ComponentConfig, callbacks: Mapping[str, Function]) -> Any:
    """Return a WAMP session that calls `callbacks` on its events, such as `join`. Their errors are only logged."""
    session: Any = cast(Any, ApplicationSession)(config)
    for event, function in callbacks.items():
        session.on(event, function)
    return session


class FunctionCallee(ApplicationSession):
    """A session that registers the function returned by `create` as a procedure that only the router may call.

    The function's results may be secret, so clients are refused even if they have permission to call `*`.
    """

    def __init__(self, config: ComponentConfig, create: Function, procedure: str) -> None:
        """`create` receives the component's `extra`, and None in place of Crossbar.io's controller.

        Both `create` and the function it returns may be asynchronous. If `create` fails, the component fails.
        """
        super().__init__(config)
        self._create: Final = create
        self._procedure: Final = procedure

    async def onJoin(self, details: Any) -> None:  # noqa: N802 - Autobahn's name
        function = await _call(self._create, self.config.extra, None)
        if not callable(function):
            raise TypeError(f"{self._create.__name__} must return a function, but returned {function!r}")

        async def answer(*args: Any, call: CallDetails) -> Any:
            if (call.caller_authid, call.caller_authrole) != _ROUTER:
                raise cast(Any, ApplicationError)(
                    "wamp.error.not_authorized", "Only the router may call this procedure."
                )
            return _serializable(await _call(function, *args))

        options = cast(Any, RegisterOptions)(invoke=_INVOCATION_POLICY, details_arg="call")
        await self.register(answer, self._procedure, options)


def _call(function: Function, *args: Any) -> Any:
    """Call `function` and wrap its result or exception in a Deferred."""
    return cast(Any, txaio).as_future(function, *args)


def _serializable(answer: Any) -> Any:
    """Make a dict's values serializable: unknown types, as from a database, become strings.

    Return a str, bool or None unchanged. Raises TypeError for any other result.
    """
    if not isinstance(answer, str | bool | dict | None):  # None denies the request
        raise TypeError(f"the function must return a str, bool, dict or None, not {type(answer).__name__}")
    return msgspec.to_builtins(answer, enc_hook=str)
