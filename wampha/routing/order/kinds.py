"""The kinds of steps in a session's pipeline, and the tables that say which may pass which (protocol rules 80-82).

A meta call that changes something has its procedure's name as its kind.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

Kinds = frozenset[str]

TRAFFIC: Final = "traffic"  # CALL, or PUBLISH of an event that is not stored
ANSWER: Final = "answer"  # YIELD, ERROR or CANCEL, which need no permission
STORE: Final = "store"  # PUBLISH of a retained event, or on a topic with a history
ADD: Final = "add"  # SUBSCRIBE or REGISTER
WATCH: Final = "watch"  # SUBSCRIBE to meta events, which must include those of the session's later requests
REMOVAL: Final = "removal"  # UNSUBSCRIBE or UNREGISTER, and their meta events
QUERY: Final = "query"  # a meta call that changes nothing and reads no stored event
STORE_QUERY: Final = "store query"  # a meta call that reads stored events
TESTAMENT: Final = "testament"  # a meta call that adds or flushes testaments
END: Final = "end"  # GOODBYE, ABORT or a lost connection
JOINED: Final = "joined"  # the session's `on_join`
ADDED: Final = "added"  # the meta events of a SUBSCRIBE or REGISTER

# Kind -> the unfinished earlier steps that it need not wait for. Any other kind passes only its own.
PASSES: Final[Mapping[str, Kinds]] = {
    TRAFFIC: frozenset((QUERY,)),
    ANSWER: frozenset((QUERY,)),
    STORE: frozenset((QUERY,)),
    STORE_QUERY: frozenset((QUERY,)),
    ADD: frozenset((ADDED,)),
    WATCH: frozenset(),
    END: frozenset((JOINED, ADDED)),  # `on_leave` follows those events in the log
}

# Kind -> the unfinished earlier steps that don't keep it from entering the log. Other kinds never start early.
STARTS_PAST: Final[Mapping[str, Kinds]] = {
    ADD: frozenset((ADD, ADDED, STORE, TRAFFIC, ANSWER, REMOVAL)),
    WATCH: frozenset((WATCH,)),
    STORE: frozenset((STORE, TRAFFIC, ANSWER, QUERY)),
}
# For a request whose early start could change the outcome of a waiting message, or the order that others observe.
ONLY_PAST_STARTED: Final[Kinds] = frozenset((ADD, ADDED, WATCH, STORE))

# The unfinished steps that a session without a connection abandons. ADD counts only without meta subscribers.
MOOT: Final[Kinds] = frozenset((JOINED, ADDED, WATCH, REMOVAL, QUERY, STORE_QUERY))
