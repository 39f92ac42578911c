"""The dry run and the status name what a changed file costs, before it is lost."""

from __future__ import annotations

from dataclasses import dataclass, replace

import pytest

from tests.simulation.mqtt_site import KEPT, Site

_ALLOWED = dict.fromkeys(("subscribe", "publish", "call"), True)


@dataclass(frozen=True)
class File:
    history: tuple = ({"uri": "chat.*", "ordered": True},)
    commands: str = "commands.{client_id}"
    queue: str = "mail"
    retained_topics_max: int = 100

    def sections(self):
        permissions = [{"uri": uri, "allow": _ALLOWED} for uri in ("chat.*", "jobs.mail", self.commands)]
        realm = {
            "name": "realm1",
            "roles": [{"name": "guest", "permissions": permissions}],
            "history": self.history,
            "queues": [{"name": self.queue, "uri": "jobs.mail", "call": "mail.send"}],
        }
        listener = {
            "endpoint": "tcp:8080",
            "protocols": ["rawsocket", "mqtt"],
            "mqtt": {"durable_sessions": True},
            "auth": {"anonymous": {"role": "guest"}},
        }
        return {"realms": [realm], "listeners": [listener], "limits": {"retained_topics_max": self.retained_topics_max}}


class ChangingSite(Site):
    file = File()

    def sections(self, name):
        given = super().sections(name)
        return given | self.file.sections()

    def start(self, name, **options):
        self.operated = True
        return super().start(name, **options)

    def forecast(self, **changes):
        """Return the counts of a dry run that are not 0."""
        self.file = replace(File(), **changes)
        results = []
        host = self.hosts["v0"]
        host.process.enter(lambda: host.node.reloader.dry_run().addCallback(results.append))
        assert self.run(5, lambda: bool(results)) and results[0].done
        return {name: value for name, value in results[0].as_dict().items() if type(value) is int and value}

    def notes_after(self, **changes):
        self.file = replace(File(), **changes)
        for host in self.running:
            host.process.enter(host.node.reload)
        self.run(1)
        notes = []
        for host in self.running:
            host.process.enter(lambda node=host.node: notes.extend(node.status()["data_notes"]))
        self.run(0.1)
        return [each["message"] for each in notes if each["kind"] != "memory_only"]


@pytest.fixture
def site():
    site = ChangingSite()
    yield site
    site.close()
    assert not site.violations


def test_the_dry_run_counts_messages_jobs_and_subscribers(site):
    device = site.device("v0", "lamp", **KEPT)
    device.subscribe("commands/lamp", "chat/a", options=1)
    for topic in (*3 * ["commands/lamp"], *2 * ["jobs/mail"], "chat/a"):
        assert device.publish(topic, b"1", 1) == 0
    follower, received = site.session("v0", roles={"subscriber": {}, "caller": {}})
    follower.send([32, 1, {}, "chat.a"])
    site.run(0.3)
    follower.send([48, 2, {}, "wampha.history.resume", [received[-1][2]]])
    site.run(0.3)
    assert site.forecast() == {}
    assert site.forecast(commands="commands.*") == {}
    assert site.forecast(commands="comands.{client_id}") == {"messages_deleted": 3, "subscribers_disconnected": 1}
    assert site.forecast(queue="renamed") == {"jobs_stranded": 2}
    assert site.forecast(history=({"uri": "chat.a", "ordered": True},)) == {"subscribers_disconnected": 1}


def test_the_dry_run_applies_a_sessions_own_authid_to_a_permission(site):
    site.notes_after(commands="commands.{authid}")
    client, received = site.session("v0")
    client.send([32, 1, {}, f"commands.{received[0][2]['authid']}"])
    site.run(0.3)
    assert received[-1][0] == 33
    assert site.forecast(commands="commands.{authid}") == {}
    assert site.forecast(commands="comands.{authid}") == {"subscriptions_revoked": 1}


@pytest.mark.slow
def test_one_node_names_each_store_that_exceeds_a_lowered_limit(site):
    device = site.device("v0")
    for topic in (*4 * ["chat/a"], "chat/b"):
        device.publish(topic, 40_000 * b"x", 1, retain=True)
    for limit, value, expected in (
        ("limit", 4, "5 events, but its limit permits 4"),
        ("topic_limit", 3, "4 events, but its limits permit 3"),
        ("bytes_max", 150_000, ", but its bytes_max is 150000"),
    ):
        (note,) = site.notes_after(history=({"uri": "chat.*", limit: value},))
        assert "history prefix chat. of realm1" in note and expected in note
    (note,) = site.notes_after(retained_topics_max=1)
    assert "2 topics, but limits.retained_topics_max is 1" in note
    (note,) = site.notes_after(history=())
    assert "wampha stored --delete --realm realm1 --history chat. --match prefix" in note
    assert not site.notes_after(history=({"uri": "chat.*", "limit": 5, "topic_limit": 4},))
