"""Drain a router, and follow the calls that are in flight."""

from __future__ import annotations

from typing import Any

from tests.support.core import Node, Peer
from tests.unit.routing.steps import numbers
from wampha.messages.model import Error, Invocation, Result

ANSWER_S = 1.0


def drain(node: Node) -> None:
    node.drain(spread_s=0.0, answer_s=ANSWER_S, done=lambda: None)


def serve(callee: Peer, messages: list[Any] | None = None) -> list[int]:
    """Answer the callee's INVOCATIONs, and return their numbers."""
    invocations = [each for each in messages or callee.take() if type(each) is Invocation]
    for invocation in invocations:
        callee.result(invocation.request, invocation.payload)
    return numbers(invocations)


def outcomes(messages: list[Any]) -> list[Any]:
    """Return the number of each RESULT and the URI of each ERROR."""
    answers = [each for each in messages if type(each) in (Result, Error)]
    return [each.error if type(each) is Error else numbers([each])[0] for each in answers]
