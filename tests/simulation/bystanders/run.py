"""One seed: two realms publish on the same topics at once, and each reader must get exactly its own events."""

from __future__ import annotations

import traceback
from collections import Counter
from collections.abc import Iterable
from itertools import combinations
from typing import Any, NamedTuple

from tests.simulation.bystanders.cluster import OWNERS, TOPICS, Member, Tenants, User, payloads, refusal
from tests.simulation.mqtt_site import KEPT
from tests.support.mqtt import Client
from tests.support.wampclient import PUBLISH, AnsweredError, ConnectionEndedError

USERS = (("ann", "user"), ("anna", "user"), ("bob", "user"), ("ann", "guest"), ("bob", "staff"), ("sam", "staff"))
CROWD = 4 * USERS  # so many subscribers of one node get an index
NO_SESSION = 0  # for readers that no list names by id
RUN_MAX = 8  # events on one topic; it retains ten with lists


class Pattern(NamedTuple):
    """A subscription, and the topics that it covers."""

    match: str
    uri: str
    topics: tuple[str, ...]


EXACT = tuple(Pattern("exact", topic, (topic,)) for topic in TOPICS)
PREFIX = (Pattern("prefix", "t.", TOPICS),)
WILDCARD = tuple(
    Pattern("wildcard", f"t..{owner}", tuple(topic for topic in TOPICS if topic.endswith(owner))) for owner in OWNERS
)


class Style(NamedTuple):
    """The circumstances of a round, which decide the router's way of selecting receivers."""

    patterns: tuple[Pattern, ...]
    template: str = "shop"
    has_crowd: bool = False
    has_devices: bool = False
    has_durable_devices: bool = False
    is_traced: bool = False


STYLES = (
    Style(EXACT),
    Style(PREFIX, has_crowd=True),
    Style(PREFIX + WILDCARD, has_devices=True),
    Style(PREFIX, has_durable_devices=True),
    Style(EXACT + PREFIX + WILDCARD, template="strict", is_traced=True),
)


class Sent(NamedTuple):
    """A publication. Its payload describes it, so that a violation explains itself."""

    topic: str
    options: dict[str, Any]
    payload: str

    def is_for(self, user: User, session: int) -> bool:
        return user.may_read(self.topic) and user.is_addressed(self.options, session)


class Audience:
    """One realm's publisher and readers in a round."""

    def __init__(self, site: Tenants, realm: str, style: Style, home: str) -> None:
        self._readers: dict[Member, list[Pattern]] = {}  # session -> its accepted subscriptions
        self._devices: dict[User, Client] = {}  # user -> its connected MQTT client
        self._site = site
        self._chance = site.chance
        self._realm = realm
        self._style = style
        self._users = [User(realm, *each) for each in USERS]
        self._offline: list[User] = []
        self._sent: list[Sent] = []
        self._publisher = site.member(realm, "backend", "admin", home)
        for user in self._users:
            self._add_reader(Member(site, user, self._any_node()))
        if style.has_crowd:
            node = self._any_node()
            for name, role in CROWD:
                self._add_reader(site.member(realm, name, role, node))
        self._absent = Member(site, self._chance.choice(self._users), self._any_node(), resumable=True)
        self._add_reader(self._absent)
        self._absent.close()
        if style.has_devices or style.has_durable_devices:
            self._add_devices()
        if style.is_traced:
            assert site.operator("root")(f"POST /trace?realm={realm}&uri=t.&match=prefix&seconds=9").status == 200

    def _any_node(self) -> str:
        return self._chance.choice(self._site.names)

    def _add_reader(self, reader: Member) -> None:
        self._readers[reader] = [each for each in self._style.patterns if self._subscribes(reader, each)]

    def _may_subscribe(self, user: User, pattern: Pattern) -> bool:
        if pattern.match == "exact":
            return user.may_read(pattern.uri)
        return self._style.template == "shop" or user.role == "staff"

    def _subscribes(self, reader: Member, pattern: Pattern, **options: Any) -> bool:
        error = refusal(reader.subscribe, pattern.uri, match=pattern.match, **options)
        expected = None if self._may_subscribe(reader.user, pattern) else "not_authorized"
        assert error == expected, f"{reader.user} subscribed to {pattern.uri}, with the error {error}"
        return error is None

    def _connect(self, user: User) -> Client:
        options = KEPT if self._style.has_durable_devices else {}
        return self._site.device_of(user, self._any_node(), f"{user.name}-{user.role}", **options)

    def _add_devices(self) -> None:
        for user in self._users:
            self._devices[user] = self._connect(user)
            assert self._devices[user].subscribe("t/#", options=1) == (1,)
        if self._style.has_durable_devices:
            self._offline = self._chance.sample(self._users, 4)
            for user in self._offline:
                self._devices.pop(user).disconnect()

    # ---- publishing

    def _lists(self, topic: str) -> dict[str, Any]:
        """Draw one or two lists of receivers, which may be empty."""
        values: dict[str, list[Any]] = {"_authid": ["ann", "bob", "sam"], "_authrole": ["user", "staff", "guest"]}
        if ".feed." not in topic:  # an ordered history refuses session ids
            values[""] = [each.id for each in self._readers]
        lists = {}
        for suffix in self._chance.choices(list(values), k=self._chance.choice((1, 1, 2))):
            entries = self._chance.sample(values[suffix], self._chance.choice((0, 1, 1, 2, 2)))
            lists[self._chance.choice(("eligible", "exclude")) + suffix] = entries
        return lists

    def _record(self, topic: str, options: dict[str, Any]) -> Sent:
        if ".kept." in topic:
            options = {**options, "retain": True}
        if self._style.has_durable_devices:
            options = {**options, "acknowledge": True, "_acknowledge": True}  # QoS 1, also for a testament
        self._sent.append(Sent(topic, options, f"{self._realm} #{len(self._sent)} {topic} {options}"))
        return self._sent[-1]

    def publish(self, topic: str) -> None:
        """Send a burst in which equal events follow each other, so that the router may deliver them together."""
        run: list[dict[str, Any]] = []
        while len(run) < RUN_MAX:
            lists = self._chance.choice(({}, self._lists(topic)))
            run += self._chance.randint(1, 3) * [lists]
        burst = [self._record(topic, lists) for lists in run[:RUN_MAX]]
        self._publisher.pipeline(*([PUBLISH, each.options, topic, [each.payload]] for each in burst))

    def leave_testaments(self) -> None:
        """End two sessions. A retained testament takes its session's other testaments through the log too."""
        self._bequeath(self._publisher, "t.plain.open", "t.plain.ann", "t.kept.open", "t.feed.open", "t.feed.bob")
        if not self._offline:  # offline devices get only what passes the log
            leaver = Member(self._site, self._publisher.user, self._any_node())
            self._bequeath(leaver, "t.plain.open", "t.plain.ann", "t.plain.staff")

    def _bequeath(self, member: Member, *topics: str) -> None:
        for topic in topics:
            sent = self._record(topic, self._lists(topic))
            member.results("wamp.session.add_testament", topic, [sent.payload], {}, publish_options=sent.options)
        member.close()

    # ---- checking

    def _compare(self, what: str, user: User, got: Iterable[str], due: Iterable[Sent]) -> None:
        received = Counter(got)
        expected = Counter(each.payload for each in due)
        self._site.counts[what] += received.total()
        if extra := received - expected:
            self._site.violated("bystander", f"{user} got {what} that are not for it: {list(extra)[:3]}")
        if lost := expected - received:
            self._site.violated("bystander", f"{user} lost {what}: {list(lost)[:3]}")

    def _due(self, user: User, topics: Iterable[str], session: int = NO_SESSION) -> list[Sent]:
        return [each for each in self._sent if each.topic in topics and each.is_for(user, session)]

    def check_live(self) -> None:
        """Let the absent readers return on any node, and check the events of all."""
        resumed = Member(self._site, self._absent.user, self._any_node(), **self._absent.resumption())
        self._readers[resumed] = self._readers.pop(self._absent)
        for user in self._offline:
            self._devices[user] = self._connect(user)
        self._site.settle()
        for reader, patterns in self._readers.items():
            due = [sent for each in patterns for sent in self._due(reader.user, each.topics, reader.id)]
            self._compare("events", reader.user, reader.events(), due)
        for user, device in self._devices.items():
            self._compare("MQTT messages", user, payloads(device), self._due(user, TOPICS))

    def check_stored(self, node: str) -> None:
        """Check what new sessions get from the retained events and the histories."""
        for user in self._users:
            reader = Member(self._site, user, node)
            self._check_history(reader, "t.log.")
            self._check_history(reader, "t.feed.")
            for pattern in self._style.patterns:
                if self._subscribes(reader, pattern, get_retained=True):
                    self._compare("retained events", user, reader.events(), self._retained(user, pattern.topics))
            if self._style.has_devices:
                device = self._site.device_of(user, node, "")
                device.subscribe("t/#")
                self._site.settle()
                self._compare("retained MQTT messages", user, payloads(device), self._retained(user, TOPICS))

    def _retained(self, user: User, topics: Iterable[str]) -> Iterable[Sent]:
        return {each.topic: each for each in self._due(user, topics) if "retain" in each.options}.values()

    def _check_history(self, reader: Member, prefix: str) -> None:
        whole = Pattern("prefix", prefix, tuple(prefix + owner for owner in OWNERS))
        for pattern in (whole, Pattern("exact", f"{prefix}open", (f"{prefix}open",))):
            if not self._may_subscribe(reader.user, pattern):
                continue
            subscription = reader.subscribe(pattern.uri, match=pattern.match)
            due = [each for each in self._due(reader.user, pattern.topics) if not _names_sessions(each)]
            events = reader.results("wamp.subscription.get_events", subscription)
            self._compare("past events", reader.user, (each["args"][0] for each in events), due)
            if prefix == "t.feed.":
                (page,) = reader.results("wampha.history.resume", subscription, rewind=True, limit=100)
                self._compare("resumed events", reader.user, (each["args"][0] for each in page["events"]), due)


def _names_sessions(sent: Sent) -> bool:
    """Return True if a history omits the event because it has a list of session ids, even an empty one."""
    return "eligible" in sent.options or "exclude" in sent.options


def _round(site: Tenants, style: Style) -> list[Audience]:
    home = site.chance.choice(site.names)  # the events of one node share their log entries
    audiences = [Audience(site, realm, style, home) for realm in site.twins(style.template)]
    site.settle()
    for topic in site.chance.sample(TOPICS, len(TOPICS)):
        for audience in audiences:
            audience.publish(topic)
        site.run(site.chance.choice((0.0, 0.001, 0.05)))
    for one, other in combinations(site.names, 2):
        if site.chance.random() < 0.2:
            site.network.reset_between(one, other)
    for audience in audiences:
        audience.leave_testaments()
    site.run(1.5)
    for audience in audiences:
        audience.check_live()
    site.disconnect_all()
    return audiences


def _play(site: Tenants) -> None:
    audiences = [audience for style in STYLES for audience in _round(site, style)]
    node = site.chance.choice(site.names)
    if len(site.names) > 1:
        site.kill(node)
        site.run(7.0)
        site.start(node)
        site.until_serving()
    for audience in audiences:
        audience.check_stored(node)


def run_bystanders(seed: int, voters: int) -> Tenants:
    """Run a seed, and return its closed world with any violations."""
    with Tenants(voters, seed) as site:
        try:
            _play(site)
        except (AssertionError, AnsweredError, ConnectionEndedError):
            if not site.violations:
                site.violated("bystander", traceback.format_exc())
    return site
