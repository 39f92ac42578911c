"""Build log commands and apply them to a state machine."""

from __future__ import annotations

from typing import Any

from tests.unit.ledger.storing import Process, event
from wampha.base.metrics import Counters
from wampha.state.commands import Command, InboxStoreBatch, Incarnation, Outcome, Posted, Up, encode
from wampha.state.inbox_requests import InboxLimits
from wampha.state.machine import Machine
from wampha.state.session_updates import Join, Kill, Transport

A = Incarnation("a", 1)
B = Incarnation("b", 2)
ANN = ("ann", "user", "verified", False)
LIMITS = InboxLimits(1000, 1 << 20, 1 << 28)


class Log:
    """A machine that applies commands at consecutive indexes."""

    def __init__(self) -> None:
        self.counters = Counters()
        self.machine = Machine(self.counters)
        self.index = 0

    def __call__(self, command: Command) -> Outcome:
        return self.raw(encode(command))

    def raw(self, data: bytes) -> Outcome:
        self.index += 1
        return self.machine.apply(self.index, data)


def up(owner: Incarnation, *succeeds: int) -> Up:
    return Up(owner, succeeds, f"{owner.name}:1", "1")


def join(session: int, realm: str = "realm1", authid: str = "", role: str = "user") -> Join:
    return Join(session, realm, authid or f"id{session}", role, "anonymous", "static", Transport("rawsocket"))


def kill(of: str, value: int | str, spared: int = 0, realm: str = "realm1") -> Kill:
    return Kill(realm, of, value, spared, "wamp.close.normal", None)


def posted(publication: int, topic: str = "a", *more: Any) -> Posted:
    return Posted("realm1", event(publication, topic, data=b"x" * (publication % 50)), False, (), b"", *more)


def write(process: Process, *requests: Any) -> None:
    number = process.machine.tables.kept.handled_of(process.incarnation).number + 1
    assert process.execute(InboxStoreBatch(process.incarnation, number, 9, 9999, requests)) is Outcome.OK
