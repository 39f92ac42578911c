"""How sessions end, and which ends are final.

Client libraries take GOODBYE and ABORT as the last word: after them autobahn-js and wampy.js never connect again. So
they are said only where coming back would be in vain, or is not wanted. What passes is not said: the connection ends in
the way after which every library comes back by itself (`Client.close_for_reconnect`; decision 34).
"""

from __future__ import annotations

import enum
from collections.abc import Callable
from typing import Final, NamedTuple

from wampha.auth.cookie import LOGOUT
from wampha.errors import Unavailable

SYSTEM_SHUTDOWN: Final = "wamp.close.system_shutdown"
Word = Callable[[], None]  # tells one client of its end


class How(enum.Enum):
    """By what a session ends, or the way to one. The value is the kind of its line in the audit log."""

    # The client's doing: nothing is left to be said.
    LEFT = "left"  # GOODBYE
    ABORTED = "aborted"  # ABORT
    LOST = "lost"  # its connection ended without a word, or it did not come back in time
    CUT = "cut"  # it did not answer, or did not read
    # Final: GOODBYE to who has a session, ABORT to everybody else and for each violation.
    VIOLATION = "violation"  # it broke the protocol
    REFUSED = "refused"  # no such realm or role, a wrong proof, no HELLO
    EXPELLED = "expelled"  # killed, logged out; its realm, role or principal was taken away
    # It passes.
    SENT_AWAY = "sent_away"  # this node stops, was fenced, or cannot keep the session
    UNAVAILABLE = "unavailable"  # no lease, no quorum, no authenticator, no room: there may be soon, or elsewhere

    @property
    def passes(self) -> bool:
        """Whether the client should come back by itself."""
        return self in _PASSING


_PASSING: Final = frozenset((How.SENT_AWAY, How.UNAVAILABLE))


class Ending(NamedTuple):
    """One end, in whose words ever."""

    how: How
    reason: str = ""  # the URI of GOODBYE or ABORT, or what stands for it
    message: str | None = None

    def told(self) -> dict[str, str]:
        """What the audit log says of it, as far as anybody has said it."""
        return {name: words for name, words in (("reason", self.reason), ("message", self.message)) if words}


LOST: Final = Ending(How.LOST)
LOGGED_OUT: Final = Ending(
    How.EXPELLED,
    LOGOUT,
    "The user has logged out in another session, or somebody else has logged in with this browser.",
)
STOPPING: Final = Ending(How.SENT_AWAY, SYSTEM_SHUTDOWN, "This node is being stopped; connect to another one.")
SUSPENDED: Final = Ending(
    How.UNAVAILABLE, Unavailable.uri, "This node does not serve at the moment; connect to another one."
)
# Of a session whose id turned out to be another one's.
ID_TAKEN: Final = Ending(How.SENT_AWAY, Unavailable.uri, "Another session has this id; connect again.")
# Of sessions that can be resumed.
NOT_RESUMED: Final = Ending(How.LOST, "wamp.error.timeout", "The session was not resumed in time.")
OVERFLOWED: Final = Ending(
    How.SENT_AWAY, "wampha.close.buffer_full", "More waited for the session than its realm allows."
)
LOST_ON_ITS_WAY: Final = Ending(How.SENT_AWAY, Unavailable.uri, "The session was lost on its way to another node.")


def fenced(sentence: str) -> Ending:
    """This incarnation is dead, for the reason that the sentence says."""
    return Ending(How.SENT_AWAY, SYSTEM_SHUTDOWN, f"{sentence[:1].upper()}{sentence[1:]}; connect to another node.")
