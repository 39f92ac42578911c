"""Count what a reload would end and delete, for `wampha reload --dry-run`. Nothing here changes the node."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from typing import Final, NamedTuple

import attrs

from wampha.auth.listener_methods import ListenerAuth
from wampha.config.rules import rules_of
from wampha.config.schema import Settings
from wampha.errors import NotAuthorized
from wampha.names.workers import node_of
from wampha.node.access_points import AccessPoints, FutureAccess
from wampha.node.certificates import file_digests
from wampha.routing.access.revalidation import is_grant_valid
from wampha.routing.ports import Ports
from wampha.routing.realms.catalog import RealmCatalog
from wampha.routing.router import Router
from wampha.routing.rules.permissions import Permissions
from wampha.routing.rules.realm_rules import RealmRules, sections_of
from wampha.routing.runtime.work import Steps, Task
from wampha.routing.sessions.entitlement import Entitlement
from wampha.routing.sessions.session import Session
from wampha.routing.storage.history_limits import count_deletions
from wampha.routing.storage_settings.store_settings import Section
from wampha.routing.storage_settings.stores import RealmStores, Stores
from wampha.state.commands import JOBS
from wampha.state.inbox_table import Inbox, InboxTable

_STEP_MESSAGES: Final = 200  # checked in one step
_NOT_COUNTED: Final = (
    "changes that need a restart",
    "decisions of authorizers",
    "sessions of restarted components",
    "MQTT messages of groups and of sessions in memory, or that are lost with a whole filter or a changed role",
)
_WITHOUT_MQTT: Final = "all queued MQTT messages, because this node has no MQTT listener"


@dataclass(slots=True)
class Losses:
    """The sessions and stored data that a reload would cost."""

    sessions_ended: int = 0  # of this process
    events_deleted_now: int = 0  # if only this node reloads
    events_deleted_finally: int = 0  # in total, once all nodes have the file
    subscribers_disconnected: int = 0  # of this process, beside `sessions_ended`
    subscriptions_revoked: int = 0  # of this process's sessions that stay connected
    registrations_revoked: int = 0  # the same
    messages_deleted: int = 0  # that their durable sessions may no longer read
    jobs_stranded: int = 0  # unfinished ones whose queue the file lacks
    not_counted: tuple[str, ...] = _NOT_COUNTED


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

    def permissions_of(self, session: Session) -> Permissions | None:
        """Return the static permissions of a session that would not end, or None if only an authorizer decides."""
        rules = self.realms.rules_for(session.realm)
        fixed = rules.roles[session.authrole].fixed if rules else None
        if fixed is None:
            return None
        authid = session.authid if session.grant.verified else ""
        return fixed.for_name(authid, session.client.name_spelling, getattr(session.client, "client_id", ""))


@attrs.define(eq=False, repr=False, kw_only=True)
class DryRun:
    """Compares new settings with the sessions of this process and the cluster's stored data."""

    _ports: Ports
    _access_points: AccessPoints
    _router: Router

    def prepare(self, settings: Settings) -> Preview:
        """Build the rules of the whole node's `settings`. Runs in a thread, and can raise ConfigError.

        It raises CertificateError for an unusable TLS file.
        """
        realms, templates = rules_of(settings, settings.components)
        sections = sections_of(realms, templates)
        self._router.segment_problems.check_reload(sections)
        catalog = RealmCatalog(realms, templates, settings.limits)
        access = self._access_points.preview(settings)
        return Preview(catalog, sections, access, file_digests(settings))

    def count(self, preview: Preview, done: Callable[[Losses], None]) -> None:
        """Count in slices, and pass the result to `done`."""
        self._ports.work.run(self, Task(self._counting(preview, done), needs_lease=False))

    def _counting(self, preview: Preview, done: Callable[[Losses], None]) -> Steps:
        losses = Losses()
        stores = self._ports.stores
        future = stores.preview(preview.sections, alone=True)
        for session in self._router.open_sessions():
            if session.open:
                yield from self._counting_session(session, preview, future, losses)
            yield None
        yield from self._counting_messages(preview, losses)
        for realm in list(self._ports.ledger.tables.kept.archives):
            losses.jobs_stranded += self._stranded_jobs(realm, future)
            yield None
        for count in self._deletions(preview, future):
            losses.events_deleted_finally += count
            yield None
        if not stores.unknown:  # otherwise no history shrinks
            own = node_of(self._ports.ledger.incarnation.name)  # its workers reload together
            future.set_others([each for each in stores.others if each.name != own], ())
            for count in self._deletions(preview, future):
                losses.events_deleted_now += count
                yield None
        done(losses)

    def _loses_order(self, session: Session, future: Stores) -> bool:
        """Return True if the session has resumed in a history that would no longer be ordered (rule 118)."""
        ordered = {(spec.match, spec.topic) for spec in future.of(session.realm).ordered}
        return not ordered.issuperset(session.resumed_in)

    def _counting_session(self, session: Session, preview: Preview, future: Stores, losses: Losses) -> Steps:
        if preview.ends(session):
            losses.sessions_ended += 1
            return
        permissions = preview.permissions_of(session)
        revoked = Counter[str]()  # by action
        for entitlement in self._router.entitlements(session):
            if permissions is not None and _is_forbidden(entitlement, permissions):
                revoked[entitlement.action] += 1
            yield None
        loses_filter = session.features.is_protocol_client and revoked.total() > 0  # MQTT has no revocation
        if loses_filter or self._loses_order(session, future):
            losses.subscribers_disconnected += 1
            return
        losses.registrations_revoked += revoked.pop("register", 0)
        losses.subscriptions_revoked += revoked.total()

    def _counting_messages(self, preview: Preview, losses: Losses) -> Steps:
        """Count the messages that durable sessions may read by the present rules, but not by the new ones."""
        tables = list(self._ports.ledger.tables.kept.inboxes.values())
        is_forbidden = self._router.inboxes.posting.forbidden_by
        if is_forbidden is None:
            if tables:
                losses.not_counted += (_WITHOUT_MQTT,)
            return
        for table in tables:
            present = self._router.rules_of(table.realm)
            planned = preview.realms.rules_for(table.realm)
            if present is None or planned is None or _has_same_roles(present, planned):
                continue
            for inbox, topics in _queued_topics(table):
                for topic, count in topics.items():
                    if is_forbidden(planned, topic, inbox) and not is_forbidden(present, topic, inbox):
                        losses.messages_deleted += count
                yield None

    def _stranded_jobs(self, realm: str, future: Stores) -> int:
        archive = self._ports.ledger.tables.kept.of(realm)
        if archive is None:
            return 0
        removed = {queue.name for queue in self._ports.stores.of(realm).queues}
        removed -= {queue.name for queue in future.of(realm).queues}
        return sum(len(archive.histories[JOBS, name].events) for name in removed if (JOBS, name) in archive.histories)

    def _deletions(self, preview: Preview, future: Stores) -> Iterator[int]:
        """Yield partial counts of the events that the realms with changed histories would lose, one for each step."""
        ledger = self._ports.ledger
        stores = self._ports.stores
        for realm in list(ledger.tables.kept.archives):
            archive = ledger.tables.kept.of(realm)
            planned = future.of(realm)
            may_shrink = bool(stores.unknown) or _limits_of(planned) != _limits_of(stores.of(realm))
            if archive is not None and may_shrink:
                readers = self._router.unread_events.readers_under(realm, preview.realms.rules_for(realm), planned)
                yield from count_deletions(archive, future, realm, ledger.time, readers)
            yield 0


def _limits_of(stores: RealmStores) -> object:
    """Return all settings that decide which events a realm's histories keep."""
    return stores.histories_by_file, stores.disk_limits, stores.exports


def _is_forbidden(entitlement: Entitlement, permissions: Permissions) -> bool:
    try:
        permissions.require_pattern(entitlement.action, entitlement.match, entitlement.uri)
    except NotAuthorized:
        return True
    return False


def _has_same_roles(present: RealmRules, planned: RealmRules) -> bool:
    return all(name in planned.roles and role.same_as(planned.roles[name]) for name, role in present.roles.items())


def _queued_topics(table: InboxTable) -> Iterator[tuple[Inbox, Counter[str]]]:
    """Yield each inbox with the topics of its messages, in portions. The table may change between two of them."""
    for inbox in list(table.inboxes.values()):
        serials = inbox.queue[inbox.head :]
        for start in range(0, len(serials), _STEP_MESSAGES):
            events = filter(None, map(table.events.get, serials[start : start + _STEP_MESSAGES]))
            yield inbox, Counter(each.event.topic for each in events)
