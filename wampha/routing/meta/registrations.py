"""`wamp.registration.*`: inspect registrations and their callees (advanced profile, "Registration Meta API").

Any node can answer from the replicated tables. Only the node that has a callee's session can remove the callee.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from typing import Any, Final

from wampha.errors import NoSuchRegistration
from wampha.names.timestamps import iso
from wampha.routing.meta.listing import answer_removal, ids_by_match, match_of
from wampha.routing.meta.publishing import publish_here
from wampha.routing.ports import Ports
from wampha.routing.queries.cluster_queries import ClusterQueries, Question
from wampha.routing.realms.realm import Realm
from wampha.routing.rpc.meta_procedures import MetaCall
from wampha.routing.rpc.signature import Signature
from wampha.state.apply_registrations import MOVED
from wampha.state.changes import RegistrationAdded, RegistrationRemoved
from wampha.state.tables import Registration

ON_CREATE: Final = "wamp.registration.on_create"
ON_REGISTER: Final = "wamp.registration.on_register"
ON_UNREGISTER: Final = "wamp.registration.on_unregister"
ON_DELETE: Final = "wamp.registration.on_delete"


class RemoveCallee(Question, frozen=True, tag="RemoveCallee"):
    """Asks a node to revoke a local session's registration. The answer is True if it did."""

    realm: str
    registration: int
    session: int
    reason: str


class RegistrationApi:
    def __init__(self, ports: Ports, *, realms: Mapping[str, Realm], cluster_queries: ClusterQueries) -> None:
        self._realms: Final = realms
        self._ledger: Final = ports.ledger
        self._cluster_queries: Final = cluster_queries
        self._limits: Final = ports.limits
        cluster_queries.answer(RemoveCallee, self._remove_own, answers=bool)

    def add_procedures(self, realm: Realm) -> None:
        add = realm.procedures.add
        for name, handler in (
            ("list", self.list_all),
            ("lookup", self.lookup),
            ("match", self.match),
            ("get", self.get),
            ("list_callees", self.list_callees),
            ("count_callees", self.count_callees),
        ):
            add(f"wamp.registration.{name}", handler, reads=True)
        removal = Signature(ids=("registration", "callee"), arguments=("reason",), is_crossbars=True)
        add("wamp.registration.remove_callee", self.remove_callee, changes=True, removes=True, signature=removal)

    def list_all(self, call: MetaCall) -> None:
        """Answer with the ids of the realm's registrations on all nodes, grouped by match policy."""
        rows = self._ledger.tables.registrations.get(call.caller.realm)
        call.answer(ids_by_match(rows, self._limits.meta_list_max))

    def lookup(self, call: MetaCall) -> None:
        """Answer with the id of the registration that has exactly this URI and match policy, or null."""
        procedure = call.text(0, "procedure")
        row = self._ledger.tables.registration(call.caller.realm, match_of(call), procedure)
        call.answer(None if row is None else row.id)

    def match(self, call: MetaCall) -> None:
        """Answer with the id of the registration that a call of this procedure would use, or null."""
        procedure = call.text(0, "procedure")
        row = self._realms[call.caller.realm].dealer.registration(procedure)
        call.answer(None if row is None else row.id)

    def get(self, call: MetaCall) -> None:
        row = self._requested(call)
        call.answer(_details(row.id, row.created, row.procedure, row.match, row.policy))

    def list_callees(self, call: MetaCall) -> None:
        """Answer with the session ids of a registration's callees on all nodes, oldest first."""
        call.answer([callee.session for callee in self._requested(call).callees])

    def count_callees(self, call: MetaCall) -> None:
        call.answer(len(self._requested(call).callees))

    def remove_callee(self, call: MetaCall) -> None:
        """Remove one callee from a registration, on any node. Notify it if it announced `registration_revocation`."""
        row = self._requested(call)
        session = call.id(1, "callee")
        reason = call.optional(2, "reason", str, "a string") or ""
        homes = [callee.owner for callee in row.callees if callee.session == session]
        absent = f"Session {session} does not have registration {row.id}."
        on_answers = partial(answer_removal, call, "the callee's node did not answer", absent)
        self._cluster_queries.ask(RemoveCallee(call.caller.realm, row.id, session, reason), on_answers, nodes=homes)

    def _requested(self, call: MetaCall) -> Registration:
        registration = call.id(0, "registration")
        row = self._ledger.tables.registered(call.caller.realm, registration)
        if row is None:
            raise NoSuchRegistration(f"There is no registration {registration}.")
        return row

    def _remove_own(self, question: RemoveCallee) -> bool:
        realm = self._realms.get(question.realm)
        return realm is not None and realm.registrations.remove(
            question.registration, question.session, question.reason
        )

    # ---- events: each node publishes them to its own clients when it applies the entry

    def registered(self, change: RegistrationAdded) -> None:
        """Publish `on_register` for a new callee, preceded by `on_create` if it is the registration's first.

        A callee that only migrates between nodes causes no event.
        """
        if change.moved:
            return
        registration = change.registration
        session = change.session
        if change.created is not None:
            details = _details(registration, change.created, change.procedure, change.match, change.policy)
            self._publish(change, ON_CREATE, registration, session, details)
        self._publish(change, ON_REGISTER, change.added, session, registration)

    def unregistered(self, change: RegistrationRemoved) -> None:
        """Publish `on_unregister` for a removed callee, followed by `on_delete` if it was the registration's last.

        A callee that only migrates between nodes causes no event.
        """
        if change.reason == MOVED:
            return
        registration = change.registration
        session = change.session
        self._publish(change, ON_UNREGISTER, change.added, session, registration)
        if change.last:
            self._publish(change, ON_DELETE, registration, session, registration)

    def _publish(self, change: RegistrationAdded | RegistrationRemoved, topic: str, number: int, *args: Any) -> None:
        publish_here(self._realms.get(change.realm), topic, number, args)


def _details(registration: int, created: int, procedure: str, match: str, policy: str) -> dict[str, Any]:
    return {"id": registration, "created": iso(created), "uri": procedure, "match": match, "invoke": policy}
