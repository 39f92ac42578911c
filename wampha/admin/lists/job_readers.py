"""Decides who may see the arguments of a job, and the text of its error, which often quotes them."""

from __future__ import annotations

from typing import NamedTuple

from wampha.admin.http.server import Operator
from wampha.names.uri import EXACT
from wampha.routing.router import Router
from wampha.routing.rules.permissions import REST
from wampha.state.commands import KeptEvent


class JobReader(NamedTuple):
    """The sender of a request for jobs."""

    is_private: bool  # the request has a login, or came through the admin socket
    operator: Operator | None  # None on the admin socket, whose user can read every payload in a backup

    def may_read_arguments(self, router: Router, realm: str, event: KeptEvent) -> bool:
        """Return True for the admin socket, and for an operator who could have watched the job's event."""
        operator = self.operator
        if not self.is_private or operator is None:
            return self.is_private
        rules = router.rules_of(realm)
        role = None if rules is None else rules.roles.get(operator.role or "")
        has_receivers = bool(event.lists)  # the publisher has restricted who gets it
        if role is None or role.fixed is None or has_receivers:
            return False
        is_allowed, deciding = role.fixed.for_name(operator.name).judge("subscribe", EXACT, event.topic)
        return is_allowed and REST not in deciding

    def may_read_error(self, router: Router, realm: str, event: KeptEvent) -> bool:
        """Return True if the reader may see the arguments, or must decide whether to repeat or delete the job."""
        operator = self.operator
        is_in_charge = operator is not None and operator.may_act
        return is_in_charge or self.may_read_arguments(router, realm, event)
