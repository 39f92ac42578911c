"""Handle the topics that start with `$` and have a meaning at other brokers. An unsupported one must not be silent."""

from __future__ import annotations

import re
from functools import cache
from typing import Final

from wampha.extensions.mqtt.topics import SHARE, split_group
from wampha.extensions.mqtt.wire.packets import Reason, Refused
from wampha.names.patterns import PatternIndex
from wampha.state.tables import Route
from wampha.system.logger import Logger

_BRIDGE_STATE: Final = re.compile(r"\$SYS/broker/connection/[^/]*/state")
_OWN_TOPICS: Final = ("$SYS.", "$share.")
_FOREIGN_PREFIXES: Final = {  # of EMQX's subscriptions
    "$queue/": "to share a subscription, use $share/GROUP/",
    "$exclusive/": "there are no exclusive subscriptions",
}


def is_bridge_state(topic: str) -> bool:
    """Return True for the topic on which a Mosquitto reports its bridge: 1 after connecting, and 0 as its will."""
    return _BRIDGE_STATE.fullmatch(topic) is not None


def checked_group(text: str) -> tuple[str, str]:
    """Like `split_group`, but raise Refused for a malformed group. Warn of other brokers' prefixes."""
    group, rest = split_group(text)
    is_malformed = text.startswith(SHARE) and (not (group and rest) or "+" in group or "#" in group)
    if is_malformed or rest.startswith(SHARE):
        raise Refused(
            "a shared subscription has the form $share/GROUP/FILTER, with a plain GROUP", Reason.FILTER_INVALID
        )
    for prefix in filter(rest.startswith, _FOREIGN_PREFIXES):
        _warn_once(prefix)
    return group, rest


@cache
def _warn_once(prefix: str) -> None:
    message = "a client has subscribed below {prefix}, which is an ordinary topic here; {advice}"
    Logger(namespace="wampha.mqtt").warn(message, prefix=prefix, advice=_FOREIGN_PREFIXES[prefix])


def check_publishing(topic: str, uri: str, routes: PatternIndex[Route] | None) -> None:
    """Raise Refused if no client may publish on this topic, which has this WAMP name. `routes` are the realm's."""
    if uri.startswith(_OWN_TOPICS) and not is_bridge_state(topic):
        raise Refused("clients cannot publish below $SYS or $share, except for a bridge's state", Reason.NOT_AUTHORIZED)
    if uri.startswith("$delayed.") and not (routes and any(each.topic[:1] == "$" for each in routes.match(uri))):
        cause = "delayed publishing is not supported; omit the prefix, or let a backend subscribe to $delayed/#"
        raise Refused(cause, Reason.TOPIC_INVALID)
