"""An upgrade keeps existing Secrets and refuses unsafe changes."""

from __future__ import annotations

import base64
import datetime
from typing import Any, Final

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from tests.helm.charts import Refused, render
from tests.helm.lookups import upgrade
from tests.helm.pods import Object, configuration, find, of_kind
from wampha.cli.configure.certs import Authority


def with_voters(count: int, **values: Any) -> dict[str, Any]:
    return {"voters": {"replicas": count}, "observers": {"replicas": 1}, **values}


@pytest.mark.parametrize(("before", "after"), [(3, 5), (5, 3)])
def test_another_number_of_voters_replaces_no_pod(before: int, after: int) -> None:
    templates = [each["spec"]["template"] for each in of_kind(render(with_voters(before)), "StatefulSet")]
    upgraded = of_kind(upgrade(with_voters(after), running(with_voters(before), {0, 1, 2})), "StatefulSet")
    assert [each["spec"]["template"] for each in upgraded] == templates
    assert {each["spec"]["replicas"] for each in upgraded} == {after, 1}


@pytest.mark.parametrize(
    ("before", "after", "ready", "message"),
    [
        (1, with_voters(3), {0}, "is 3, but this release runs with 1. .*lose its majority.*helm uninstall"),
        (3, with_voters(1), {0, 1, 2}, "is 1, but this release runs with 3. .*lose its majority.*helm uninstall"),
        (
            3,
            with_voters(5, image={"tag": "2"}),
            {0, 1, 2},
            "would be replaced meanwhile. Upgrade with voters.replicas=3",
        ),
        (5, with_voters(3), {0, 2, 3, 4}, "router-wampha-1 is not ready.*lose its majority"),
    ],
)
def test_an_unsafe_change_of_the_voters_is_refused(
    before: int, after: dict[str, Any], ready: set[int], message: str
) -> None:
    with pytest.raises(Refused, match=message):
        upgrade(after, running(with_voters(before), ready))


def test_a_single_voter_restarts_if_the_checks_are_skipped() -> None:
    one, three = (find(render(with_voters(count)), "StatefulSet", "router-wampha") for count in (1, 3))
    assert one["spec"]["template"]["metadata"] != three["spec"]["template"]["metadata"]


def test_an_upgrade_restores_a_manually_scaled_voter_count() -> None:
    (found,) = of_kind(render({}), "StatefulSet")
    found["spec"]["replicas"] = 0
    (voters,) = of_kind(upgrade({}, [found]), "StatefulSet")
    assert voters["spec"]["replicas"] == 3


def running(values: dict[str, Any], ready: set[int]) -> list[Object]:
    """The voters of a release, of which some are ready."""
    voters = find(render(values), "StatefulSet", "router-wampha")
    voters["status"] = {"replicas": voters["spec"]["replicas"], "readyReplicas": len(ready)}
    return [voters, *(pod(ordinal, ordinal in ready) for ordinal in range(voters["spec"]["replicas"]))]


def pod(ordinal: int, is_ready: bool) -> Object:
    """Return a voter's pod with only the fields that the chart reads."""
    status = {"conditions": [{"type": "Ready", "status": str(is_ready)}]}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": f"router-wampha-{ordinal}"}, "status": status}


def test_an_upgrade_that_would_break_the_quorum_is_refused() -> None:
    """Kubernetes would replace the last pod, whether the others are ready or not."""
    later = {"image": {"tag": "2"}}
    with pytest.raises(Refused, match=r"only 2 of 3 voters are ready.*begin with router-wampha-2.*OnDelete"):
        upgrade(later, running({}, {0, 2}))
    five = {"voters": {"replicas": 5}}
    with pytest.raises(Refused, match=r"only 3 of 5 voters are ready"):
        upgrade({**five, **later}, running(five, {0, 3, 4}))
    assert upgrade({**five, **later}, running(five, {0, 1, 3, 4}))
    with pytest.raises(Refused, match=r"only 2 of 3 voters are ready"):  # the outdated pods would be replaced
        upgrade({}, running({"updateStrategy": "OnDelete"}, {0, 2}))


@pytest.mark.parametrize(
    ("ready", "change"),
    [
        ({0, 1, 2}, {"image": {"tag": "2"}}),
        ({0, 1}, {"image": {"tag": "2"}}),  # the broken pod is replaced first
        ({2}, {"image": {"tag": "2"}}),  # there is no quorum
        ({0, 2}, {"config": {"log": {"level": "debug"}}}),  # no pod is replaced
        ({0, 2}, {"image": {"tag": "2"}, "updateStrategy": "OnDelete"}),
    ],
)
def test_a_harmless_or_helpful_upgrade_is_allowed(ready: set[int], change: dict[str, Any]) -> None:
    assert upgrade(change, running({}, ready))


def test_certificates_of_nodes_are_kept_and_only_new_nodes_get_one() -> None:
    before = of_kind(render({}), "Secret")
    after = upgrade({"observers": {"replicas": 2}}, before)
    old, new = (find(each, "Secret", "router-wampha-peer-tls")["data"] for each in (before, after))
    assert old.items() <= new.items()
    assert new.keys() - old.keys() == {f"router-wampha-observer-{n}.{end}" for n in (0, 1) for end in ("crt", "key")}
    authority = x509.load_pem_x509_certificate(base64.b64decode(old["ca.crt"]))
    for name in new.keys() - {"ca.crt"}:
        if name.endswith(".crt"):
            x509.load_pem_x509_certificate(base64.b64decode(new[name])).verify_directly_issued_by(authority)
    assert (
        find(before, "Secret", "router-wampha-peer-ca")["data"]
        == find(after, "Secret", "router-wampha-peer-ca")["data"]
    )


def test_deleted_certificates_are_reissued_by_the_same_ca() -> None:
    before = of_kind(render({}), "Secret")
    after = upgrade({}, [find(before, "Secret", "router-wampha-peer-ca")])
    old, new = (find(each, "Secret", "router-wampha-peer-tls")["data"] for each in (before, after))
    assert old["ca.crt"] == new["ca.crt"] and old["router-wampha-0.crt"] != new["router-wampha-0.crt"]


def certificate(secret: Object, key: str) -> x509.Certificate:
    return x509.load_pem_x509_certificate(base64.b64decode(secret["data"][key]))


def days_left(secret: Object, key: str) -> int:
    return (certificate(secret, key).not_valid_after_utc - datetime.datetime.now(datetime.UTC)).days


def test_the_lifetime_of_the_ca_is_independent_of_the_certificates() -> None:
    before = find(render({"peerTls": {"validityDays": 10}}), "Secret", "router-wampha-peer-ca")
    after = upgrade({"peerTls": {"validityDays": 365}}, [before])
    assert find(after, "Secret", "router-wampha-peer-ca")["data"] == before["data"]
    issued = find(after, "Secret", "router-wampha-peer-tls")
    assert days_left(issued, "router-wampha-0.crt") == 364 and days_left(issued, "ca.crt") > 36000


def short_lived() -> list[Object]:
    """Return the Secrets of a CA that ends in 10 days, as earlier charts made it, and of its certificates."""
    authority = Authority.new(10, "router-wampha-peer-ca")
    key = authority.key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    files = {"tls.crt": authority.certificate.public_bytes(Encoding.PEM), "tls.key": key}
    own = find(render({}), "Secret", "router-wampha-peer-ca")
    own["data"] = {name: base64.b64encode(content).decode() for name, content in files.items()}
    return [own, find(upgrade({"peerTls": {"validityDays": 5}}, [own]), "Secret", "router-wampha-peer-tls")]


def test_an_upgrade_keeps_a_short_lived_ca_and_no_new_certificate_outlives_it() -> None:
    own, old = before = short_lived()
    after = upgrade({"observers": {"replicas": 1}}, before)
    new = find(after, "Secret", "router-wampha-peer-tls")
    assert find(after, "Secret", "router-wampha-peer-ca")["data"] == own["data"]
    assert old["data"].items() <= new["data"].items()
    added, authority = certificate(new, "router-wampha-observer-0.crt"), certificate(new, "ca.crt")
    assert datetime.timedelta(0) <= authority.not_valid_after_utc - added.not_valid_after_utc <= datetime.timedelta(2)


def test_a_renewal_extends_a_short_lived_ca_and_keeps_its_name_and_key() -> None:
    own, old = short_lived()
    new = find(upgrade({"peerTls": {"validityDays": 365}}, [own]), "Secret", "router-wampha-peer-tls")
    assert days_left(new, "router-wampha-0.crt") == 364 and days_left(new, "ca.crt") > 36000
    first, second = certificate(old, "ca.crt"), certificate(new, "ca.crt")
    assert (first.subject, first.public_key()) == (second.subject, second.public_key())
    certificate(new, "router-wampha-0.crt").verify_directly_issued_by(second)


def test_certificates_from_another_ca_are_replaced() -> None:
    stale = find(render({}), "Secret", "router-wampha-peer-tls")
    new = find(upgrade({}, [stale]), "Secret", "router-wampha-peer-tls")["data"]
    assert not new.items() & stale["data"].items()


def test_the_secret_of_the_cluster_is_kept() -> None:
    values = {"peerTls": {"enabled": False}}
    before = of_kind(render(values), "Secret")
    old, new = (find(each, "Secret", "router-wampha-cluster")["data"] for each in (before, upgrade(values, before)))
    assert new == old and len(base64.b64decode(old["secret"])) == 48


AUTOSCALED: Final[dict[str, Any]] = {"observers": {"autoscaling": {"enabled": True}}}
OBSERVERS: Final = ("StatefulSet", "router-wampha-observer")


def owner(operation: str, *fields: str) -> Object:
    """Return an entry of `managedFields`. Helm 4 applies, while Helm 3 and the autoscaler update."""
    return {"operation": operation, "fieldsV1": {"f:spec": {f"f:{name}": {} for name in fields}}}


def test_no_revision_stores_the_autoscaled_observer_count() -> None:
    """A rollback would restore it."""
    objects = render(AUTOSCALED)
    for _ in range(2):
        live = find(objects, *OBSERVERS)
        assert "replicas" not in live["spec"]
        live["spec"]["replicas"] = 4
        live["metadata"]["managedFields"] = [owner("Update", "selector"), owner("Update", "replicas")]
        objects = upgrade(AUTOSCALED, [live, *of_kind(objects, "HorizontalPodAutoscaler")])
    assert "replicas" not in find(objects, *OBSERVERS)["spec"]


@pytest.mark.parametrize(
    ("count", "owners", "has_autoscaler", "stored"),
    [
        (3, [owner("Apply", "selector", "replicas")], False, 3),  # this upgrade turns autoscaling on
        (3, [owner("Apply", "selector", "replicas")], True, 3),  # the autoscaler has changed nothing yet
        (3, [owner("Apply", "selector", "replicas"), owner("Update", "replicas")], True, None),
        (3, [owner("Update", "selector"), owner("Update", "replicas")], True, 3),  # Helm 3 would delete the field
        (1, [owner("Update", "selector", "replicas")], True, None),  # 1 is the default
    ],
)
def test_a_stored_observer_count_is_dropped_only_if_no_observer_stops(
    count: int, owners: list[Object], has_autoscaler: bool, stored: int | None
) -> None:
    live = find(render({"observers": {"replicas": count}}), *OBSERVERS)
    live["metadata"]["managedFields"] = owners
    autoscalers = of_kind(render(AUTOSCALED), "HorizontalPodAutoscaler") if has_autoscaler else []
    assert find(upgrade(AUTOSCALED, [live, *autoscalers]), *OBSERVERS)["spec"].get("replicas") == stored


MISSING: Final[list[tuple[dict[str, Any], str, str]]] = [
    ({"tls": {"enabled": True, "existingSecret": "router-tls"}}, "tls.existingSecret", "router-tls"),
    ({"peerTls": {"existingSecret": "node-tls"}}, "peerTls.existingSecret", "node-tls"),
    ({"clusterSecret": {"existingSecret": "cluster"}}, "clusterSecret.existingSecret", "cluster"),
    ({"secrets": {"env": {"TICKET": {"secret": "tickets", "key": "a"}}}}, "secrets.env.TICKET", "tickets"),
    ({"secrets": {"files": {"app": "app-secrets"}}}, "secrets.files.app", "app-secrets"),
]  # fmt: skip


@pytest.mark.parametrize(("values", "where", "name"), MISSING, ids=[where for _, where, _ in MISSING])
def test_a_missing_secret_fails_the_installation(values: dict[str, Any], where: str, name: str) -> None:
    with pytest.raises(Refused, match=f"{where} names the secret .{name}.*kubectl create secret"):
        upgrade(values, [])
    later = {**values, "secrets": {**values.get("secrets", {}), "mustExist": False}}
    assert upgrade(later, [])


def cluster_secrets(objects: list[Object]) -> list[str]:
    """Return the values of the cluster secrets that a voter's configuration names, from the generated Secret."""
    (voters,) = of_kind(objects, "StatefulSet")
    variables = {each["name"]: each for each in voters["spec"]["template"]["spec"]["containers"][0]["env"]}
    given = configuration(objects)["cluster"]["secret"]
    names = [each["env"] for each in (given if isinstance(given, list) else [given])]
    data = find(objects, "Secret", "router-wampha-cluster")["data"]
    return [data[variables[name]["valueFrom"]["secretKeyRef"]["key"]] for name in names]


def test_each_step_of_a_rotation_and_of_turning_on_tls_keeps_a_secret_of_the_step_before() -> None:
    plain, second = {"enabled": False}, {"key": "second"}
    objects = render({"peerTls": plain})
    steps = [cluster_secrets(objects)]
    for tls, secret in (
        (plain, {**second, "oldKey": "secret"}),
        (plain, second),
        ({"mode": "allow"}, second),
        ({}, second),
    ):
        objects = upgrade({"peerTls": tls, "clusterSecret": secret}, of_kind(objects, "Secret"))
        steps.append(cluster_secrets(objects))
    old, new = steps[0][0], steps[-1][0]
    assert old != new
    assert steps == [[old], [new, old], [new], [new], [new]]


def test_an_existing_secret_is_used() -> None:
    there = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "node-tls"}, "data": {}}
    assert upgrade({"peerTls": {"existingSecret": "node-tls"}}, [there])


@pytest.mark.parametrize(("version", "waits_s"), [("v1.30.0", 60), ("v1.33.5-gke.1", 60), ("v1.34.0+k3s1", 5)])
def test_pre_stop_replaces_min_ready_seconds_on_older_kubernetes(version: str, waits_s: int) -> None:
    (voters,) = of_kind(upgrade({"minReadySeconds": 60}, [], version), "StatefulSet")
    assert voters["spec"]["minReadySeconds"] == 60
    pod = voters["spec"]["template"]["spec"]
    assert pod["containers"][0]["lifecycle"]["preStop"]["sleep"]["seconds"] == waits_s
    assert pod["terminationGracePeriodSeconds"] == waits_s + 25 + 5


def test_a_newer_kubernetes_replaces_no_pod_that_has_the_defaults() -> None:
    old, new = (of_kind(upgrade({}, [], version), "StatefulSet") for version in ("v1.33.0", "v1.34.0"))
    assert old[0]["spec"]["template"] == new[0]["spec"]["template"]
