"""Nodes exchange configuration fingerprints and report differences."""

from __future__ import annotations

from collections.abc import Mapping

from tests.support.core import Cluster
from wampha.messages.model import Result
from wampha.messages.relayed import Query
from wampha.routing.queries.config_check import _AGAIN_S, DIFFERS_S, SECRETS, public_digest
from wampha.routing.queries.config_keys import KeyDigests
from wampha.state.commands import Up

FIRST = {"realms": "1", "limits": "2", SECRETS: "3"}
OTHER = {**FIRST, "realms": "x", SECRETS: "y"}


class Nodes(Cluster):
    """A cluster whose nodes record the reported differences."""

    def __init__(self, *names: str, **options: object) -> None:
        super().__init__(*names, **options)
        self.told: dict[str, list[Mapping[str, object]]] = {name: [] for name in names}
        for name in names:
            self[name].local_node.config_differences = self.told[name]

    def set_fingerprint(  # type: ignore[override]
        self, name: str, fingerprint: Mapping[str, str] = FIRST
    ) -> None:
        self[name].router.configuration_check.set_fingerprint(fingerprint)

    def pass_s(self, seconds: float) -> None:
        """Advance time in steps of one second."""
        for _ in range(round(seconds)):
            for node in self.nodes.values():
                node.tick(1.0)
            self.settle()

    def differing(self, name: str) -> Mapping[str, object]:
        return self[name].router.configuration_check.differing()


def cluster(*fingerprints: Mapping[str, str]) -> Nodes:
    """Return nodes `a`, `b` and `c` with these fingerprints."""
    names = ("a", "b", "c")[: len(fingerprints)]
    made = Nodes(*names)
    for name, fingerprint in zip(names, fingerprints, strict=True):
        made.set_fingerprint(name, fingerprint)
    made.pass_s(2)
    return made


def test_nodes_with_the_same_configuration_agree_and_are_quiet() -> None:
    same = cluster(FIRST, FIRST, FIRST)
    asked = same["a"].counters["gathers"]
    same.pass_s(60)
    assert [same.differing(name) for name in "abc"] == [{}, {}, {}]
    assert same.told == {"a": [], "b": [], "c": []}
    assert same["a"].counters["gathers"] == asked <= 2


def test_a_lasting_difference_is_reported_once_and_so_is_its_end() -> None:
    nodes = cluster(FIRST, OTHER, FIRST)
    assert nodes.differing("a") == {"b": ["realms", SECRETS]}
    assert nodes.differing("b") == {"a": ["realms", SECRETS], "c": ["realms", SECRETS]}
    assert nodes.told["a"] == []
    nodes.pass_s(DIFFERS_S + 20)
    assert nodes.told["a"] == [{"b": ["realms", SECRETS]}]
    assert nodes["a"].counters["config_differences"] == 1
    nodes.set_fingerprint("b", FIRST)
    nodes.pass_s(2)
    assert [nodes.differing(name) for name in "abc"] == [{}, {}, {}]
    assert nodes.told["a"] == [{"b": ["realms", SECRETS]}, {}]


def test_a_rolling_change_is_not_reported() -> None:
    nodes = cluster(FIRST, FIRST, FIRST)
    for name in "abc":
        nodes.set_fingerprint(name, OTHER)
        nodes.pass_s(3)
    nodes.pass_s(20)
    assert nodes.told == {"a": [], "b": [], "c": []}
    assert nodes["a"].counters["config_differences"] == 0


def test_a_node_that_does_not_answer_is_asked_again_less_and_less_often() -> None:
    nodes = cluster(FIRST, FIRST)
    nodes["a"].outbox.network = lambda peer, relayed: False
    nodes.set_fingerprint("a", OTHER)
    before = nodes["a"].counters["gathers"]
    nodes.pass_s(10 * _AGAIN_S[1])
    assert 10 < nodes["a"].counters["gathers"] - before < 20


def test_a_node_without_a_link_is_not_asked() -> None:
    nodes = cluster(FIRST, FIRST)
    linked: set[str] = set()
    nodes["a"].local_node.is_linked = linked.__contains__  # type: ignore[method-assign]
    nodes.set_fingerprint("a", OTHER)
    before = nodes["a"].counters["gathers"]
    nodes.pass_s(30)
    assert nodes["a"].counters["gathers"] == before
    linked.add("b")
    nodes.pass_s(1)
    assert nodes.differing("b") == {"a": ["realms", SECRETS]}


def test_a_lost_question_is_repeated() -> None:
    nodes = cluster(FIRST, FIRST)
    nodes.set_fingerprint("a", OTHER)
    nodes["a"].tick(1.0)
    lost = nodes.wires["a", "b"].pop()
    assert isinstance(lost[2], Query)
    nodes.pass_s(6)
    assert nodes.differing("b") == {"a": ["realms", SECRETS]}


def test_a_dead_node_is_forgotten_and_a_new_one_is_asked() -> None:
    nodes = cluster(FIRST, OTHER, FIRST)
    nodes.die("b")
    nodes.pass_s(1)
    assert nodes.differing("a") == {}
    nodes.add("d").router.configuration_check.set_fingerprint(OTHER)
    nodes.settle()
    nodes["d"].ledger.propose(Up(nodes["d"].incarnation, (), "127.0.0.1:1", "0"), lambda outcome: None)
    nodes.pass_s(3)
    assert list(nodes.differing("a")) == ["d"]


def test_the_public_digest_ignores_secrets() -> None:
    assert public_digest(FIRST) == public_digest({**FIRST, SECRETS: "another"}) != public_digest(OTHER)
    assert public_digest({}) is None


def test_clients_can_read_the_digest() -> None:
    nodes = cluster(FIRST, OTHER)
    client = nodes["a"].join()
    client.ask("wampha.cluster.nodes")
    answer = client.one()
    assert isinstance(answer, Result)
    (described,) = answer.payload.args()
    assert {each["name"]: each["config"] for each in described} == {
        "a": public_digest(FIRST),
        "b": public_digest(OTHER),
    }


def test_a_differing_key_is_named_without_a_warning_until_the_node_agrees_or_is_gone() -> None:
    nodes = Nodes("a", "b", "worker-2.b")
    checks = {name: node.router.configuration_check for name, node in nodes.nodes.items()}
    for name, digest in zip(checks, (b"new", b"new", b"old"), strict=True):
        checks[name].set_fingerprint(FIRST, KeyDigests({"key": digest}, [], None))
    nodes.pass_s(DIFFERS_S + 5)
    assert [each.differing_keys() for each in checks.values()] == [{"b": ["key"]}, {}, {"a": ["key"]}]
    assert not nodes.differing("a") and not nodes.told["a"]
    checks["a"].set_fingerprint(FIRST, KeyDigests({"key": b"old"}, [], None))
    nodes.pass_s(2)
    assert [each.differing_keys() for each in checks.values()] == [{"b": ["key"]}, {"a": ["key"]}, {}]
    nodes.die("b")
    nodes.pass_s(1)
    assert checks["a"].differing_keys() == {}
