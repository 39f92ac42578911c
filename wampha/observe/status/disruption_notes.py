"""Turns the disruptions that processes have counted (`wampha/base/disruptions.py`) into the notes of the status.

A process's tallies name users. They go only to nodes that ask for them, and never into `/status` as they are.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, Final, Literal

from wampha.base.disruptions import DISRUPTION_TEXT_MAX, FRESH_MINUTES, Disruptions, Share, User
from wampha.base.problems import quoted
from wampha.base.status import ClusterReport, NodeStatus, ShareStatus, TallyStatus
from wampha.routing.failures import shortened

_REPORTED_SHARES: Final = 3  # for each reason and process
_NAMED_NODES: Final = 3
_ONGOING_S: Final = 10.0


def tallies_of(disruptions: Disruptions) -> list[TallyStatus]:
    """Return this process's tallies. Each has its own texts, so a node of another release can show it too."""
    return [
        TallyStatus(
            kind=reason.kind,
            effect=reason.effect,
            remedy=reason.remedy,
            repeats=reason.repeats,
            per_user=reason.per_user,
            count=total,
            age_s=round(age_s, 1),
            shares=[_share_status(share) for share in shares[:_REPORTED_SHARES]],
            normal_if=reason.normal_if,
            suspect_repeats=reason.suspect_repeats,
            suspects=[_share_status(share) for share in suspects[:_REPORTED_SHARES]],
        )
        for reason, total, age_s, shares, suspects in disruptions.fresh()
    ]


def _share_status(share: Share) -> ShareStatus:
    return ShareStatus(
        realm=shortened(share.user.realm),
        authid=shortened(share.user.authid),
        client_id=shortened(share.user.client_id),
        count=share.count,
        uri=shortened(share.uri),
        cause=shortened(share.cause, 2 * DISRUPTION_TEXT_MAX),
    )


def _without_tallies(node: NodeStatus) -> NodeStatus:
    """Return a copy of a node's status without its tallies, because those name users."""
    public = node.copy()
    public.pop("disruptions", None)
    return public


def with_disruption_notes(status: ClusterReport, *, with_users: bool) -> ClusterReport:
    """Return the cluster's status for `/status`, with one note for each reason in place of the nodes' tallies."""
    notes = disruption_notes(status["nodes"], with_users=with_users)
    return {**status, "nodes": [_without_tallies(node) for node in status["nodes"]], "disruptions": notes}


def disruption_notes(nodes: Iterable[NodeStatus], *, with_users: bool) -> list[dict[str, Any]]:
    """Return a note for each reason that is repeated on these nodes together."""
    notes = (_note(names, tallies, with_users=with_users) for names, tallies in _by_kind(nodes))
    return [note for note in notes if note is not None]


def _note(names: Sequence[str], tallies: Sequence[TallyStatus], *, with_users: bool) -> dict[str, Any] | None:
    """Return the note for one kind's tallies, or None if its cases are too rare."""
    reason = tallies[0]
    count = sum(tally["count"] for tally in tallies)
    suspect = _repeated_suspect(reason, tallies)
    largest = suspect or _largest_share(tallies, "shares")
    assert largest is not None
    repeats = largest["count"] if reason["per_user"] else count
    if repeats < reason["repeats"]:
        return None
    remedy = reason["remedy"]
    may_be_normal = bool(reason["normal_if"]) and suspect is None
    if may_be_normal:
        remedy = f"that is normal if {reason['normal_if']}; otherwise {remedy}"
    age_s = min(tally["age_s"] for tally in tallies)
    note: dict[str, Any] = {
        "node": names[0] if len(names) == 1 else None,
        "kind": reason["kind"],
        "message": f"{reason['effect']} ({_frequency(count, age_s, names)}); {remedy}",
        "subject": "",
        "count": count,
        "age_s": age_s,
        "may_be_normal": may_be_normal,
    }
    if with_users:
        note["message"] += _details(largest)
        note["largest_user"] = largest
    return note


def _repeated_suspect(reason: TallyStatus, tallies: Iterable[TallyStatus]) -> ShareStatus | None:
    """Return the share of the client that has more cases than a healthy one can have, or None."""
    suspect = _largest_share(tallies, "suspects")
    if suspect is None or suspect["count"] < reason["suspect_repeats"]:
        return None
    return suspect


def _by_kind(nodes: Iterable[NodeStatus]) -> Iterator[tuple[list[str], list[TallyStatus]]]:
    """Yield the names of the nodes that have a kind, and its tallies. A node has a tally from each worker."""
    names: dict[str, set[str]] = {}
    tallies: dict[str, list[TallyStatus]] = {}
    for node in nodes:
        for tally in node.get("disruptions", ()):
            names.setdefault(tally["kind"], set()).add(node["name"])
            tallies.setdefault(tally["kind"], []).append(tally)
    for kind in sorted(tallies):
        yield sorted(names[kind]), tallies[kind]


def _largest_share(tallies: Iterable[TallyStatus], table: Literal["shares", "suspects"]) -> ShareStatus | None:
    counts = Counter[User]()
    latest: dict[User, ShareStatus] = {}
    for tally in sorted(tallies, key=lambda tally: tally["age_s"]):
        for share in tally[table]:
            user = User(share["realm"], share["authid"], share["client_id"])
            counts[user] += share["count"]
            latest.setdefault(user, share)
    if not counts:
        return None
    user, count = counts.most_common(1)[0]
    return {**latest[user], "count": count}


def _frequency(count: int, age_s: float, names: Sequence[str]) -> str:
    where = ""
    if len(names) > _NAMED_NODES:
        where = f" on {len(names)} nodes"
    elif len(names) > 1:
        where = f" on {', '.join(names)}"
    last = "just now" if age_s < _ONGOING_S else f"under {int(age_s // 60) + 1} min ago"
    return f"{_times(count)} in {FRESH_MINUTES} min{where}, last {last}"


def _times(count: int) -> str:
    return "once" if count == 1 else f"{count:,} times"


def _details(share: ShareStatus) -> str:
    """Return the sentences about the largest user. The cause comes last, because it may quote a client."""
    text = ""
    if share["authid"]:
        realm = f" in realm {quoted(share['realm'])}" if share["realm"] else ""
        client = f" with client id {quoted(share['client_id'])}" if share.get("client_id") else ""
        text += f". Largest user: {quoted(share['authid'])}{client}{realm} ({_times(share['count'])})"
    elif share["realm"]:
        text += f". Realm: {quoted(share['realm'])}"
    if share["uri"]:
        text += f". Latest URI: {quoted(share['uri'])}"
    if share["cause"]:
        text += f". Latest cause: {_plain(share['cause'])}"
    return text


def _plain(cause: str) -> str:
    """Return a cause without control characters and backticks. Any part of it may come from a client."""
    printable = "".join(each if each.isprintable() else repr(each)[1:-1] for each in cause)
    return printable.replace("`", "'")
