"""`wampha.authorizer.purge`: what authorizers have decided is forgotten, before its time is over."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from wampha.routing.access.authorizer import Authorization
from wampha.routing.access.policy_reload import PolicyReload
from wampha.routing.cluster_queries import ClusterQueries, QueryResult, Question
from wampha.routing.meta.procedures import MetaCall
from wampha.routing.realm import Realm

PURGE: Final = "wampha.authorizer.purge"


class Forget(Question, frozen=True, tag="Forget"):
    """Forget what was decided about the sessions of a realm, or (not None) of those with this authid there."""

    realm: str
    authid: str | None
    revoke: bool = False  # also ask again about their subscriptions and registrations


class AuthorizerApi:
    """The decisions that are remembered, of all nodes."""

    def __init__(
        self, *, realms: Mapping[str, Realm], cluster_queries: ClusterQueries, policy_reload: PolicyReload
    ) -> None:
        self._policy_reload: Final = policy_reload
        self._realms: Final = realms
        self._cluster_queries: Final = cluster_queries
        cluster_queries.answer(Forget, self._forget, answers=int)

    def offer(self, realm: Realm) -> None:
        """Answer in one more realm."""
        realm.procedures.add(PURGE, lambda call: self._purge(realm, call), changes=True)

    def _purge(self, realm: Realm, call: MetaCall) -> None:
        """Ask again about the next message of each session; tells of how many sessions."""
        authid = call.optional(0, "authid", str, "a string")
        revoke = call.optional(1, "revoke", bool, "true or false") is True

        def query_result(all_of: QueryResult) -> None:
            call.answer_gathered(all_of, sum(all_of.answers.values()))

        self._cluster_queries.ask(Forget(realm.name, authid, revoke), query_result)

    def _forget(self, ask: Forget) -> int:
        realm = self._realms.get(ask.realm)
        purged = []
        for session in realm.sessions if realm is not None else ():
            if isinstance(session.permissions, Authorization) and ask.authid in (None, session.authid):
                session.permissions.purge()
                purged.append(session)
        if realm is not None and ask.revoke:
            self._policy_reload.ask_again(realm, purged)
        return len(purged)
