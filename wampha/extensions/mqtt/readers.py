"""Let a persistent session lose only the messages and filters that all nodes refuse (rules 177, 238).

The nodes' configurations can differ, for example during a rollout. A client that returns at a node with outdated
permissions must not lose its queue there.

So each node declares the settings that decide what a session may read (`read_rules.py`). Before a node drops a message
or a filter, it checks here if another node might keep it. Its own configuration alone decides what it delivers.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from typing import Final
from urllib.parse import unquote

from wampha.auth.users import Name, User
from wampha.extensions.interface import Host
from wampha.extensions.mqtt.read_rules import ReadingRole, ReadRules
from wampha.extensions.mqtt.topics import name_in_uris
from wampha.extensions.mqtt.wire.packets import Reason, Refused
from wampha.routing.rules.permissions import Authorizer, Permissions
from wampha.routing.rules.realm_rules import RealmRules
from wampha.routing.sessions.session import Session
from wampha.state.inbox_table import Inbox

_NOTE_S: Final = 60.0


class Readers:
    """Compares this node's `ReadRules` with those of the others. Their rules only keep data, and never deliver any."""

    def __init__(self, host: Host) -> None:
        self._differing: dict[str, ReadRules] = {}  # node -> its rules, unless they equal this node's
        self._role_changes: dict[str, set[tuple[str, str]]] = {}  # node -> `ReadRules.role_changes` towards it
        self._stores: Final = host.router.stores
        self._rules_of: Final = host.router.rules_of
        self._problems: Final = host.counters.problems
        self._own = ReadRules()
        self._version: int | None = None  # of the stores, for `_differing`

    def adapt(self, own: ReadRules) -> None:
        self._own = own
        self._version = None

    @property
    def version(self) -> int:
        """A number that grows whenever a node's settings change, or a node comes or goes."""
        return self._stores.version

    def role_of(self, session: Session) -> ReadingRole | None:
        return self._own.roles_in(session.realm).get(session.authrole)

    def _others(self) -> dict[str, ReadRules]:
        if self._version != self._stores.version:
            self._version = self._stores.version
            declared = self._stores.other_readers().items()
            self._differing = {node: ReadRules.unpack(data) for node, data in declared if data != self._own.packed}
            self._role_changes = {node: self._own.role_changes(rules) for node, rules in self._differing.items()}
        return self._differing

    def _nodes(self, is_wanted: Callable[[ReadRules], bool]) -> list[str]:
        return [node for node, rules in self._others().items() if is_wanted(rules)]

    # ---- at the publisher's node

    def forbidden(self, realm: str, topic: str, inboxes: Collection[Inbox]) -> list[str]:
        """Return the names of the inboxes whose last login may not read this topic, by the file of any node.

        A group is never among them. Nor is a session whose role is gone, because its user may have another one now.
        If only another node lacks the role, the roles that replace it there count. If two files give a user different
        roles, both count.
        """
        rules = self._rules_of(realm)
        denied = _denied(rules.roles, topic, inboxes) if rules else []
        for node, other in self._others().items():
            roles = other.roles_in(realm)
            denied = _not_permitted(roles, topic, denied)
            for role, replacement in self._role_changes[node]:
                if role not in roles and replacement in roles:
                    denied = _not_permitted({role: roles[replacement]}, topic, denied)
            if self._role_changes[node]:
                denied = [each for each in denied if not self._other_role_permits(other, realm, topic, each)]
        return [each.name for each in denied]

    def _other_role_permits(self, other: ReadRules, realm: str, topic: str, inbox: Inbox) -> bool:
        """Return True if one of two files gives an inbox's user a role with this topic, in place of its last one."""
        authid, role, kind, _ = inbox.user
        if kind != Name.VERIFIED:
            return False
        for at_login, rules in ((self._own, other), (other, self._own)):
            for name in at_login.replacements(rules, authid, role):
                replacement = rules.roles_in(realm).get(name)
                if replacement is not None and not _denied({role: replacement}, topic, [inbox]):
                    return True
        return False

    # ---- at the subscriber's node; each method returns the names of other nodes

    def granting_filters(self, session: Session) -> list[str]:
        """Return the nodes that might grant the session a filter that this node has refused."""
        own = self.role_of(session)

        def differs(other: ReadRules) -> bool:
            if other.omitted != self._own.omitted:
                return True
            return any(role != own for role in self._roles_at(other, session))

        return [*self._nodes(differs), *self._stores.unknown]

    def permitting(self, session: Session, client_id: str, topic: str) -> list[str]:
        """Return the nodes whose static permissions let the session read this topic."""
        authid = session.authid if session.grant.verified else ""

        def permits(other: ReadRules) -> bool:
            roles = self._roles_at(other, session)
            return any(each.fixed.for_name(authid, name_in_uris, client_id).may_receive(topic) for each in roles)

        return self._nodes(permits)

    def with_other_role(self, session: Session) -> list[str]:
        return self._nodes(lambda other: bool(self._other_roles(other, session)))

    def with_other_dots(self) -> list[str]:
        return self._nodes(lambda other: not other.dots <= self._own.dots)

    def without_encoder(self, encoder: str) -> list[str]:
        return self._nodes(lambda other: encoder not in other.encoders)

    def _other_roles(self, other: ReadRules, session: Session) -> frozenset[str]:
        """Return the roles that another node gives the session's user in place of its role here."""
        here = self._own.roles_of(session.grant.authmethod, session.authid)
        there = other.roles_of(session.grant.authmethod, session.authid)
        loses_role = session.authrole in here and session.authrole not in there
        if loses_role:
            return there - here
        return frozenset()

    def _roles_at(self, other: ReadRules, session: Session) -> list[ReadingRole]:
        roles = other.roles_in(session.realm)
        replacing = self._other_roles(other, session) if outlives_role(session) else ()
        names = replacing or (session.authrole,)
        return [roles[name] for name in names if name in roles]

    # ---- explanations

    def refusal(self, session: Session, cause: str, nodes: Collection[str]) -> Refused:
        """Show in the status why a client loses its connection, and return the reason. The client will retry."""
        message = (
            f"{cause}, but the settings of {self._names(nodes)} may let it continue. "
            "The session keeps its messages. Give all nodes the same configuration"
        )
        self._report(session, "disconnects", message)
        return Refused(message, Reason.SERVER_UNAVAILABLE)

    def report_withheld(self, session: Session, nodes: Collection[str]) -> None:
        message = (
            f"this node's configuration forbids those topics, but the settings of {self._names(nodes)} may allow them. "
            "The clients get their other messages. Give all nodes the same configuration"
        )
        self._report(session, "withholds filters or queued messages from", message)

    def _names(self, nodes: Collection[str]) -> str:
        shown = (f"{each} (not back since the restart)" if each in self._stores.unknown else each for each in nodes)
        return ", ".join(sorted(shown))

    def _report(self, session: Session, action: str, message: str) -> None:
        realm = self._stores.public_name(session.realm)
        subject = f"{action} MQTT clients of role {session.authrole!r} in realm {realm!r}"
        self._problems.report("mqtt_settings_differ", f"{subject}: {message}", subject, for_s=_NOTE_S)


def outlives_role(session: Session) -> bool:
    """Return True if the session's user could continue it with another role."""
    return User.of(session.grant).kind is Name.VERIFIED


def is_forbidden_by(rules: RealmRules, topic: str, inbox: Inbox) -> bool:
    """Return True if the rules have the role of an inbox's last login, and deny it this topic."""
    return bool(_denied(rules.roles, topic, [inbox]))


def _role_of(inbox: Inbox) -> str:
    _, role, _, _ = inbox.user
    return role


def _not_permitted(roles: Mapping[str, ReadingRole], topic: str, inboxes: Collection[Inbox]) -> list[Inbox]:
    """Return the sessions' inboxes, except those that have one of these roles and its permission for the topic."""
    with_other_roles = [each for each in inboxes if _role_of(each) not in roles]
    return with_other_roles + _denied(roles, topic, inboxes)


def _denied(
    roles: Mapping[str, Permissions | Authorizer | ReadingRole], topic: str, inboxes: Collection[Inbox]
) -> list[Inbox]:
    """Return the sessions' inboxes that have one of these roles, and lack its static permission for the topic."""
    denying = {}
    for name in {_role_of(each) for each in inboxes}:
        fixed = roles[name].fixed if name in roles else None
        if fixed is not None and not fixed.may_receive(topic):  # without names, it permits only what all names may do
            denying[name] = fixed
    if not denying:
        return []
    # Only a name that the topic contains makes a difference, so most sessions share one verdict.
    names = set(map(unquote, topic.split(".")))
    verdicts = dict[tuple[object, ...], bool]()
    found = []
    for each in inboxes:
        authid, role_name, kind, _ = each.user
        if not each.holder or role_name not in denying:
            continue
        named_user = authid if authid in names else None
        named_client = each.name if each.name in names else None
        key = (role_name, kind, named_user, named_client)
        if key not in verdicts:
            verified_name = "" if kind == Name.UNVERIFIED else authid
            own = denying[role_name].for_name(verified_name, name_in_uris, each.name)
            verdicts[key] = own.may_receive(topic)
        if not verdicts[key]:
            found.append(each)
    return found
