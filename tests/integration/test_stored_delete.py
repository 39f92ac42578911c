"""`wampha stored --delete` and `wampha.history.clear`: the data leaves all nodes and their directories."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.integration.cookies import log_in
from tests.support.commands import Commands, Done, commands
from tests.support.nodes import ALL_RIGHTS, HISTORY, START_S, Cluster, NodeProcess, client_settings, eventually
from tests.support.ports import free_ports

pytestmark = pytest.mark.integration

PERMISSIONS = [*ALL_RIGHTS["permissions"], {"uri": "wampha.", "match": "prefix", "allow": {"call": True}}]
REALM = {"roles": [{**ALL_RIGHTS, "permissions": PERMISSIONS}], "history": [HISTORY]}


class Site:
    """Nodes with a data directory, the realms realm1 and `other`, and the command line."""

    def __init__(self, folder: Path, nodes: Iterable[NodeProcess], wampha: Commands) -> None:
        self.folder, self._wampha = folder, wampha
        for node in nodes:
            node.settings["node"] |= {"data_dir": str(folder / f"data-{node.name}"), "run_dir": str(folder / node.name)}
            node.settings["realms"] = [{"name": name, **REALM} for name in ("realm1", "other")]
            if "cluster" in node.settings:
                node.settings["cluster"]["election_timeout_s"] = 1.0

    def stored(self, node: NodeProcess, *arguments: str) -> Done:
        return self._wampha("stored", "--socket", str(self.folder / node.name / "admin.sock"), *arguments)

    def listed(self, node: NodeProcess) -> list[tuple[str, str, int]]:
        return [(row["realm"], row["uri"], row["events"]) for row in self.stored(node, "--json").lines[0]["stored"]]

    def files_with(self, text: str) -> list[str]:
        def has_it(path: Path) -> bool:
            try:
                return text.encode() in path.read_bytes()
            except FileNotFoundError:  # a node has just renamed it
                return False

        return sorted(str(path.relative_to(self.folder)) for path in filter(has_it, self.folder.glob("data-*/*")))

    def await_files(self, text: str, *names: str) -> None:
        shown = lambda: str(self.files_with(text))  # noqa: E731
        eventually(lambda: self.files_with(text) == list(names), START_S, f"{text} only in {names}", shown)


@pytest.fixture
def wampha(tmp_path: Path) -> Iterator[Commands]:
    with commands(tmp_path) as made:
        yield made


def publish(node: NodeProcess, realm: str, topic: str, value: str, **options: Any) -> None:
    with node.session(realm=realm) as session:
        session.publish(topic, [value], acknowledge=True, **options)


def test_a_standalone_node_deletes_topics_histories_and_realms(tmp_path: Path, wampha: Commands) -> None:
    port, door = free_ports(2)
    node = NodeProcess(tmp_path, "a", port, client_settings(port))
    auth = {"ticket": {"principals": {"joe": {"ticket": "secret", "role": ALL_RIGHTS["name"]}}}, "cookie": {}}
    node.settings["listeners"].append({"endpoint": f"tcp:{door}:interface=127.0.0.1", "auth": auth})
    site = Site(tmp_path, [node], wampha)
    with node.serving():
        _, cookie = log_in(door, None)
        for realm, topic in (("realm1", "history.ann"), ("realm1", "history.bob"), ("other", "history.cy")):
            publish(node, realm, topic, f"secret of {topic}")
        for topic in ("state.one", "state.two"):
            publish(node, "realm1", topic, f"secret of {topic}", retain=True)
        site.await_files("secret of state.two", "data-a/journal")
        with node.session() as session:
            session.call("wampha.history.clear", ["history.ann"])
            session.call("wampha.retained.clear", ["state.one", {"erase": True}])
        site.await_files("secret of history.ann")
        site.await_files("secret of state.one")
        assert site.files_with("secret of history.bob")

        node.stop()
        node.settings["realms"] = [{"name": "realm1", **REALM}]
        node.launch().wait_until_serving()
        for wrong in (("--realm", "typo"), ("--realm", "other", "--history", "histor")):
            done = site.stored(node, "--delete", *wrong)
            assert done.code == 1 and "Nothing was deleted" in done.err
        for unclear in (("--delete",), ("--delete", "--realm", "other", "history."), ("--history", "history.")):
            assert site.stored(node, *unclear).code == 2
        done = site.stored(node, "--delete", "--realm", "other", "--history", "history.")
        assert done.code == 0 and 'Deleted 1 history event(s) of prefix "history."' in done.out, done.err
        assert not site.files_with("secret of history.cy")
        assert site.listed(node) == [("realm1", "history.", 1), ("realm1", "state.two", 1)]

        assert log_in(door, cookie)[0] == "cookie"
        assert site.stored(node, "--delete", "--realm", "realm1").code == 0
        assert not site.files_with("secret of") and not site.files_with("joe") and not site.files_with("realm1")
        assert log_in(door, cookie)[0] == "ticket"
        assert site.listed(node) == []
        node.wait_for_log("stored/delete")
        node.stop()
        node.launch().wait_until_serving()


def test_deleted_data_leaves_every_voter_even_one_that_was_absent(
    fresh_cluster: Callable[[], Cluster], tmp_path: Path, wampha: Commands
) -> None:
    cluster = fresh_cluster()
    site, (a, b, c) = Site(tmp_path, cluster, wampha), cluster
    cluster.start()
    publish(a, "other", "history.x", "secret", retain=True)
    publish(a, "realm1", "history.x", "stays", retain=True)
    site.await_files("stays", *(f"data-{name}/journal" for name in "abc"))
    for node in cluster:
        node.kill()
    cluster.start()
    site.await_files("secret", *(f"data-{name}/journal{end}" for name in "abc" for end in ("", ".former")))
    damaged = tmp_path / "data-b" / "journal.damaged"
    damaged.write_bytes(b"secret")
    c.stop()
    done = site.stored(a, "--delete", "--realm", "other")
    assert done.code == 0, done.err
    assert "Rewrote the journal of a, b." in done.out
    assert f"b: {damaged}" in done.out and "c: this voter is absent" in done.out
    assert site.files_with("secret") == ["data-b/journal.damaged", "data-c/journal", "data-c/journal.former"]
    damaged.unlink()
    for node in (a, b):  # c returns with a new cluster, which would keep its journal as journal.former
        node.kill()
    cluster.start()
    site.await_files("secret")
    assert site.listed(c) == [("realm1", "history.", 1), ("realm1", "history.x", 1)]
    b.stop()  # b returns to the running cluster
    (tmp_path / "data-b" / "journal.former").write_bytes(b"stays")
    result = json.loads(site.stored(c, "--delete", "--realm", "realm1", "--json").out)
    assert (result["rewritten"], result["absent"]) == (["a", "c"], ["b"])
    b.launch().wait_until_serving()
    site.await_files("stays")


def test_a_removed_realm_returns_after_a_deletion_in_another_realm(tmp_path: Path, wampha: Commands) -> None:
    cluster = Cluster(tmp_path, 1)
    voter = cluster["a"]
    site = Site(tmp_path, cluster, wampha)
    realms = voter.settings["realms"]
    try:
        voter.launch().wait_until_serving()
        publish(voter, "other", "history.x", "stays")
        publish(voter, "realm1", "history.x", "secret")
        site.await_files("secret", "data-a/journal")
        voter.kill()
        voter.settings["realms"] = realms[:1]
        voter.launch().wait_until_serving()
        assert site.stored(voter, "--delete", "--realm", "realm1").code == 0
        voter.kill()
        voter.settings["realms"] = realms
        voter.launch().wait_until_serving()
        with voter.session(realm="other") as session:
            events = session.call("wamp.subscription.get_events", [session.subscribe("history.x")])[0]
        assert [event["args"] for event in events] == [["stays"]]
    finally:
        cluster.tear_down()
