"""The realms of this node: which there are may change while it runs.

Those of the configuration are always there, and those of a template as long as somebody is in them. Such a realm *is*
as soon as a session, a subscription, a registration or a kept event is in it, on whatever node: the replicated tables
say so. An object for it has only who needs it: a node whose client joins, comes back, or has an authenticator there.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final, Protocol

from wampha.errors import InvalidUri, SessionRefused, SessionUnavailable, Unavailable
from wampha.messages.payload import Payload
from wampha.names.patterns import PatternIndex
from wampha.names.uri import EXACT, UriRules, is_reserved
from wampha.routing.access.permissions import Authorizer
from wampha.routing.ports import Ports
from wampha.routing.realm import Realm
from wampha.routing.realm_rules import RealmRules, RealmTemplate

NO_SUCH_REALM: Final = "wamp.error.no_such_realm"
NO_SUCH_ROLE: Final = "wamp.error.no_such_role"
_LOOK_S: Final = 1.0  # between two looks for realms that are empty
_COUNTED_S: Final = 1.0  # for so long a count of all realms holds, but for those that this node opens


class RealmHost(Protocol):
    """The router, as `Realms` sees it."""

    def create_realm(self, rules: RealmRules) -> Realm: ...

    def realm_opened(self, realm: Realm) -> None: ...

    def realm_dropped(self, name: str) -> None: ...

    def has_internal_calls(self, name: str) -> bool:
        """Return True if the router itself waits for the result of a call in the named realm."""


class Realms:
    """Those that are open, and those that are closed until nothing of them is left."""

    def __init__(self, ports: Ports, *, host: RealmHost) -> None:
        self._host: Final = host
        self._ledger: Final = ports.ledger
        self._limits: Final = ports.limits
        self._counters: Final = ports.counters
        self._clock: Final = ports.clock
        self.by_name: Final[dict[str, Realm]] = {}  # always the same object
        self.needs_connection_details = False  # to authorizers, or to all who ask about sessions
        self._templates: PatternIndex[RealmTemplate] = PatternIndex()
        self._names = UriRules(
            strict=False, bytes_max=ports.limits.uri_bytes_max, components_max=ports.limits.uri_components_max
        )
        self._empty: Final[dict[Realm, float]] = {}  # may go: of a template, or closed; when
        self._look_at = ports.clock.now()
        self._counted: set[str] = set()  # the names of those of templates: all by the last count, and later ones here
        self._count_at = ports.clock.now()
        self._received: Final[dict[str, int]] = {}  # type of message -> how many came in realms that are gone

    def announce(
        self,
        topic: str,
        args: Sequence[Any],
        kwargs: Mapping[str, Any] | None = None,
        *,
        realm: str | None = None,
        everywhere: bool = False,
    ) -> None:
        """Publish an event of the router's own under a reserved URI, in one realm or (None) in every one.

        It goes to the subscribers of this node, with `everywhere` also to those of the other nodes. It asks no lease:
        what happens to a node is told to its own clients in any state. Values as `Payload.of` takes them.
        """
        assert topic.startswith(("wamp.", "wampha.")), f"{topic!r} belongs to the users"
        payload = Payload.of(args, kwargs)
        for each in self.by_name.values():
            if realm is None or each.name == realm:
                each.broker.announce(topic, payload, everywhere)

    # ---- who comes

    def check(self, name: str) -> None:
        """Raise SessionRefused if nobody can join a realm of this name."""
        if not self.has(name):
            raise _no_such_realm(name)

    def has(self, name: str) -> bool:
        """Whether somebody could join a realm of this name."""
        realm = self.by_name.get(name)
        return self._template(name) is not None if realm is None else realm.open

    def get_or_open(self, name: str, role: str) -> Realm:
        """The realm for a session with this role, which may come to be by that; raises SessionRefused."""
        realm = self.by_name.get(name)
        if realm is not None and realm.open:
            return realm
        self.check(name)
        template = self._template(name)
        assert template is not None, "it was there just now"
        if role not in template.rules.roles:
            raise SessionRefused(NO_SUCH_ROLE, f"Realm {name!r} has no role {role!r}.")
        if not self._is_elsewhere(name) and self._number() >= self._limits.dynamic_realms_max:
            self._counters.add("dynamic_realms_refused")
            raise SessionUnavailable(Unavailable.uri, "There are too many realms of this kind; try again later.")
        return self._open(template.named(name))

    def find(self, name: str) -> Realm | None:
        """The realm, if it is there; one of a template also if only other nodes have somebody in it."""
        realm = self.by_name.get(name)
        if realm is not None:
            return realm if realm.open else None
        template = self._template(name)
        return self._open(template.named(name)) if template is not None and self._is_elsewhere(name) else None

    def dynamic(self) -> int:
        """How many realms of templates there are, on all nodes."""
        return len(self._count())

    def _open(self, rules: RealmRules) -> Realm:
        realm = self.by_name[rules.name] = self._host.create_realm(rules)
        if rules.linger_s is not None:
            self._counters.add("dynamic_realms_opened")
            self._counted.add(rules.name)
            self._empty[realm] = self._clock.now() + rules.linger_s
        self._host.realm_opened(realm)
        return realm

    def _template(self, name: str) -> RealmTemplate | None:
        """The template for a name that a realm may have: it matches, and no other one that matches covers less.

        Where neither of two covers the other, the one holds that is literal where they first differ.
        """
        if not self._templates or is_reserved(name):
            return None
        try:
            self._names.check_pattern(EXACT, name)
        except InvalidUri:
            return None
        return next(iter(self._templates.narrowest(name)), None)

    def _is_elsewhere(self, name: str) -> bool:
        """Whether somebody or something is in the realm, on whatever node, though this one has no object for it."""
        tables = self._ledger.tables
        archive = tables.kept.of(name)
        return (
            bool(tables.session_table.within(name))
            or name in tables.routes
            or name in tables.registrations
            or (archive is not None and archive.has_events())
        )

    def _number(self) -> int:
        """How many realms of templates there are; of those that others have opened in the last second some may lack."""
        if self._clock.now() >= self._count_at:
            self._count()
        return len(self._counted)

    def _count(self) -> set[str]:
        """Find all of them. Of a name that was among them before, no template is looked for again."""
        tables = self._ledger.tables
        names = set(self.by_name).union(
            tables.routes, tables.registrations, tables.session_table.realms(), tables.kept.realms()
        )
        known = names & self._counted
        self._counted = known.union(filter(self._is_dynamic, names - known))
        self._count_at = self._clock.now() + _COUNTED_S
        return self._counted

    def _is_dynamic(self, name: str) -> bool:
        realm = self.by_name.get(name)
        return self._template(name) is not None if realm is None else realm.open and realm.rules.linger_s is not None

    # ---- another configuration

    def adapt(
        self, rules: Iterable[RealmRules], templates: Iterable[RealmTemplate] = ()
    ) -> dict[Realm, frozenset[str]]:
        """These are the realms from now on, and the templates of others.

        Returns those that were there already and have changed, each with the roles of which something else is said.
        """
        rules, templates = tuple(rules), tuple(templates)
        self.needs_connection_details = any(
            each.sessions_like_crossbar or any(isinstance(role, Authorizer) for role in each.roles.values())
            for each in (*rules, *(template.rules for template in templates))
        )
        self._templates = PatternIndex()
        for template in templates:
            self._templates.add(template.match, template.pattern, template)
        self._counted, self._count_at = set(), self._clock.now()
        wanted = {each.name: each for each in rules}
        changed = {}
        for name, realm in list(self.by_name.items()):
            each = wanted.pop(name, None) or self._by_template(name)
            if each is not None:
                changed[realm] = realm.adapt(each)
            elif realm.open:
                changed[realm] = frozenset(realm.rules.roles)
                realm.close()
            self.emptied(realm)
        for each in wanted.values():
            self._open(each)
        return {realm: roles for realm, roles in changed.items() if roles}

    def _by_template(self, name: str) -> RealmRules | None:
        template = self._template(name)
        return None if template is None else template.named(name)

    # ---- who goes

    def emptied(self, realm: Realm) -> None:
        """The realm may have no session any more."""
        if realm.open and realm.rules.linger_s is None:
            self._empty.pop(realm, None)
        elif not realm.sessions:
            self._empty[realm] = self._clock.now() + ((realm.rules.linger_s or 0.0) if realm.open else 0.0)

    def ticked(self) -> None:
        """Once a second: reserve the procedures of components, and drop realms that have been empty for long enough."""
        if (now := self._clock.now()) < self._look_at:
            return
        self._look_at = now + _LOOK_S
        for realm in list(self.by_name.values()):
            if realm.rules.auth_procedures:
                realm.offers.reserve_for_components()
        for realm, at in list(self._empty.items()):
            if realm.sessions and realm.open:
                del self._empty[realm]  # it is told of again when they have left
            elif at <= now and realm.idle and not self._host.has_internal_calls(realm.name):
                self._drop(realm)

    def _drop(self, realm: Realm) -> None:
        del self._empty[realm]
        del self.by_name[realm.name]
        if realm.open:
            self._counters.add("dynamic_realms_closed")
        self._received.update(self.received(realm))
        self._host.realm_dropped(realm.name)

    def received(self, *realms: Realm) -> dict[str, int]:
        """How many messages of each type have come in these realms, and in those that are gone."""
        received = dict(self._received)
        for realm in realms:
            for kind, count in realm.received().items():
                received[kind] = received.get(kind, 0) + count
        return received


def _no_such_realm(name: str) -> SessionRefused:
    return SessionRefused(NO_SUCH_REALM, f"There is no realm {name!r} here." if name else "HELLO names no realm.")
