"""A realm that has one of everything that a kill, a deletion or a takeover could remove."""

from __future__ import annotations

from typing import Any

from tests.simulation.bystanders.cluster import Tenants, User, payloads
from tests.simulation.mqtt_site import KEPT
from tests.support.mqtt import Message
from tests.support.wampclient import CALL, INVOCATION, SUBSCRIBE

HISTORIES = ("t.log.ann", "t.feed.ann")
ALLOWED = [{"allow": True, "cache": True}]


class Shop:
    """The clients and data of one realm. All shops use the same names and keys. Each payload names the realm."""

    def __init__(self, site: Tenants, realm: str) -> None:
        self.site = site
        self.realm = realm
        self.user = User(realm, "ann", "staff")
        self.admin = site.member(realm, "backend", "admin")
        self.admin.register("authorize")
        self.ann = site.member(*self.user, "v1", x_former="")
        self.registration = self.ann.register("echo")
        self.subscription = self.ann.subscribe("t.plain.ann")
        self.ann.results("wamp.session.add_testament", "t.plain.open", [realm], {})
        self.holder = site.member(realm, "ann", "user", "v1")
        self.holder.results("wampha.session.claim", "key")
        self.member = site.member(realm, "ann", "member", "v1")
        request = self.member.start(SUBSCRIBE, {}, "t.plain.ann")
        self.admin.answer_invocation(ALLOWED)
        self.member.answer(request)
        self._add_absent_clients()
        self.device = site.device_of(self.user, "v1", "online", will=Message("t/plain/open", realm.encode()))
        self.device.subscribe("$share/group/t/plain/ann")
        self.admin.publish("t.kept.ann", [realm], retain=True)
        self.publications = [self.admin.publish(topic, [realm], _key="key") for topic in HISTORIES]
        self.job = self.admin.publish("job.mail", [realm], _key="key")
        self.admin.publish("queued", [realm])
        self.histories = [self.admin.subscribe(topic) for topic in HISTORIES]
        self.admin.subscribe("wampha.presence.t.plain.ann")
        self.admin.subscribe("", match="prefix")  # includes the meta events
        site.settle()
        self.admin.take()

    def _add_absent_clients(self) -> None:
        self.absent = self.site.member(*self.user, "v1", resumable=True)
        self.absent.subscribe("queued")
        self.absent.close()
        device = self.site.device_of(self.user, "v1", "offline", **KEPT)
        device.subscribe("queued", options=1)
        device.disconnect()

    def assert_untouched(self) -> None:
        """Check that no client has received or lost anything. This uses up the queued messages and the job."""
        self.site.settle()
        for session in (self.admin, self.ann, self.holder, self.member):
            assert session.take() == [], session.user
        assert payloads(self.device) == []
        self._assert_routing()
        self._assert_stored()
        self._assert_queued()

    def _assert_routing(self) -> None:
        self.admin.publish("t.plain.ann", [self.realm])
        request = self.admin.start(CALL, {}, "echo", [self.realm])
        self.ann.answer_invocation()
        assert self.admin.answer(request)[3] == [self.realm]
        self.site.settle()
        assert self.ann.events() == self.member.events() == payloads(self.device) == [self.realm]
        assert self._details(self.holder.id)["session_key"] == "key"
        assert "note" not in self._details(self.ann.id)
        assert self.admin.results("wampha.presence.list", "t.plain.ann")[0]["users"] == ["ann"]

    def _details(self, session: int) -> dict[str, Any]:
        return self.admin.results("wamp.session.get", session)[0]

    def _assert_stored(self) -> None:
        self.ann.subscribe("t.kept.", match="prefix", get_retained=True)
        assert self.ann.events() == [self.realm]
        for subscription in self.histories:
            events = self.admin.results("wamp.subscription.get_events", subscription)
            assert [each["args"] for each in events] == [[self.realm]]

    def _assert_queued(self) -> None:
        resumed = self.site.member(*self.user, **self.absent.resumption())
        device = self.site.device_of(self.user, "v0", "offline", **KEPT)
        self.admin.register("work")
        self.site.settle()
        assert resumed.events() == payloads(device) == [self.realm]
        assert self.admin.answer_invocation([])[4][1:] == [self.realm]
        assert INVOCATION not in [each[0] for each in self.admin.take()]
        resumed.leave()
