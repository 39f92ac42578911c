"""Count what a reload would end and delete, for `wampha reload --dry-run`. Nothing here changes the node."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

import attrs

from wampha.auth.listener_methods import ListenerAuth
from wampha.config.rules import rules_of
from wampha.config.schema import Settings
from wampha.names.workers import node_of
from wampha.node.access_points import AccessPoints, FutureAccess
from wampha.node.certificates import file_digests
from wampha.routing.access.revalidation import is_grant_valid
from wampha.routing.ports import Ports
from wampha.routing.realms.catalog import RealmCatalog
from wampha.routing.realms.history_limits import count_deletions
from wampha.routing.rules.realm_rules import sections_of
from wampha.routing.runtime.work import Steps, Task, in_steps
from wampha.routing.sessions.session import Session
from wampha.routing.store_settings import Section
from wampha.routing.stores import Stores

_STEP_SESSIONS: Final = 100  # checked in one step


@dataclass(slots=True)
class Losses:
    """The sessions and stored events that a reload would cost."""

    sessions_ended: int = 0  # of this process
    events_deleted_now: int = 0  # if only this node reloads
    events_deleted_finally: int = 0  # in total, once all nodes have the file


class Preview(NamedTuple):
    """The rules of new settings, built apart from those in use."""

    realms: RealmCatalog
    sections: tuple[Section, ...]
    access: Mapping[ListenerAuth, FutureAccess]
    digests: Mapping[str, bytes]  # like `NodeCertificates.digests`

    def ends(self, session: Session) -> bool:
        """Return True if the session would lose its realm, role, login or certificate (`PolicyReload`)."""
        rules = self.realms.rules_for(session.realm)
        if rules is None or session.authrole not in rules.roles:
            return True
        access = self.access.get(session.listener_auth) if session.listener_auth else None
        if access is None:  # a component or an HTTP bridge
            return False
        certificate = session.client.certificate()
        if certificate and access.trust and access.trust.refusal(certificate.keys, certificate.serials):
            return True
        return not is_grant_valid(session.grant, session.realm, access.listener_auth)


@attrs.define(eq=False, repr=False, kw_only=True)
class DryRun:
    """Compares new settings with the sessions of this process and the cluster's stored events."""

    _ports: Ports
    _access_points: AccessPoints
    _sessions: Callable[[], Sequence[Session]]

    def prepare(self, settings: Settings) -> Preview:
        """Build the rules of the whole node's `settings`. Runs in a thread, and can raise CertificateError."""
        realms, templates = rules_of(settings, settings.components)
        catalog = RealmCatalog(realms, templates, settings.limits)
        access = self._access_points.preview(settings)
        return Preview(catalog, sections_of(realms, templates), access, file_digests(settings))

    def count(self, preview: Preview, done: Callable[[Losses], None]) -> None:
        """Count in slices, and pass the result to `done`."""
        self._ports.work.run(self, Task(self._counting(preview, done), needs_lease=False))

    def _counting(self, preview: Preview, done: Callable[[Losses], None]) -> Steps:
        losses = Losses()

        def check(session: Session) -> None:
            if session.open and preview.ends(session):
                losses.sessions_ended += 1

        yield from in_steps(self._sessions(), check, _STEP_SESSIONS)
        stores = self._ports.stores
        future = stores.preview(preview.sections, alone=True)
        for count in self._deletions(future):
            losses.events_deleted_finally += count
            yield None
        if not stores.unknown:  # otherwise no history shrinks
            own = node_of(self._ports.ledger.incarnation.name)  # its workers reload together
            future.set_others([each for each in stores.others if each.name != own], ())
            for count in self._deletions(future):
                losses.events_deleted_now += count
                yield None
        done(losses)

    def _deletions(self, future: Stores) -> Iterator[int]:
        """Yield partial counts of the events that the realms with changed histories would lose, one for each step."""
        ledger = self._ports.ledger
        stores = self._ports.stores
        for realm in list(ledger.tables.kept.archives):
            archive = ledger.tables.kept.of(realm)
            planned = future.of(realm)
            may_shrink = bool(stores.unknown) or planned.histories_by_file != stores.of(realm).histories_by_file
            if archive is not None and may_shrink:
                yield from count_deletions(archive, planned, ledger.time)
            yield 0
