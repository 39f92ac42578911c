"""Declares the parameters of the POST routes that change something, so that each request can be checked and audited."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final

import attrs

from wampha.admin.http.server import NO, YES, Handler, HttpRequest, Respond, Routes

_EMPTY_BODIES: Final = (b"", b"{}")


def _named_realm(request: HttpRequest) -> str | None:
    """Return the realm of an action that its parameter `realm` limits."""
    return request.query.get("realm")


@attrs.frozen
class Action:
    """The handler of a POST route, and the names of its URL parameters. Handler and audit log see only these.

    An action refuses any input that it would ignore. That input may be meant to delete less, or to name another node.
    """

    handler: Handler
    targets: tuple[str, ...] = ()  # required parameters
    options: tuple[str, ...] = ()
    flags: tuple[str, ...] = ()  # options that mean yes or no
    own_node: Callable[[], str] | None = None  # returns the default of the option `node`
    has_body: bool = False  # the handler reads the request's body
    realm_of: Callable[[HttpRequest], str | None] = _named_realm  # returns the only realm that a request affects

    @staticmethod
    def of(handler: Handler) -> Action:
        """Return the action of a POST route. A plain handler takes no parameters."""
        return handler if isinstance(handler, Action) else Action(handler)

    def __call__(self, request: HttpRequest, respond: Respond) -> None:
        self.handler(request._replace(query=self.parameters(request)), respond)

    def stays_within(self, realm: str, request: HttpRequest) -> bool:
        """Return True if the request affects only this realm. A parameter that the action lacks has no effect."""
        return self.realm_of(request._replace(query=self.parameters(request))) == realm

    def audit_fields(self, path: str, request: HttpRequest, **sender: str) -> dict[str, str]:
        """Return the fields of the request's audit record. They omit the body, which holds payloads."""
        own = {**sender, "action": path[1:]}
        return own | self.parameters(request) | own  # `own` comes first, and no parameter replaces its fields

    def parameters(self, request: HttpRequest) -> dict[str, str]:
        """Return the action's own parameters in `request`, with the default for `node`."""
        own = (*self.targets, *self.options, *self.flags)
        found = {name: request.query[name] for name in own if name in request.query}
        if self.own_node is not None and not found.get("node"):
            found["node"] = self.own_node()
        return found

    def problem(self, request: HttpRequest) -> str | None:
        """Return the reason to refuse `request`, or None if it is valid."""
        for name in self.targets:
            if not request.query.get(name):
                return f"The parameter `{name}` is missing or empty."
        for name in self.flags:
            if request.query.get(name, "").lower() not in (*YES, *NO):
                return f"The parameter `{name}` must be 1 or 0."
        return self._unused_input(request)

    def _unused_input(self, request: HttpRequest) -> str | None:
        own = (*self.targets, *self.options, *self.flags)
        takes = f"only these URL parameters: {', '.join(own)}" if own else "no parameters"
        scope = "" if self.own_node or self.targets else ", and affects only the node that gets the request"
        if unknown := [name for name in request.query if name not in own]:
            return f"The parameter {unknown[0]!r} is unknown. This action takes {takes}{scope}."
        if not self.has_body and request.body.strip() not in _EMPTY_BODIES:
            return f"The request must have no body. This action takes {takes}{scope}."
        if request.repeats:
            return "A parameter is given twice. Send one request for each value."
        if request.query.get("node") == "":
            return (
                "The parameter `node` is empty. Name a node, or omit the parameter for the node that gets the request."
            )
        return None


def wrapped(routes: Routes, wrapper: Callable[..., None], exempt: str = "") -> Routes:
    """Call `wrapper(path, method, handler, request, respond)` in place of each handler, except for method `exempt`."""
    return {
        path: {
            method: each if method == exempt else partial(wrapper, path, method, each)
            for method, each in methods.items()
        }
        for path, methods in routes.items()
    }
