"""The kinds of steps in a session's pipeline, and the tables that say which may pass which (protocol rules 80-82).

A session's messages take effect in the order sent, but waiting for the log after each request would be slow. So:

* `PASSES` lets a message pass the unfinished requests that it cannot depend on (rule 81).
* `STARTS_PAST` lets a request enter the log before its turn, unless other sessions could notice that. Requests that
  are sent together then share log entries (rule 82).

A meta call that changes something has its procedure's name as its kind.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

Kinds = frozenset[str]

TRAFFIC: Final = "traffic"  # CALL of an application's procedure, or a message with an unusable payload
EVENT: Final = "event"  # PUBLISH of an event that is not stored
ANSWER: Final = "answer"  # YIELD, ERROR or CANCEL, which need no permission
STORE: Final = "store"  # PUBLISH of a retained event, or on a topic with a history
ADD: Final = "add"  # SUBSCRIBE or REGISTER
FORCE: Final = "force"  # REGISTER with `force_reregister`, which the replaced callees notice before REGISTERED
WATCH: Final = "watch"  # SUBSCRIBE to meta events, which must include those of the session's later requests
WATCH_SESSIONS: Final = "watch sessions"  # SUBSCRIBE to `on_join` or `on_leave` only; these start together
REMOVAL: Final = "removal"  # UNSUBSCRIBE or UNREGISTER, and their meta events
UNWATCH: Final = "unwatch"  # UNSUBSCRIBE from meta events, which must include those of the earlier requests
QUERY: Final = "query"  # a meta call that changes nothing and reads no stored event
STORE_QUERY: Final = "store query"  # a meta call that reads stored events
TESTAMENT: Final = "testament"  # a meta call that adds or flushes testaments
CHECK: Final = "check"  # a testament's payload check, which later testaments must not pass
REPEAT: Final = "repeat"  # the router publishes the session's retained event again (rule 584)
END: Final = "end"  # GOODBYE, ABORT or a lost connection
JOINED: Final = "joined"  # the session's `on_join`
ADDED: Final = "added"  # the meta events of a SUBSCRIBE or REGISTER
SYNC: Final = "sync"  # acknowledgements that wait for the disks; only END waits for them (rule 440)


class _Passes(dict[str, Kinds]):
    def __missing__(self, kind: str) -> Kinds:
        return frozenset((kind, SYNC))


# Kind -> the unfinished earlier steps that it need not wait for. Any other kind passes only its own and SYNC.
PASSES: Final = _Passes(
    {
        TRAFFIC: frozenset((QUERY, SYNC)),
        ANSWER: frozenset((QUERY, SYNC)),
        **dict.fromkeys((EVENT, STORE), frozenset((QUERY, STORE, SYNC))),  # the broker keeps publications in order
        STORE_QUERY: frozenset((QUERY, SYNC)),
        ADD: frozenset((ADDED, SYNC)),
        FORCE: frozenset((ADDED, SYNC)),
        WATCH: frozenset((SYNC,)),
        WATCH_SESSIONS: frozenset((ADDED, SYNC)),
        END: frozenset((JOINED,)),  # `on_leave` follows `on_join` in the log
    }
)

# Kind -> the unfinished earlier steps that don't keep it from entering the log. Other kinds never start early.
STARTS_PAST: Final[Mapping[str, Kinds]] = {
    ADD: frozenset((ADD, ADDED, FORCE, WATCH_SESSIONS, STORE, EVENT, TRAFFIC, ANSWER, REMOVAL, SYNC)),
    FORCE: frozenset((FORCE, ADDED, SYNC)),
    WATCH: frozenset((WATCH, WATCH_SESSIONS, SYNC)),
    WATCH_SESSIONS: frozenset((WATCH, WATCH_SESSIONS, ADD, ADDED, SYNC)),
    STORE: frozenset((STORE, EVENT, TRAFFIC, ANSWER, QUERY, SYNC)),
}
# The kinds that have always started when later steps see them in the window.
STARTED: Final[Kinds] = frozenset((ADD, ADDED, FORCE, WATCH, WATCH_SESSIONS, STORE, SYNC))
# The kinds whose effects an authorizer cannot notice before it gets the next question (rule 88).
UNNOTICED: Final[Kinds] = (STARTED - {STORE}) | {STORE_QUERY}
# Meta events wait for SUBSCRIBED and REGISTERED (rule 87). So those must not follow a step that waits for meta events.
ADD_IF_WATCHED: Final[Kinds] = frozenset((ADD, ADDED, FORCE, STORE, SYNC))

# The started steps that a session without a connection abandons.
MOOT: Final[Kinds] = frozenset((JOINED, WATCH, WATCH_SESSIONS, QUERY, STORE_QUERY))
MOOT_IF_UNWATCHED: Final[Kinds] = MOOT | {ADD, ADDED, REMOVAL}
