"""`wampha check` warns about every configuration in which a client's certificate could join the cluster."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any, Final

import pytest
from click.testing import CliRunner
from cryptography import x509

from wampha.cli import main
from wampha.cli.configure.certs import Authority, write
from wampha.config.authorities import admission_of
from wampha.config.load import Loaded, examine
from wampha.links.authorities import CLIENT_CA, NODE_CA

CAS: Final = {
    "node": NODE_CA,
    "next": NODE_CA,
    "client": CLIENT_CA,
    "old": "wampha CA",
    "older": "wampha CA",
    "company": "Example Root",
    "chart": "router-peer-ca",
    "etcd": "etcd-peer-ca",
}


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """For each CA: CA.pem, and the certificates CA-a.pem of voter `a` and CA-joe.pem of somebody else."""
    made = tmp_path_factory.mktemp("cas")
    for file, name in CAS.items():
        authority = Authority.new(30, name)
        write(made, file, authority.key, authority.certificate)
        for owner in ("a", "joe"):
            write(made, f"{file}-{owner}", *authority.sign(owner, [], 30))
    return made


def configured(folder: Path, cas: str, listener: str = "", *, secret: bool = False, **more: Any) -> Loaded:
    """Load node `a`, which trusts `cas` and is signed by the first. `listener`: a certificate, then its client CAs."""
    (folder / "trusted.pem").write_text("".join((folder / f"{ca}.pem").read_text() for ca in cas.split()))
    own = f"{cas.split(maxsplit=1)[0]}-a"
    cluster = {
        "name": "router",
        "listen": "tcp:8071",
        "advertise": "a:8071",
        "voters": [{"name": "a", "address": "a:8071"}],
        "tls": {"certificate": f"{own}.pem", "key": f"{own}.key", "ca": "trusted.pem"},
        "secret": "s" * 32 if secret else None,
    }
    tls: dict[str, Any] | None = None
    if listener:
        shown, *trusted = listener.split()
        tls = {
            "certificate": f"{shown}.pem",
            "key": f"{shown}.key",
            "client_ca": [f"{ca}.pem" for ca in trusted] or None,
        }
    settings = {
        "node": {"name": "a"},
        "cluster": cluster,
        "realms": [{"name": "realm1", "roles": [{"name": "guest"}]}],
        "listeners": [{"endpoint": "tcp:8080", "auth": {"anonymous": {"role": "guest"}}, "tls": tls}],
    }
    (folder / "a.yaml").write_text(json.dumps(settings | more))
    return examine(folder / "a.yaml")


def warnings(loaded: Loaded) -> list[str]:
    return [line for line in loaded.warnings if "cluster.tls.ca: warning" in line]


@pytest.mark.parametrize(
    ("cas", "listener", "words"),
    [
        ("old", "old-joe old", "listeners[0].tls.client_ca, and there is no cluster.secret: this node accepts only"),
        ("client", "client-joe client", "this node accepts only voters"),
        ("node old", "client-joe client old", "shares a CA with listeners[0].tls.client_ca"),
        ("node", "client-joe node", "shares a CA with listeners[0].tls.client_ca"),
        ("chart", "chart-joe", "shares a CA with listeners[0].tls.certificate"),
        ("client", "client-joe", "listeners[0].tls.certificate, and there is no cluster.secret: the owners of those"),
        ("old", "older-joe older", 'the CA "wampha CA", which is not a node CA'),
        ("old", "", 'the CA "wampha CA", which is not a node CA'),
        ("client", "", 'the CA "wampha client CA", which is not a node CA'),
        ("company", "", 'the CA "Example Root", which is not a node CA'),
        ("etcd", "", 'the CA "etcd-peer-ca", which is not a node CA'),
        ("node company", "", 'the CA "Example Root", which is not a node CA'),
    ],
)
def test_a_ca_that_may_sign_others_gets_a_warning_unless_there_is_a_secret(
    folder: Path, cas: str, listener: str, words: str
) -> None:
    (line,) = warnings(configured(folder, cas, listener))
    assert words in line and "wampha certs --node" in line
    assert warnings(configured(folder, cas, listener, secret=True)) == []


def test_a_component_certificate_from_the_node_ca_gets_a_warning(folder: Path) -> None:
    router = {"url": "wss://localhost/ws", "certificate": "node-joe.pem", "key": "node-joe.key"}
    component = {"name": "joe", "class": "joe.Session", "realm": "realm1", "router": router}
    (line,) = warnings(configured(folder, "node", components=[component]))
    assert "shares a CA with components[0].router.certificate" in line


@pytest.mark.parametrize(
    ("cas", "listener"),
    [
        ("node", "client-joe client"),
        ("node next", "old-joe old"),
        ("chart", ""),
        ("node", "node-a"),
        ("node old-a", ""),
    ],
)
def test_cas_that_sign_only_nodes_get_no_warning(folder: Path, cas: str, listener: str) -> None:
    assert warnings(configured(folder, cas, listener)) == []


@pytest.mark.parametrize(
    ("cas", "listener", "secret", "peer", "rejected"),
    [
        ("client", "client-joe client", False, "client-joe", True),
        ("client", "client-joe client", False, "client-a", False),
        ("client", "client-joe client", True, "client-joe", False),
        ("client", "client-joe", False, "client-joe", False),
        ("client node", "client-joe client", False, "node-joe", False),
        ("old", "old-joe old", False, "old-joe", True),
        ("company", "client-joe company", False, "company-joe", True),
        ("company", "client-joe company", False, "company-a", False),
    ],
)
def test_only_voters_join_with_a_certificate_from_a_client_ca(  # noqa: PLR0917
    folder: Path, cas: str, listener: str, secret: bool, peer: str, rejected: bool
) -> None:
    admission = admission_of(configured(folder, cas, listener, secret=secret).settings)
    certificate = x509.load_pem_x509_certificate((folder / f"{peer}.pem").read_bytes())
    name = peer.partition("-")[2]
    assert (
        admission.is_client([certificate], [name])
        == admission.is_client([certificate], [f"{name.upper()}."])
        == rejected
    )


@pytest.mark.parametrize(
    ("cas", "listener", "voter", "secret", "status"),
    [
        ("client", "client-joe client", "b", False, 1),
        ("client", "client-joe client", "a", False, 0),
        ("client", "client-joe client", "b", True, 0),
        ("client", "client-joe", "b", False, 0),
        ("node", "client-joe client", "b", False, 0),
        ("old", "old-joe old", "b", False, 1),
    ],
)
def test_check_fails_for_an_observer_that_the_voters_refuse(  # noqa: PLR0917
    folder: Path, cas: str, listener: str, voter: str, secret: bool, status: int
) -> None:
    configured(folder, cas, listener, secret=secret)
    file = folder / "a.yaml"
    settings = json.loads(file.read_text())
    settings["cluster"]["voters"] = [{"name": voter, "address": f"{voter}:8071"}]
    file.write_text(json.dumps(settings))
    examine(file)  # the node still starts
    result = CliRunner().invoke(main, ["check", str(file)])
    assert result.exit_code == status
    assert ("voters refuse this observer. Set the same cluster.secret" in result.output) == bool(status)
