"""Apply the commands that record the leader and the cluster's members (protocol rules 5, 12, 25, 26, 28).

A member is an *incarnation*: one run of a node, with a random id. A node that restarts or rejoins gets a new one.

* One log entry removes a member with all its sessions, routes and callees. So all nodes agree on what has ended, and
  derive the same testaments and meta events from that entry (rule 28).
* The tables remember dead incarnations, because a late `Up` would otherwise revive one (rule 25).
* `Down` counts only in its own term, because a deposed leader's command may enter the log later (rule 26).
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from wampha.names.workers import node_of
from wampha.state.apply_context import ApplyContext, Handler, RowRules
from wampha.state.apply_testaments import keep_unstored, store_due
from wampha.state.changes import LeaderChanged, NodeGone, NodeUp
from wampha.state.commands import KEYS_SINCE, Command, Down, Incarnation, Lead, Leave, Outcome, Up
from wampha.state.tables import DEAD_MAX, NodeRow


class NodeRules:
    def __init__(self, context: ApplyContext, owned: Sequence[RowRules]) -> None:
        """`owned` lists the rules of the other tables, in the order in which they remove a dead node's rows."""
        self._apply_context: Final = context
        self._owned: Final = owned
        self.handlers: Final[Mapping[type[Command], Handler]] = {
            Lead: self._lead,
            Up: self._up,
            Down: self._down,
            Leave: self._leave,
        }

    def _lead(self, index: int, lead: Lead) -> Outcome:
        # A former leader's `Lead` may still be in its queue, and reach the log through the new leader.
        tables = self._apply_context.tables
        if lead.term == tables.term and lead.name == tables.leader:
            return Outcome.OK
        if lead.term <= tables.term:
            return Outcome.REFUSED
        tables.previous_leader = tables.leader
        tables.leader = lead.name
        tables.term = lead.term
        self._apply_context.changes.append(LeaderChanged(lead.term, lead.name))
        return Outcome.OK

    def _up(self, index: int, up: Up) -> Outcome:
        """Add a node to the cluster, and declare dead the earlier runs of it that `up.succeeds` lists (rule 25).

        Refuse if this run (incarnation) of the node was already declared dead, or if its release cannot read the log.
        """
        tables = self._apply_context.tables
        if up.owner.id in tables.dead:
            return self._apply_context.dead()
        if up.reads < tables.newest:
            return Outcome.REFUSED
        live = {member.id: member for member in tables.up}
        named = [live[each] for each in (up.owner.id, *up.succeeds) if each in live]
        if up.owner.id in up.succeeds or any(member.name != up.owner.name for member in named):
            return Outcome.REFUSED  # a node may only name incarnations of its own name, and cannot succeed itself
        first = len(self._apply_context.changes)
        for former_id in dict.fromkeys(up.succeeds):
            if former_id in live:
                self._remove_node(index, live[former_id], "succeeded")
            else:
                self._remember_dead(former_id)
        self._store_testaments(index, up.owner, first)
        if up.owner not in tables.up:
            other_worker_up = self._other_worker_is_up(up.owner)
            tables.up[up.owner] = index
            tables.nodes[up.owner] = NodeRow(up.address, up.version, up.reads)
            tables.number[up.owner] = 0
            if up.owner.name in self._apply_context.stopped:
                self._apply_context.stopped.remove(up.owner.name)
            self._apply_context.changes.append(NodeUp(up.owner, other_worker_up))
        return Outcome.OK

    def _down(self, index: int, down: Down) -> Outcome:
        """Declare a node dead and remove its rows. Refuse if the term has changed since the proposal (rule 26)."""
        if down.term != self._apply_context.tables.term:
            return Outcome.REFUSED
        return self._end(index, down.owner, "down")

    def _leave(self, index: int, leave: Leave) -> Outcome:
        context = self._apply_context
        outcome = self._end(index, leave.owner, "left")
        name = leave.owner.name
        if outcome is Outcome.OK and all(member.name != name for member in context.tables.up):
            context.stopped.append(name)
        return outcome

    def _end(self, index: int, incarnation: Incarnation, reason: str) -> Outcome:
        if incarnation not in self._apply_context.tables.up:
            return self._apply_context.dead()
        first = len(self._apply_context.changes)
        self._remove_node(index, incarnation, reason)
        self._store_testaments(index, incarnation, first)
        return Outcome.OK

    def _store_testaments(self, index: int, incarnation: Incarnation, first: int) -> None:
        keep_unstored(self._apply_context, first)
        if self._apply_context.tables.newest >= KEYS_SINCE:
            store_due(self._apply_context, index, incarnation, first)

    def _remove_node(self, index: int, incarnation: Incarnation, reason: str) -> None:
        """Remove the incarnation from all tables, and mark it as dead so it cannot return (protocol rule 28)."""
        self._apply_context.index = index
        for rows in self._owned:
            rows.remove_node(incarnation)
        tables = self._apply_context.tables
        del tables.up[incarnation], tables.nodes[incarnation], tables.number[incarnation]
        self._remember_dead(incarnation.id)
        self._apply_context.changes.append(NodeGone(incarnation, reason, self._other_worker_is_up(incarnation)))

    def _other_worker_is_up(self, incarnation: Incarnation) -> bool:
        """Return True if another worker of the same node is up. Other incarnations of this worker do not count."""
        node = node_of(incarnation.name)
        names = {each.name for each in self._apply_context.tables.up} - {incarnation.name}
        return any(node_of(name) == node for name in names)

    def _remember_dead(self, incarnation: int) -> None:
        dead = self._apply_context.tables.dead
        if incarnation in dead:
            return
        dead[incarnation] = None
        while len(dead) > DEAD_MAX:
            del dead[next(iter(dead))]
