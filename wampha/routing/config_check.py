"""Comparing configurations: whether all nodes run the same one.

Each node knows its own fingerprint, and asks the others for theirs: when they come up, and when its own has changed.
The question carries the asker's, so both know after it. Nodes that differ for a moment are no news: a change is made
on one after the other.

There are two kinds of fingerprint: this release's, and what the first release makes of the same file; its nodes ask and
answer with that alone (`config/difference.py`). Two nodes agree in a part if either is the same.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from functools import partial
from typing import Any, Final

import msgspec

from wampha.errors import Unavailable
from wampha.routing.cluster_queries import ClusterQueries, QueryResult, Question
from wampha.routing.ports import Differing, Ports
from wampha.state.commands import Owner

DIFFERS_S: Final = 10.0  # for so long nodes may differ before somebody is told
_LOOK_S: Final = 0.5
_AGAIN_S: Final = (1.0, 60.0)  # between questions to a node that does not answer: at first, and at most

SECRETS: Final = "secrets"  # the part of a fingerprint that is compared, and shown nowhere
_SHOWN_BYTES: Final = 8


class ConfigurationOf(Question, frozen=True, tag="ConfigurationOf"):
    """Which configuration do you run? This is the asker's."""

    asker: Owner
    mine: dict[str, str]  # as the first release makes it
    present: dict[str, str] = msgspec.field(default_factory=dict)  # as later ones do; who sends it is answered so


class ConfigurationCheck:
    """What one node knows of the configurations of all."""

    def __init__(self, ports: Ports, *, cluster_queries: ClusterQueries) -> None:
        self._ledger: Final = ports.ledger
        self._cluster_queries: Final = cluster_queries
        self._clock: Final = ports.clock
        self._counters: Final = ports.counters
        self._node: Final = ports.node
        self._own: dict[str, str] = {}  # part of the configuration -> its digest; empty: nobody asks
        self._first: dict[str, str] = {}  # likewise, for nodes of the first release
        self._others: Final[dict[Owner, dict[str, str]]] = {}
        self._waits: Final[dict[Owner, tuple[float, float]]] = {}  # who is to be asked: when, and how long after that
        self._look_at = ports.clock.now()
        self._differ_since: float | None = None
        self._telling = False  # that they differ has been told
        cluster_queries.answer(ConfigurationOf, self._asked, answers=dict[str, str])

    def set_fingerprint(self, fingerprint: Mapping[str, str], first: Mapping[str, str]) -> None:
        """These are the node's own from now on; `first` is for nodes of the first release."""
        self._own, self._first = dict(fingerprint), dict(first)
        self._waits.clear()
        self._waits.update(dict.fromkeys(self._other_nodes(), (self._clock.now(), _AGAIN_S[0])))

    def fingerprint_of(self, owner: Owner) -> Mapping[str, str]:
        """The fingerprint of a node, this one's if they agree; empty if it is not known."""
        theirs = self._own if owner == self._ledger.owner else self._others.get(owner, {})
        return self._own if theirs and not self._parts_that_differ(theirs) else theirs

    def status(self) -> dict[str, Any]:
        """For people: the digest of this node's configuration, and who runs another one."""
        return {"digest": public_digest(self._own), "differing": self.differing()}

    def differing(self) -> Differing:
        """The nodes whose configuration is known and not as here."""
        found = {}
        for owner, theirs in self._others.items():
            if parts := self._parts_that_differ(theirs):
                found[owner.name] = parts
        return found

    def _parts_that_differ(self, theirs: Mapping[str, str]) -> list[str]:
        return [
            part
            for part in {**self._own, **theirs}
            if theirs.get(part) not in (self._own.get(part), self._first.get(part))
        ]

    def ticked(self) -> None:
        """Ask who is to be asked; tell who differs, if it is time."""
        now = self._clock.now()
        if not self._own or now < self._look_at:
            return
        self._look_at = now + _LOOK_S
        self._keep_up(now)
        for owner, (at, wait_s) in list(self._waits.items()):
            if at <= now and self._node.is_linked(owner.name):
                self._waits[owner] = (now + wait_s, min(2 * wait_s, _AGAIN_S[1]))
                self._ask(owner)
        self._judge(now)

    def _other_nodes(self) -> list[Owner]:
        return [owner for owner in self._ledger.tables.up if owner != self._ledger.owner]

    def _keep_up(self, now: float) -> None:
        """Forget who is gone, and ask who is new."""
        others = self._other_nodes()
        for table in (self._others, self._waits):
            for owner in [owner for owner in table if owner not in others]:
                table.pop(owner)
        for owner in others:
            if owner not in self._others:
                self._waits.setdefault(owner, (now, _AGAIN_S[0]))

    def _ask(self, owner: Owner) -> None:
        question = ConfigurationOf(self._ledger.owner, self._first, self._own)
        try:
            self._cluster_queries.ask(question, partial(self._answered, owner, self._own), nodes=(owner,))
        except Unavailable:
            return  # it is asked again

    def _answered(self, owner: Owner, mine: dict[str, str], query_result: QueryResult) -> None:
        theirs = query_result.answers.get(owner)
        if theirs is not None:
            self._others[owner] = theirs
            if mine is self._own:
                self._waits.pop(owner, None)

    def _asked(self, question: ConfigurationOf) -> dict[str, str]:
        if question.asker != self._ledger.owner:
            self._others[question.asker] = question.present or question.mine
        return self._own if question.present else self._first

    def _judge(self, now: float) -> None:
        differing = self.differing()
        if not differing:
            self._differ_since = None
            if self._telling:
                self._telling = False
                self._node.report_config_differences({})
        elif self._differ_since is None:
            self._differ_since = now
        elif not self._telling and now - self._differ_since >= DIFFERS_S:
            self._telling = True
            self._counters.add("config_differences")
            self._node.report_config_differences(differing)


def public_digest(fingerprint: Mapping[str, str]) -> str | None:
    """One digest of all that is no secret; None of nothing."""
    if not fingerprint:
        return None
    text = "".join(f"{part}={digest}\n" for part, digest in sorted(fingerprint.items()) if part != SECRETS)
    return hashlib.blake2b(text.encode(), digest_size=_SHOWN_BYTES).hexdigest()
