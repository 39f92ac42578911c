"""Records which histories all nodes keep in order, and since when (protocol rules 111, 112).

The journal omits this table. So a new cluster, and each run of a standalone node, starts with an empty one,
unless it follows a clean stop (rule 261).
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

import attrs
import msgspec

from wampha.state.commands import Incarnation

# A node with `limits.acknowledge_on_disk` declares this beside its histories, whose names are shorter (rule 594).
ON_DISK: Final = b"acknowledges on disk"


class Declaration(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The content of a node's last `DeclareOrdered`."""

    number: int
    histories: tuple[bytes, ...]


@attrs.define(eq=False, repr=False)
class Ordering:
    epoch: str = ""  # the log that positions refer to; empty until the first declaration
    declared: dict[Incarnation, Declaration] = attrs.Factory(dict)  # only live nodes
    since: dict[bytes, int] = attrs.Factory(dict)  # history -> the log index after which it got all its topics' events
    floor: int = 0  # a history without `Losses` may have lost events up to this position

    def declare(
        self, index: int, owner: Incarnation, declaration: Declaration, members: Collection[Incarnation]
    ) -> None:
        """Record a node's ordered histories. End the others, and begin those that all `members` have now declared."""
        self.declared[owner] = declaration
        agreed = self.agreed(members)
        self.since = {
            history: self.since.get(history, index)
            for history in declaration.histories
            if history in self.since or history in agreed
        }

    @property
    def acknowledges_on_disk(self) -> bool:
        """True if no node acknowledges an event before the disks have it. Before it declares, a node holds all."""
        return all(ON_DISK in each.histories for each in self.declared.values())

    def agreed(self, members: Collection[Incarnation]) -> frozenset[bytes]:
        """Return the histories that all `members` have declared."""
        if not members or any(member not in self.declared for member in members):
            return frozenset()
        first, *others = (self.declared[member].histories for member in members)
        return frozenset(first).intersection(*others)
