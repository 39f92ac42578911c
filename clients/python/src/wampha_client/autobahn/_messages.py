"""The messages that Autobahn's own classes cannot express."""

from __future__ import annotations

from typing import Any, Final, NamedTuple

from autobahn.wamp.message import Message, Result


class Listed(Message):
    """An outgoing message from the list that WAMP specifies, with any details."""

    def __init__(self, fields: list[Any]) -> None:
        super().__init__()
        self._fields: Final = fields

    def marshal(self) -> list[Any]:
        return self._fields


class Frozen(Message):
    """An outgoing message that waits. It keeps bytes, because the application may change its arguments meanwhile."""

    def __init__(self, message: Any, codec: Any) -> None:
        """Raises the codec's error for a payload that it cannot carry."""
        super().__init__()
        self.original: Final = message
        self.data: Final[bytes] = message.serialize(codec)
        self._codec: Final = codec

    def marshal(self) -> list[Any]:
        fields: list[Any] = self._codec.unserialize(self.data)[0]
        return fields

    def serialize(self, serializer: Any) -> Any:
        if serializer is self._codec:
            return self.data
        return super().serialize(serializer)


class Offer(NamedTuple):
    """A node's notice that the session may move."""

    step_s: float  # the node waits this long for each of the client's next two messages

    def marshal(self) -> list[Any]:
        return [Result.MESSAGE_TYPE, 0, {"x_handover": self.step_s}]


class ResultParser:
    """A replacement for Autobahn's parser of RESULT, which drops the details of a notice."""

    @staticmethod
    def parse(fields: list[Any]) -> Any:
        result = Result.parse(fields)
        if fields[1] == 0 and "x_handover" in fields[2]:
            return Offer(fields[2]["x_handover"])
        return result


def movable_hello(hello: Any, former: str) -> Listed:
    """Return a copy of HELLO that asks for offers, and names the former session. It must have the role `caller`.

    Autobahn's parser drops the `agent` in WELCOME. Wampha answers `x_former` with `x_handle`, which identifies it.
    """
    kind, realm, details = hello.marshal()
    details["roles"]["caller"].setdefault("features", {})["x_handover"] = True
    details["x_former"] = former
    return Listed([kind, realm, details])
