"""Secrets and TLS change while nodes stay linked, and nodes of another cluster are refused."""

from __future__ import annotations

from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding

from tests.unit.links.harness import Network, Peer, Puppet, forward, member, settle
from wampha.cli.configure.certs import CA, Authority, write
from wampha.config.tls import ClusterTls
from wampha.links.authorities import Admission
from wampha.links.encryption import EncryptedTransport, Encryption
from wampha.links.handshake import Refusal
from wampha.links.secret_tls import SecretTls

OLD, NEW = b"a shared secret", b"the next secret"
LAYERS = {EncryptedTransport: "certificates", SecretTls: "secret"}


@pytest.mark.parametrize(
    ("dialer", "acceptor", "links"),
    [
        ([NEW, OLD], [OLD], True),
        ([OLD], [NEW, OLD], True),
        ([OLD, NEW], [NEW], True),
        ([b"", NEW], [b""], True),
        ([OLD, b"a third"], [NEW, b"a fourth"], False),
    ],
)
def test_nodes_link_if_they_have_a_secret_in_common(network, dialer, acceptor, links):
    one, two = Peer(network, "n1", secrets=acceptor).start(), Peer(network, "n2", secrets=dialer).start()
    settle(network.clock)
    assert (one.links.connected(), two.links.connected()) == ((["n2"], ["n1"]) if links else ([], []))


def test_a_rotation_loses_no_message_and_resets_one_voter_at_a_time(network):
    one, *others = peers = [Peer(network, name).start() for name in ("n1", "n2", "n3")]
    settle(network.clock, 2)
    sent = []
    for secrets in ([NEW, OLD], [NEW]):
        for peer in peers:
            peer.links.set_secrets(secrets)
            for _ in range(30):
                sent.append(forward(len(sent)))
                assert one.links.forward(others[1].incarnation, sent[-1])
                settle(network.clock, 0.05)
                assert one.links.connected()
    assert [event[2] for event in others[1].of_kind("data")] == sent
    assert [(len(peer.links.connected()), peer.counters["links_refused"]) for peer in peers] == [(2, 0)] * 3


def test_a_removed_secret_ends_the_links_that_depend_on_it(network):
    one = Peer(network, "n1", secrets=[NEW, OLD]).start()
    leaked, _two = Peer(network, "observer").start(), Peer(network, "n2", secrets=[OLD, NEW]).start()
    settle(network.clock, 1)
    assert one.links.connected() == ["n2", "observer"]
    one.take()
    one.links.set_secrets([NEW])
    settle(network.clock, 2)
    assert "n1" not in leaked.links.connected()
    assert one.of_kind("down", "up") == [("down", "observer")]


# ---- adding certificates


def tls(folder: Path, name: str, mode: str) -> ClusterTls:
    return ClusterTls(
        certificate=f"{folder}/{name}.pem", key=f"{folder}/{name}.key", ca=f"{folder}/{CA}.pem", mode=mode
    )


@pytest.fixture(scope="module")
def folder(tmp_path_factory) -> Path:
    """A directory with certificates, whose names differ from the nodes' names in a way that DNS ignores."""
    made, authority = tmp_path_factory.mktemp("tls"), Authority.new(1)
    write(made, CA, authority.key, authority.certificate)
    write(made, "n1", *authority.sign("N1", [], 1))
    write(made, "n2", *authority.sign("n2.", [], 1))
    return made


def started(network: Network, folder: Path, name: str, mode: str | None) -> tuple[Peer, Encryption | None]:
    encryption = Encryption(tls(folder, name, mode), name, network.clock) if mode else None
    return Peer(network, name, encryption=encryption).start(), encryption


def kinds(peer: Peer) -> set[str]:
    links = peer.links._current.values()
    return {LAYERS[type(link.transport)] for link in links}


@pytest.mark.parametrize(
    ("dialer", "acceptor", "expected"),
    [
        (None, "allow", {"secret"}),
        ("allow", None, {"secret"}),
        ("allow", "prefer", {"secret"}),
        ("prefer", "allow", {"certificates"}),
        ("prefer", "require", {"certificates"}),
        ("require", "prefer", {"certificates"}),
        ("allow", "require", set()),
        ("prefer", None, set()),
    ],
)
def test_nodes_link_if_their_tls_modes_are_one_step_apart(network, folder, dialer, acceptor, expected):
    (one, _), (two, _) = started(network, folder, "n1", acceptor), started(network, folder, "n2", dialer)
    settle(network.clock)
    assert kinds(one) == kinds(two) == expected


def test_the_mode_require_replaces_links_without_certificates(network, folder):
    (one, first), (two, second) = started(network, folder, "n1", "allow"), started(network, folder, "n2", "allow")
    settle(network.clock, 1)
    second.prepare(tls(folder, "n2", "prefer"), Admission())()
    first.prepare(tls(folder, "n1", "require"), Admission())()
    assert kinds(one) == {"secret"}
    settle(network.clock, 1)
    assert kinds(one) == kinds(two) == {"certificates"}


def test_a_peer_without_a_certificate_still_needs_the_secret(network, folder):
    started(network, folder, "n1", "prefer")
    assert Puppet(member(secrets=[b"guessed"])).connect(network).heard == [Refusal.PROOF.value.encode()]


def issue_ca(issuer: Authority | None, name: str) -> Authority:
    """Create a CA that may sign further CAs. Without an `issuer`, it is a root."""
    made = Authority.new(1, name)
    signer = issuer or made
    builder = x509.CertificateBuilder(
        issuer_name=signer.certificate.subject,
        subject_name=made.certificate.subject,
        public_key=made.key.public_key(),
        serial_number=x509.random_serial_number(),
        not_valid_before=made.certificate.not_valid_before_utc,
        not_valid_after=made.expires_at,
    ).add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
    return Authority(made.key, builder.sign(signer.key, SHA256()))


@pytest.mark.parametrize(
    ("for_nodes", "for_clients", "joins"),
    [("root", "root", False), ("root", "issuing", False), ("issuing", "issuing", False), ("issuing", "root", True)],
)
def test_an_observer_is_refused_if_its_ca_may_also_sign_clients(network, tmp_path, for_nodes, for_clients, joins):
    root = issue_ca(None, "Example Root")
    cas = {"root": root, "issuing": issue_ca(root, "Example Issuing")}
    write(tmp_path, CA, cas[for_nodes].key, cas[for_nodes].certificate)
    admission = Admission((cas[for_clients].certificate,), frozenset({"n1", "n2"}))
    peers = []
    for name in ("n1", "n2", "joe"):
        write(tmp_path, name, *cas["issuing"].sign(name, [], 1))
        with (tmp_path / f"{name}.pem").open("ab") as chain:
            chain.write(cas["issuing"].certificate.public_bytes(Encoding.PEM))
        encryption = Encryption(tls(tmp_path, name, "require"), name, network.clock, admission)
        peers.append(Peer(network, name, encryption=encryption, secrets=[b""]).start())
    settle(network.clock)
    assert peers[0].links.connected() == (["joe", "n2"] if joins else ["n2"])
    if not joins:
        assert Refusal.CLIENT.value in peers[2].links.refusal()


# ---- other clusters


class Member(Peer):
    """A peer that holds a lease of the cluster with the id `serves`. `strangers` are not members of that cluster."""

    def __init__(self, network: Network, name: str, serves: int | None, **changes) -> None:
        self.serves = serves
        self.strangers: list[Peer] = []
        super().__init__(
            network,
            name,
            serving_cluster=lambda: self.serves,
            is_member=lambda incarnation: all(incarnation != each.incarnation for each in self.strangers),
            **changes,
        )


def apart(network: Network, first: int | None, second: int | None) -> tuple[Member, Member]:
    """Return two nodes that have run for 3 s without reaching each other. They link when the clock advances."""
    network.down.add("one:1")
    pair = Member(network, "n1", first).start(), Member(network, "n2", second).start()
    settle(network.clock, 3)
    return pair


def meet(network: Network, seconds: float = 2) -> None:
    network.down.clear()
    settle(network.clock, seconds)


@pytest.mark.parametrize("keeps_its_lease", [True, False])
def test_a_node_of_a_cluster_that_ran_at_the_same_time_is_refused(network, logged, keeps_its_lease):
    one, two = apart(network, 1, 2)
    two.serves = 2 if keeps_its_lease else None
    settle(network.clock, 10)
    meet(network)
    assert one.links.connected() == two.links.connected() == []
    assert sum(Refusal.FOREIGN.value in line for line in logged) >= 2, "both sides give the cause"


@pytest.mark.parametrize(("first", "second"), [(1, 1), (1, None), (None, 1), (None, None)])
def test_nodes_of_one_cluster_and_nodes_of_no_cluster_link(network, first, second):
    one, _two = apart(network, first, second)
    meet(network, 5)
    assert (one.links.connected(), one.counters["link_losses"]) == (["n2"], 0)


@pytest.mark.parametrize("survivor", [0, 1])
def test_a_survivor_of_an_earlier_founding_links(network, survivor):
    pair = apart(network, 1, 1)
    pair[survivor].serves, pair[1 - survivor].serves = None, 2
    settle(network.clock, 1)
    meet(network)
    assert (pair[0].links.connected(), pair[0].counters["links_refused"]) == (["n2"], 0)


def test_a_node_without_a_lease_is_refused_for_five_minutes_at_most(network):
    one, two = apart(network, 1, 2)
    two.serves = None
    network.clock.advance(301)
    meet(network)
    assert one.links.connected() == ["n2"]


def test_a_link_ends_when_its_nodes_join_different_clusters(network):
    one, two = apart(network, None, None)
    meet(network)
    assert one.links.connected() == ["n2"]
    one.serves, one.strangers, two.serves, two.strangers = 1, [two], 2, [one]
    settle(network.clock, 4)
    assert one.links.connected() == []


def test_a_linked_node_of_another_cluster_gives_way_to_its_namesake(network):
    one, stranger = apart(network, None, 2)
    stranger.serves = None
    settle(network.clock, 1)
    one.serves, one.strangers = 1, [stranger]
    meet(network)
    assert one.links.connected() == ["n2"]
    assert not Puppet(member("n2", identity=(7, 7))).connect(network).closed
