"""The states of a session. It has one of each kind, because it can drain or leave in the middle of a move."""

from __future__ import annotations

from enum import Enum, IntEnum, auto


class Phase(IntEnum):
    """A step in a session's life. A session may skip steps, but never returns to an earlier one."""

    JOINING = auto()  # until WELCOME
    JOINED = auto()
    DRAINING = auto()  # it finishes its calls, and starts no move
    LEAVING = auto()  # it takes no further messages to send, and GOODBYE follows the earlier ones
    ENDED = auto()


class Place(Enum):
    """A step in a session's move. A failed move returns from MOVING to SETTLED."""

    SETTLED = auto()  # it has one connection
    MOVING = auto()  # its messages wait until one of the two nodes has the session
    MOVED = auto()  # its running calls still use the old connection
