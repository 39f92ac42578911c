"""Only `session_states.py` writes to the fields of a session and of its states."""

from __future__ import annotations

import ast
from pathlib import Path

import pytest

from wampha.extensions.mqtt import session_states
from wampha.extensions.mqtt.session_states import BaseSession, Offline, Opening

OWNER = Path(session_states.__file__)
INHERITED = ("connection", "group", "peer", "queue", "realm")
FIELDS = {*BaseSession.__slots__, *INHERITED, *Opening.__struct_fields__, *Offline.__struct_fields__}
# These belong to a queue, a message, a connection's outbox or a WAMP session.
OTHER_OBJECTS = {
    "client.py": {"self.session.grant"},
    "connection.py": {"self.outbox.peer"},
    "durable.py": {"outgoing.inbox", "outgoing.window", "self._outgoing.inbox"},
    "moves.py": {"message.expires_at", "session.was_chosen_by_role"},
    "translator.py": {"message.expires_at"},
}


def writes_to_sessions(source):
    """Return the targets that have the name of a session's field, or whose object is called `session`."""
    is_session_class = "(BaseSession)" in source or "(ProtocolClient)" in source
    found = set()
    for node in ast.walk(ast.parse(source)):
        if not isinstance(node, ast.Attribute) or isinstance(node.ctx, ast.Load):
            continue
        holder = ast.unparse(node.value)
        if holder == "self" and not is_session_class:
            continue
        if node.attr in FIELDS or holder.endswith("session"):
            found.add(ast.unparse(node))
    return found


def test_no_other_module_writes_to_a_session():
    writes = {path.name: writes_to_sessions(path.read_text()) for path in OWNER.parent.rglob("*.py") if path != OWNER}
    assert {name: found for name, found in writes.items() if found} == OTHER_OBJECTS, "add a method to `BaseSession`"


@pytest.mark.parametrize(
    "source",
    [
        "taker.has_gap |= True",
        "del taker.wamp",
        "taker.connection, other = None, 1",
        "offline.expires_at = 0",
        "taker.state.on_ended = None",
        "self._session.new_field = 1",
        "class Session(BaseSession):\n    def stop(self): self.state = None",
        "class Client(ProtocolClient):\n    def stop(self): self.connection = None",
    ],
)
def test_each_kind_of_write_is_found(source):
    assert len(writes_to_sessions(source)) == 1
